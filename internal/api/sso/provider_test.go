package sso

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/oidc"
)

// answerAt returns the URL of a server with one answer, which reports the form and the user of each request.
func answerAt(t *testing.T, status int, body string) (address string, asked <-chan url.Values) {
	forms := make(chan url.Values, 8)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := r.ParseForm(); err != nil {
			t.Error(err)
		}
		user, _, _ := r.BasicAuth()
		r.Form.Set("user", user)
		forms <- r.Form
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_, _ = fmt.Fprint(w, body)
	}))
	t.Cleanup(server.Close)
	return server.URL, forms
}

func TestDeviceFlowAuthenticatesAsTheProviderWants(t *testing.T) {
	const secret = oidc.ClientSecret
	for name, c := range map[string]struct {
		methods              []string
		deviceClient         string
		user, client, secret string // in the header, and in the form
	}{
		"by default":       {nil, "", "samara", "samara", ""},
		"with both":        {[]string{"client_secret_post", "client_secret_basic"}, "", "", "samara", secret},
		"only in the form": {[]string{"client_secret_post"}, "", "", "samara", secret},
		"a public client":  {nil, "cli", "", "cli", ""},
		"the usual client": {nil, "samara", "", "samara", ""},
	} {
		address, asked := answerAt(t, http.StatusOK, `{"device_code": "d"}`)
		newRig(t, oidc.Claims{"device_authorization_endpoint": address,
			"token_endpoint_auth_methods_supported": c.methods},
			Settings{DeviceClientID: c.deviceClient}).beginDevice(t)
		if got := <-asked; got.Get("user") != c.user || got.Get("client_id") != c.client ||
			got.Get("client_secret") != c.secret || got.Has("client_secret") != (c.secret != "") {
			t.Errorf("%s: got %v, want %+v", name, got, c)
		}
	}
}

func TestBothFlowsAuthenticateAsTheClientIsRegistered(t *testing.T) {
	type credentials = oidc.Credentials
	both := []string{"client_secret_basic", "client_secret_post"}
	usual := func(c credentials) bool { return c.ID == oidc.ClientID && c.Secret == oidc.ClientSecret }
	inHeader := func(c credentials) bool { return usual(c) && c.InHeader }
	inForm := func(c credentials) bool { return usual(c) && !c.InHeader }
	deviceClient := func(id, secret string) func(credentials) bool {
		return func(c credentials) bool { return c.Device && c.ID == id && c.Secret == secret || !c.Device && usual(c) }
	}
	for name, c := range map[string]struct {
		methods  []string
		settings Settings
		accepts  func(credentials) bool
		refused  int // requests, in both logins
	}{
		"anywhere, as Keycloak":       {both, Settings{}, usual, 0},
		"the header, as Authelia":     {both, Settings{}, inHeader, 1},
		"the form, as Authelia":       {both, Settings{}, inForm, 1},
		"the form, which is unlisted": {nil, Settings{}, inForm, 2},
		"the form for the device endpoint, as Dex": {
			both, Settings{}, func(c credentials) bool { return inForm(c) || usual(c) && c.Token }, 0,
		},
		"the header, which only the token endpoint checks": {
			both, Settings{}, func(c credentials) bool { return inHeader(c) || !c.Token }, 1,
		},
		"a public device client": {both, Settings{DeviceClientID: "cli"}, deviceClient("cli", ""), 0},
		"one client whose device flow is public, as Entra ID": {
			both, Settings{DeviceClientID: oidc.ClientID}, deviceClient(oidc.ClientID, ""), 0,
		},
		"a device client with a secret, as Google": {
			both, Settings{DeviceClientID: "tv", DeviceClientSecret: "its own"}, deviceClient("tv", "its own"), 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, oidc.Claims{"token_endpoint_auth_methods_supported": c.methods}, c.settings)
			var refused atomic.Int32
			r.provider.Accept(func(sent credentials) bool {
				accepted := c.accepts(sent)
				if !accepted {
					refused.Add(1)
				}
				return accepted
			})
			_, browser := r.logIn(t, admin)
			challenge := r.beginDevice(t)
			r.provider.Confirm(challenge.Code, admin)
			_, _, device := r.FinishDevice(t.Context(), r.sso, challenge.Pending)
			if browser != nil || device != nil || int(refused.Load()) != c.refused {
				t.Errorf("got %v and %v after %d refusals, want two logins after %d",
					browser, device, refused.Load(), c.refused)
			}
		})
	}
}

