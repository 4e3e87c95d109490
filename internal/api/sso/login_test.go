package sso

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/test/fakes/oidc"
)

// A rig is a provider, and a cluster that maps its groups "admins" and "hpc staff". Its clock stands still.
type rig struct {
	*Client
	provider *oidc.Provider
	sso      fleet.SSO
	time     time.Time
}

func newRig(t *testing.T, metadata oidc.Claims, s Settings) *rig {
	t.Helper()
	key := sealing.NewSealKey()
	r := &rig{provider: oidc.Start(t, metadata), time: time.Now()}
	r.Client = NewClient(func() ([]byte, error) { return key, nil }, func() time.Time { return r.time })
	s.Issuer, s.ClientID, s.ClientSecret, s.CA = r.provider.URL, oidc.ClientID, oidc.ClientSecret, r.provider.CA
	p, err := r.Configure(fleet.SSOProvider{}, s)
	if err != nil {
		t.Fatal(err)
	}
	r.sso = fleet.SSO{Provider: p, Groups: []fleet.SSOGroup{{Group: "admins"}, {Group: "hpc staff"}}, Epoch: 1}
	return r
}

func (r *rig) beginBrowser(t *testing.T) Challenge {
	t.Helper()
	challenge, err := r.BeginBrowser(t.Context(), r.sso, "https://head1/", false)
	if err != nil {
		t.Fatal(err)
	}
	return challenge
}

func (r *rig) beginDevice(t *testing.T) Challenge {
	t.Helper()
	challenge, err := r.BeginDevice(t.Context(), r.sso, []byte("request"))
	if err != nil {
		t.Fatal(err)
	}
	return challenge
}

func (r *rig) logIn(t *testing.T, a oidc.Answer) (Person, error) {
	t.Helper()
	challenge := r.beginBrowser(t)
	state, code := r.provider.Authorize(challenge.URL, a)
	return r.FinishBrowser(t.Context(), r.sso, challenge.Pending, state, code)
}

func checkError(t *testing.T, what string, err, kind error, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: got %v, want %v with %q", what, err, kind, text)
	}
}

var admin = oidc.Answer{Token: oidc.Claims{"groups": []string{"admins"}}}

func TestWrongTokensAreRefused(t *testing.T) {
	other, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	with := func(claim string, value any) oidc.Answer {
		return oidc.Answer{Token: oidc.Claims{"groups": "admins", claim: value}}
	}
	signed := func(algorithm jose.SignatureAlgorithm, key any) oidc.Answer {
		return oidc.Answer{Token: admin.Token, Key: jose.SigningKey{Algorithm: algorithm, Key: key}}
	}
	for what, c := range map[string]struct {
		answer oidc.Answer
		want   string
	}{
		"issuer":         {with("iss", "https://other.example.org"), "different provider"},
		"audience":       {with("aud", "other"), "expected audience"},
		"other audience": {with("aud", []string{"other", oidc.ClientID}), "another client"},
		"party":          {with("azp", "other"), "another client"},
		"nonce":          {with("nonce", "other"), "nonce of another login"},
		"no nonce":       {with("nonce", nil), "nonce of another login"},
		"expiry":         {with("exp", time.Now().Add(-time.Hour).Unix()), "expired"},
		"no expiry":      {with("exp", nil), "expired"},
		"start":          {with("nbf", time.Now().Add(time.Hour).Unix()), "not before"},
		"no subject":     {with("sub", nil), "no subject"},
		"signature":      {signed(jose.ES256, other), "failed to verify signature"},
		"shared key":     {signed(jose.HS256, []byte(strings.Repeat(oidc.ClientSecret, 2))), "algorithm"},
		"no signature":   {signed("none", nil), "algorithm"},
	} {
		_, err := newRig(t, nil, Settings{}).logIn(t, c.answer)
		checkError(t, what, err, fleet.ErrForbidden, c.want)
	}
}

