package api

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

func TestEveryRouteHasAPermission(t *testing.T) {
	seen, table := map[string]bool{}, rights(t)
	for _, r := range allRoutes() {
		name := r.method + " " + r.pattern
		if seen[name] {
			t.Errorf("%s is bound twice", name)
		}
		seen[name] = true
		if r.allow == nobody {
			t.Errorf("%s has no permission", name)
		}
		if table[name].who == "" {
			t.Errorf("%s has no row in the table of rights; add one in rights_test.go", name)
		}
		if r.limit == 0 || r.limit == unlimited && r.request != reflect.TypeFor[ImportRequest]() {
			t.Errorf("%s has no limit on its body", name)
		}
		if r.request == nil || r.response == nil {
			t.Errorf("%s lacks a request or a response", name)
		}
	}
}

func TestRoles(t *testing.T) {
	rig := newRig(t)
	ranks := []string{"anyone", "planners", "viewers", "technicians", "operators", "admins", "controllers"}
	upTo := func(rank string) []string { return ranks[:slices.Index(ranks, rank)+1] }
	as := func(role identity.Role, name string) *Client {
		return rig.remote(t, identity.Subject{Role: role, Name: name})
	}
	technician := rig.user(t, "tom", fleet.Grant{Role: fleet.UserTechnician, Nodes: "@all"})
	planner := rig.user(t, "ci", fleet.Grant{Role: fleet.UserPlanner})
	roles := map[string]struct {
		client *Client
		may    []string
		denied int
	}{
		"root on the socket":  {rig.local(t), upTo("admins"), http.StatusForbidden},
		"an admin":            {as(identity.RoleAdmin, "ann"), upTo("admins"), http.StatusForbidden},
		"an operator":         {as(identity.RoleOperator, "bob"), upTo("operators"), http.StatusForbidden},
		"a technician":        {technician, upTo("technicians"), http.StatusForbidden},
		"a viewer":            {as(identity.RoleViewer, "eve"), upTo("viewers"), http.StatusForbidden},
		"a planner":           {planner, upTo("planners"), http.StatusForbidden},
		"a controller":        {as(identity.RoleController, "head"), upTo("controllers"), http.StatusForbidden},
		"a former controller": {as(identity.RoleController, "head2"), nil, http.StatusForbidden},
		"a node":              {as(identity.RoleNode, "n1"), []string{"anyone", "nodes"}, http.StatusForbidden},
		"a stranger":          {as("", ""), []string{"anyone"}, http.StatusUnauthorized},
		"an unknown role":     {as("king", "n1"), nil, http.StatusUnauthorized},
	}
	table := rights(t)
	for _, unknown := range []string{"DELETE /v1/cluster", "GET /v1/images/debian/no-such", "POST /v1/agent/no-such"} {
		table[unknown] = right{who: "planners"} // it is refused like a route for planners
	}
	for who, role := range roles {
		for route, needs := range table {
			status := visit(t, role.client, route)
			admitted := false
			for _, m := range role.may {
				admitted = admitted || m == needs.who
			}
			if got := status != http.StatusForbidden && status != http.StatusUnauthorized; got != admitted {
				t.Errorf("%s, %s: status %d, admitted %t, want %t", who, route, status, got, admitted)
			}
			if !admitted && status != role.denied {
				t.Errorf("%s, %s: status %d, want %d", who, route, status, role.denied)
			}
		}
	}
}

