package api

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// A Client calls the routes of operators: it sends each request to the controllers that it knows until one answers, and the
// errors are those of client.Client.Call. Its methods may be called from any goroutine.
//
// Most requests are sent by the methods of their endpoints, as in ListUsers.Get(ctx, c). A Client has a method only for
// a request that needs more, such as a query or a stream.
type Client struct {
	*client.Client
	Consistency fleet.Consistency // of reads; "" is Default. Set it before the first request
	Accepts     harm.Acceptance   // the harms that its changes may cause
}

// NewSocketClient returns a client of the controller that serves a Unix socket.
func NewSocketClient(path string) *Client {
	return &Client{Client: client.New(client.Config{Socket: path})}
}

// NewClient returns a client of the controllers at addresses, each a host and a port, which must show a certificate of the
// authority that has the pin. The client shows its own; nil shows none.
func NewClient(addresses []string, pin string, certificate func() (*tls.Certificate, error)) *Client {
	return &Client{Client: client.New(client.Config{Addresses: addresses, Pins: identity.Pinned(pin), Certificate: certificate})}
}

// newRequest returns a request to an endpoint. values replace the wildcards of its pattern, in order.
func newRequest(e endpoint, body any, query url.Values, values ...string) client.Request {
	method, pattern, _ := strings.Cut(e.route, " ")
	parts := strings.Split(pattern, "/")
	for i, p := range parts {
		if strings.HasPrefix(p, "{") && len(values) > 0 {
			parts[i] = url.PathEscape(values[0])
			values = values[1:]
		}
	}
	r := client.Request{Method: method, Path: strings.Join(parts, "/"), ReadOnly: e.readOnly}
	if len(query) > 0 {
		r.Path += "?" + query.Encode()
	}
	if _, empty := body.(None); !empty {
		r.Body = body
	}
	return r
}

// Get sends a request that has no body and changes nothing. path has the values of the wildcards in the route.
func (e Endpoint[Req, Res]) Get(ctx context.Context, c *Client, path ...string) (Res, error) {
	return e.Query(ctx, c, nil, path...)
}

// Select is like Get for the nodes of a selection. If that is "", it reads all nodes.
func (e Endpoint[Req, Res]) Select(ctx context.Context, c *Client, selection string) (Res, error) {
	return e.Query(ctx, c, params{selectParam: selection}.query())
}

// Query is like Get, with query parameters.
func (e Endpoint[Req, Res]) Query(ctx context.Context, c *Client, query url.Values, path ...string) (Res, error) {
	if c.Consistency != "" && e.reads == consistentRead {
		if query == nil {
			query = url.Values{}
		}
		query.Set(consistencyParam.Name, string(c.Consistency))
	}
	var answer Res
	err := c.Call(ctx, newRequest(e, None{}, query, path...), &answer)
	return answer, err
}

// Call sends a request that is no change of the state, and so has neither an id nor options.
func (e Endpoint[Req, Res]) Call(ctx context.Context, c *Client, body Req, path ...string) (answer Res, err error) {
	err = c.Call(ctx, newRequest(e, body, nil, path...), &answer)
	return answer, err
}

// params are the values of query parameters.
type params map[Parameter]any

// query returns p without its zero values, which stand for absent parameters.
func (p params) query() url.Values {
	q := url.Values{}
	for param, value := range p {
		if reflect.ValueOf(value).IsZero() {
			continue
		}
		switch v := value.(type) {
		case bool:
			q.Set(param.Name, "1")
		case []string:
			q[param.Name] = v
		case time.Time:
			q.Set(param.Name, v.Format(time.RFC3339Nano))
		default:
			q.Set(param.Name, fmt.Sprint(v))
		}
	}
	return q
}

// ChangeOptions are the options of a change. The zero value makes it without a message.
type ChangeOptions struct {
	DryRun    bool              // return what would change, and change nothing
	Message   string            // message for the audit record
	If        []fleet.Condition // must hold when the change is made; otherwise the error is fleet.ErrConflict
	RequestID string            // a change that is sent several times with one id is made once; "" is a new id
	Prune     bool              // of Edit: delete the objects that it does not have, of the kinds that it has

	// Overwrite lists the fields that Samara wrote and that an Edit may change or remove: see ownership.Overwrite.
	Overwrite []string
	// Manager is the part of Samara for which a Patch is made, so that an apply keeps its values.
	Manager string

	more params // the parameters that only this route has
}

func (o ChangeOptions) query() url.Values {
	q := params{
		dryRunParam:    o.DryRun,
		pruneParam:     o.Prune,
		overwriteParam: o.Overwrite,
		managerParam:   o.Manager,
		whyParam:       o.Message,
	}.query()
	maps.Copy(q, o.more.query())
	for _, c := range o.If {
		q.Add(ifParam.Name, c.String())
	}
	return q
}

// ErrDryRun is a part of the error of a dry run that got no answer.
var ErrDryRun = errors.New("nothing was changed, since this was a dry run")

// Send sends a request that changes something, with one id, until its outcome is known.
func (e Endpoint[Req, Res]) Send(
	ctx context.Context, c *Client, body Req, o ChangeOptions, path ...string,
) (answer Res, err error) {
	r := newRequest(e, body, c.withAccepted(e, o.query()), path...)
	if r.ID = o.RequestID; r.ID == "" {
		r.ID = rand.Text()
	}
	r.ReadOnly = o.DryRun
	err = c.Call(ctx, r, &answer)
	if o.DryRun && errors.Is(err, fleet.ErrNoAnswer) {
		err = fmt.Errorf("%w; %w", err, ErrDryRun)
	}
	return answer, err
}
