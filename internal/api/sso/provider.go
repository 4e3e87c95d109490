// Package sso logs people in at an OpenID Connect provider: browsers with the authorization code flow, and the command
// line with the device flow (RFC 8628).
//
// The controller is the provider's client in both flows, and accepts an ID token only from the provider's token
// endpoint. So a token that somebody has obtained elsewhere is of no use.
//
// Nothing is stored or cached. Between its two steps, a login is an encrypted text that the caller keeps. So any
// controller can finish it, without a quorum, and a change of the provider's keys or endpoints takes effect at once.
package sso

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/time/rate"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Limits on the traffic with the provider, which callers cause before they are authenticated.
const (
	stepsPerSecond = 10 // a step is one to four requests to the provider
	stepBurst      = 30
	stepTimeout    = 10 * time.Second
	maxAnswer      = 1 << 20 // bytes
	maxQuoted      = 300     // bytes of the provider's text in an error
)

// A Client is the provider's client on one controller. Its methods are safe for concurrent use.
type Client struct {
	sealKey func() ([]byte, error)
	steps   *rate.Limiter
	now     func() time.Time
}

// NewClient returns a Client. sealKey returns the key of package sealing.
func NewClient(sealKey func() ([]byte, error), now func() time.Time) *Client {
	return &Client{sealKey: sealKey, steps: rate.NewLimiter(stepsPerSecond, stepBurst), now: now}
}

// connect returns the context for the requests of one step. The error wraps fleet.ErrBusy.
func (c *Client) connect(ctx context.Context, p fleet.SSOProvider) (context.Context, context.CancelFunc, error) {
	if !c.steps.AllowN(c.now(), 1) {
		return nil, nil, fmt.Errorf("%w: too many logins are under way; try again in a moment", fleet.ErrBusy)
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	return oidc.ClientContext(ctx, newHTTPClient(p, nil)), cancel, nil
}

// newHTTPClient returns a client that follows no redirect, which could take the client's secret elsewhere. It sends
// the credentials of user, unless that is nil.
func newHTTPClient(p fleet.SSOProvider, user *url.Userinfo) *http.Client {
	base := &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		TLSClientConfig:        &tls.Config{},
		TLSHandshakeTimeout:    stepTimeout,
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: maxAnswer,
	}
	if p.CA != "" {
		base.TLSClientConfig.RootCAs = x509.NewCertPool()
		base.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(p.CA))
	}
	return &http.Client{
		Transport:     transport{base, user},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// A transport reads each answer at once, within bounds of time and size. When package oauth2 begins a device flow, it
// sets no deadline, never closes the answer, and leaves the credentials out.
type transport struct {
	base http.RoundTripper
	user *url.Userinfo
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(r.Context(), stepTimeout)
	defer cancel()
	r = r.Clone(ctx)
	if password, ok := t.user.Password(); ok {
		r.SetBasicAuth(url.QueryEscape(t.user.Username()), url.QueryEscape(password)) // RFC 6749, 2.3.1
	}
	answer, err := t.base.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswer+1))
	if err := errors.Join(err, answer.Body.Close()); err != nil {
		return nil, err
	}
	if len(body) > maxAnswer {
		return nil, errors.New("the answer is too large")
	}
	answer.Body = io.NopCloser(bytes.NewReader(body))
	return answer, nil
}

// metadata is the part of a discovery document that logins use (OpenID Connect Discovery 1.0, section 3).
type metadata struct {
	oidc.ProviderConfig
	Scopes      []string `json:"scopes_supported,omitempty"`
	AuthMethods []string `json:"token_endpoint_auth_methods_supported,omitempty"`
}

// discover fetches the provider's discovery document.
func discover(ctx context.Context, issuer string) (m metadata, err error) {
	provider, err := oidc.NewProvider(ctx, issuer)
	if err == nil {
		err = provider.Claims(&m)
	}
	if err != nil {
		return m, err
	}
	optional := slices.DeleteFunc([]string{m.DeviceAuthURL, m.UserInfoURL}, func(u string) bool { return u == "" })
	for _, endpoint := range append(optional, m.AuthURL, m.TokenURL, m.JWKSURL) {
		if !isHTTPS(endpoint) {
			return m, fmt.Errorf("its discovery document has the endpoint %q, want a URL with https", endpoint)
		}
	}
	// With a shared secret as the key, or with none, a signature would not prove that the provider made it.
	m.Algorithms = slices.DeleteFunc(m.Algorithms, func(name string) bool {
		return slices.Contains([]string{"none", "HS256", "HS384", "HS512"}, name)
	})
	return m, nil
}

func isHTTPS(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Scheme == "https" && u.Hostname() != "" && u.User == nil
}

