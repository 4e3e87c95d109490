package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

func TestErrorsKeepTheirMeaning(t *testing.T) {
	rig := newRig(t, func(c *parts) { c.Controllers = func() []ControllerView { return nil } })
	c := rig.local(t)
	for code, reason := range fleet.Codes() {
		rig.mu.Lock()
		rig.refuse = fmt.Errorf("node n9: %w; do this", reason)
		want := rig.refuse.Error()
		rig.mu.Unlock()
		r := newRequest(editConfig, fleet.Delete(fleet.ObjectNode, "n9"), nil)
		r.To, r.Idempotent = rig.socket, true // once, also if it is busy
		err := c.Call(t.Context(), r, &Change{})
		if !errors.Is(err, reason) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: got %v, want %q and errors.Is of its sentinel", code, err, want)
		}
		for name, other := range fleet.Codes() {
			if other != reason && errors.Is(err, other) {
				t.Errorf("%s is also %s", code, name)
			}
		}
	}
}

func TestChanges(t *testing.T) {
	rig := newRig(t)
	c := rig.remote(t, identity.ClusterAdmin())
	ip := netip.MustParseAddr("10.1.0.12")
	nodes := []fleet.Node{{Name: "n2", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}, Interfaces: []fleet.Interface{{Name: "default", IP: ip}}}}}

	dry, err := c.Edit(t.Context(), fleet.Put(nodes...), ChangeOptions{DryRun: true})
	if err != nil {
		t.Fatal(err)
	}
	want := []Difference{{Kind: "node", Name: "n2", Action: "add", Fields: []Field{{Name: "image", Is: "debian"}, {Name: "interfaces.default.ip", Is: "10.1.0.12"}}}}
	if diff := cmp.Diff(Change{Revision: 3, DryRun: true, Changed: want}, dry); diff != "" {
		t.Errorf("dry run of Edit (-want +got):\n%s", diff)
	}
	if rig.State().Revision() != 3 {
		t.Fatalf("a dry run made revision %d", rig.State().Revision())
	}
	done, err := c.Edit(t.Context(), fleet.Put(nodes...), ChangeOptions{Message: "a new rack"})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(Change{Revision: 4, Changed: want}, done); diff != "" {
		t.Errorf("Edit (-want +got):\n%s", diff)
	}
	if e := rig.last(t); e.Author != "admin/admin" || e.Message != "a new rack" || e.At.IsZero() {
		t.Errorf("audit record: %q %q %s, want admin/admin, a new rack and a time", e.Author, e.Message, e.At)
	}
	set, err := PatchConfig.Send(t.Context(), rig.local(t),
		Patch{Kind: fleet.ObjectNode, Select: "n[1-2]", Set: fieldValues("rack", "r1")}, ChangeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if len(set.Changed) != 2 || set.Changed[0].Action != "set" || set.Changed[1].Fields[0] != (Field{Name: "rack", Is: "r1"}) {
		t.Errorf("Edit changed %+v", set.Changed)
	}
	if e := rig.last(t); e.Author != "root@local" {
		t.Errorf("audit record over the socket: %q, want root@local", e.Author)
	}
	if all, err := c.Nodes(t.Context()); err != nil || !nodeNamed(all, "n2") {
		t.Errorf("Nodes: %v, %v; want n2 among them", all, err)
	}
	if _, err := c.Edit(t.Context(), fleet.Delete(fleet.ObjectNode, "n1", "n2"), ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	if all, err := c.Nodes(t.Context()); err != nil || all == nil || len(all) != 0 {
		t.Errorf("Nodes after all were deleted: %#v, %v; want an empty list", all, err)
	}
}

func TestRefusedChangesChangeNothing(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	for _, dry := range []bool{true, false} {
		_, err := c.Edit(t.Context(), fleet.Put(fleet.Node{Name: "n2"}, fleet.Node{Name: "N3"}), ChangeOptions{DryRun: dry})
		if !errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), `"N3"`) {
			t.Errorf("Edit, dry run %t: %v, want ErrInvalid that names N3", dry, err)
		}
	}
	if _, err := c.Node(t.Context(), "n2"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("Node n2: %v, want ErrNotFound", err)
	}
}

