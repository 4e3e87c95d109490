// Package oidc is an OpenID Connect provider for unit tests. Unlike a real one, it issues wrong tokens on demand.
// test/suites/dashboard logs in at a real one.
package oidc

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"golang.org/x/oauth2"
)

// The client that the provider knows.
const (
	ClientID     = "samara"
	ClientSecret = "a secret+with/symbols"
)

// ForeignScope is a scope of another client, which the device endpoint refuses.
const ForeignScope = "foreign"

// Claims are the content of a token. A nil value removes a claim.
type Claims map[string]any

// An Answer is what the provider says about a login.
type Answer struct {
	Token    Claims // over those of a valid ID token of mia@example.org
	UserInfo Claims
	Key      jose.SigningKey // that signs the ID token; zero for the provider's
	Error    string          // of the token endpoint, in place of tokens
}

// A Provider serves on loopback. Its methods are safe for concurrent use.
type Provider struct {
	*httptest.Server
	CA string // PEM

	t        testing.TB
	mu       sync.Mutex
	key      *ecdsa.PrivateKey
	metadata Claims
	logins   map[string]*login // by the code, which is also the user code and the access token
	requests int
	accepts  func(Credentials) bool
}

// Credentials are how a client has authenticated a request to the device endpoint or the token endpoint.
type Credentials struct {
	ID, Secret string
	InHeader   bool // and not in the form
	Device     bool // the request belongs to the device flow
	Token      bool // it goes to the token endpoint
}

type login struct {
	query  url.Values // of the authorization request
	answer *Answer    // nil until the person has logged in
	used   bool
}

// Start returns a provider that ends with the test. metadata changes its discovery document.
func Start(t testing.TB, metadata Claims) *Provider {
	p := &Provider{t: t, metadata: metadata, logins: map[string]*login{}}
	p.accepts = func(c Credentials) bool { return c.ID == ClientID && c.Secret == ClientSecret && c.InHeader }
	p.RotateKey()
	p.Server = httptest.NewTLSServer(http.HandlerFunc(p.serve))
	t.Cleanup(p.Close)
	p.CA = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Certificate().Raw}))
	return p
}

func (p *Provider) check(err error) {
	if err != nil {
		p.t.Error(err)
	}
}

// RotateKey replaces the key that signs tokens.
func (p *Provider) RotateKey() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	p.check(err)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.key = key
}

// Accept sets the credentials that the provider accepts. By default, these are ClientID and ClientSecret in the header.
func (p *Provider) Accept(accepts func(Credentials) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.accepts = accepts
}

// Requests returns how many requests the provider has had.
func (p *Provider) Requests() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.requests
}

// Authorize logs a browser in at a URL, and returns the parameters with which it is sent back.
func (p *Provider) Authorize(at string, a Answer) (state, code string) {
	u, err := url.Parse(at)
	p.check(err)
	p.mu.Lock()
	defer p.mu.Unlock()
	code = rand.Text()
	p.logins[code] = &login{query: u.Query(), answer: &a}
	return u.Query().Get("state"), code
}

// Confirm logs a person in who has entered the code of a device.
func (p *Provider) Confirm(code string, a Answer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.logins[code].answer = &a
}

func (p *Provider) serve(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests++
	answer := p.answer(r)
	w.Header().Set("Content-Type", "application/json")
	if answer["error"] != nil {
		w.WriteHeader(http.StatusBadRequest)
	}
	_ = json.NewEncoder(w).Encode(answer) // the client may have disconnected
}

func (p *Provider) answer(r *http.Request) Claims {
	switch r.URL.Path {
	case "/.well-known/openid-configuration":
		return p.metadata.over(Claims{
			"issuer": p.URL, "authorization_endpoint": p.URL + "/auth", "token_endpoint": p.URL + "/token",
			"jwks_uri": p.URL + "/keys", "userinfo_endpoint": p.URL + "/me",
			"device_authorization_endpoint":         p.URL + "/device",
			"id_token_signing_alg_values_supported": []string{"ES256", "HS256", "none"},
		})
	case "/keys":
		return Claims{"keys": []jose.JSONWebKey{{Key: p.key.Public(), Algorithm: "ES256"}}}
	case "/me":
		return p.logins[r.Header.Get("Authorization")[len("Bearer "):]].answer.UserInfo.over(Claims{"sub": "u1"})
	}
	if !p.accepts(p.credentials(r)) {
		return Claims{"error": "invalid_client"}
	}
	if slices.Contains(strings.Fields(r.Form.Get("scope")), ForeignScope) {
		return Claims{"error": "invalid_scope"}
	}
	if r.URL.Path == "/device" {
		code := rand.Text()
		p.logins[code] = &login{query: r.Form}
		return Claims{"device_code": code, "user_code": code, "verification_uri": p.URL + "/confirm", "interval": 1}
	}
	return p.tokens(r.Form)
}

func (p *Provider) credentials(r *http.Request) Credentials {
	c := Credentials{ID: r.PostFormValue("client_id"), Secret: r.PostFormValue("client_secret")}
	c.Token = r.URL.Path == "/token"
	c.Device = !c.Token || r.Form.Has("device_code")
	if id, escaped, inHeader := r.BasicAuth(); inHeader {
		if c.Secret != "" {
			p.t.Error("the client has sent its secret in both the header and the form")
		}
		secret, err := url.QueryUnescape(escaped)
		p.check(err)
		c.ID, c.Secret, c.InHeader = id, secret, true
	}
	return c
}

func (p *Provider) tokens(form url.Values) Claims {
	code := form.Get("code") + form.Get("device_code")
	l := p.logins[code]
	switch {
	case l == nil || l.used || l.query.Get("redirect_uri") != form.Get("redirect_uri"),
		l.query.Get("code_challenge") != oauth2.S256ChallengeFromVerifier(form.Get("code_verifier")):
		return Claims{"error": "invalid_grant"}
	case l.answer == nil:
		return Claims{"error": "authorization_pending"}
	case l.answer.Error != "":
		return Claims{"error": l.answer.Error}
	}
	l.used = true
	payload, err := json.Marshal(l.answer.Token.over(Claims{
		"iss": p.URL, "aud": l.query.Get("client_id"), "sub": "u1", "exp": time.Now().Add(time.Hour).Unix(),
		"nonce": l.query.Get("nonce"), "email": "mia@example.org", "email_verified": true,
	}))
	p.check(err)
	return Claims{"access_token": code, "token_type": "Bearer", "id_token": p.sign(payload, l.answer.Key)}
}

func (p *Provider) sign(payload []byte, key jose.SigningKey) string {
	switch key.Algorithm {
	case "none":
		return base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." +
			base64.RawURLEncoding.EncodeToString(payload) + "."
	case "":
		key = jose.SigningKey{Algorithm: jose.ES256, Key: p.key}
	}
	signer, err := jose.NewSigner(key, nil)
	p.check(err)
	signed, err := signer.Sign(payload)
	p.check(err)
	text, err := signed.CompactSerialize()
	p.check(err)
	return text
}

// over returns base with the changes of c.
func (c Claims) over(base Claims) Claims {
	maps.Copy(base, c)
	maps.DeleteFunc(base, func(_ string, value any) bool { return value == nil })
	return base
}
