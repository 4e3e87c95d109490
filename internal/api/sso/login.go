package sso

import (
	"cmp"
	"context"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sealing"
)

// A Challenge is the result of the first step of a login.
type Challenge struct {
	URL     string `json:"url"`     // where the person logs in
	Pending []byte `json:"pending"` // for the second step; it is encrypted, and the caller keeps it secret

	// Those of the device flow:
	Code     string        `json:"code,omitempty"`        // the person enters or confirms it
	Interval time.Duration `json:"interval_ns,omitempty"` // between two attempts at the second step
}

// pending is the content of Challenge.Pending.
type pending struct {
	Metadata metadata       `json:"metadata"`
	Epoch    fleet.Revision `json:"epoch"`
	Expires  time.Time      `json:"expires"`
	Verifier string         `json:"verifier"` // the PKCE code verifier (RFC 7636)

	SecretInForm bool `json:"secret_in_form,omitempty"` // where the client's secret is sent first; see authenticate

	State    string `json:"state,omitempty"`
	Nonce    string `json:"nonce,omitempty"`
	Redirect string `json:"redirect,omitempty"`

	DeviceCode string `json:"device_code,omitempty"`
	Request    []byte `json:"request,omitempty"`
}

// The purposes for which a pending login is sealed, so that one flow does not finish the other.
const (
	aboutBrowser = "login of a browser"
	aboutDevice  = "login of a device"
)

// pendingLife is how long a person may take to log in.
const pendingLife = 15 * time.Minute

// begin returns a new pending login. It always asks the provider, so that nobody is sent to one that is down.
func (c *Client) begin(ctx context.Context, s fleet.SSO, device bool) (pending, error) {
	ctx, cancel, err := c.connect(ctx, s.Provider)
	if err != nil {
		return pending{}, err
	}
	defer cancel()
	m, err := discover(ctx, s.Provider.Issuer)
	if err != nil {
		return pending{}, providerError(s.Provider, err)
	}
	return pending{
		Metadata:     m,
		Epoch:        s.Epoch,
		Expires:      c.now().Add(pendingLife),
		Verifier:     oauth2.GenerateVerifier(),
		SecretInForm: m.prefersForm(device),
	}, nil
}

// BeginBrowser begins the login of a browser, which the provider then sends to redirect. With afresh, the provider asks
// who the person is, even if it knows the browser (OpenID Connect Core 1.0, 3.1.2.1).
func (c *Client) BeginBrowser(ctx context.Context, s fleet.SSO, redirect string, afresh bool) (Challenge, error) {
	login, err := c.begin(ctx, s, false)
	if err != nil {
		return Challenge{}, err
	}
	config, err := c.oauthConfig(s.Provider, login.Metadata, false)
	if err != nil {
		return Challenge{}, err
	}
	login.State, login.Nonce, login.Redirect = rand.Text(), rand.Text(), redirect
	config.RedirectURL = redirect
	options := []oauth2.AuthCodeOption{oidc.Nonce(login.Nonce), oauth2.S256ChallengeOption(login.Verifier)}
	if afresh {
		options = append(options, oauth2.SetAuthURLParam("prompt", "login"))
	}
	sealed, err := c.seal(login, aboutBrowser)
	return Challenge{URL: config.AuthCodeURL(login.State, options...), Pending: sealed}, err
}

// FinishBrowser returns who has logged in. state and code are the parameters with which the browser has come back.
func (c *Client) FinishBrowser(ctx context.Context, s fleet.SSO, sealed []byte, state, code string) (Person, error) {
	login, err := c.unseal(s, sealed, aboutBrowser)
	if err != nil {
		return Person{}, err
	}
	if state != login.State {
		return Person{}, &Refusal{Reason: "the provider's answer has the state of another login", Advice: "log in again"}
	}
	return c.exchange(ctx, s, login, code, oauth2.SetAuthURLParam("redirect_uri", login.Redirect))
}

// Challenge.Interval in seconds: its default (RFC 8628, 3.2), and its bound.
const (
	defaultInterval = 5
	maxInterval     = 60
)