func TestImagesNetworksAndClusterThroughTheClient(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	ctx := t.Context()
	if images, err := ListImages.Get(ctx, c); err != nil || len(images) != 1 || images[0].Name != "debian" {
		t.Errorf("Images: %+v, %v", images, err)
	}
	if i, err := GetImage.Get(ctx, c, "debian:1"); err != nil || i.CurrentVersion().Root != blob(1) {
		t.Errorf("Image debian:1: %+v, %v", i, err)
	}
	if _, err := GetImage.Get(ctx, c, "debian:7"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("Image debian:7: %v, want ErrNotFound", err)
	}
	if _, err := c.Edit(ctx, fleet.Put(fleet.Network{Name: "lab", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: fleet.DHCPOff}), ChangeOptions{}); err != nil {
		t.Error(err)
	}
	if networks, err := ListNetworks.Get(ctx, c); err != nil || len(networks) != 2 {
		t.Errorf("Networks: %+v, %v", networks, err)
	}
	if _, err := c.Edit(ctx, fleet.Delete(fleet.ObjectNetwork, "lab"), ChangeOptions{}); err != nil {
		t.Error(err)
	}
	keys := []string{"ssh-ed25519 AAAA root@head"}
	if ch, err := c.Edit(ctx, fleet.Put(fleet.ClusterSettings{AuthorizedKeys: keys}), ChangeOptions{}); err != nil || len(ch.Changed) != 1 {
		t.Errorf("Edit: %+v, %v", ch, err)
	}
	upload := fleet.Rate(1 << 30)
	if ch, err := c.Edit(ctx, fleet.Put(fleet.ClusterSettings{AuthorizedKeys: keys, Seeding: fleet.Seeding{NodeUpload: upload}}), ChangeOptions{}); err != nil ||
		!cmp.Equal(ch.Changed, []Difference{{Kind: "cluster", Name: "test", Action: "set", Fields: []Field{{Name: "seeding.node_upload", Is: "1073741824"}}}}) {
		t.Errorf("Edit: %+v, %v", ch, err)
	}
	if v, err := GetCluster.Get(ctx, c); err != nil || v.Name != "test" || !cmp.Equal(v.AuthorizedKeys, keys) ||
		v.Seeding != (fleet.Seeding{NodeUpload: upload}) {
		t.Errorf("Cluster: %+v, %v", v, err)
	}
	if ch, err := c.DeleteImage(ctx, fleet.ImageRef{Name: "debian"}, false, ChangeOptions{}); err != nil || len(ch.Changed) != 1 {
		t.Errorf("DeleteImage: %+v, %v", ch, err)
	}
	if boots, err := ListBoots.Get(ctx, c, "n1"); err != nil || boots == nil {
		t.Errorf("Boots of a node that was not seen: %#v, %v; want an empty list", boots, err)
	}
	if machines, err := ListUnknown.Get(ctx, c); err != nil || machines == nil {
		t.Errorf("Unknown: %#v, %v; want an empty list", machines, err)
	}
}

func TestStatusCountsWhatTheStateHolds(t *testing.T) {
	rig := newRig(t)
	rig.latest["n1"] = fleet.Boot{Node: "n1", LastSeen: time.Now(), Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: time.Now()}}}
	s, err := rig.local(t).Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := Status{Cluster: "test", ID: "head", Leader: "head", Quorum: true, Revision: 3, Nodes: map[string]int{"ready": 1}, Silent: []string{}, Outdated: []string{}, Images: 1, Problems: []Problem{},
		Controllers: rig.List(), Voters: 1, HA: "one controller alone: while it is down nothing can be changed and no machine boots; samara controller token lets another join, and three outlive the loss of any one", Format: fleet.Format}
	want.OverlayVersion, want.Degraded, want.Silenced = 1, []string{}, []Problem{}
	want.Labels = want.Nodes
	want.Votes.Voters, want.Votes.Healthy, want.Uptime = 1, 1, time.Hour
	if diff := cmp.Diff(want, s, cmp.Comparer(func(a, b netip.AddrPort) bool { return a == b })); diff != "" {
		t.Errorf("Status (-want +got):\n%s", diff)
	}
}

