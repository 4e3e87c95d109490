package main

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/test/fakes/oidc"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// A loginRig is a fake controller and a provider, with the machines of an admin and of the person mia.
type loginRig struct {
	t          *testing.T
	provider   *oidc.Provider
	admin, mia environment
	address    string       // of the controller
	behind     atomic.Int64 // how far the controller's clock is, as a time.Duration
}

func newLoginRig(t *testing.T) *loginRig {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	m, admin := fakeCluster(t)
	r := &loginRig{t: t, provider: oidc.Start(t, nil), admin: admin, mia: newMachine(false)}
	dir := t.TempDir()
	r.mia.contexts, r.mia.socket = filepath.Join(dir, "contexts.yaml"), filepath.Join(dir, "none")
	r.admin.socket += "2"
	socket, err := api.ListenSocket(r.admin.socket)
	check(err)
	cluster, _ := m.State().Cluster()
	port, err := listenTLS(cluster.CA, cluster.CAKey, filepath.Join(dir, "admin"))
	check(err)
	r.address = port.Addr().String()

	server := m.server()
	server.Now = func() time.Time { return time.Now().Add(-time.Duration(r.behind.Load())) }
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, l := range []net.Listener{socket, port} {
		running.Go(func() { _ = server.Serve(ctx, l) }) // the commands fail if it does
	}
	t.Cleanup(func() { cancel(); running.Wait() })

	t.Chdir(dir)
	check(os.WriteFile("secret", []byte(oidc.ClientSecret), 0o600))
	check(os.WriteFile("ca.crt", []byte(r.provider.CA), 0o600))
	return r
}

// A confirmingWriter is the terminal of a person who logs in as soon as they see a code.
type confirmingWriter struct {
	strings.Builder
	provider *oidc.Provider
}

func (w *confirmingWriter) Write(p []byte) (int, error) {
	if m := regexp.MustCompile(`confirm the code (\w+)`).FindSubmatch(p); m != nil {
		w.provider.Confirm(string(m[1]), oidc.Answer{Token: oidc.Claims{
			"groups": "/hpc/staff", "email_verified": false, "preferred_username": "mia",
		}})
	}
	return w.Builder.Write(p)
}

// run runs a command line that must end with a status and print some text, and returns all that it prints.
func (r *loginRig) run(e environment, line string, status int, want string) string {
	r.t.Helper()
	w := &confirmingWriter{provider: r.provider}
	got := run(r.t.Context(), e, strings.Fields(line), strings.NewReader(""), w, w)
	if got != status || !strings.Contains(w.String(), want) {
		r.t.Fatalf("samara %s: got %d, %s; want %d and %q", line, got, w, status, want)
	}
	return w.String()
}

// try returns the arguments of a command that an output suggests.
func (r *loginRig) try(output, command string, values ...string) string {
	r.t.Helper()
	args, err := suggested.Command(output, command, values...)
	if err != nil {
		r.t.Fatal(err)
	}
	return strings.Join(args, " ")
}

func TestLoginFromSetupToLogout(t *testing.T) {
	r := newLoginRig(t)
	out := r.run(r.admin, "sso map staff --role viewer", exitFailed, "single sign-on: not found")
	set := r.try(out, "samara sso set") + " " + r.provider.URL + " --client-id samara --client-secret-file secret"
	r.run(r.admin, set, exitInvalid, "add --ca-file")
	r.run(r.admin, set+" --ca-file ca.crt --dry-run", exitOK, "client_secret")
	r.run(r.admin, "sso show", exitOK, "single sign-on is off")
	out = r.run(r.admin, set+" --ca-file ca.crt", exitOK, "nobody can log in")
	r.run(r.admin, r.try(out, "samara sso map GROUP --role ROLE", "GROUP=/hpc/staff", "ROLE=operator"), exitOK, "added")

	out = r.run(r.mia, "login", exitInvalid, "needs --server and --ca-hash")
	out = r.run(r.admin, r.try(out, "samara sso show"), exitOK, "samara login --server 10.1.0.1:7600 --ca-hash ")
	first := "login --server " + r.address + " --ca-hash "
	r.run(r.mia, first+strings.Repeat("0", 64), exitFailed, "another cluster")
	r.run(r.mia, first+"abc", exitInvalid, "64 hexadecimal digits")
	first += out[strings.LastIndex(out, " ")+1:]
	out = r.run(r.mia, first, exitFailed, "not verified the address")
	r.run(r.admin, r.try(out, "samara sso set --name-claim CLAIM", "CLAIM=preferred_username"), exitOK, "is logged out")
	r.run(r.admin, "sso set --client-id samara --ca-file ca.crt --dry-run "+r.provider.URL, exitOK, "loses its secret")
	r.run(r.admin, "sso set --device-client-id public", exitOK, "device_client_id")
	r.run(r.admin, "sso set --device-client-secret-file secret", exitOK, "device_client_secret")
	r.run(r.admin, "sso set --device-client-secret-file ca.crt", exitOK, "(new secret)")
	r.run(r.admin, "sso set --device-client-id public", exitOK, "the device client loses its secret")
	out = r.run(r.admin, "sso set --device-client-id samara", exitOK, "use the client without its secret")
	r.run(r.admin, r.try(out, "samara sso set --no-device-client"), exitOK, "device_client_id samara -> (unset)")
	r.run(r.admin, "sso set --client-secret-file ca.crt", exitOK, "(new secret)")
	r.run(r.mia, first, exitFailed, "invalid_client")
	r.run(r.admin, "events --kind denied", exitOK, "invalid_client")
	r.run(r.admin, "sso set --client-secret-file secret --scopes "+oidc.ForeignScope, exitOK, "(new secret)")
	out = r.run(r.mia, first, exitFailed, "invalid_scope")
	r.run(r.admin, r.try(out, "samara sso set --scopes profile,email"), exitOK, "scopes")

	r.run(r.mia, "context set spare --server "+r.address+" --identity admin", exitOK, "")
	r.run(r.mia, first+" --name spare", exitInvalid, "not that of a login")
	r.run(r.mia, "logout --context spare", exitInvalid, "not that of a login")
	r.behind.Store(int64(sso.DefaultLife + time.Minute))
	r.run(r.mia, first+" --name hall3", exitOK, "logged in as sso/mia")
	r.behind.Store(0)
	out = r.run(r.mia, "node list", exitFailed, "your login expired")
	r.run(r.mia, r.try(out, "samara login"), exitOK, "switched to context hall3")
	r.run(r.mia, "node add n1", exitOK, "")
	r.run(r.admin, "history", exitOK, "sso/mia")
	r.run(r.mia, "sso map /hpc/staff --role admin", exitFailed, "takes the role admin")
	r.run(r.admin, "sso map physics --role technician --nodes @all,!@storge", exitFailed, "storge")
	r.run(r.admin, "sso map physics --role technician --nodes n1,n2", exitFailed, "n2: not found")

	r.run(r.admin, "sso unmap /hpc/staff --yes", exitOK, "deleted sso group /hpc/staff")
	r.run(r.mia, "node list", exitFailed, "revoked")
	r.run(r.admin, "sso map /hpc/staff --role planner", exitOK, "")
	r.run(r.mia, "logout", exitOK, "logged out of context hall3")
	r.run(r.mia, "node list", exitFailed, "you are logged out")
	r.run(r.admin, "events --kind session", exitOK, "command line")
	r.provider.Close()
	r.run(r.admin, "sso set --life 1h", exitOK, "1h")
}

