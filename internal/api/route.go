package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
)

// A permission is the role that a route requires. The zero value permits nobody.
type permission uint8

const (
	nobody      permission = iota
	anyone                 // even without a certificate
	nodes                  // a node, about itself
	planners               // users who may only plan; the roles of users are in the order of access.Roles
	viewers                // users who may read everything except secrets
	technicians            // users who may operate nodes
	operators              // users who may change the configuration and images
	admins                 // users with all rights
	controllers            // the cluster's controllers
)

// forUsers reports whether p is a role of users.
func (p permission) forUsers() bool { return p >= planners && p <= admins }

// role returns p, which is a role of users.
func (p permission) role() fleet.UserRole { return access.Roles()[p-planners] }

// permissionOf returns the permission of a role of users, and nobody for an unknown one.
func permissionOf(role fleet.UserRole) permission {
	if at := slices.Index(access.Roles(), role); at >= 0 {
		return planners + permission(at)
	}
	return nobody
}

// String returns the name of the role.
func (p permission) String() string {
	switch p {
	case anyone:
		return "anyone"
	case nodes:
		return "node"
	case planners, viewers, technicians, operators, admins:
		return string(p.role())
	case controllers:
		return "controller"
	}
	return "nobody"
}

// An endpoint declares a route. The server, the client and the OpenAPI description derive from it. Its type is one of
// the following four, depending on its answer. Each has a method Bind, which takes a handler for such an answer.
type (
	// An Endpoint has one JSON value as its answer. Req is None if the request has no body.
	Endpoint[Req, Res any] endpoint
	// A ProgressEndpoint answers with lines of progress, and then with its result.
	ProgressEndpoint[Req, Res any] endpoint
	// A StreamEndpoint answers with bytes that are not held in memory.
	StreamEndpoint endpoint
	// A RawEndpoint has a handler that sets its own deadlines, and writes the answer itself.
	RawEndpoint[Res any] endpoint
)

type endpoint = struct {
	route   string // the method and the pattern, as http.ServeMux takes them
	allow   permission
	limit   int64 // bytes of body; 0 is maxBody, unlimited is no limit
	reads   readMode
	changes bool        // takes dryRunParam, whyParam, ifParam and acceptParam
	query   []Parameter // its other parameters
	doc     string      // for OpenAPI

	fromRoot bool // a request from a user's port is refused before its body, which is large or costs time, is read
	large    bool // few such requests are served at a time, because each body may have MaxEdit bytes
	readOnly bool // it changes nothing, although its method is not GET

	scoped bool // its handler keeps to Request.Limit, so users who are limited to some nodes may use it
	edits  bool // it changes the configuration, which a locked dashboard may not
	plans  bool // planners may make its dry runs
}

// A Parameter is an input of a route beside its body, as OpenAPI describes it.
type Parameter struct {
	Name        string  `json:"name"`
	In          string  `json:"in"` // path, query or header
	Description string  `json:"description"`
	Required    bool    `json:"required,omitempty"`
	Schema      *schema `json:"schema"`

	Repeats bool `json:"-"` // a query may have it several times
}

// textParameter declares a query parameter. If any values are given, it must have one of them.
func textParameter(name, doc string, values ...string) Parameter {
	return Parameter{Name: name, In: "query", Description: doc, Schema: &schema{Type: "string", Enum: values}}
}

// listParameter declares a query parameter that may be repeated.
func listParameter(name, doc string) Parameter {
	p := textParameter(name, doc+"; may be repeated")
	p.Repeats = true
	return p
}

// flagParameter declares a query parameter that is "1" or absent.
func flagParameter(name, doc string) Parameter { return textParameter(name, doc, "1") }

// numberParameter declares a query parameter that is an integer.
func numberParameter(name, doc string) Parameter {
	return Parameter{Name: name, In: "query", Description: doc, Schema: &schema{Type: "integer"}}
}

// Is returns a query that has only this parameter.
func (p Parameter) Is(value string) url.Values { return url.Values{p.Name: {value}} }

// A readMode selects the state that an endpoint answers from. The zero value is the one that this controller has applied.
type readMode uint8

const consistentRead readMode = 1 // as consistencyParam says

// None is a request or an answer without a body.
type None struct{}