func TestBadRequests(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	for what, q := range map[string]struct {
		path, kind, body string
		status           int
		says             string
	}{
		"no JSON":             {"/v1/config", jsonType, "{", 400, "unexpected EOF"},
		"two values":          {"/v1/config", jsonType, "{} {}", 400, "after top-level value"},
		"an unknown field":    {"/v1/config", jsonType, `{"puts":[{"node":{"name":"n2","colour":"red"}}]}`, 400, "colour"},
		"a form":              {"/v1/config", "text/plain", "{}", 400, "Content-Type"},
		"a bad MAC":           {"/v1/config", jsonType, `{"puts":[{"node":{"name":"n2","interfaces":[{"name":"a","mac":"zz"}]}}]}`, 400, `invalid MAC address "zz"`},
		"too long":            {"/v1/nodes/discover", jsonType, `{"names":"` + strings.Repeat("x", maxBody) + `"}`, 413, "at most"},
		"an odd dry run":      {"/v1/config?dry_run=yes", jsonType, `{"puts":[{"node":{"name":"n2"}}]}`, 400, "dry_run"},
		"a reason of lines":   {"/v1/config?why=a%0ab", jsonType, `{"puts":[{"node":{"name":"n2"}}]}`, 400, "control character"},
		"an import of a path": {"/v1/images/debian/import", jsonType, `{"path":"/x"}`, 400, "want application/x-tar"},
		"an import as text":   {"/v1/images/debian/import", "text/plain", `x`, 400, "Content-Type"},
		"a bad image name":    {"/v1/images/Debian/import", tarType, `x`, 400, `"Debian"`},
	} {
		resp := plain(t, c, http.MethodPost, q.path, q.body, "Content-Type", q.kind)
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		if resp.StatusCode != q.status || !strings.Contains(string(body), strings.ReplaceAll(q.says, `"`, `\"`)) {
			t.Errorf("%s: %d %s; want %d and %q", what, resp.StatusCode, body, q.status, q.says)
		}
	}
	if rig.State().Revision() != 3 {
		t.Errorf("bad requests made revision %d", rig.State().Revision())
	}
}

// A request whose answer is lines of progress has the limit of its route, like any other.
func TestPowerTakesTheNamesOfAllNodes(t *testing.T) {
	r := PowerRequest{Nodes: slices.Repeat([]string{strings.Repeat("n", 63)}, rules.MaxNodes), Action: power.On}
	if _, err := newRig(t).local(t).Power(t.Context(), r, func(Progress) {}); err != nil {
		t.Errorf("%d long names: %v", len(r.Nodes), err)
	}
}

func TestClientTellsWhyThereIsNoAnswer(t *testing.T) {
	c := NewSocketClient(socketPath(t))
	defer c.Close()
	if _, err := c.Status(t.Context()); !errors.Is(err, fleet.ErrNoAnswer) || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Status without a socket: %v, want fleet.ErrNoAnswer and ErrNotExist", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := newRig(t).local(t).Status(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Status with a context that has ended: %v, want Canceled", err)
	}
}