func TestOnePersonIsListedAndRevoked(t *testing.T) {
	r := newLoginRig(t)
	r.run(r.admin, "sso set "+r.provider.URL+" --client-id samara --client-secret-file secret --ca-file ca.crt "+
		"--name-claim preferred_username", exitOK, "")
	r.run(r.admin, "sso map /hpc/staff --role admin", exitOK, "")
	out := r.run(r.admin, "sso show", exitOK, "--ca-hash ")
	r.run(r.mia, "login --server "+r.address+" --ca-hash "+out[strings.LastIndex(out, " ")+1:], exitOK, "sso/mia")
	out = r.run(r.admin, "sso logins", exitOK, "")
	if !regexp.MustCompile(`(?m)^mia +admin +command line +127.0.0.1 +\d{4}-`).MatchString(out) {
		t.Errorf("sso logins: got %s, want the login of mia", out)
	}
	r.run(r.admin, "sso logins -o csv", exitOK, "mia,admin,command line,127.0.0.1,")

	for _, line := range []string{
		"node add x[1-2]", "problem silence node-silent --for 30d --reason quiet", "user add tom --role viewer",
		"maintenance start x1 -m fan --detach", "maintenance start x2 -m cables --at 7d",
	} {
		r.run(r.mia, line, exitOK, "")
	}
	out = r.run(r.admin, "user delete mia --yes", exitFailed, "sso/mia is logged in")
	r.run(r.admin, r.try(out, "samara sso revoke mia")+" --dry-run", exitOK, "")
	r.run(r.admin, "sso revoke nia --dry-run", exitOK, "no login of nia, so check the name; did you mean mia?")
	r.run(r.admin, "sso revoke sso/ --yes", exitInvalid, "the name is empty")
	if got := run(t.Context(), r.admin, []string{"sso", "revoke", "", "--yes"}, nil, io.Discard, io.Discard); got != 2 {
		t.Errorf("an empty name: got status %d, want 2", got)
	}
	r.run(r.admin, "user add mia --role viewer", exitOK, "")
	out = r.run(r.admin, "user delete mia --dry-run", exitOK, "sso/mia is logged in")
	if strings.Contains(out, "leaves") {
		t.Errorf("the user mia leaves nothing behind, got %s", out)
	}
	r.run(r.mia, "node list", exitOK, "x1")

	out = r.run(r.admin, "sso revoke sso/mia --yes", exitOK, "mia can log in again")
	for _, left := range []struct{ what, name, command string }{
		{"silences of", "node-silent", "samara problem silences"},
		{"the maintenance of", "x1", "samara maintenance list"},
		{"the planned outages", "maintenance-start-", "samara operation list"},
		{"certificates of the users", "tom", "samara user list"},
	} {
		if want := "sso/mia leaves behind " + left.what + " " + left.name; !strings.Contains(out, want) {
			t.Errorf("got %s, want %q in it", out, want)
		}
		r.run(r.admin, r.try(out, left.command), exitOK, left.name)
	}
	r.run(r.admin, r.try(out, "samara user delete mia")+" --yes", exitOK, "deleted user mia")
	r.run(r.admin, "history", exitOK, "revoke sso person mia")
	r.run(r.admin, "sso logins -o json", exitOK, "[]")
	out = r.run(r.mia, "node list", exitFailed, "revoked")
	r.run(r.mia, r.try(out, "samara login"), exitOK, "logged in as sso/mia")
	r.run(r.mia, "node list", exitOK, "x1")
	r.run(r.admin, "sso revoke --yes", exitOK, "everybody")
	r.run(r.mia, "node list", exitFailed, "revoked")
}