func TestLoginIsFinishedOnlyAsItWasBegun(t *testing.T) {
	type step struct {
		pending     []byte
		state, code string
	}
	for what, c := range map[string]struct {
		change func(*rig, *step)
		want   string
	}{
		"wrong state":    {func(_ *rig, s *step) { s.state += "x" }, "state of another login"},
		"no state":       {func(_ *rig, s *step) { s.state = "" }, "state of another login"},
		"altered":        {func(_ *rig, s *step) { s.pending[len(s.pending)/2]++ }, "has not begun it"},
		"of a device":    {func(r *rig, s *step) { s.pending, s.state = r.beginDevice(t).Pending, "" }, "has not begun it"},
		"too late":       {func(r *rig, _ *step) { r.time = r.time.Add(time.Hour) }, "too long"},
		"another issuer": {func(r *rig, _ *step) { r.sso.Epoch++ }, "was changed"},
		"a wrong secret": {func(r *rig, _ *step) { r.sso.Provider.Sealed = nil }, "invalid_client; an admin must"},
		"somebody's code": {
			func(r *rig, s *step) { _, s.code = r.provider.Authorize(r.beginBrowser(t).URL, admin) }, "invalid_grant",
		},
	} {
		r := newRig(t, nil, Settings{})
		challenge := r.beginBrowser(t)
		s := step{pending: challenge.Pending}
		s.state, s.code = r.provider.Authorize(challenge.URL, admin)
		c.change(r, &s)
		_, err := r.FinishBrowser(t.Context(), r.sso, s.pending, s.state, s.code)
		checkError(t, what, err, fleet.ErrForbidden, c.want)
	}
}

func TestNameAndGroups(t *testing.T) {
	type claims = oidc.Claims
	const mia = `mia@example.org ["admins"]`
	overage := claims{"_claim_names": claims{"groups": "src1"}, "_claim_sources": claims{"src1": claims{}}}
	for what, c := range map[string]struct {
		settings    Settings
		token, info claims
		want        string // the person, or a part of the error
	}{
		"only mapped groups": {token: claims{"groups": []any{"x", "admins", 7, "admins"}}, want: mia},
		"a string":           {token: claims{"groups": "hpc staff"}, want: `mia@example.org ["hpc staff"]`},
		"groups in userinfo": {info: claims{"groups": []string{"admins"}}, want: mia},
		"nested groups":      {Settings{GroupsClaim: "a.b"}, claims{"a": claims{"b": "admins"}}, nil, mia},
		"a claim with dots":  {Settings{GroupsClaim: "a.b"}, claims{"a.b": "admins"}, nil, mia},
		"a clock ahead":      {token: claims{"groups": "admins", "exp": time.Now().Unix() - 1}, want: mia},
		"no groups":          {want: `no group of mia@example.org in the claim "groups"`},
		"no mapped group":    {token: claims{"groups": []string{"b", "a"}}, want: "your groups are a, b"},
		"group overage":      {token: overage, want: "more groups than the provider puts into a token"},
		"another's userinfo": {info: claims{"sub": "u2", "groups": "admins"}, want: "about another person"},
		"a long name":        {token: claims{"email": ""}, info: claims{"email": strings.Repeat("a", 300)}, want: "longer"},
		"no name":            {Settings{NameClaim: "upn"}, nil, nil, `subject u1: the provider sends no claim "upn"`},
		"an unverified address": {
			token: claims{"groups": "admins", "email_verified": false}, want: "not verified the address mia@example.org",
		},
		"another address is verified": {
			token: claims{"groups": "admins", "email": "boss@example.org", "email_verified": nil},
			info:  claims{"email": "mia@example.org", "email_verified": "true"}, want: mia,
		},
		"a deceptive name": {
			Settings{NameClaim: "n"}, claims{"groups": "admins", "n": "admin/m\u0456a\x1b (root)"}, nil,
			`admin%2Fm%D1%96a%1B%20%28root%29 ["admins"]`,
		},
	} {
		p, err := newRig(t, nil, c.settings).logIn(t, oidc.Answer{Token: c.token, UserInfo: c.info})
		got := fmt.Sprintf("%s %q", p.Name, p.Groups)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", what, got, c.want)
		}
	}
}

func TestLoginSurvivesARotationOfKeys(t *testing.T) {
	r := newRig(t, nil, Settings{})
	for i := range 2 {
		if _, err := r.logIn(t, admin); err != nil {
			t.Errorf("key %d: %v", i, err)
		}
		r.provider.RotateKey()
	}
}