func TestListenSocket(t *testing.T) {
	path := socketPath(t)
	live, err := ListenSocket(path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket's mode is %v, %v; want 0600", info.Mode(), err)
	}
	if _, err := ListenSocket(path); err == nil || !strings.Contains(err.Error(), "another controller") {
		t.Errorf("a second ListenSocket: %v, want a refusal", err)
	}
	live.(*net.UnixListener).SetUnlinkOnClose(false) // as after kill -9
	if err := live.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := ListenSocket(path)
	if err != nil {
		t.Fatalf("ListenSocket over what a dead server left: %v", err)
	}
	if err := again.Close(); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(path, []byte("precious"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ListenSocket(path); err == nil || !strings.Contains(err.Error(), "no socket") {
		t.Errorf("ListenSocket over a file: %v, want a refusal", err)
	}
}

func TestServeEndsWhileARequestIsUnderWay(t *testing.T) {
	rig := newRig(t)
	started := make(chan struct{})
	rig.imports = func(ctx context.Context, _ ImportRequest, _ func(Progress)) (fleet.ImageVersion, error) {
		close(started)
		<-ctx.Done()
		return fleet.ImageVersion{}, ctx.Err()
	}
	l, err := ListenSocket(socketPath(t))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended, asked := make(chan error, 1), make(chan error, 1)
	go func() { ended <- rig.server.Serve(ctx, l) }()
	c := NewSocketClient(l.Addr().String())
	defer c.Close()
	go func() {
		_, err := c.ImportImage(t.Context(), "debian", ImageSource{WriteTar: copyOf(strings.NewReader("tar"))}, "", func(Progress) {})
		asked <- err
	}()
	<-started
	cancel()
	if err := <-ended; err != nil {
		t.Errorf("Serve: %v, want nil", err)
	}
	if err := <-asked; err == nil {
		t.Error("an import outlived its controller")
	}
}

func TestUnknownRoutesAreErrorsLikeOthers(t *testing.T) {
	rig := newRig(t)
	if err := rig.local(t).Call(t.Context(), client.Request{Method: http.MethodDelete, Path: "/v1/status", ID: "one"}, &None{}); !errors.Is(err, fleet.ErrNoRoute) {
		t.Errorf("DELETE /v1/status: %v, want fleet.ErrNoRoute", err)
	}
}

// taken fills places, and returns what empties them.
func taken(t *testing.T, p slots) (empty func()) {
	t.Helper()
	all := make([]func(), cap(p.taken))
	for i := range all {
		giveBack, err := p.acquire()
		if err != nil {
			t.Fatal(err)
		}
		all[i] = giveBack
	}
	return func() {
		for _, giveBack := range all {
			giveBack()
		}
	}
}

func TestWhatCostsMuchIsBounded(t *testing.T) {
	rig := newSite(t)
	c := rig.local(t)
	s := rig.server.slots
	edit := `{"puts":[{"node":{"name":"g1","profiles":["all"],"rack":"r1"}}]}`
	for what, x := range map[string]struct {
		of                 slots
		method, path, body string
	}{
		"an edit":                  {s.edits, http.MethodPost, "/v1/config", edit},
		"a dry run":                {s.dryEdits, http.MethodPost, "/v1/config?dry_run=1", edit},
		"a difference":             {s.recalling, http.MethodGet, "/v1/config/diff?from=3", ""},
		"an earlier revision":      {s.recalling, http.MethodGet, "/v1/config?revision=3", ""},
		"a rollback":               {s.recalling, http.MethodPost, "/v1/config/rollback", `{"revision":4}`},
		"what a rollback would do": {s.recalling, http.MethodPost, "/v1/config/rollback?dry_run=1", `{"revision":3}`},
	} {
		empty := taken(t, x.of)
		got := askPlainly(t, c, x.method, x.path, x.body)
		if got.StatusCode != http.StatusServiceUnavailable || !strings.Contains(got.body, `"busy"`) || got.Header.Get("Retry-After") != "1" {
			t.Errorf("%s too many: %s %s, Retry-After %q; want 503, busy and 1", what, got.Status, got.body, got.Header.Get("Retry-After"))
		}
		if got := askPlainly(t, c, http.MethodGet, "/v1/config", ""); got.StatusCode != http.StatusOK {
			t.Errorf("the configuration of now, beside %s: %s %s", what, got.Status, got.body)
		}
		empty()
		if got := askPlainly(t, c, x.method, x.path, x.body); got.StatusCode != http.StatusOK || len(x.of.taken) != 0 {
			t.Errorf("%s afterwards: %s %s, %d places taken", what, got.Status, got.body, len(x.of.taken))
		}
	}
}

// busyFirst answers busy some times, and then as h does.
func busyFirst(times int32, h http.Handler, asked *atomic.Int32) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if asked.Add(1) <= times {
			w.Header().Set("Retry-After", "0")
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = fmt.Fprintf(w, `{"code":"busy","error":"busy: with others"}`)
			return
		}
		h.ServeHTTP(w, r)
	})
}