// oauthConfig returns the settings for the requests of a flow.
func (c *Client) oauthConfig(p fleet.SSOProvider, m metadata, device bool) (*oauth2.Config, error) {
	id, sealed := p.ClientID, p.Sealed
	if device && p.DeviceClientID != "" {
		id, sealed = p.DeviceClientID, p.DeviceSealed
	}
	secret, err := c.Secret(p, sealed)
	config := &oauth2.Config{
		ClientID:     id,
		ClientSecret: secret,
		Scopes:       slices.Clone(p.Scopes),
		Endpoint:     oauth2.Endpoint{AuthURL: m.AuthURL, DeviceAuthURL: m.DeviceAuthURL, TokenURL: m.TokenURL},
	}
	if len(p.Scopes) == 0 {
		config.Scopes = append(config.Scopes, oidc.ScopeProfile, oidc.ScopeEmail)
		if slices.Contains(m.Scopes, "groups") { // some providers need it, and others refuse it
			config.Scopes = append(config.Scopes, "groups")
		}
	}
	if !slices.Contains(config.Scopes, oidc.ScopeOpenID) {
		config.Scopes = slices.Insert(config.Scopes, 0, oidc.ScopeOpenID)
	}
	return config, err
}

// prefersForm reports whether a flow first sends the client's secret in the form, and not in the header. The device
// endpoint of Dex ignores the header, and answers without an error: the login then never ends.
func (m metadata) prefersForm(device bool) bool {
	return slices.Contains(m.AuthMethods, "client_secret_post") &&
		(device || !slices.Contains(m.AuthMethods, "client_secret_basic"))
}

// authenticate calls send with the secret of config in the form, or else in the header. If the provider refuses the
// client, it tries the other place: Authelia and Okta offer both, but each client may use only the one that it has
// registered. It leaves the place of the last attempt in config.
func authenticate[T any](config *oauth2.Config, inForm bool, send func() (T, error)) (T, error) {
	first, second := oauth2.AuthStyleInHeader, oauth2.AuthStyleInParams
	if inForm || config.ClientSecret == "" {
		first, second = second, first
	}
	config.Endpoint.AuthStyle = first // without a style, package oauth2 repeats a request after any error
	answer, firstErr := send()
	if config.ClientSecret == "" || !refusesClient(firstErr) {
		return answer, firstErr
	}
	config.Endpoint.AuthStyle = second
	answer, err := send()
	if refusesClient(err) {
		return answer, firstErr
	}
	return answer, err
}

// refusesClient reports whether an error may mean that the provider has not found the client's secret (RFC 6749, 5.2).
func refusesClient(err error) bool {
	answer, answered := errors.AsType[*oauth2.RetrieveError](err)
	if answered && answer.ErrorCode == "" {
		return answer.Response.StatusCode == http.StatusUnauthorized
	}
	codes := []string{"invalid_client", "unauthorized_client", "invalid_request"}
	return answered && slices.Contains(codes, answer.ErrorCode)
}

// A Refusal is why a login has failed, although the provider works. It wraps an *access.Denial.
type Refusal struct {
	Person string // "" if the provider has not named one
	Reason string // viewers read it in the event
	Advice string
}

func (r *Refusal) Error() string { return "the login was refused: " + r.Reason + "; " + r.Advice }

func (r *Refusal) Unwrap() error { return &access.Denial{User: r.Person, Reason: r.Reason} }

// providerError returns the error for a request to the provider that has failed: a *Refusal, or one that wraps
// fleet.ErrUnavailable.
func providerError(p fleet.SSOProvider, err error) error {
	answer, answered := errors.AsType[*oauth2.RetrieveError](err)
	if !answered || answer.ErrorCode == "" || answer.Response.StatusCode >= http.StatusInternalServerError ||
		answer.Response.StatusCode == http.StatusTooManyRequests {
		if answered {
			err = errors.New(answer.Response.Status) // an error page may repeat the request, with the secret
		}
		return fmt.Errorf("the provider %s is %w: %s; try again later, or use a certificate, or a link that "+
			"samara dashboard prints on a controller", p.Issuer, fleet.ErrUnavailable, quote(err.Error()))
	}
	advice := "an admin must compare the client's settings at the provider with samara sso show"
	switch answer.ErrorCode {
	case "invalid_grant", "expired_token", "access_denied":
		advice = "log in again"
	case "invalid_scope": // Keycloak also lists the scopes of other clients
		advice = "an admin must name only scopes that the client has at the provider, " +
			"as in samara sso set --scopes profile,email"
	}
	reason := "the provider answers " + answer.ErrorCode
	if answer.ErrorDescription != "" {
		reason += ": " + answer.ErrorDescription
	}
	return &Refusal{Reason: quote(reason), Advice: advice}
}

// quote returns a text of the provider for an error.
func quote(text string) string { return phrase.Shorten(phrase.OneLine(text), maxQuoted, "...") }