func TestDeviceFlow(t *testing.T) {
	r := newRig(t, nil, Settings{})
	challenge := r.beginDevice(t)
	poll := func() error {
		p, request, err := r.FinishDevice(t.Context(), r.sso, challenge.Pending)
		if err == nil && (p.Name != "mia@example.org" || string(request) != "request") {
			t.Errorf("got %+v and %q, want mia and the request of the first step", p, request)
		}
		return err
	}
	checkError(t, "before the login", poll(), ErrWaiting, "")
	r.provider.Confirm(challenge.Code, oidc.Answer{Error: "slow_down"})
	checkError(t, "too fast", poll(), ErrSlowDown, "")
	r.provider.Confirm(challenge.Code, admin)
	if err := poll(); err != nil {
		t.Errorf("after the login: %v", err)
	}
	checkError(t, "once more", poll(), fleet.ErrForbidden, "invalid_grant; log in again")
}

func TestProviderGetsFewRequestsFromAFlood(t *testing.T) {
	r := newRig(t, nil, Settings{})
	var err error
	for range 10 * stepBurst {
		_, _ = r.FinishBrowser(t.Context(), r.sso, []byte("made up"), "", "")
		_, err = r.BeginBrowser(t.Context(), r.sso, "https://head1/", false)
	}
	if got := r.provider.Requests(); got != stepBurst || !errors.Is(err, fleet.ErrBusy) {
		t.Errorf("got %d requests and %v, want %d and ErrBusy", got, err, stepBurst)
	}
}

func TestNobodyIsSentToAProviderThatIsDown(t *testing.T) {
	r := newRig(t, nil, Settings{})
	r.beginBrowser(t)
	r.provider.Close()
	_, err := r.BeginBrowser(t.Context(), r.sso, "https://head1/", false)
	checkError(t, "login", err, fleet.ErrUnavailable, "use a certificate, or a link")
}

func TestScopes(t *testing.T) {
	for want, r := range map[string]*rig{
		"openid profile email":        newRig(t, nil, Settings{}),
		"openid profile email groups": newRig(t, oidc.Claims{"scopes_supported": []string{"groups"}}, Settings{}),
		"openid roles":                newRig(t, nil, Settings{Scopes: []string{"openid roles"}}),
	} {
		if u, err := url.Parse(r.beginBrowser(t).URL); err != nil || u.Query().Get("scope") != want {
			t.Errorf("got %v, %v; want the scopes %s", u, err, want)
		}
	}
}

func TestCheckRefusesAProvider(t *testing.T) {
	for want, metadata := range map[string]oidc.Claims{
		"calls itself https://other/": {"issuer": "https://other/"},
		"want a URL with https":       {"authorization_endpoint": "javascript:alert(1)"},
		"too large":                   {"padding": strings.Repeat("x", maxAnswer)},
	} {
		r := newRig(t, metadata, Settings{})
		_, err := r.Check(t.Context(), r.sso.Provider)
		checkError(t, want, err, fleet.ErrInvalid, want)
	}
	r := newRig(t, nil, Settings{})
	r.sso.Provider.CA = ""
	_, err := r.Check(t.Context(), r.sso.Provider)
	checkError(t, "another CA", err, fleet.ErrInvalid, "add --ca-file")
}

func TestSecretStaysWithItsIssuer(t *testing.T) {
	r := newRig(t, nil, Settings{})
	for want, s := range map[string]Settings{
		oidc.ClientSecret: {Life: time.Hour},
		"":                {Issuer: "https://other.example.org", ClientID: "x"},
	} {
		p, err := r.Configure(r.sso.Provider, s)
		if got, unsealed := r.Secret(p, p.Sealed); got != want || err != nil || unsealed != nil {
			t.Errorf("%+v: got the secret %q, %v, %v; want %q", s, got, err, unsealed, want)
		}
	}
}

func TestDeviceSecretStaysWithItsClient(t *testing.T) {
	r := newRig(t, nil, Settings{DeviceClientID: "tv", DeviceClientSecret: "first"})
	for name, c := range map[string]struct {
		change     Settings
		id, secret string
	}{
		"another setting":  {Settings{ClientID: "tv"}, "tv", "first"},
		"a new secret":     {Settings{DeviceClientSecret: "second"}, "tv", "second"},
		"another client":   {Settings{DeviceClientID: "cli"}, "cli", ""},
		"the usual client": {Settings{DeviceClientID: oidc.ClientID}, oidc.ClientID, ""},
		"no device client": {Settings{NoDeviceClient: true}, "", ""},
		"another issuer":   {Settings{Issuer: "https://other.example.org", ClientID: "x"}, "", ""},
	} {
		p, err := r.Configure(r.sso.Provider, c.change)
		got, unsealed := r.Secret(p, p.DeviceSealed)
		if err := errors.Join(err, unsealed); err != nil || p.DeviceClientID != c.id || got != c.secret {
			t.Errorf("%s: got %q with the secret %q, %v; want %q with %q", name, p.DeviceClientID, got, err, c.id, c.secret)
		}
	}
}