func TestTheClientWaitsForABusyController(t *testing.T) {
	rig := newRig(t)
	var asked atomic.Int32
	c := several(t, rig, listen(t, rig, busyFirst(2, rig.server.handler, &asked)))
	if got, err := c.Compare(t.Context(), 3, 0); err != nil || got.From != 3 || asked.Load() != 3 {
		t.Errorf("Compare: %+v, %v, asked %d times; want an answer to the third", got, err, asked.Load())
	}
	asked.Store(0)
	if got, err := c.Edit(t.Context(), fleet.Delete(fleet.ObjectNode, "n1"), ChangeOptions{}); err != nil || got.Revision != 4 {
		t.Errorf("Edit: %+v, %v; want it made once", got, err)
	}

	// One that stays busy is left for another.
	asked.Store(-1 << 30)
	crowded := listen(t, rig, busyFirst(0, rig.server.handler, &asked))
	if _, err := several(t, rig, crowded, rig.address).Compare(t.Context(), 3, 0); err != nil {
		t.Errorf("Compare, the first of two controllers being busy: %v", err)
	}
}

// TestADryRunIsForViewers walks the routes: a dry run takes no more than a viewer, where there is one.
func TestADryRunIsForViewers(t *testing.T) {
	rig := newRig(t)
	as := map[permission]*Client{
		anyone:  rig.remote(t, identity.Subject{}),
		nodes:   rig.remote(t, identity.Subject{Role: identity.RoleNode, Name: "n1"}),
		viewers: rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"}),
		admins:  rig.remote(t, identity.Subject{Role: identity.RoleAdmin, Name: "ann"}),
	}
	dry := 0
	for _, r := range allRoutes() {
		if !r.allow.forUsers() || r.allow <= viewers || r.method == http.MethodGet {
			continue
		}
		path := strings.NewReplacer("{image}", "no-such", "{network}", "no-such", "{controller}", "no-such").Replace(r.pattern) + "?dry_run=1"
		status := map[permission]int{}
		for who, c := range as {
			status[who] = askPlainly(t, c, r.method, path, "no JSON").StatusCode
		}
		if status[anyone] != http.StatusUnauthorized || status[nodes] != http.StatusForbidden {
			t.Errorf("%s %s: %d to a stranger, %d to a node", r.method, path, status[anyone], status[nodes])
		}
		want := http.StatusForbidden
		if r.changes {
			dry++
			want = status[admins]
		} else if status[admins] != http.StatusBadRequest {
			t.Errorf("%s %s: %d to an admin; want 400: it has no dry run", r.method, path, status[admins])
		}
		if status[viewers] != want {
			t.Errorf("%s %s: %d to a viewer, want %d", r.method, path, status[viewers], want)
		}
	}
	if dry < 7 {
		t.Errorf("%d routes have a dry run, want all that change something", dry)
	}
}