// visit asks for a route with a body that no handler takes, and returns the answer's status.
func visit(t *testing.T, c *Client, route string) int {
	t.Helper()
	method, pattern, _ := strings.Cut(route, " ")
	path := strings.NewReplacer("{node}", "n1", "{image}", "no-such", "{network}", "no-such", "{profile}", "no-such", "{user}", "no-such", "{controller}", "no-such", "{digest}", "no-such").Replace(pattern)
	path += "?after=x&blobs=x" // what would answer with more than one JSON value does not take these
	resp := plain(t, c, method, path, "no JSON")
	if resp.StatusCode == http.StatusOK && pattern == pathOf(getOverview) { // it has no end
		_ = resp.Body.Close()
		return resp.StatusCode
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	if rev, err := strconv.Atoi(resp.Header.Get(RevisionHeader)); err != nil || rev < 3 {
		t.Errorf("%s: %s %q, want a number from 3", route, RevisionHeader, resp.Header.Get(RevisionHeader))
	}
	text := strings.HasPrefix(route, "GET "+MetricsPath) || route == "POST "+pathOf(CheckOverlays)
	told := text && resp.StatusCode == http.StatusOK
	if !told && (!json.Valid(body) || resp.Header.Get("Content-Type") != jsonType) {
		t.Errorf("%s: %d %s %q, want JSON", route, resp.StatusCode, resp.Header.Get("Content-Type"), body)
	}
	return resp.StatusCode
}

func TestSocketObeysOneUser(t *testing.T) {
	rig := newRig(t, func(c *parts) { c.User++ })
	_, err := rig.local(t).Status(t.Context())
	if !errors.Is(err, fleet.ErrForbidden) || !strings.Contains(err.Error(), "run it as root") {
		t.Errorf("Status over a socket that obeys another user: %v, want fleet.ErrForbidden and a fix", err)
	}
}

func TestForeignCertificatesAreRefused(t *testing.T) {
	ours, other := newRig(t), newRig(t)
	foreign := ours.issue(t, other.authority, identity.Subject{Role: identity.RoleAdmin, Name: "eve"})
	c := NewClient([]string{ours.address}, ours.pin, certificateOf(foreign))
	t.Cleanup(c.Close)
	if _, err := c.Status(t.Context()); !errors.Is(err, fleet.ErrNoAnswer) {
		t.Errorf("Status with another cluster's certificate: %v, want a failed handshake", err)
	}
	c = NewClient([]string{ours.address}, other.pin, certificateOf(foreign))
	t.Cleanup(c.Close)
	if _, err := c.Status(t.Context()); !errors.Is(err, fleet.ErrNotTrusted) {
		t.Errorf("Status of another cluster's controller: %v, want ErrNotTrusted", err)
	}
}

func TestACertificateExpiresOnAnOpenConnection(t *testing.T) {
	var late time.Duration
	rig := newRig(t, func(c *parts) { c.Now = func() time.Time { return time.Now().Add(late) } })
	c := rig.remote(t, identity.ClusterAdmin())
	if _, err := c.Status(t.Context()); err != nil {
		t.Fatal(err)
	}
	late = 2 * time.Hour // requests are answered one after another, so that this is no race
	if _, err := c.Status(t.Context()); !errors.Is(err, fleet.ErrNotTrusted) {
		t.Errorf("Status after the certificate's end: %v, want ErrNotTrusted", err)
	}
}

func TestANodeSpeaksForItselfAlone(t *testing.T) {
	rig := newRig(t)
	node := rig.remote(t, identity.Subject{Role: identity.RoleNode, Name: "n1"})
	if _, err := AgentReport.Send(t.Context(), node, fleet.Report{BootID: "b"}, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := AgentRenew.Send(t.Context(), node, fleet.RenewRequest{}, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	stranger := rig.remote(t, identity.Subject{})
	if _, err := AgentEnroll.Send(t.Context(), stranger, fleet.EnrollRequest{BootID: "b"}, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	if got, want := strings.Join(rig.told, ", "), "report n1, renew n1, enroll 127.0.0.1"; got != want {
		t.Errorf("agents said %q, want %q", got, want)
	}
	n, _ := rig.State().Node("n1")
	propose(t, rig.memory, fleet.Delete(fleet.ObjectNode, "n1"))
	if _, err := AgentReport.Send(t.Context(), node, fleet.Report{BootID: "b"}, ChangeOptions{}); !errors.Is(err,
		fleet.ErrNotFound) {
		t.Errorf("report of a deleted node: %v, want ErrNotFound", err)
	}
	propose(t, rig.memory, fleet.Put(n))
	if _, err := AgentReport.Send(t.Context(), node, fleet.Report{BootID: "b"}, ChangeOptions{}); !errors.Is(err,
		fleet.ErrStaleBoot) {
		t.Errorf("report of a deleted node after another of that name was added: %v, want ErrStaleBoot", err)
	}
}

func TestAClockThatWasAheadMakesNoLastingAdmin(t *testing.T) {
	const day = 24 * time.Hour
	rig := newRig(t)
	for ahead, want := range map[time.Duration]error{day: nil, 400 * day: fleet.ErrNotTrusted} {
		admin := rig.remoteWith(t, rig.issueAt(t, rig.authority, identity.ClusterAdmin(), time.Now().Add(ahead)))
		if _, err := admin.Status(t.Context()); !errors.Is(err, want) {
			t.Errorf("with a certificate from a clock that was %s ahead: %v, want %v", ahead, err, want)
		}
	}
}

// TestCertificatesBelongToTheLatestBoot has a node whose controllers were away for three days, and which then boots again.
func TestCertificatesBelongToTheLatestBoot(t *testing.T) {
	now := time.Now()
	rig := newRig(t, func(c *parts) { c.Now = func() time.Time { return now } })
	who := identity.Subject{Role: identity.RoleNode, Name: "n1"}
	first := rig.remoteWith(t, rig.issueAt(t, rig.authority, who, now.Add(-72*time.Hour)))
	report := func(c *Client) error {
		_, err := AgentReport.Send(t.Context(), c, fleet.Report{}, ChangeOptions{})
		return err
	}
	if err := report(first); !errors.Is(err, fleet.ErrNotTrusted) {
		t.Errorf("report with an expired certificate: %v, want ErrNotTrusted", err)
	}
	renew := func(c *Client) error {
		_, err := AgentRenew.Send(t.Context(), c, fleet.RenewRequest{}, ChangeOptions{})
		return err
	}
	if err := renew(first); err != nil {
		t.Errorf("renewal of an expired certificate: %v", err)
	}
	if err := report(rig.remote(t, who)); err != nil {
		t.Errorf("report of the next boot: %v", err)
	}
	if err := renew(first); !errors.Is(err, fleet.ErrStaleBoot) {
		t.Errorf("renewal for the boot before: %v, want ErrStaleBoot", err)
	}
}

// TestNoAnswerHoldsASecret walks the routes that answer without being asked to change anything.
func TestNoAnswerHoldsASecret(t *testing.T) {
	rig := newSite(t)
	encoded, err := json.Marshal(fleet.Secret(canary))
	if err != nil {
		t.Fatal(err)
	}
	c := rig.remote(t, identity.Subject{Role: identity.RoleController, Name: "head"})
	propose(t, rig.memory, fleet.AddJoinToken{Token: fleet.JoinToken{ID: "t1", Hash: fleet.Digest([]byte(canary)), Expires: time.Now().Add(time.Hour)}})
	propose(t, rig.memory, fleet.StartRollout{Rollout: fleet.Rollout{Name: "r1", Waves: [][]string{{"g4"}}, Timeout: time.Hour}})
	walked := 0
	for _, r := range allRoutes() {
		if r.method != http.MethodGet || r.allow == nodes { // nodes get images' bytes, which hold none
			continue
		}
		path := strings.NewReplacer("{node}", "n1", "{image}", "debian", "{network}", "boot",
			"{profile}", "gpu", "{rollout}", "r1", "{kind}", "node", "{digest}", fleet.Digest{1}.String()).Replace(r.pattern)
		switch r.pattern {
		case pathOf(getWatch):
			path += "?after=0" // all that there ever was
		case pathOf(getSession):
			continue // only for a bearer token
		case pathOf(compareRevisions):
			path += "?from=1"
		case pathOf(surveyPackages):
			path += "?package=openssl"
		case pathOf(peerMap):
			path += "?from=" + fleet.Digest{2}.String()
		}
		body := firstLine(t, c, path)
		for _, secret := range [][]byte{[]byte(canary), bytes.Trim(encoded, `"`), []byte("PRIVATE KEY"), []byte(fleet.Digest([]byte(canary)).String())} {
			if bytes.Contains(body, secret) {
				t.Errorf("GET %s tells a secret: %s", path, body)
			}
		}
		walked++
	}
	if walked < 25 {
		t.Errorf("walked %d routes, want all of them", walked)
	}
}

// TestNoChangeTellsASecret sends passwords and asks for what they were.
func TestNoChangeTellsASecret(t *testing.T) {
	rig := newSite(t)
	c := rig.remote(t, identity.Subject{Role: identity.RoleOperator, Name: "eve"})
	encoded, err := json.Marshal(fleet.Secret(canary))
	if err != nil {
		t.Fatal(err)
	}
	propose(t, rig.memory, putProfile(fleet.Profile{Name: "gpu", Settings: fleet.Settings{BMC: fleet.BMC{Password: fleet.Secret("another")}}}))
	for what, ask := range map[string]struct{ path, body string }{
		"an edit":              {"/v1/config", `{"puts":[{"node":{"name":"g1","bmc":{"password":` + string(encoded) + `}}}]}`},
		"an edit, dry":         {"/v1/config?dry_run=1", `{"puts":[{"node":{"name":"g2","bmc":{"password":` + string(encoded) + `}}}]}`},
		"an edit that is bad":  {"/v1/config", `{"puts":[{"node":{"name":"g3","image":"none","bmc":{"password":` + string(encoded) + `}}}]}`},
		"an edit that is torn": {"/v1/config", `{"puts":[{"node":{"name":"g3","bmc":{"password":` + string(encoded) + `]`},
		"new nodes":            {"/v1/config", `{"puts":[{"node":{"name":"h1","bmc":{"password":` + string(encoded) + `}}}]}`},
		"a rollback, dry":      {"/v1/config/rollback?dry_run=1", `{"revision":4}`},
	} {
		got := askPlainly(t, c, http.MethodPost, ask.path, ask.body)
		if strings.Contains(got.body, canary) || strings.Contains(got.body, strings.Trim(string(encoded), `"`)) {
			t.Errorf("%s tells a secret: %s", what, got.body)
		}
		if got.StatusCode == http.StatusOK && !strings.Contains(got.body, "secret)") {
			t.Errorf("%s does not tell that there is a secret: %s", what, got.body)
		}
	}
}

// firstLine asks for path and returns what comes up to the first line's end: all of it, but of a watch.
func firstLine(t *testing.T, c *Client, path string) []byte {
	t.Helper()
	resp := plain(t, c, http.MethodGet, path, "")
	body, err := bufio.NewReader(resp.Body).ReadBytes('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	if resp.StatusCode != http.StatusOK || len(body) == 0 {
		t.Errorf("GET %s: %s %q", path, resp.Status, body)
	}
	return body
}

func TestAControllerThatWasRemovedIsNobody(t *testing.T) {
	rig := newRig(t)
	who := identity.Subject{Role: identity.RoleController, Name: "head2"}
	pair := rig.issue(t, rig.authority, who)
	key := fleet.Digest(sha256.Sum256(pair.Leaf.RawSubjectPublicKeyInfo))
	join := func(id string, key fleet.Digest) {
		ctl := fleet.Controller{ID: "head2", Address: netip.MustParseAddr("10.1.0.2"), Ports: fleet.DefaultPorts, Key: key}
		token := fleet.JoinToken{ID: id, Hash: fleet.Digest{7}, Expires: time.Now().Add(time.Hour)}
		propose(t, rig.memory, fleet.AddJoinToken{Token: token}, fleet.JoinController{Token: id, Proof: token.Hash, Controller: ctl})
	}
	join("t1", key)
	c := NewPeerClient(netip.Addr{}, identity.Pinned(rig.pin), certificateOf(pair), nil)
	t.Cleanup(c.Close)
	if _, err := c.Heartbeat(t.Context(), rig.address); err != nil {
		t.Fatalf("Heartbeat of a controller: %v", err)
	}
	propose(t, rig.memory, fleet.RemoveController{ID: "head2"})
	if _, err := c.Heartbeat(t.Context(), rig.address); !errors.Is(err, fleet.ErrForbidden) || !strings.Contains(err.Error(), "removed from the cluster") {
		t.Errorf("Heartbeat after the removal: %v, want fleet.ErrForbidden that tells of it", err)
	}
	join("t2", fleet.Digest{9})
	if _, err := c.Heartbeat(t.Context(), rig.address); !errors.Is(err, fleet.ErrForbidden) || !strings.Contains(err.Error(), "another is called head2") {
		t.Errorf("Heartbeat with the certificate of one whose name another has: %v, want fleet.ErrForbidden", err)
	}
}

func TestStrangersAreNotToldOfFaults(t *testing.T) {
	var log bytes.Buffer
	rig := newRig(t, func(c *parts) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	_, err := AgentEnroll.Send(t.Context(), rig.remote(t, identity.Subject{}), fleet.EnrollRequest{BootID: "fault"},
		ChangeOptions{})
	if !errors.Is(err, fleet.ErrInternal) || strings.Contains(err.Error(), "fire") {
		t.Errorf("enroll at a faulty controller: %v, want fleet.ErrInternal without the reason", err)
	}
	if !strings.Contains(log.String(), "disk on fire") {
		t.Errorf("the log lacks the reason: %s", log.String())
	}
}

func TestEvidenceFromTheUsersOfNodesIsNotRead(t *testing.T) {
	c := newRig(t).remote(t, identity.Subject{})
	for _, path := range []string{tpm.ChallengePath, tpm.EnrollPath} {
		answer, err := io.ReadAll(plain(t, c, http.MethodPost, path, "no JSON").Body) //nolint:bodyclose // plain does
		if !strings.Contains(string(answer), "from a port below 1024") {
			t.Errorf("%s: got %s, %v; want a refusal of the port", path, answer, err)
		}
	}
}