func TestSettingsAreRefused(t *testing.T) {
	r := newRig(t, nil, Settings{})
	for want, s := range map[string]Settings{
		"want the provider's URL":  {Issuer: "http://id.example.org", ClientID: "x"},
		"add --client-id":          {Issuer: "https://id.example.org"},
		"a minute to 7 days":       {Life: 8 * 24 * time.Hour},
		"add --device-client-id":   {DeviceClientSecret: "secret"},
		"either --no-device":       {NoDeviceClient: true, DeviceClientID: "cli"},
		"or its id and its secret": {NoDeviceClient: true, DeviceClientSecret: "secret"},
		"certificates in PEM":      {CA: "text"},
		"has a private key":        {CA: r.provider.CA + "-----BEGIN PRIVATE KEY-----"},
	} {
		_, err := r.Configure(r.sso.Provider, s)
		checkError(t, want, err, fleet.ErrInvalid, want)
	}
}

func FuzzClaims(f *testing.F) {
	f.Add(`{"email":"a\u001b/b","email_verified":true,"a":{"b":["admins",1]}}`, "email", "a.b")
	f.Add(`{"n":"x","_claim_names":{"g":"src1"}}`, "n", "g")
	f.Fuzz(func(t *testing.T, text, name, groups string) {
		var c claims
		_ = json.Unmarshal([]byte(text), &c) // what it has read so far is as good an input
		s := fleet.SSO{Groups: []fleet.SSOGroup{{Group: "admins"}}}
		s.Provider.NameClaim, s.Provider.GroupsClaim = name, groups
		p, err := newPerson(s, text, c, c)
		odd := func(r rune) bool { return r <= ' ' || r > '~' || r == '/' }
		if strings.ContainsFunc(p.Name+p.Subject, odd) || max(len(p.Name), len(p.Subject)) > maxName ||
			err == nil && (p.Name == "" || fmt.Sprint(p.Groups) != "[admins]") {
			t.Errorf("got %+v, %v", p, err)
		}
	})
}

func TestUserInfoIsAskedOnlyForWhatTheTokenLacks(t *testing.T) {
	type claims = oidc.Claims
	const mia = "mia@example.org [admins] <nil>"
	overage := func(groups any) claims {
		return claims{"groups": groups, "_claim_names": claims{"groups": "s"}, "_claim_sources": claims{"s": claims{}}}
	}
	other, stranger := claims{"email": "eve@example.org", "email_verified": true, "groups": "hpc staff"},
		claims{"sub": "u2"}
	for name, c := range map[string]struct {
		metadata, token, info claims
		want                  string
	}{
		"nothing":            {nil, admin.Token, stranger, mia},
		"the groups":         {nil, nil, other, "mia@example.org [hpc staff]"},
		"the name":           {nil, claims{"groups": "admins", "email": nil}, other, "eve@example.org [admins]"},
		"a group overage":    {nil, overage(nil), other, "more groups than"},
		"some of the groups": {nil, overage("admins"), nil, mia},
		"no endpoint":        {claims{"userinfo_endpoint": nil}, nil, other, "names no group"},
		"two audiences": {
			nil, claims{"groups": "admins", "aud": []string{"x", "samara"}, "azp": "samara"}, nil, mia,
		},
	} {
		p, err := newRig(t, c.metadata, Settings{}).logIn(t, oidc.Answer{Token: c.token, UserInfo: c.info})
		if got := fmt.Sprintf("%s %s %v", p.Name, p.Groups, err); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestLimitsOfAPerson(t *testing.T) {
	for _, c := range []struct {
		name, group int // bytes
		want        string
	}{{maxName, maxGroups, "<nil>"}, {maxName + 1, 1, "is longer than"}, {1, maxGroups + 1, "too many for a login"}} {
		group := strings.Repeat("g", c.group)
		s := fleet.SSO{
			Provider: fleet.SSOProvider{NameClaim: "n", GroupsClaim: "g"}, Groups: []fleet.SSOGroup{{Group: group}},
		}
		all := claims{"n": strings.Repeat("n", c.name), "g": group}
		if _, err := newPerson(s, "u1", all, all); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("a name of %d bytes, and groups of %d: got %v, want %s", c.name, c.group, err, c.want)
		}
	}
}
