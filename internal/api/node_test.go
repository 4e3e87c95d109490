package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// answer is what came of a request in plain HTTP.
type answer struct {
	*http.Response
	body string
}

// askPlainly sends a request as a program without our client would.
func askPlainly(t *testing.T, c *Client, method, path, body string, headers ...string) answer {
	t.Helper()
	resp := plain(t, c, method, path, body, headers...)
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer{resp, string(b)}
}

func TestNodesComeInPages(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	var more []fleet.Node
	want := []string{"n1"}
	for i := range 6 {
		more = append(more, fleet.Node{Name: fmt.Sprintf("n2%d", i)})
		want = append(want, more[i].Name)
	}
	propose(t, rig.memory, fleet.Put(more...))
	var names []string
	pages := 0
	for path := "/v1/nodes?limit=3&resolved=1"; path != ""; pages++ {
		page := askPlainly(t, c, http.MethodGet, path, "")
		var views []NodeView
		if err := json.Unmarshal([]byte(page.body), &views); err != nil || page.StatusCode != http.StatusOK {
			t.Fatalf("GET %s: %s %s", path, page.Status, page.body)
		}
		for _, v := range views {
			names = append(names, v.Name)
		}
		path, _, _ = strings.Cut(strings.TrimPrefix(page.Header.Get("Link"), "<"), ">")
	}
	if !slices.Equal(names, want) || pages != 3 {
		t.Errorf("%d pages held %v, want 3 with %v", pages, names, want)
	}
	page, err := c.ListNodes(t.Context(), NodeQuery{Unresolved: true, After: "n23", Limit: 10})
	if err != nil || len(page) != 2 || page[0].Name != "n24" {
		t.Errorf("the nodes after n23: %+v, %v", page, err)
	}
	for _, bad := range []string{"0", "-1", "x", "10001"} {
		if got := askPlainly(t, c, http.MethodGet, "/v1/nodes?limit="+bad, ""); got.StatusCode != http.StatusBadRequest || !strings.Contains(got.body, "limit") {
			t.Errorf("limit %s: %s %s, want 400 that names it", bad, got.Status, got.body)
		}
	}
}

func TestAPasswordIsToldOfAndNotShown(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	n, err := c.Node(t.Context(), "n1")
	if err != nil || !slices.Equal(n.Secrets, []string{"bmc.password"}) || n.BMC.Password != nil || n.BMC.User != "admin" {
		t.Errorf("Node: %+v, %v; want its BMC without the password, and that there is one", n, err)
	}
}

func TestWhyNamesTheSource(t *testing.T) {
	rig := newRig(t)
	all, err := GetProvenance.Get(t.Context(), rig.local(t), "n1")
	if err != nil {
		t.Fatal(err)
	}
	at := slices.IndexFunc(all, func(p fleet.Provenance) bool { return p.Field == "interfaces.default.ip" })
	if at < 0 || all[at].Value != "10.1.0.11" || all[at].Source != fleet.SourceNode {
		t.Errorf("Why: %+v, want the address from the node", all)
	}
	if _, err := GetProvenance.Get(t.Context(), rig.local(t), "n9"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("Why of a node that is not there: %v, want ErrNotFound", err)
	}
}

func TestWhyComesInPages(t *testing.T) {
	rig := newRig(t)
	more := make([]fleet.Node, ProvenancePage)
	for i := range more {
		more[i].Name = fmt.Sprintf("p%04d", i)
	}
	for part := range slices.Chunk(more, 250) {
		propose(t, rig.memory, fleet.Put(part...))
	}
	c := rig.local(t)
	first, err := c.ProvenanceAfter(t.Context(), "")
	if err != nil || len(first) != ProvenancePage || first[0].Name != "n1" {
		t.Fatalf("ProvenanceAfter nothing: %d nodes, %v; want %d from n1 on", len(first), err, ProvenancePage)
	}
	one, err := GetProvenance.Get(t.Context(), c, "n1")
	if diff := cmp.Diff(one, first[0].Values); err != nil || diff != "" {
		t.Errorf("n1 in a page: %v (-alone +in the page):\n%s", err, diff)
	}
	last := first[ProvenancePage-1].Name
	if rest, err := c.ProvenanceAfter(t.Context(), last); err != nil || len(rest) != 1 || rest[0].Name != "p0999" {
		t.Errorf("ProvenanceAfter %s: %+v, %v; want p0999 alone", last, rest, err)
	}
	if got := askPlainly(t, c, http.MethodGet, "/v1/why", ""); !strings.Contains(got.Header.Get("Link"), "after="+last) {
		t.Errorf("GET /v1/why without a limit: %s, Link %q; want one that goes on after %s", got.Status, got.Header.Get("Link"), last)
	}
}

