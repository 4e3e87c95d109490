package api

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// A browser sends requests to the dashboard's port.
type browser struct {
	t           *testing.T
	base, token string
}

func (r *rig) browser(t *testing.T) *browser {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() {
		ended <- r.server.ServeBrowsers(t.Context(), l, func(h http.Handler) http.Handler { return h })
	}()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return &browser{t: t, base: "http://" + l.Addr().String()}
}

// send returns the status of the answer, and decodes its first line.
func (b *browser) send(method, path, body string, answer any) int {
	b.t.Helper()
	ctx, cancel := context.WithCancel(b.t.Context())
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, b.base+path, strings.NewReader(body))
	if err != nil {
		b.t.Fatal(err)
	}
	r.Close, r.Header = true, http.Header{"Content-Type": {jsonType}, "Authorization": {"Bearer " + b.token}}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	if answer != nil {
		if err := json.NewDecoder(resp.Body).Decode(answer); err != nil {
			b.t.Fatalf("%s %s: %v", method, path, err)
		}
	}
	return resp.StatusCode
}

// logIn opens a link that c asks for.
func (b *browser) logIn(c *Client, q LinkRequest) Link {
	b.t.Helper()
	link, err := AddLink.Send(b.t.Context(), c, q, ChangeOptions{})
	if err != nil {
		b.t.Fatal(err)
	}
	var login Login
	_, ticket, _ := strings.Cut(link.URL, "/#/login/")
	if status := b.send(http.MethodPost, "/v1/session", `{"ticket":"`+ticket+`"}`, &login); status != http.StatusOK {
		b.t.Fatalf("login with %s: status %d", link.URL, status)
	}
	b.token = login.Token
	return link
}

func TestSessionHasTheRoutesOfItsRoleAndNoOthers(t *testing.T) {
	rig := newRig(t)
	b, root := rig.browser(t), rig.local(t)
	for role, level := range map[fleet.UserRole]permission{
		"": nobody, fleet.UserViewer: viewers, fleet.UserOperator: operators, fleet.UserAdmin: admins,
		fleet.UserTechnician: technicians,
	} {
		for _, r := range rig.server.routes {
			if b.token = ""; role != "" {
				b.logIn(root, LinkRequest{Role: role}) // each time, since one route logs out
			}
			var refusal fleet.Error
			status := b.send(r.method, r.pattern, "no JSON", nil)
			if status != http.StatusOK {
				b.send(r.method, r.pattern, "no JSON", &refusal)
			}
			got := status != http.StatusUnauthorized && status != http.StatusForbidden && refusal.Code != "no_route"
			isLogin := r.route == "POST /v1/session" || r.pattern == "/v1/login" ||
				strings.HasPrefix(r.pattern, "/v1/login/browser")
			if want := r.allow.forUsers() && level >= r.allow || isLogin; got != want {
				t.Errorf("role %q, %s: got %d %s, want admitted %t", role, r.route, status, refusal.Text, want)
			}
		}
	}
}

func TestLinkGrantsNoMoreThanItsCallerHas(t *testing.T) {
	rig := newRig(t)
	operator := rig.remote(t, identity.Subject{Role: identity.RoleOperator, Name: "bob"})
	for q, want := range map[LinkRequest]error{
		{Role: fleet.UserAdmin}:  fleet.ErrForbidden,
		{Role: "controller"}:     fleet.ErrInvalid,
		{Life: -time.Hour}:       fleet.ErrInvalid,
		{Valid: 1e4 * time.Hour}: fleet.ErrInvalid,
	} {
		if _, err := AddLink.Send(t.Context(), operator, q, ChangeOptions{}); !errors.Is(err, want) {
			t.Errorf("%+v: got %v, want %v", q, err, want)
		}
	}
	b := rig.browser(t)
	link := b.logIn(operator, LinkRequest{Life: 720 * time.Hour})
	if link.Role != fleet.UserOperator || time.Until(link.SessionEnds) > 24*time.Hour {
		t.Errorf("got %+v, want an operator's session that ends with the certificate", link)
	}
	if status := b.send(http.MethodPost, "/v1/session/links", "{}", nil); status != http.StatusForbidden {
		t.Errorf("a session asks for another: status %d, want 403", status)
	}
	stranger := rig.remote(t, identity.Subject{})
	resp := plain(t, stranger, http.MethodGet, "/v1/status", "", "Authorization", "Bearer "+b.token)
	if resp.Body.Close(); resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("a token on the control port: status %d, want 401", resp.StatusCode)
	}
	propose(t, rig.memory, fleet.DeleteUser{Name: "bob"})
	if status := b.send(http.MethodGet, "/v1/status", "", nil); status != http.StatusUnauthorized {
		t.Errorf("the session of a deleted user: status %d, want 401", status)
	}
}

// Over HTTP/2 a connection ends with GOAWAY. Chromium fails a request that it has assigned to the connection by then
// and has not sent yet, with net::ERR_FAILED.
func TestARefusalLeavesTheConnectionOfABrowserOpen(t *testing.T) {
	b := newRig(t).browser(t)
	for name, c := range map[string]struct{ method, path, body string }{
		"a bad link":          {http.MethodPost, "/v1/session", `{"ticket":"bad"}`},
		"a read":              {http.MethodGet, "/v1/session", ""},
		"a stream":            {http.MethodGet, "/v1/overview", ""},
		"a logout, once more": {http.MethodDelete, "/v1/session", ""},
	} {
		r, err := http.NewRequestWithContext(t.Context(), c.method, b.base+c.path, strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", jsonType)
		transport := new(http.Transport)
		t.Cleanup(transport.CloseIdleConnections)
		resp, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		if _ = resp.Body.Close(); resp.StatusCode != http.StatusUnauthorized || resp.Close {
			t.Errorf("%s: status %d, connection closed: %t; want 401 and false", name, resp.StatusCode, resp.Close)
		}
	}
}

func TestBrowserLogsInWithoutAQuorum(t *testing.T) {
	rig := newRig(t)
	rig.unread, rig.refuse = fleet.ErrNotLeader, fleet.ErrNotLeader
	b := rig.browser(t)
	b.logIn(rig.local(t), LinkRequest{})
	var line OverviewLine
	if status := b.send(http.MethodGet, "/v1/overview", "", &line); status != http.StatusOK || len(line.Cells) != 1 {
		t.Errorf("got %d %+v, want the overview", status, line)
	}
}