func TestAnswerOfTheTokenEndpointNamesTheNextStep(t *testing.T) {
	for name, c := range map[string]struct {
		status          int
		body            string
		browser, device string // $ is the end of the error
		requests        int    // of both flows
	}{
		"a wrong client": {401, `{"error": "invalid_client"}`, "sso show$", "--device-client-id$", 4},
		"no error code":  {401, "{}", "401 Unauthorized; try again", "401 Unauthorized; try again", 4},
		"a used code":    {400, `{"error": "invalid_grant"}`, "log in again$", "log in again$", 2},
		"a scope":        {400, `{"error": "invalid_scope"}`, "--scopes profile,email$", "--scopes profile,email$", 2},
		"a rate limit":   {429, `{"error": "too_many"}`, "Too Many Requests; try again", ErrSlowDown.Error(), 2},
	} {
		address, asked := answerAt(t, c.status, c.body)
		r := newRig(t, oidc.Claims{"token_endpoint": address}, Settings{})
		_, browser := r.logIn(t, admin)
		_, _, device := r.FinishDevice(t.Context(), r.sso, r.beginDevice(t).Pending)
		if !strings.Contains(fmt.Sprintf("%v$", browser), c.browser) ||
			!strings.Contains(fmt.Sprintf("%v$", device), c.device) || len(asked) != c.requests {
			t.Errorf("%s: got %v and %v after %d requests, want %+v", name, browser, device, len(asked), c)
		}
	}
}

func TestBrowserUsesTheUsualClientAndAsksAfreshOnlyOnDemand(t *testing.T) {
	r := newRig(t, nil, Settings{DeviceClientID: "cli"})
	for afresh, prompt := range map[bool]string{false: "", true: "login"} {
		challenge, err := r.BeginBrowser(t.Context(), r.sso, "https://head1/", afresh)
		u, _ := url.Parse(challenge.URL)
		if q := u.Query(); err != nil || q.Get("prompt") != prompt || q.Get("client_id") != oidc.ClientID {
			t.Errorf("afresh %t: got %s, %v", afresh, u, err)
		}
	}
}

func TestIntervalOfTheDeviceFlowIsBounded(t *testing.T) {
	for given, want := range map[int]time.Duration{-1: 5 * time.Second, 7: 7 * time.Second, 61: time.Minute} {
		address, _ := answerAt(t, http.StatusOK, fmt.Sprintf(`{"device_code": "d", "interval": %d}`, given))
		got := newRig(t, oidc.Claims{"device_authorization_endpoint": address}, Settings{}).beginDevice(t).Interval
		if got != want {
			t.Errorf("%d: got %s, want %s", given, got, want)
		}
	}
}

func TestFailureOfTheProviderNamesTheNextStep(t *testing.T) {
	const refusal = `{"error": "unauthorized_client", "error_description": "not\nallowed"}`
	for name, c := range map[string]struct {
		status             int
		body, deviceClient string
		kind               error
		want               string // $ is the end of the error
	}{
		"no code":        {200, "{}", "", fleet.ErrUnavailable, "has no device code"},
		"an error page":  {404, "the secret", "", fleet.ErrUnavailable, ": 404 Not Found; try again"},
		"its own fault":  {500, refusal, "", fleet.ErrUnavailable, ": 500 Internal Server Error; try again"},
		"a refusal":      {400, refusal, "", fleet.ErrForbidden, "name it with --device-client-id$"},
		"of that client": {400, refusal, "cli", fleet.ErrForbidden, "add it with --device-client-secret-file$"},
		"a scope":        {400, `{"error": "invalid_scope"}`, "", fleet.ErrForbidden, "sso set --scopes profile,email$"},
		"a rate limit":   {429, refusal, "", fleet.ErrUnavailable, ": 429 Too Many Requests; try again"},
		"a description":  {400, refusal, "cli", fleet.ErrForbidden, "answers unauthorized_client: not allowed;"},
	} {
		address, _ := answerAt(t, c.status, c.body)
		r := newRig(t, oidc.Claims{"device_authorization_endpoint": address}, Settings{DeviceClientID: c.deviceClient})
		_, err := r.BeginDevice(t.Context(), r.sso, nil)
		checkError(t, name, fmt.Errorf("%w$", err), c.kind, c.want)
	}
	r := newRig(t, oidc.Claims{"device_authorization_endpoint": nil}, Settings{})
	_, err := r.BeginDevice(t.Context(), r.sso, nil)
	checkError(t, "no device flow", err, fleet.ErrForbidden, "offers no device flow")

	address, _ := answerAt(t, http.StatusOK, `{"access_token": "a"}`)
	_, err = newRig(t, oidc.Claims{"token_endpoint": address}, Settings{}).logIn(t, admin)
	checkError(t, "no ID token", err, fleet.ErrForbidden, "has sent none")
}