func TestSelectionsByWhatWasObserved(t *testing.T) {
	rig := newVersions(t)
	propose(t, rig.memory, fleet.PromoteImage{Image: "debian", Version: 2})
	g2 := rig.latest["g2"]
	g2.Failure, g2.Files.Drift = "no space", "/etc/hosts"
	rig.latest["g2"] = g2
	c := rig.local(t)
	for text, want := range map[string]string{
		"&state=ready":                   "g1 g4",
		"&state=failing":                 "g2",
		"&state!=ready,@all":             "g2 g3 n1",
		"&running=debian":                "g1 g2 g4",
		"&running=debian:1,&state=ready": "g1 g4",
		"&running!=debian:1":             "g3 n1",
		"&running=debian:2":              "there is no such node",
		"&next=debian:2":                 "g1 g2 g3",
		"&outdated=true":                 "g1 g2",
		"g[1-4],&outdated=false":         "g3 g4",
		"&drifted=true":                  "g2",
		"&reboot_pending=true":           "g1 g2",
		"g[1-4],&reboot_pending=false":   "g3 g4",
		"&reboot_pending=image":          "g1 g2",
		"&reboot_pending=kernel_args":    "there is no such node",
		"&reboot_pending=rack":           "want true, false, or one of attestation, authorized_keys, ",
		"&outdated=yes":                  "want true or false",
		"&state=redy":                    "want one of unseen, discovering, failing, quarantined, stuck, silent, external, power, dhcp, ",
		"&running!=debain":               `image "debain": not found`,
		"&running!=debian:7":             "version 7: not found; it has 1, 2",
		"&next=debian:x":                 "a version being a number from 1",
	} {
		nodes, err := c.ListNodes(t.Context(), NodeQuery{Select: text})
		var names []string
		for _, n := range nodes {
			names = append(names, n.Name)
		}
		if got := strings.Join(names, " "); got != want && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %q, %v; want %s", text, got, err, want)
		}
		got, err := PatchConfig.Send(t.Context(), c,
			Patch{Kind: fleet.ObjectNode, Select: text, Set: fieldValues("comment", "here")}, ChangeOptions{DryRun: true})
		if err == nil && len(got.Changed) != len(names) {
			t.Errorf("%s: a change is of %d nodes, the list has %v", text, len(got.Changed), names)
		}
	}
	if n, err := c.Node(t.Context(), "g1"); err != nil || n.Running.String() != "debian:1" || n.Next.String() != "debian:2" {
		t.Errorf("g1 runs %s and boots %s next, %v; want debian:1 and debian:2", n.Running, n.Next, err)
	}
	if s, err := c.Status(t.Context()); err != nil || !slices.Equal(s.Outdated, []string{"g1", "g2"}) {
		t.Errorf("status: outdated %v, %v; want g1 and g2", s.Outdated, err)
	}
}

// TestNodesOfAnotherServerAreNoProblem has a network from which all nodes but n1 boot elsewhere.
func TestNodesOfAnotherServerAreNoProblem(t *testing.T) {
	rig := newRig(t)
	now := time.Now()
	yes := true
	node := func(name string, last byte) fleet.Node {
		return fleet.Node{Name: name, Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}, KernelVersion: "none",
			Interfaces: []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 0, last}, IP: netip.AddrFrom4([4]byte{10, 1, 0, last})}}}}
	}
	moved := node("n1", 11)
	moved.KernelVersion, moved.Netboot = "", &yes
	network := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPFull, MigrateFrom: netip.MustParseAddr("10.1.0.9")}
	edit := fleet.Put(moved, node("running", 12), node("gone", 13), node("unanswered", 14), node("never", 15))
	edit.Puts = append(edit.Puts, fleet.Object{Network: &network})
	propose(t, rig.memory, edit)
	ready := func(ago time.Duration) fleet.Boot {
		at := now.Add(-ago)
		return fleet.Boot{Node: "x", Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: at}}, LastSeen: at}
	}
	rig.latest["running"], rig.latest["gone"], rig.latest["n1"] = ready(time.Second), ready(time.Hour), ready(25*time.Hour)
	const reason = "node unanswered is left to 10.1.0.9, which does not answer it"
	rig.warns = map[string][]fleet.Warning{
		"unanswered": {{Node: "unanswered", Phase: fleet.PhaseDHCP, Reason: reason, First: now, At: now}},
		"never":      {{Node: "never", Phase: fleet.PhaseScript, Reason: "from before it was moved back", First: now, At: now}},
	}
	c := rig.local(t)
	status, err := c.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if want := map[string]int{nodestate.StateSilent: 1, nodestate.StateReady: 1,
		nodestate.StateExternal: 3}; !maps.Equal(status.Nodes, want) || !slices.Equal(status.Silent, []string{"n1"}) {
		t.Errorf("nodes %v, silent %v; want %v and n1", status.Nodes, status.Silent, want)
	}
	if len(status.Problems) != 1 || status.Problems[0].What != reason {
		t.Errorf("problems %+v, want that the other server does not answer one", status.Problems)
	}
}