// BeginDevice begins a login of the command line. FinishDevice returns request, so that the login can be bound to it.
func (c *Client) BeginDevice(ctx context.Context, s fleet.SSO, request []byte) (Challenge, error) {
	login, err := c.begin(ctx, s, true)
	if err != nil {
		return Challenge{}, err
	}
	if login.Metadata.DeviceAuthURL == "" {
		return Challenge{}, &Refusal{
			Reason: "the provider offers no device flow",
			Advice: "use the dashboard, or ask an admin for a certificate",
		}
	}
	device, err := c.authorizeDevice(ctx, s.Provider, &login)
	if err != nil {
		return Challenge{}, err
	}
	login.DeviceCode, login.Request = device.DeviceCode, request
	sealed, err := c.seal(login, aboutDevice)
	return Challenge{
		URL:      cmp.Or(device.VerificationURIComplete, device.VerificationURI),
		Pending:  sealed,
		Code:     device.UserCode,
		Interval: time.Duration(min(cmp.Or(max(device.Interval, 0), defaultInterval), maxInterval)) * time.Second,
	}, err
}

// authorizeDevice asks for the codes of a login, and notes in it where the provider has accepted the secret.
func (c *Client) authorizeDevice(
	ctx context.Context, p fleet.SSOProvider, login *pending,
) (*oauth2.DeviceAuthResponse, error) {
	config, err := c.oauthConfig(p, login.Metadata, true)
	if err != nil {
		return nil, err
	}
	device, err := authenticate(config, login.SecretInForm, func() (*oauth2.DeviceAuthResponse, error) {
		// PKCE is no part of the device flow, but Keycloak requires it there too if a client has it switched on.
		options := []oauth2.AuthCodeOption{oauth2.S256ChallengeOption(login.Verifier)}
		var user *url.Userinfo
		if config.Endpoint.AuthStyle == oauth2.AuthStyleInHeader {
			user = url.UserPassword(config.ClientID, config.ClientSecret)
		} else if config.ClientSecret != "" {
			options = append(options, oauth2.SetAuthURLParam("client_secret", config.ClientSecret))
		}
		return config.DeviceAuth(oidc.ClientContext(ctx, newHTTPClient(p, user)), options...)
	})
	if err == nil && device.DeviceCode == "" {
		err = errors.New("its answer has no device code")
	}
	if err != nil {
		return nil, deviceError(p, err)
	}
	login.SecretInForm = config.Endpoint.AuthStyle == oauth2.AuthStyleInParams
	return device, nil
}

// deviceError is providerError for the device flow. It adds the settings that help if the client is refused.
func deviceError(p fleet.SSOProvider, cause error) error {
	err := providerError(p, cause)
	refusal, refused := errors.AsType[*Refusal](err)
	switch {
	case !refused || !refusesClient(cause):
	case p.DeviceClientID == "":
		refusal.Advice += "; if the device flow needs another client, or the same one without its secret, " +
			"they can name it with --device-client-id"
	case len(p.DeviceSealed) == 0:
		refusal.Advice += "; if the device client needs a secret, they can add it with --device-client-secret-file"
	}
	return err
}

// The errors of FinishDevice while the person has not logged in yet.
var (
	ErrWaiting  = errors.New("the person has not logged in yet")
	ErrSlowDown = errors.New("the provider asks for a longer interval")
)