func TestADryRunOfAViewerChangesNothing(t *testing.T) {
	rig := newSite(t)
	c := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	before, entries := rig.State().Hash(), len(rig.Entries())
	for what, ask := range map[string]func(ChangeOptions) (Change, error){
		"delete nodes": func(o ChangeOptions) (Change, error) {
			return c.Edit(t.Context(), fleet.Delete(fleet.ObjectNode, "g1"), o)
		},
		"edit": func(o ChangeOptions) (Change, error) {
			return c.Edit(t.Context(), putNodes(fleet.Node{Name: "g1"}), o)
		},
		"rollback": func(o ChangeOptions) (Change, error) {
			return RollbackConfig.Send(t.Context(), c, RollbackRequest{Revision: 3}, o)
		},
		"delete image": func(o ChangeOptions) (Change, error) {
			return c.DeleteImage(t.Context(), fleet.ImageRef{Name: "debian", Version: 1}, false, o)
		},
	} {
		if _, err := ask(ChangeOptions{}); !errors.Is(err, fleet.ErrForbidden) || !strings.Contains(err.Error(), "a dry run does not") {
			t.Errorf("%s: %v, want fleet.ErrForbidden that tells of dry runs", what, err)
		}
		got, err := ask(ChangeOptions{DryRun: true})
		if errors.Is(err, fleet.ErrInUse) { // what was to be known
			continue
		}
		if err != nil || !got.DryRun || len(got.Changed) == 0 {
			t.Errorf("%s, dry: %+v, %v; want what would change", what, got, err)
		}
	}
	if rig.State().Hash() != before || len(rig.Entries()) != entries {
		t.Error("a dry run changed the state")
	}
}

// TestADryRunDoesNotTellWhetherAGuessIsRight gives a viewer a right and a wrong password to ask with.
func TestADryRunDoesNotTellWhetherAGuessIsRight(t *testing.T) {
	rig := newSite(t)
	with := func(name, password string) fleet.Profile {
		return fleet.Profile{Name: name, Settings: fleet.Settings{BMC: fleet.BMC{User: "admin", Password: fleet.Secret(password)}}}
	}
	propose(t, rig.memory, putProfile(with("alike", canary)), putProfile(with("unlike", "another")))
	put := func(p fleet.Profile, more ...fleet.Object) fleet.Edit {
		return fleet.Edit{Puts: append([]fleet.Object{{Profile: &p}}, more...)}
	}
	uses := func(profile string) fleet.Object {
		return fleet.Object{Node: &fleet.Node{Name: "g1", Profiles: []string{profile}}}
	}
	viewer := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	for what, x := range map[string]struct{ right, wrong fleet.Edit }{
		"of a profile":                {put(with("gpu", canary)), put(with("gpu", "guess"))},
		"of a node through a profile": {put(with("gpu", canary), uses("gpu")), put(with("gpu", "guess"), uses("gpu"))},
		"in a new profile":            {put(with("new", canary), uses("new")), put(with("new", "guess"), uses("new"))},
		"of a node, by its profile":   {fleet.Edit{Puts: []fleet.Object{uses("alike")}}, fleet.Edit{Puts: []fleet.Object{uses("unlike")}}},
	} {
		ask := func(e fleet.Edit) string {
			got, err := viewer.Edit(t.Context(), e, ChangeOptions{DryRun: true})
			text, jsonErr := json.Marshal(got)
			if err := errors.Join(err, jsonErr); err != nil || len(got.Changed) == 0 {
				t.Errorf("%s: %+v, %v; want what would change", what, got, err)
			}
			return strings.ReplaceAll(string(text), `"alike"`, `"unlike"`) // that much was asked
		}
		if diff := cmp.Diff(ask(x.wrong), ask(x.right)); diff != "" {
			t.Errorf("the password %s is told (-wrong guess +right guess):\n%s", what, diff)
		}
	}
	// Who may write it may know.
	operator := rig.remote(t, identity.Subject{Role: identity.RoleOperator, Name: "bob"})
	gpu := with("gpu", canary)
	gpu.KernelArgs = []string{"quiet"}
	if got, err := operator.Edit(t.Context(), put(gpu), ChangeOptions{DryRun: true}); err != nil || len(got.Changed) != 0 {
		t.Errorf("a password put again, dry, by an operator: %+v, %v; want no change", got, err)
	}
}
