package api

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A credential is the session of a browser, or else a certificate. A certificate of single sign-on has both.
type credential struct {
	session     session.Session
	certificate *tls.Certificate
}

// credentials returns an admin's credential of each kind. All last an hour.
func (r *ssoRig) credentials(t *testing.T) map[string]credential {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	mia := identity.Subject{Role: identity.RoleAdmin, Name: "mia"}
	user := r.issue(t, r.authority, mia)
	r.note(t, mia, user)
	root := session.Session{ID: "root", Role: fleet.UserAdmin, Author: localAuthor, Ends: user.Leaf.NotAfter.Unix()}
	ofUser := root
	ofUser.User, ofUser.Serial = mia.Name, identity.Serial(user.Leaf)

	sso, err := r.State().SSO()
	check(err)
	person := session.OfPerson("ann", []string{"admin"}, sso, time.Now())
	person.Ends = root.Ends
	key, keyPEM, err := identity.NewKey()
	check(err)
	csr, err := identity.NewRequest(key)
	check(err)
	chain, err := person.Certificate(r.authority, csr)
	check(err)
	login, err := tls.X509KeyPair(chain, keyPEM)
	check(err)
	return map[string]credential{
		"root's session":           {session: root},
		"user's session":           {session: ofUser},
		"person's session":         {session: person},
		"person's certificate":     {person, &login},
		"user's certificate":       {certificate: user},
		"cluster's certificate":    {certificate: r.issue(t, r.authority, identity.ClusterAdmin())},
		"controller's certificate": {certificate: r.shown.Load()},
	}
}

