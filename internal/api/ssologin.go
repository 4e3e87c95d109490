package api

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// The endpoints of logins by single sign-on. All work without a quorum.
var (
	getLoginOffer = Endpoint[None, LoginOffer]{route: "GET /v1/login", allow: anyone,
		doc: "Whether people can log in by single sign-on."}
	beginBrowserLogin = Endpoint[BrowserLoginRequest, sso.Challenge]{route: "POST /v1/login/browser", allow: anyone,
		limit: fleet.MaxAgentRequest,
		doc:   "Begin the login of a browser at the provider."}
	finishBrowserLogin = Endpoint[BrowserReturn, Login]{route: "POST /v1/login/browser/finish", allow: anyone,
		limit: fleet.MaxAgentRequest,
		doc:   "Exchange the provider's code for a bearer token of the dashboard's port."}
	BeginDeviceLogin = Endpoint[DeviceLoginRequest, sso.Challenge]{route: "POST /v1/login/device", allow: anyone,
		readOnly: true, limit: fleet.MaxAgentRequest,
		doc: "Begin a login by the provider's device flow, for a certificate request."}
	FinishDeviceLogin = Endpoint[DevicePoll, DeviceLogin]{route: "POST /v1/login/device/finish", allow: anyone,
		limit: fleet.MaxAgentRequest,
		doc:   "Ask whether the person has logged in, and if so, get the certificate."}
)

// A LoginHandler logs people in by single sign-on.
type LoginHandler struct {
	SSO         *sso.Client
	Sessions    *session.Issuer
	Events      *events.Log
	Controllers func() []ControllerView
	Authority   func(fleet.Cluster) (*identity.Authority, error)

	logins joinLimiter
}

// Routes implements Handler.
func (h *LoginHandler) Routes() []Route {
	return []Route{
		getLoginOffer.Bind(h.loginOffer),
		beginBrowserLogin.Bind(h.beginBrowserLogin),
		finishBrowserLogin.Bind(h.finishBrowserLogin),
		BeginDeviceLogin.Bind(h.beginDeviceLogin),
		FinishDeviceLogin.Bind(h.finishDeviceLogin),
	}
}

// A LoginOffer says how people can log in, besides with a link or a certificate.
type LoginOffer struct {
	Provider string `json:"provider,omitempty"` // its host name; absent without single sign-on
}

// A BrowserLoginRequest begins the login of a browser.
type BrowserLoginRequest struct {
	RedirectURI string `json:"redirect_uri"`     // the URL of the page
	Afresh      bool   `json:"afresh,omitempty"` // the provider asks who the person is, even if it knows the browser
}

// A BrowserReturn has the parameters with which the provider has sent a browser back.
type BrowserReturn struct {
	Pending []byte `json:"pending"` // a copy of Challenge.Pending
	State   string `json:"state"`
	Code    string `json:"code"`
}

// A DeviceLoginRequest begins a login of the command line.
type DeviceLoginRequest struct {
	CSR []byte `json:"csr"` // DER PKCS #10; only its public key counts
}

// A DevicePoll asks for the result of a DeviceLoginRequest.
type DevicePoll struct {
	Pending []byte `json:"pending"` // a copy of Challenge.Pending
}

// A DeviceLogin is the answer to a DevicePoll. It has no certificate until the person has logged in.
type DeviceLogin struct {
	SlowDown bool `json:"slow_down,omitempty"` // add five seconds to the interval (RFC 8628, 3.5)

	Certificate []byte        `json:"certificate,omitempty"` // PEM chain
	CA          []byte        `json:"ca,omitempty"`          // PEM
	Cluster     string        `json:"cluster,omitempty"`     // its name
	User        string        `json:"user,omitempty"`        // as in the history
	Grants      []fleet.Grant `json:"grants,omitempty"`      // the present rights of the person
	Expires     time.Time     `json:"expires,omitzero"`
}

func (h *LoginHandler) loginOffer(_ context.Context, r *Request, _ None) (LoginOffer, error) {
	settings, _ := r.State.SSO()
	issuer, err := url.Parse(settings.Provider.Issuer)
	if err != nil {
		return LoginOffer{}, err
	}
	return LoginOffer{issuer.Hostname()}, nil
}

// admitLogin returns the settings for a step of a login. One address cannot use up the limit of package sso.
func (h *LoginHandler) admitLogin(r *Request) (fleet.SSO, error) {
	settings, err := r.State.SSO()
	if from := r.Remote().Addr(); err == nil && !h.logins.allow(from, r.now()) {
		err = fmt.Errorf("%w: too many logins come from %s; try again in a moment", fleet.ErrBusy, from)
	}
	return settings, err
}

