package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// The endpoints of browsers' sessions. All work without a quorum.
var (
	AddLink = Endpoint[LinkRequest, Link]{route: "POST /v1/session/links", allow: viewers, scoped: true,
		limit: fleet.MaxAgentRequest,
		doc:   "Create a link that logs one browser in to this controller's dashboard."}
	logIn = Endpoint[LoginRequest, Login]{route: "POST /v1/session", allow: anyone, limit: fleet.MaxAgentRequest,
		doc: "Exchange the ticket of a link for a bearer token of the dashboard's port."}
	getSession = Endpoint[None, SessionView]{route: "GET /v1/session", allow: viewers, scoped: true,
		doc: "The session of a bearer token, with links that continue it at the other controllers."}
	LogOut = Endpoint[None, None]{route: "DELETE /v1/session", allow: planners, scoped: true,
		doc: "End the session of a bearer token, or the login of a certificate, at all controllers."}
)

// A SessionHandler logs browsers in by links, and ends sessions.
type SessionHandler struct {
	Sessions    *session.Issuer
	Events      *events.Log
	Controllers func() []ControllerView
	Fingerprint func() string // returns Link.Fingerprint
}

// Routes implements Handler.
func (h SessionHandler) Routes() []Route {
	return []Route{
		AddLink.Bind(h.addLink),
		logIn.Bind(h.logIn),
		getSession.Bind(h.session),
		LogOut.Bind(h.logOut),
	}
}

// A LinkRequest asks for a link that logs a browser in.
type LinkRequest struct {
	Role  fleet.UserRole `json:"role,omitempty"`     // at most that of the caller, which is the default
	Life  time.Duration  `json:"life_ns,omitempty"`  // of the session, from now; default: 12 hours
	Valid time.Duration  `json:"valid_ns,omitempty"` // of the unused link; default: 10 minutes
}

// A Link logs one browser in.
type Link struct {
	URL         string         `json:"url"`
	Controller  string         `json:"controller"` // the only one that accepts it
	Role        fleet.UserRole `json:"role"`
	Expires     time.Time      `json:"expires"` // if it is not used
	SessionEnds time.Time      `json:"session_ends"`
	Fingerprint string         `json:"fingerprint,omitempty"` // SHA-256 of the certificate, unless it is the site's
}

// A LoginRequest has the last part of a Link's URL.
type LoginRequest struct {
	Ticket string `json:"ticket"`
}

// A Login is the answer to a LoginRequest.
type Login struct {
	Token string `json:"token"` // for the header "Authorization: Bearer TOKEN"
}

// A SessionView is a browser's session.
type SessionView struct {
	ID     string         `json:"id"`
	User   string         `json:"user"` // as in the history
	Role   fleet.UserRole `json:"role"`
	Ends   time.Time      `json:"ends"`
	Others []Link         `json:"others"` // to the dashboards of the other controllers, also those that are down
	Rights Rights         `json:"rights"`
}

func (h SessionHandler) addLink(ctx context.Context, r *Request, q LinkRequest) (Link, error) {
	own := min(r.level, admins).role()
	q = LinkRequest{cmp.Or(q.Role, own), cmp.Or(q.Life, session.DefaultLife), cmp.Or(q.Valid, session.DefaultValid)}
	switch level := permissionOf(q.Role); {
	case r.session != nil:
		return Link{}, fmt.Errorf("%w: a session cannot make further ones; run samara dashboard", fleet.ErrForbidden)
	case level < viewers:
		return Link{}, fmt.Errorf("%w role %.40q: want viewer, technician, operator or admin", fleet.ErrInvalid, q.Role)
	case !r.Limit.IsAll() && q.Role != own: // any other role would see all nodes
		return Link{}, fmt.Errorf("a link for the role %s is %w for %s, who is limited to some nodes; leave out --role",
			q.Role, fleet.ErrForbidden, r.Author)
	case !r.may(level):
		return Link{}, fmt.Errorf("a link for the role %s is %w for %s; ask for %s or less", q.Role, fleet.ErrForbidden,
			r.Author, own)
	case min(q.Life, q.Valid) < time.Minute || max(q.Life, q.Valid) > session.MaxLife:
		return Link{}, fmt.Errorf("%w lifetime %s of a session or %s of its link: want a minute to %d days",
			fleet.ErrInvalid, q.Life, q.Valid, session.MaxLife/(24*time.Hour))
	}
	all := h.Controllers()
	self := slices.IndexFunc(all, func(c ControllerView) bool { return c.Self && c.Dashboard != "" })
	if self < 0 {
		return Link{}, fmt.Errorf("dashboard: %w on this controller: it runs with --dashboard off, "+
			"or its log says why it cannot open the port", fleet.ErrNotFound)
	}
	now := r.now()
	one := session.Session{ID: session.NewID(), Role: q.Role, Author: r.Author, Ends: now.Add(q.Life).Unix()}
	one.Account = EventOf(ctx, events.KindSession).Login
	if r.TLS != nil {
		certificate := r.TLS.PeerCertificates[0]
		one.Ends = min(one.Ends, certificate.NotAfter.Unix())
		if r.login != nil {
			one = one.Below(*r.login)
		} else if r.user {
			one.User, one.Serial = r.Name, identity.Serial(certificate)
		}
	}
	link, err := h.link(r, one, q.Role, all[self], now.Add(q.Valid))
	link.Fingerprint = h.Fingerprint()
	return link, err
}