// FinishDevice asks the provider once whether the person has logged in, and returns the request of BeginDevice.
func (c *Client) FinishDevice(ctx context.Context, s fleet.SSO, sealed []byte) (p Person, request []byte, err error) {
	login, err := c.unseal(s, sealed, aboutDevice)
	if err != nil {
		return p, nil, err
	}
	// Config.DeviceAccessToken would hold the request until the person is done. An empty code counts as none.
	p, err = c.exchange(ctx, s, login, "",
		oauth2.SetAuthURLParam("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
		oauth2.SetAuthURLParam("device_code", login.DeviceCode))
	return p, login.Request, err
}

// exchange fetches the tokens of a login, and returns whose they are.
func (c *Client) exchange(
	ctx context.Context, s fleet.SSO, login pending, code string, options ...oauth2.AuthCodeOption,
) (Person, error) {
	device := login.DeviceCode != ""
	config, err := c.oauthConfig(s.Provider, login.Metadata, device)
	if err != nil {
		return Person{}, err
	}
	ctx, cancel, err := c.connect(ctx, s.Provider)
	if err != nil {
		return Person{}, err
	}
	defer cancel()
	token, err := authenticate(config, login.SecretInForm, func() (*oauth2.Token, error) {
		return config.Exchange(ctx, code, append(options, oauth2.VerifierOption(login.Verifier))...)
	})
	switch answer, answered := errors.AsType[*oauth2.RetrieveError](err); {
	case answered && answer.ErrorCode == "authorization_pending":
		return Person{}, ErrWaiting
	case answered && answer.ErrorCode == "slow_down",
		answered && device && answer.Response.StatusCode == http.StatusTooManyRequests:
		return Person{}, ErrSlowDown
	case err != nil && device:
		return Person{}, deviceError(s.Provider, err)
	case err != nil:
		return Person{}, providerError(s.Provider, err)
	}
	provider := login.Metadata.NewProvider(ctx)
	id, err := c.verify(ctx, provider, token, config.ClientID, login.Nonce)
	if err != nil {
		return Person{}, &Refusal{
			Reason: "the ID token is not valid: " + quote(err.Error()),
			Advice: "log in again, and if that fails too, tell an admin",
		}
	}
	return identify(ctx, s, provider, token, id)
}

// maxSkew is how far the controller's clock may be ahead of the provider's. Package oidc lets it be behind by five
// minutes, less this.
const maxSkew = 2 * time.Minute

// verify checks the ID token of an answer (OpenID Connect Core 1.0, 3.1.3.7). The device flow has no nonce.
func (c *Client) verify(
	ctx context.Context, provider *oidc.Provider, token *oauth2.Token, clientID, nonce string,
) (*oidc.IDToken, error) {
	text, _ := token.Extra("id_token").(string)
	if text == "" {
		return nil, errors.New("the provider has sent none")
	}
	config := &oidc.Config{ClientID: clientID, Now: func() time.Time { return c.now().Add(-maxSkew) }}
	id, err := provider.Verifier(config).Verify(ctx, text)
	if errors.As(err, new(*oidc.TokenExpiredError)) {
		return nil, errors.New("it has expired, or the clock of the controller or of the provider is wrong")
	} else if err != nil {
		return nil, err
	}
	var more struct {
		Party string `json:"azp"`
	}
	switch err := id.Claims(&more); {
	case err != nil:
		return nil, err
	case nonce != "" && id.Nonce != nonce:
		return nil, errors.New("it has the nonce of another login")
	case more.Party != clientID && (more.Party != "" || len(id.Audience) > 1):
		return nil, errors.New("it was issued to another client")
	case id.Subject == "":
		return nil, errors.New("it has no subject")
	}
	return id, nil
}

// pendingKey returns the key of pending logins. Anybody can have it used, so it is not the key of stored secrets.
func (c *Client) pendingKey() ([]byte, error) {
	key, err := c.sealKey()
	if err != nil {
		return nil, fmt.Errorf("key of logins: %w", err)
	}
	return hkdf.Key(sha256.New, key, nil, "samara pending logins", sha256.Size)
}

func (c *Client) seal(login pending, purpose string) ([]byte, error) {
	key, err := c.pendingKey()
	if err != nil {
		return nil, err
	}
	content, err := json.Marshal(login)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", purpose, err)
	}
	return sealing.Seal(key, content, purpose)
}

func (c *Client) unseal(s fleet.SSO, sealed []byte, purpose string) (login pending, err error) {
	key, err := c.pendingKey()
	if err != nil {
		return login, err
	}
	switch content, err := sealing.Unseal(key, sealed, purpose); {
	case err != nil || json.Unmarshal(content, &login) != nil:
		return login, &Refusal{Reason: "this cluster has not begun it", Advice: "log in again"}
	case login.Epoch != s.Epoch: // the secret of another provider must not go to the endpoints of this login
		return login, &Refusal{Reason: "single sign-on was changed since it began", Advice: "log in again"}
	case c.now().After(login.Expires):
		return login, &Refusal{Reason: "it has taken too long", Advice: "log in again"}
	}
	return login, nil
}
