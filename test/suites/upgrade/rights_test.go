//go:build system && long

package upgrade

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/fakes/oidc"
	"github.com/samara-hpc/samara/test/lab"
)

// beforeRoles is the last release without technicians, planners and single sign-on.
var beforeRoles = releases[1]

// TestMixedReleasesTakeNoNewRoles upgrades two of three controllers of a release without these roles.
func TestMixedReleasesTakeNoNewRoles(t *testing.T) {
	ctx := t.Context()
	network, dir := newNetwork(t, "roles")
	cluster, err := network.AddCluster(3, beforeRoles.binary(t), dir)
	must(t, err)
	must(t, cluster.Form(ctx, "roles", ""))
	upgrade := func(c *lab.Controller) {
		c.Binary = lab.Binary(t)
		must(t, c.Restart(ctx))
		must(t, cluster.WaitWhole(ctx))
	}
	first := cluster.Controllers[0]
	upgrade(first)
	upgrade(cluster.Controllers[1])
	additions := [][]string{
		{"user", "add", "tom", "--dir", filepath.Join(dir, "tom"), "--role", "technician", "--nodes", "@all"},
		{"user", "add", "ci", "--dir", filepath.Join(dir, "ci"), "--role", "planner"},
	}
	for _, args := range additions {
		if _, err := first.Run(ctx, args...); err == nil || !strings.Contains(err.Error(), fleet.ErrFormat.Error()) {
			t.Errorf("%v: %v, want it to need newer controllers", args, err)
		}
	}
	upgrade(cluster.Controllers[2])
	for _, args := range additions {
		run(t, first, args...)
	}
}

// TestOlderControllerRefusesNewRoles brings back a controller of that release with its data from before the upgrade,
// as the restore of a virtual machine does. It still has the cluster's keys, and knows tom as an operator.
func TestOlderControllerRefusesNewRoles(t *testing.T) {
	ctx, old := t.Context(), beforeRoles.binary(t)
	network, dir := newNetwork(t, "older")
	t.Setenv("XDG_CONFIG_HOME", dir)
	cluster, err := network.AddCluster(1, old, dir)
	must(t, err)
	must(t, cluster.Form(ctx, "older", ""))
	c := cluster.Controllers[0]
	addUser := func(name, identity string, flags ...string) string {
		run(t, c, append([]string{"user", "add", name, "--dir", filepath.Join(dir, identity)}, flags...)...)
		return filepath.Join(dir, identity)
	}
	run(t, c, "node", "add", "n[1-2]")
	operator := addUser("mia", "mia", "--role", "operator")
	addUser("tom", "tom-before", "--role", "operator")
	must(t, c.Process().Terminate(lab.StallTimeout))
	_, err = c.Host.Output(ctx, "cp", "-a", c.Dir, c.Dir+".old")
	must(t, err)

	c.Binary = lab.Binary(t)
	must(t, c.Serve(ctx))
	run(t, c, "user", "delete", "tom", "--yes")
	technician := addUser("tom", "tom", "--role", "technician", "--nodes", "n1")
	planner := addUser("ci", "ci", "--role", "planner")
	person := logInAtProvider(t, c, dir)
	tokens := map[string]string{}
	for _, identity := range []string{operator, technician, person} {
		tokens[identity] = sessionOf(t, c, identity)
		if status := readNode(t, c, tokens[identity], "n1"); status != http.StatusOK {
			t.Fatalf("the session of %s gets status %d from the new release, want 200", identity, status)
		}
	}

	must(t, c.Process().Terminate(lab.StallTimeout))
	c.Binary, c.Dir = old, c.Dir+".old"
	must(t, c.Serve(ctx))
	for _, identity := range []string{operator, technician, planner, person} {
		known := identity == operator
		if out, err := runAs(t, c, identity, "node", "list"); (err == nil) != known {
			t.Errorf("the certificate of %s gets %q, %v; want it accepted: %t", identity, out, err, known)
		}
		if token, has := tokens[identity]; has {
			if status := readNode(t, c, token, "n2"); (status == http.StatusOK) != known {
				t.Errorf("the session of %s gets status %d; want it accepted: %t", identity, status, known)
			}
		}
	}
}

// runAs runs the present samara against a controller, with the certificate in a directory.
func runAs(t *testing.T, c *lab.Controller, identity string, args ...string) (string, error) {
	t.Helper()
	flags := []string{"--server", c.Host.Address.String(), "--identity", identity}
	return c.Host.Output(t.Context(), lab.Binary(t), append(flags, args...)...)
}

// logInAtProvider sets single sign-on up, and returns the identity of a person who is a technician of n1.
func logInAtProvider(t *testing.T, c *lab.Controller, dir string) string {
	t.Helper()
	var provider *oidc.Provider
	must(t, c.Host.Do(func() error {
		provider = oidc.Start(t, nil)
		return nil
	}))
	secret, ca := filepath.Join(dir, "secret"), filepath.Join(dir, "provider.crt")
	must(t, os.WriteFile(secret, []byte(oidc.ClientSecret), 0o600))
	must(t, os.WriteFile(ca, []byte(provider.CA), 0o600))
	run(t, c, "sso", "set", provider.URL, "--client-id", oidc.ClientID, "--client-secret-file", secret, "--ca-file", ca)
	run(t, c, "sso", "map", "physics", "--role", "technician", "--nodes", "n1")

	args := regexp.MustCompile(`login --server .*`).FindString(run(t, c, "sso", "show"))
	login := c.Host.Command(c.Binary, append(strings.Fields(args), "--name", "person")...)
	stderr, err := login.StderrPipe()
	must(t, err)
	must(t, login.Start())
	asks := regexp.MustCompile(`confirm the code (\w+)`)
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		t.Log(lines.Text())
		if m := asks.FindStringSubmatch(lines.Text()); m != nil {
			provider.Confirm(m[1], oidc.Answer{Token: oidc.Claims{"groups": "physics"}})
		}
	}
	must(t, login.Wait())
	return filepath.Join(dir, "samara", "logins", "person")
}

// sessionOf returns the token of a browser that the owner of an identity has logged in.
func sessionOf(t *testing.T, c *lab.Controller, identity string) string {
	t.Helper()
	out, err := runAs(t, c, identity, "dashboard", "-o", "json")
	must(t, err)
	var link api.Link
	must(t, json.Unmarshal([]byte(out), &link))
	_, ticket, _ := strings.Cut(link.URL, "/login/")
	var login api.Login
	status := askDashboard(t, c, "", http.MethodPost, "/v1/session", fmt.Sprintf(`{"ticket": %q}`, ticket), &login)
	if login.Token == "" {
		t.Fatalf("the link of %s gets status %d and no token", identity, status)
	}
	return login.Token
}

// readNode returns the status with which a browser's request for a node is answered.
func readNode(t *testing.T, c *lab.Controller, token, node string) int {
	t.Helper()
	return askDashboard(t, c, token, http.MethodGet, "/v1/nodes/"+node, "", new(any))
}

// askDashboard sends a request as a browser does, decodes the answer, and returns its status.
func askDashboard(t *testing.T, c *lab.Controller, token, method, path, body string, answer any) int {
	t.Helper()
	url := fmt.Sprintf("https://%s:7604%s", c.Host.Address, path)
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must(t, err)
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/json")
	transport := &http.Transport{DialContext: c.Host.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	defer transport.CloseIdleConnections()
	response, err := transport.RoundTrip(request)
	must(t, err)
	must(t, json.NewDecoder(response.Body).Decode(answer))
	must(t, response.Body.Close())
	return response.StatusCode
}
