package api

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/test/fakes/oidc"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// An ssoRig has a provider whose groups are named after their roles. The technicians have the node n1.
type ssoRig struct {
	*rig
	provider *oidc.Provider
	ahead    atomic.Int64 // how far the controller's clock is, as a time.Duration
}

func newSSORig(t *testing.T) *ssoRig {
	t.Helper()
	r := &ssoRig{provider: oidc.Start(t, nil)}
	r.rig = newRig(t, func(c *parts) {
		c.Now = func() time.Time { return time.Now().Add(time.Duration(r.ahead.Load())) }
		c.SSO = sso.NewClient(func() ([]byte, error) { return make([]byte, 32), nil }, time.Now)
	})
	p := r.provider
	settings := SSOSettings{Issuer: p.URL, ClientID: oidc.ClientID, ClientSecret: oidc.ClientSecret, CA: p.CA}
	if _, err := SetSSO.Send(t.Context(), r.local(t), settings, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, role := range []fleet.UserRole{fleet.UserPlanner, fleet.UserViewer, fleet.UserOperator, fleet.UserAdmin} {
		propose(t, r.memory, fleet.MapSSOGroup{Group: string(role), Grant: fleet.Grant{Role: role}})
	}
	propose(t, r.memory, technicianOf("technician", "n1"), fleet.Put(fleet.Node{Name: "n2"}))
	return r
}

func technicianOf(group, nodes string) fleet.Command {
	return fleet.MapSSOGroup{Group: group, Grant: fleet.Grant{Role: fleet.UserTechnician, Nodes: nodes}}
}

// logIn returns a client with the certificate of a person in some groups.
func (r *ssoRig) logIn(t *testing.T, groups ...string) *Client {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key, keyPEM, err := identity.NewKey()
	check(err)
	csr, err := identity.NewRequest(key)
	check(err)
	anonymous := r.remoteWith(t, nil)
	challenge, err := BeginDeviceLogin.Call(t.Context(), anonymous, DeviceLoginRequest{CSR: csr})
	check(err)
	r.provider.Confirm(challenge.Code, oidc.Answer{Token: oidc.Claims{"groups": groups}})
	login, err := FinishDeviceLogin.Call(t.Context(), anonymous, DevicePoll{Pending: challenge.Pending})
	check(err)
	pair, err := tls.X509KeyPair(login.Certificate, keyPEM)
	check(err)
	return r.remoteWith(t, &pair)
}

// logInAtProvider logs a browser in as a person in some groups, and returns the error of the last step.
func (b *browser) logInAtProvider(p *oidc.Provider, redirect string, groups ...string) (refusal string) {
	b.t.Helper()
	var answer struct {
		sso.Challenge
		Login
		Error string `json:"error"`
	}
	b.send(http.MethodPost, "/v1/login/browser", fmt.Sprintf(`{"redirect_uri":%q}`, redirect), &answer)
	if answer.Error == "" {
		state, code := p.Authorize(answer.URL, oidc.Answer{Token: oidc.Claims{"groups": groups}})
		body, _ := json.Marshal(BrowserReturn{answer.Pending, state, code})
		b.send(http.MethodPost, "/v1/login/browser/finish", string(body), &answer)
	}
	b.token = answer.Token
	return answer.Error
}

// rights returns the role and the limit of a browser's session, or the code of the error.
func (b *browser) rights() string {
	b.t.Helper()
	var answer struct {
		SessionView
		Code string `json:"code"`
	}
	b.send(http.MethodGet, "/v1/session", "", &answer)
	return strings.TrimSpace(answer.Code + string(answer.Role) + " " + answer.Rights.Nodes)
}

func TestBrowserLogsInAtTheProviderWithoutAQuorum(t *testing.T) {
	for _, c := range []struct{ redirect, groups, refusal, rights string }{
		{"https://head/", "viewer operator other", "", "operator"},
		{"https://localhost:7604/", "technician", "", "technician n1"},
		{"https://head/", "technician viewer", "", "technician"},
		{"https://head/", "other", "no group of mia@example.org has a role", "not_trusted"},
		{"https://head/", "planner", "cannot use the dashboard", "not_trusted"},
		{"https://head.example.org/", "admin", "open the dashboard at https://head/", "not_trusted"},
		{"https://localhost@example.org/", "admin", "open the dashboard at", "not_trusted"},
	} {
		r := newSSORig(t)
		r.unread, r.refuse = fleet.ErrNotLeader, fleet.ErrNotLeader
		b := r.browser(t)
		refusal := b.logInAtProvider(r.provider, c.redirect, strings.Fields(c.groups)...)
		if got := b.rights(); got != c.rights || !strings.Contains(refusal, c.refusal) {
			t.Errorf("%+v: got the refusal %q and the rights %q", c, refusal, got)
		}
	}
}

func TestLinkOfAPersonFollowsTheirLogin(t *testing.T) {
	change := func(c fleet.Command) func(*ssoRig, *Client) {
		return func(r *ssoRig, _ *Client) { propose(t, r.memory, c) }
	}
	raise := fleet.MapSSOGroup{Group: "operator", Grant: fleet.Grant{Role: fleet.UserAdmin}}
	for what, c := range map[string]struct {
		role fleet.UserRole // of the link
		then func(*ssoRig, *Client)
		want string
	}{
		"the group gets more":     {"", change(raise), "operator"},
		"a lower role stays":      {fleet.UserTechnician, change(raise), "technician"},
		"the group gets less":     {"", change(technicianOf("operator", "n2")), "technician n2"},
		"a viewer would see more": {fleet.UserViewer, change(technicianOf("operator", "n2")), "revoked"},
		"the group is unmapped":   {"", change(fleet.UnmapSSOGroup{Group: "operator"}), "revoked"},
		"all logins are revoked":  {"", change(fleet.RevokeSSO{}), "revoked"},
		"the person is revoked":   {"", change(fleet.RevokeSSOPerson{Person: "mia@example.org"}), "revoked"},
		"another one is revoked":  {"", change(fleet.RevokeSSOPerson{Person: "ann@example.org"}), "operator"},
		"the provider is deleted": {"", change(fleet.DeleteSSO{}), "revoked"},
		"the login expires":       {"", func(r *ssoRig, _ *Client) { r.ahead.Store(int64(sso.DefaultLife)) }, "not_trusted"},
		"the person logs out": {"", func(_ *ssoRig, c *Client) {
			_, _ = LogOut.Call(t.Context(), c, None{})
		}, "not_trusted"},
	} {
		r := newSSORig(t)
		b, person := r.browser(t), r.logIn(t, "operator")
		b.logIn(person, LinkRequest{Role: c.role, Life: 720 * time.Hour})
		c.then(r, person)
		if got := b.rights(); got != c.want {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
}

func TestLinkOfALimitedPersonIsLimited(t *testing.T) {
	r := newSSORig(t)
	b, person := r.browser(t), r.logIn(t, "technician", "planner")
	for _, role := range []fleet.UserRole{fleet.UserViewer, fleet.UserOperator} {
		if _, err := AddLink.Send(t.Context(), person, LinkRequest{Role: role}, ChangeOptions{}); !errors.Is(err,
			fleet.ErrForbidden) {
			t.Errorf("a link for the role %s: got %v, want ErrForbidden", role, err)
		}
	}
	b.logIn(person, LinkRequest{})
	if got := b.rights(); got != "technician n1" {
		t.Errorf("got %q, want a technician of n1", got)
	}
}

func TestStreamOfAPersonEndsWithTheirRights(t *testing.T) {
	for _, c := range []fleet.Command{
		fleet.UnmapSSOGroup{Group: "viewer"}, technicianOf("viewer", "n1"), fleet.RevokeSSO{}, fleet.DeleteSSO{},
	} {
		r := newSSORig(t)
		resp := plain(t, r.logIn(t, "viewer"), http.MethodGet, pathOf(getWatch), "")
		propose(t, r.memory, c)
		rest, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusOK || !regexp.MustCompile(`"(revoked|forbidden)"`).Match(rest) {
			t.Errorf("%s: got %d, %s; want a stream that ends with a denial", c.Kind(), resp.StatusCode, rest)
		}
	}
}

func TestViewerNeitherSeesTheSecretNorReachesAProvider(t *testing.T) {
	r := newSSORig(t)
	viewer, other := r.logIn(t, "viewer"), oidc.Start(t, nil)
	device := SSOSettings{DeviceClientID: "tv", DeviceClientSecret: oidc.ClientSecret}
	if _, err := SetSSO.Send(t.Context(), r.local(t), device, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	settings := SSOSettings{Issuer: other.URL, ClientID: "x", CA: other.CA}
	if _, err := SetSSO.Send(t.Context(), viewer, settings, ChangeOptions{DryRun: true}); err != nil ||
		other.Requests() > 0 {
		t.Errorf("dry run: got %v and %d requests, want neither", err, other.Requests())
	}
	view, err := GetSSO.Get(t.Context(), viewer)
	var snapshot strings.Builder
	if _, err := r.State().WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	if err != nil || !view.HasSecret || !view.HasDeviceSecret ||
		strings.Contains(fmt.Sprint(view, &snapshot), oidc.ClientSecret) {
		t.Errorf("got %+v, %v; want a secret that is neither there nor in a snapshot", view, err)
	}
}

func TestOneAddressCannotBeginManyLogins(t *testing.T) {
	r := newSSORig(t)
	now := time.Now()
	r.server.Now = func() time.Time { return now }
	b, before := r.browser(t), r.provider.Requests()
	for range 10 * joinBurst {
		b.send(http.MethodPost, "/v1/login/browser", `{"redirect_uri":"https://head/"}`, nil)
	}
	if got := r.provider.Requests() - before; got != joinBurst {
		t.Errorf("the provider got %d requests, want %d", got, joinBurst)
	}
}

func TestLoginWithoutAQuorumIsListedAndRevoked(t *testing.T) {
	r := newSSORig(t)
	b, admin, revision := r.browser(t), r.local(t), r.State().Revision()
	r.unread, r.refuse = fleet.ErrNotLeader, fleet.ErrNotLeader
	b.logInAtProvider(r.provider, "https://head/", "operator")
	admin.Consistency = fleet.Stale
	logins, err := ListLogins.Get(t.Context(), admin)
	if err != nil || len(logins) != 1 || logins[0].Client != "dashboard" || r.State().Revision() != revision {
		t.Fatalf("got %+v, %v; want one login of the dashboard, and no revision for it", logins, err)
	}
	r.unread, r.refuse = nil, nil
	if _, err := RevokePerson.Send(t.Context(), admin, PersonRequest{logins[0].Person}, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	if got := b.rights(); got != "revoked" {
		t.Errorf("after the revocation: got %q, want revoked", got)
	}
	b.logInAtProvider(r.provider, "https://head/", "viewer")
	if got := b.rights(); got != "viewer" {
		t.Errorf("after a new login: got %q, want viewer", got)
	}
}

func TestOnlyTheRevocationOfAPersonNeedsFormat18(t *testing.T) {
	rig := newRig(t, func(c *parts) {
		c.CheckFormat = func(context.Context, fleet.Entry) error { return fleet.ErrFormat }
	})
	cluster, _ := rig.State().Cluster()
	cluster.Format = 17
	provider := fleet.SSOProvider{Issuer: "a", ClientID: "x", NameClaim: "n", GroupsClaim: "g", Life: time.Hour}
	old := statetest.Apply(t, fleet.State{}, fleet.InitCluster{Cluster: cluster}, fleet.SetSSO{Provider: provider})
	old = old.Advance(rig.State().Revision())
	rig.readAs = &old
	c, dry := rig.local(t), ChangeOptions{DryRun: true}
	_, err := RevokePerson.Send(t.Context(), c, PersonRequest{"mia"}, dry)
	if !errors.Is(err, fleet.ErrFormat) || !strings.HasSuffix(err.Error(), "samara sso revoke") {
		t.Errorf("got %v, want ErrFormat with the advice to end all logins", err)
	}
	if format, _ := (fleet.Entry{Command: fleet.RevokeSSO{}}).FormatIn(old); format > old.Format() {
		t.Errorf("to end all logins needs format %d", format)
	}
	if _, err := ListLogins.Get(t.Context(), c); err != nil {
		t.Error(err)
	}
}