// link returns a link to a session at one controller. role is the one that the session has now.
func (h SessionHandler) link(
	r *Request, one session.Session, role fleet.UserRole, at ControllerView, expires time.Time,
) (Link, error) {
	expires = time.Unix(min(expires.Unix(), one.Ends), 0).UTC()
	ticket, err := h.Sessions.Ticket(one, at.ID, r.now(), expires)
	// A browser sends no fragment, so the ticket is in no log of a proxy, and a preview of the link does not use it up.
	url := at.Dashboard + "/#/login/" + ticket
	return Link{URL: url, Controller: at.ID, Role: role, Expires: expires, SessionEnds: one.End()}, err
}

func (h SessionHandler) logIn(_ context.Context, r *Request, q LoginRequest) (Login, error) {
	one, err := h.Sessions.Redeem(q.Ticket, r.now())
	if err != nil {
		return Login{}, err
	}
	c, err := sessionUser(one.Session, r.State)
	if err != nil {
		return Login{}, err
	}
	h.Events.Commit(one.Event(c.level.role(), r.Remote().Addr()))
	return Login{one.Token}, nil
}

var errNoSession = fmt.Errorf("session: %w: this request has no bearer token; samara dashboard starts a session",
	fleet.ErrNotFound)

func (h SessionHandler) session(_ context.Context, r *Request, _ None) (SessionView, error) {
	one := r.session
	if one == nil {
		return SessionView{}, errNoSession
	}
	view := SessionView{ID: one.ID, User: one.Author, Role: r.level.role(), Ends: one.End(), Others: []Link{}}
	view.Rights = r.rights()
	for _, c := range h.Controllers() {
		if !c.Self && c.Dashboard != "" {
			link, err := h.link(r, *one, view.Role, c, one.End())
			if err != nil {
				return view, err
			}
			view.Others = append(view.Others, link)
		}
	}
	return view, nil
}

func (h SessionHandler) logOut(_ context.Context, r *Request, _ None) (None, error) {
	one, client := r.session, "dashboard"
	if one == nil {
		one, client = r.login, "command line"
	}
	if one == nil {
		return None{}, errNoSession
	}
	h.Sessions.End(one.ID, r.now())
	h.Events.Commit(one.LogoutEvent(client))
	return None{}, nil
}

type browserKey struct{}

// ServeBrowsers is Serve for the dashboard's port: l returns TLS connections without client certificates. It serves
// only the login, and the routes of users to those with a bearer token. wrap adds the page to their handler.
func (s *Server) ServeBrowsers(ctx context.Context, l net.Listener, wrap func(api http.Handler) http.Handler) error {
	routes := s.mux(slices.DeleteFunc(slices.Clone(s.routes), func(r Route) bool {
		return !r.allow.forUsers() && !logsBrowsersIn(r.route)
	}))
	return s.serve(context.WithValue(ctx, browserKey{}, true), l, wrap(routes))
}

// logsBrowsersIn reports whether browsers use a route before they have a session.
func logsBrowsersIn(route string) bool {
	logins := []string{logIn.route, getLoginOffer.route, beginBrowserLogin.route, finishBrowserLogin.route}
	return slices.Contains(logins, route)
}

// sessionCaller returns the caller of a request to the dashboard's port.
func (s *Server) sessionCaller(r *http.Request, state fleet.State) (caller, error) {
	if logsBrowsersIn(r.Pattern) {
		return caller{level: anyone, Author: "anyone"}, nil
	}
	token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	one, err := s.Sessions.Verify(token, s.Now())
	if err != nil {
		return caller{}, err
	}
	c, err := sessionUser(one, state)
	c.session = &one
	if err != nil {
		return c, err
	}
	if conn, ok := r.Context().Value(connKey{}).(*tls.Conn); ok {
		if limited, ok := conn.NetConn().(LimitedConn); ok {
			limited.MarkAuthenticated()
		}
	}
	return c, nil
}

// sessionUser returns the holder of a verified session, with their rights in a state. The error wraps fleet.ErrRevoked.
func sessionUser(one session.Session, state fleet.State) (caller, error) {
	c := caller{Author: one.Author, user: one.User != ""}
	if one.Person != nil {
		c.user, c.login = true, &one
	}
	grants, err := one.Grants(state)
	return c.granted(grants...), err
}

// A LimitedConn is a connection, below TLS, that counts against a limit until a request on it has shown a session.
type LimitedConn interface{ MarkAuthenticated() }

// connKey is the key of a request's net.Conn in its context.
type connKey struct{}