// connect serves s in memory, and returns a function that sends it a request with a credential. That returns the
// whole answer, or "cut short".
func (r *rig) connect(t *testing.T, s *testServer, c credential) func(route string) string {
	wire := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
	transport, base := &http.Transport{DialContext: wire.dial, DisableKeepAlives: true}, "http://head"
	if c.certificate != nil {
		serve(t, s, r.tls(wire))
		transport.TLSClientConfig = identity.ClientConfig(identity.Pinned(r.pin), certificateOf(c.certificate), nil, time.Now)
		base = "https://head"
	} else {
		ended := make(chan error)
		go func() { ended <- s.ServeBrowsers(t.Context(), wire, func(h http.Handler) http.Handler { return h }) }()
		t.Cleanup(func() {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
	}
	token, err := s.Sessions.Token(c.session)
	if err != nil {
		t.Fatal(err)
	}
	return func(route string) string {
		method, path, _ := strings.Cut(route, " ")
		request, err := http.NewRequestWithContext(t.Context(), method, base+path, nil)
		if err != nil {
			return err.Error()
		}
		request.Header.Set("Authorization", "Bearer "+token)
		resp, err := transport.RoundTrip(request)
		if err != nil {
			return err.Error()
		}
		defer func() { _ = resp.Body.Close() }()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			return "cut short"
		}
		return string(body)
	}
}

// endlessServer returns a server whose streams do not end by themselves.
func (r *rig) endlessServer(t *testing.T) *testServer {
	config := r.parts
	config.Events = events.Open(events.Config{Dir: t.TempDir(), Controller: "head", Logger: config.Logger})
	s := config.newServer()
	s.rebind(ReadConsole.Bind(ServeConsole(func(ctx context.Context, _ string, _ ConsoleQuery,
		send func(ConsoleOutput)) error {
		send(ConsoleOutput{Text: []byte("login: ")})
		<-ctx.Done()
		return ctx.Err()
	})))
	s.rebind(CheckOverlays.Bind(func(ctx context.Context, _ None, _ func(Progress)) ([]*overlay.Failure, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}))
	s.rebind(GetHostFiles.Bind(func(ctx context.Context, _ *Request, _ None) (HostFiles, error) {
		<-ctx.Done()
		return HostFiles{}, ctx.Err()
	}))
	s.rebind(GetBackup.Bind(func(ctx context.Context, r *Request, w *StreamWriter) (err error) {
		if !r.URL.Query().Has(BlobsParam.Name) {
			<-ctx.Done()
			return ctx.Err()
		}
		for ; err == nil; time.Sleep(accessInterval / 10) { // as io.Copy, it does not look at the context
			_, err = w.Write(make([]byte, 4096))
		}
		return err
	}))
	return s
}

func TestEveryStreamEndsWithItsCredential(t *testing.T) {
	type scene struct {
		*ssoRig
		credential
		t    *testing.T
		send func(route string) string
	}
	change := func(c fleet.Command) func(scene) { return func(s scene) { propose(s.t, s.memory, c) } }
	sessions := []string{"root's session", "user's session", "person's session", "person's certificate"}
	certificates := []string{"user's certificate", "cluster's certificate", "controller's certificate"}
	people := []string{"person's session", "person's certificate"}
	expire := func(s scene) { s.ahead.Store(int64(3 * time.Hour)) }
	for how, c := range map[string]struct {
		of   []string
		end  func(scene)
		want string
	}{
		"a logout": {sessions, func(s scene) { s.send("DELETE /v1/session") }, "not_trusted"},
		"a logout at another controller": {sessions, func(s scene) {
			s.server.Sessions.Learn([]events.Event{s.session.LogoutEvent("dashboard")})
		}, "not_trusted"},
		"the session expires":     {sessions, expire, "not_trusted"},
		"the certificate expires": {certificates, expire, "not_trusted"},
		"the keys are replaced": {certificates, func(s scene) {
			cluster, _ := s.State().Cluster()
			keys, err := successors(s.t, s.rig)(cluster)
			if err != nil {
				s.t.Fatal(err)
			}
			propose(s.t, s.memory, keys, fleet.RemoveOldKeys{})
		}, "not_trusted"},
		"the user is deleted": {
			[]string{"user's session", "user's certificate"}, change(fleet.DeleteUser{Name: "mia"}), "revoked",
		},
		"all logins are revoked": {people, change(fleet.RevokeSSO{}), "revoked"},
		"the person is revoked":  {people, change(fleet.RevokeSSOPerson{Person: "ann"}), "revoked"},
		"the role is lowered": {
			people, change(fleet.MapSSOGroup{Group: "admin", Grant: fleet.Grant{Role: fleet.UserPlanner}}), "forbidden",
		},
	} {
		for _, kind := range c.of {
			t.Run(how+"/"+kind, func(t *testing.T) {
				rig := newSSORig(t)
				held, now := rig.credentials(t)[kind], time.Now()
				synctest.Test(t, func(t *testing.T) {
					time.Sleep(time.Until(now)) // for the certificates
					s := rig.endlessServer(t)
					s.Events.AddChanges(rig.State())
					_, cursor := s.Events.After(t.Context(), events.Cursor{})
					send, denial := rig.connect(t, s, held), `"code":"`+c.want+`"`
					wants := map[string]string{
						"GET /v1/nodes/n1/console?follow=1": denial,
						"GET /v1/overview":                  denial,
						"GET /v1/watch":                     denial,
						"POST /v1/overlays/check":           denial,
						"GET /v1/hosts":                     denial,
						"GET /v1/backup":                    denial,
						"GET /v1/backup?blobs=1":            "cut short",
					}
					if how != "a logout" { // its event is the answer to the long poll
						wants["GET /v1/events?after="+cursor.String()] = denial
					}
					ended := make(chan [2]string, len(wants))
					for route := range wants {
						go func() { ended <- [2]string{route, send(route)} }()
					}
					time.Sleep(accessInterval * 3 / 2)
					if len(ended) > 0 {
						t.Fatalf("ended while the credential was valid: %.300q", <-ended)
					}
					c.end(scene{rig, held, t, send})
					time.Sleep(accessInterval)
					for len(ended) > 0 {
						got := <-ended
						if tail := got[1][max(0, len(got[1])-400):]; !strings.Contains(tail, wants[got[0]]) {
							t.Errorf("%s ended with %q, want %s", got[0], tail, wants[got[0]])
						}
						delete(wants, got[0])
					}
					for route := range wants {
						t.Errorf("%s is still open", route)
					}
				})
			})
		}
	}
}