// unlimited is the limit of a body that is a stream.
const unlimited = -1

// maxBody bounds the body of a request: twice the largest log entry, whose encoding is shorter.
const maxBody = 2 * fleet.MaxEntry

// maxNodeList bounds a request that names nodes one by one: rules.MaxNodes names of 63 characters fit.
const maxNodeList = 4 << 20

// A Stream is an answer of bytes that are not held in memory.
type Stream struct{}

// Bytes are a request that is not JSON.
type Bytes []byte

// A Route is an endpoint with its handler.
type Route struct {
	endpoint
	method, pattern   string
	request, response reflect.Type
	serve             func(http.ResponseWriter, *Request) error
}

// A Handler answers the routes of one subject.
type Handler interface{ Routes() []Route }

// A RouteList is a Handler that needs no type of its own.
type RouteList []Route

// Routes implements Handler.
func (l RouteList) Routes() []Route { return l }

// needs returns the required role: viewers may make all dry runs, and planners some.
func (on Route) needs(dry bool) permission {
	switch {
	case !dry || !on.changes || !on.allow.forUsers():
		return on.allow
	case on.plans:
		return planners
	}
	return viewers
}

func newRoute[Req, Res any](e endpoint, serve func(http.ResponseWriter, *Request) error) Route {
	on := Route{endpoint: e, request: reflect.TypeFor[Req](), response: reflect.TypeFor[Res](), serve: serve}
	on.method, on.pattern, _ = strings.Cut(e.route, " ")
	on.limit = cmp.Or(e.limit, maxBody)
	return on
}

// Bind returns the route that h answers. The context of h ends after requestTimeout without progress.
func (e Endpoint[Req, Res]) Bind(h func(context.Context, *Request, Req) (Res, error)) Route {
	return newRoute[Req, Res](e, func(w http.ResponseWriter, r *Request) error {
		c, end := http.NewResponseController(w), time.Now().Add(requestTimeout)
		if err := errors.Join(c.SetReadDeadline(end), c.SetWriteDeadline(end.Add(requestTimeout))); err != nil {
			return fmt.Errorf("set deadlines: %w", err)
		}
		if e.fromRoot && r.level == anyone && r.Remote().Port() >= fleet.FirstUserPort {
			return fmt.Errorf("%w request: agents send it from a port below %d", fleet.ErrInvalid, fleet.FirstUserPort)
		}
		ctx, release := r.withTimeout()
		defer release()
		var body Req
		if err := decode(r, &body); err != nil {
			return err
		}
		answer, err := h(ctx, r, body)
		release()
		if err := cmp.Or(r.lostAccess(), err); err != nil {
			return err
		}
		return writeAnswer(w, answer)
	})
}

// Bind returns the route that h answers. h calls progress from one goroutine at a time, until it returns; progress
// never blocks for long.
func (e ProgressEndpoint[Req, Res]) Bind(h func(_ context.Context, _ Req, progress func(Progress)) (Res, error)) Route {
	slots := make(chan struct{}, maxLongRequests)
	return newRoute[Req, ProgressLine[Res]](e, func(w http.ResponseWriter, r *Request) error {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		default:
			return fmt.Errorf("%w: %d such requests are being served; wait for one to end", fleet.ErrUnavailable, maxLongRequests)
		}
		return serveProgress(w, r, h)
	})
}

// Bind returns the route whose answers h writes.
func (e StreamEndpoint) Bind(h func(context.Context, *Request, *StreamWriter) error) Route {
	serve := func(w http.ResponseWriter, r *Request) error { return r.serveStream(w, h) }
	return newRoute[None, Stream](e, serve)
}

// Bind returns the route whose answers h writes. h may return an error only before it has written anything.
func (e RawEndpoint[Res]) Bind(h func(http.ResponseWriter, *Request) error) Route {
	return newRoute[None, Res](e, h)
}

// After returns the route with a check that comes first. The body of a request that admit refuses is not read.
func (on Route) After(admit func(*Request) error) Route {
	serve := on.serve
	on.serve = func(w http.ResponseWriter, r *Request) error {
		if err := admit(r); err != nil {
			return err
		}
		return serve(w, r)
	}
	return on
}