func TestEveryStepFailsWithoutItsKeyOrItsTurn(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(*rig)
		want  string
	}{
		"no key": {
			func(r *rig) { r.sealKey = func() ([]byte, error) { return nil, errors.New("no key") } }, "no key",
		},
		"a bad secret": {func(r *rig) { r.sso.Provider.Sealed[0]++ }, aboutSecret},
		"a flood":      {func(r *rig) { r.steps.SetBurst(0) }, "too many logins"},
	} {
		r := newRig(t, nil, Settings{})
		pending := r.beginDevice(t).Pending
		c.spoil(r)
		_, browser := r.BeginBrowser(t.Context(), r.sso, "https://head1/", false)
		_, device := r.BeginDevice(t.Context(), r.sso, nil)
		_, _, finish := r.FinishDevice(t.Context(), r.sso, pending)
		for step, err := range []error{browser, device, finish} {
			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s, step %d: got %v, want %q", name, step, err, c.want)
			}
		}
	}
	r := newRig(t, nil, Settings{})
	_, _, err := r.FinishDevice(t.Context(), r.sso, r.beginBrowser(t).Pending)
	checkError(t, "the login of a browser", err, fleet.ErrForbidden, "has not begun it")
	r.steps.SetBurst(0)
	_, err = r.Check(t.Context(), r.sso.Provider)
	checkError(t, "a check in a flood", err, fleet.ErrBusy, "")
}

func TestCheckWarnsOfWhatTheProviderLacks(t *testing.T) {
	for name, c := range map[string]struct {
		metadata oidc.Claims
		want     []string
	}{
		"it lists no scopes": {nil, nil},
		"it lacks a scope": {
			oidc.Claims{"scopes_supported": []string{"email"}},
			[]string{`the provider does not list the scope "roles"`},
		},
		"it has no device flow": {
			oidc.Claims{"device_authorization_endpoint": nil},
			[]string{"the provider offers no device flow, so people can log in only to the dashboard"},
		},
	} {
		r := newRig(t, c.metadata, Settings{Scopes: []string{"email", "roles"}})
		if got, err := r.Check(t.Context(), r.sso.Provider); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, %v, want %q", name, got, err, c.want)
		}
	}
}

func TestLimitsOfSettings(t *testing.T) {
	const issuer = "https://id.example.org"
	for _, c := range []struct {
		issuer string
		life   time.Duration
		want   string
	}{
		{issuer, time.Minute, "<nil>"},
		{issuer, maxLife, "<nil>"},
		{issuer, time.Minute - 1, "a minute to 7 days"},
		{issuer, maxLife + 1, "a minute to 7 days"},
		{issuer + "?realm=a", 0, "want the provider's URL"},
		{issuer + ":port", 0, "want the provider's URL"},
		{"https:///realm", 0, "want the provider's URL"},
		{"https://mia@id.example.org", 0, "want the provider's URL"},
	} {
		_, err := new(Client).Configure(fleet.SSOProvider{}, Settings{Issuer: c.issuer, ClientID: "x", Life: c.life})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s for %s: got %v, want %s", c.issuer, c.life, err, c.want)
		}
	}
}

func TestSettingsThatAreLeftOutKeepTheirValues(t *testing.T) {
	r := newRig(t, nil, Settings{DeviceClientID: "cli", Scopes: []string{"roles"}, NameClaim: "upn", Life: time.Hour})
	if got, err := r.Configure(r.sso.Provider, Settings{}); err != nil || !reflect.DeepEqual(got, r.sso.Provider) {
		t.Errorf("got %+v, %v, want %+v", got, err, r.sso.Provider)
	}
}

func TestAnswerOfTheProviderIsReadWholeOrNotAtAll(t *testing.T) {
	for _, c := range []struct {
		announced, sent int
		want            string
	}{{maxAnswer, maxAnswer, "<nil>"}, {maxAnswer + 1, maxAnswer + 1, "too large"}, {2, 1, "unexpected EOF"}} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, _, sent := r.BasicAuth(); sent {
				t.Error("a client without a user sends credentials")
			}
			w.Header().Set("Content-Length", fmt.Sprint(c.announced))
			_, _ = w.Write(make([]byte, c.sent))
		}))
		answer, err := newHTTPClient(fleet.SSOProvider{}, nil).Get(server.URL)
		if server.Close(); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%d of %d bytes: got %v, want %s", c.sent, c.announced, err, c.want)
		} else if err == nil {
			_ = answer.Body.Close() // it is in memory
		}
	}
}

func TestLoginIsBoundToItsBrowserAndNeedsTheKeyOfTheCluster(t *testing.T) {
	r := newRig(t, nil, Settings{})
	challenge := r.beginBrowser(t)
	u, _ := url.Parse(challenge.URL)
	if q := u.Query(); q.Get("redirect_uri") != "https://head1/" || q.Get("state") == "" || q.Get("nonce") == "" {
		t.Errorf("got %s, want the redirect, a state and a nonce", u)
	}
	r.sealKey = func() ([]byte, error) { return nil, fleet.ErrUnavailable }
	r.sso.Provider.Sealed = nil
	_, begin := r.BeginBrowser(t.Context(), r.sso, "https://head1/", false)
	_, configure := r.Configure(r.sso.Provider, Settings{ClientSecret: "secret"})
	if !errors.Is(begin, fleet.ErrUnavailable) || !errors.Is(configure, fleet.ErrUnavailable) {
		t.Errorf("without the cluster's key: got %v and %v, want its error twice", begin, configure)
	}
}