func (h *LoginHandler) beginBrowserLogin(
	ctx context.Context, r *Request, q BrowserLoginRequest,
) (sso.Challenge, error) {
	settings, err := h.admitLogin(r)
	if err != nil {
		return sso.Challenge{}, err
	}
	uris := redirectURIs(h.Controllers())
	// A provider that allows a pattern of addresses would otherwise send the code to the attacker who began the login.
	if !isTunnel(q.RedirectURI) && !slices.ContainsFunc(uris, func(own string) bool {
		return strings.EqualFold(withoutDefaultPort(own), withoutDefaultPort(q.RedirectURI))
	}) {
		return sso.Challenge{}, fmt.Errorf("%w address %.100q for single sign-on: open the dashboard at %s, or have "+
			"an admin set --dashboard-url", fleet.ErrInvalid, q.RedirectURI, strings.Join(uris, " or "))
	}
	return h.SSO.BeginBrowser(ctx, settings, q.RedirectURI, q.Afresh)
}

// withoutDefaultPort returns a redirect URI as browsers write it.
func withoutDefaultPort(uri string) string { return strings.Replace(uri, ":443/", "/", 1) }

// isTunnel reports whether a redirect URI is that of a dashboard whose port is forwarded to the browser's machine.
func isTunnel(uri string) bool {
	u, err := url.Parse(uri)
	return err == nil && uri == "https://"+u.Host+"/" &&
		slices.Contains([]string{"localhost", "127.0.0.1", "::1"}, u.Hostname())
}

func (h *LoginHandler) finishBrowserLogin(ctx context.Context, r *Request, q BrowserReturn) (Login, error) {
	settings, err := h.admitLogin(r)
	if err != nil {
		return Login{}, err
	}
	person, err := h.SSO.FinishBrowser(ctx, settings, q.Pending, q.State, q.Code)
	if err != nil {
		return Login{}, r.refuseLogin(err)
	}
	one := session.OfPerson(person.Name, person.Groups, settings, r.now())
	c, err := sessionUser(one, r.State)
	if err != nil {
		return Login{}, err
	}
	if !c.may(viewers) {
		return Login{}, r.refuseLogin(&sso.Refusal{
			Person: person.Name,
			Reason: person.Name + " has the role " + c.level.String() + ", which cannot use the dashboard",
			Advice: "log in on the command line with samara login",
		})
	}
	token, err := h.Sessions.Token(one)
	if err == nil {
		h.Events.Commit(one.SSOEvent("dashboard", c.level.role(), person.Subject, r.Remote().Addr()))
	}
	return Login{token}, err
}

// refuseLogin returns err. If that names a person, so will the event of the denial.
func (r *Request) refuseLogin(err error) error {
	if refusal, ok := errors.AsType[*sso.Refusal](err); ok && refusal.Person != "" {
		r.Author, r.user = identity.Subject{Role: identity.RoleSSO, Name: refusal.Person}.String(), true
	}
	return err
}

func (h *LoginHandler) beginDeviceLogin(ctx context.Context, r *Request, q DeviceLoginRequest) (sso.Challenge, error) {
	settings, err := h.admitLogin(r)
	if err != nil {
		return sso.Challenge{}, err
	}
	if _, err := identity.RequestKey(q.CSR); err != nil {
		return sso.Challenge{}, fmt.Errorf("%w login: %w", fleet.ErrInvalid, err)
	}
	return h.SSO.BeginDevice(ctx, settings, q.CSR)
}

func (h *LoginHandler) finishDeviceLogin(ctx context.Context, r *Request, q DevicePoll) (DeviceLogin, error) {
	settings, err := h.admitLogin(r)
	if err != nil {
		return DeviceLogin{}, err
	}
	person, csr, err := h.SSO.FinishDevice(ctx, settings, q.Pending)
	if slow := errors.Is(err, sso.ErrSlowDown); slow || errors.Is(err, sso.ErrWaiting) {
		return DeviceLogin{SlowDown: slow}, nil
	} else if err != nil {
		return DeviceLogin{}, r.refuseLogin(err)
	}
	one := session.OfPerson(person.Name, person.Groups, settings, r.now())
	c, err := sessionUser(one, r.State)
	if err != nil {
		return DeviceLogin{}, err
	}
	cluster, _ := r.State.Cluster()
	authority, err := h.Authority(cluster)
	if err != nil {
		return DeviceLogin{}, err
	}
	chain, err := one.Certificate(authority, csr)
	if err != nil {
		return DeviceLogin{}, err
	}
	h.Events.Commit(one.SSOEvent("command line", c.level.role(), person.Subject, r.Remote().Addr()))
	return DeviceLogin{
		Certificate: chain,
		CA:          cluster.CA,
		Cluster:     cluster.Name,
		User:        one.Author,
		Grants:      c.grants,
		Expires:     one.End(),
	}, nil
}
