package api

import (
	"cmp"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// A renameRig has the nodes n1 and n2, and a clock that advances with every step.
type renameRig struct {
	*rig
	t   *testing.T
	now time.Time
}

func newRenameRig(t *testing.T) *renameRig {
	enrolled := new(observe.Enrollments)
	r := &renameRig{t: t, now: time.Now().Add(-time.Minute).Truncate(time.Second)}
	r.rig = newRig(t, func(c *parts) { c.Enrollments = enrolled })
	r.edit(fleet.Put(nodeOfMachine("n2", 2, "10.1.0.12")))
	return r
}

func nodeOfMachine(name string, mac byte, ip string) fleet.Node {
	port := fleet.Interface{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 0, mac}, IP: netip.MustParseAddr(ip)}
	return fleet.Node{Name: name, Settings: fleet.Settings{Interfaces: []fleet.Interface{port}}}
}

func (r *renameRig) tick() time.Time {
	r.now = r.now.Add(time.Second)
	return r.now
}

func (r *renameRig) edit(e fleet.Edit) {
	r.t.Helper()
	if _, err := r.Propose(r.t.Context(), fleet.Entry{Command: e, At: r.tick()}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *renameRig) rename(from, to string) {
	r.t.Helper()
	ref := fleet.Ref{Kind: fleet.ObjectNode, Name: from}
	o, _ := r.State().Object(ref)
	r.edit(fleet.Edit{Puts: []fleet.Object{o.Renamed(to)}, Deletes: []fleet.Ref{ref}})
}

// boot returns a machine that has enrolled as a node.
func (r *renameRig) boot(node string) *Client {
	who := identity.Subject{Role: identity.RoleNode, Name: node}
	return r.remoteWith(r.t, r.issueAt(r.t, r.authority, who, r.tick()))
}

// reports checks that the report of a machine counts for a node.
func (r *renameRig) reports(machine *Client, node string) {
	r.t.Helper()
	if _, err := AgentReport.Send(r.t.Context(), machine, fleet.Report{}, ChangeOptions{}); err != nil {
		r.t.Fatalf("report as %s: %v", node, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := r.told[len(r.told)-1]; got != "report "+node {
		r.t.Errorf("got a %s, want one of %s", got, node)
	}
}

// refused checks that the report of a machine is refused, with advice.
func (r *renameRig) refused(machine *Client, want error) {
	r.t.Helper()
	_, err := AgentReport.Send(r.t.Context(), machine, fleet.Report{}, ChangeOptions{})
	if !errors.Is(err, want) || !strings.Contains(err.Error(), "; ") {
		r.t.Errorf("report: %v, want %v with advice", err, want)
	}
}

func TestRenamedNodeReportsUnderItsNewNameUntilItBoots(t *testing.T) {
	r := newRenameRig(t)
	machine := r.boot("n1")
	r.rename("n1", "login1")
	r.reports(machine, "login1")

	r.edit(fleet.Put(nodeOfMachine("n1", 3, "10.1.0.13")))
	r.reports(r.boot("n1"), "n1")
	r.reports(machine, "login1")

	r.reports(r.boot("login1"), "login1")
	r.refused(machine, fleet.ErrStaleBoot)
}

func TestMachinesKeepTheirNodesWhenNamesAreSwapped(t *testing.T) {
	r := newRenameRig(t)
	first, second := r.boot("n1"), r.boot("n2")
	r.reports(first, "n1")
	r.reports(second, "n2")
	r.rename("n1", "spare")
	r.rename("n2", "n1")
	r.rename("spare", "n2")
	r.reports(first, "n2")
	r.reports(second, "n1")
	r.reports(r.boot("n1"), "n1")
	r.refused(second, fleet.ErrStaleBoot)
	r.reports(first, "n2")
}

func TestMachineKeepsItsNodeWhenOneEditSwapsNames(t *testing.T) {
	r := newRenameRig(t)
	n1, _ := r.State().Node("n1")
	before := r.tick()
	r.edit(fleet.Put(nodeOfMachine("n2", 1, "10.1.0.11"), nodeOfMachine("n1", 2, "10.1.0.12")))
	for name, c := range map[string]struct {
		enrolled time.Time // as n1
		from     string
		renamed  bool
	}{
		"the machine that was n1":        {before, "10.1.0.11:700", true},
		"the machine that is n1":         {r.tick(), "10.1.0.12:700", false},
		"the same, with a slow clock":    {before, "10.1.0.12:700", false},
		"the same, from another address": {r.tick(), "10.1.0.11:700", false},
	} {
		from := &Request{Request: &http.Request{RemoteAddr: c.from}}
		from.Name, from.Boot = "n1", identity.Boot{Created: n1.Created, Enrolled: c.enrolled}
		if got := r.server.renamesOf(from, r.State()); (len(got) == 1 && got[0].To.Name == "n2") != c.renamed {
			t.Errorf("%s: renames %v, want one to n2: %t", name, got, c.renamed)
		}
	}
}

func TestRenameRevivesNoCertificate(t *testing.T) {
	r := newRenameRig(t)
	earlier, latest := r.boot("n1"), r.boot("n1")
	r.reports(latest, "n1")
	r.rename("n1", "login1")
	r.refused(earlier, fleet.ErrStaleBoot)
	r.reports(latest, "login1")
	r.edit(fleet.Put(nodeOfMachine("n1", 3, "10.1.0.13")))
	r.reports(r.boot("n1"), "n1")
	r.refused(earlier, fleet.ErrStaleBoot)
}

func TestDeletedNodeDoesNotBecomeItsSuccessor(t *testing.T) {
	r := newRenameRig(t)
	machine := r.boot("n1")
	replace := fleet.Put(nodeOfMachine("n3", 3, "10.1.0.11"))
	replace.Deletes = []fleet.Ref{{Kind: fleet.ObjectNode, Name: "n1"}}
	r.edit(replace)
	r.refused(machine, fleet.ErrNotFound)
	r.rename("n2", "n1")
	r.refused(machine, fleet.ErrStaleBoot)
}

func TestChangesNameWhatFollowsForNodes(t *testing.T) {
	for name, c := range map[string]struct {
		patch Patch
		want  string // the start of the only warning
	}{
		"rename of a running node": {Patch{Select: "n1", Rename: "login1"}, "n1: running, and renamed"},
		"rename of another":        {Patch{Select: "n2", Rename: "login1"}, ""},
		"delete":                   {Patch{Select: "n[1-2]", Delete: true}, "n1: running; a deleted node"},
		"no image": {Patch{Select: "n[1-2]", Set: []FieldValue{{Field: "image"}}},
			"n2 can no longer boot"},
		"no MAC address": {Patch{Select: "n2", Set: []FieldValue{{Field: "interfaces.default.mac"}}},
			"n2 can no longer boot"},
		"no netboot": {Patch{Select: "n2", Set: []FieldValue{{Field: "netboot", Value: "false"}}},
			"n2 will no longer be booted by controllers"},
		"another address": {Patch{Select: "n2", Set: []FieldValue{{Field: "interfaces.default.ip", Value: "10.1.0.99"}}},
			""},
		"no DHCP": {Patch{Kind: fleet.ObjectNetwork, Select: "boot", Set: []FieldValue{{Field: "dhcp", Value: "off"}}},
			"n2 will get no DHCP answer"},
		"proxy": {Patch{Kind: fleet.ObjectNetwork, Select: "boot", Set: []FieldValue{{Field: "dhcp", Value: "proxy"}}},
			""},
		"rename of the default profile": {Patch{Kind: fleet.ObjectProfile, Select: "default", Rename: "std"},
			"without the profile default"},
		"no default profile": {Patch{Kind: fleet.ObjectProfile, Select: "default", Delete: true},
			"without the profile default"},
	} {
		r := newRenameRig(t)
		n2 := nodeOfMachine("n2", 2, "10.1.0.12")
		n2.Image = fleet.ImageRef{Name: "debian"}
		r.edit(fleet.Put(n2))
		r.edit(fleet.Put(fleet.Profile{Name: "default"}))
		r.latest["n1"] = fleet.Boot{Node: "n1", Image: fleet.ImageRef{Name: "debian", Version: 1}, LastSeen: time.Now()}
		c.patch.Kind = cmp.Or(c.patch.Kind, fleet.ObjectNode)
		for _, dry := range []bool{true, false} {
			done, err := PatchConfig.Send(t.Context(), r.local(t), c.patch, ChangeOptions{DryRun: dry})
			got := strings.Join(done.Warnings, "\n")
			if err != nil || !strings.HasPrefix(got, c.want) || len(done.Warnings) != min(len(c.want), 1) {
				t.Errorf("%s, dry run %t: %q, %v; want %q", name, dry, got, err, c.want)
			}
		}
	}
}

func TestMachineDoesNotBecomeTheOtherNodeOfASwap(t *testing.T) {
	r := newRenameRig(t)
	n1, _ := r.State().Node("n1")
	who := identity.Subject{Role: identity.RoleNode, Name: "n1"}
	certificate := r.issueAt(t, r.authority, who, r.tick())
	boot, err := identity.CertBoot(certificate.Leaf)
	if err != nil {
		t.Fatal(err)
	}
	machine := r.remoteWith(t, certificate) // from an address that no node has
	r.latest["n1"] = fleet.Boot{ID: boot.ID, MAC: n1.Interfaces[0].MAC}
	r.reports(machine, "n1")
	r.edit(fleet.Put(nodeOfMachine("n2", 1, "10.1.0.11"), nodeOfMachine("n1", 2, "10.1.0.12")))
	r.refused(machine, fleet.ErrStaleBoot)
	r.reports(r.boot("n1"), "n1")
}

func TestNodeOfAnUnfinishedRolloutIsNotRenamed(t *testing.T) {
	r := newRenameRig(t)
	rename := func(from, to string) error {
		p := Patch{Kind: fleet.ObjectNode, Select: from, Rename: to}
		_, err := PatchConfig.Send(t.Context(), r.local(t), p, ChangeOptions{})
		return err
	}
	q := rollout.RolloutRequest{Select: "n1", Image: fleet.ImageRef{Name: "debian"}}
	if _, err := StartRollout.Send(t.Context(), r.local(t), q, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := rename("n1", "login1"); !errors.Is(err, fleet.ErrInUse) {
		t.Errorf("a node of the rollout: got %v, want %v", err, fleet.ErrInUse)
	}
	if err := rename("n2", "login2"); err != nil {
		t.Errorf("another node: %v", err)
	}
	for one := range r.State().Rollouts() {
		if _, err := SetRollout.Send(t.Context(), r.local(t), RolloutChange{State: fleet.RolloutAborted}, ChangeOptions{},
			one.Name); err != nil {
			t.Fatal(err)
		}
	}
	if err := rename("n1", "login1"); err != nil {
		t.Errorf("after the abort: %v", err)
	}
}

func TestANodeThatControllersStopBootingNeedsNoReboot(t *testing.T) {
	p := Patch{Kind: fleet.ObjectNode, Select: "n1", Set: []FieldValue{{Field: "netboot", Value: "false"}}}
	done, err := PatchConfig.Send(t.Context(), newRig(t).local(t), p, ChangeOptions{DryRun: true})
	if err != nil || done.Changed[0].Fields[0].Needs != "" {
		t.Errorf("got %+v, %v; want a field without needs", done.Changed, err)
	}
}

func TestAChangeOfAnOverlayNamesItsNodes(t *testing.T) {
	r := newRig(t)
	propose(t, r.memory, fleet.Put(fleet.Overlay{Name: "site"}),
		fleet.Put(fleet.Node{Name: "n2", Settings: fleet.Settings{RuntimeOverlays: []string{"site"}}}))
	edit := fleet.Put(fleet.Overlay{Name: "site", OnChange: "true"})
	done, err := r.local(t).Edit(t.Context(), edit, ChangeOptions{DryRun: true})
	if err != nil || !slices.Equal(done.OverlayNodes, []string{"n2"}) {
		t.Errorf("got %v, %v; want n2", done.OverlayNodes, err)
	}
}

func TestARefusedReportIsAProblemOfItsOwnNodeUntilItBoots(t *testing.T) {
	for address, want := range map[string]int{"10.1.0.13": 1, "10.1.0.11": 0} { // of the sender
		n := nodeOfMachine("n3", 3, "10.1.0.13")
		journal := observe.New(func(m fleet.MAC) (string, bool) { return n.Name, m == n.Interfaces[0].MAC }, time.Now)
		r := newRig(t, func(c *parts) { c.Journal = journal })
		propose(t, r.memory, fleet.Put(n))
		first, _ := r.State().Node(n.Name)
		report := &Request{Request: &http.Request{RemoteAddr: address + ":900"}}
		report.Name, report.Boot = n.Name, identity.Boot{Created: first.Created, Enrolled: time.Now()}
		propose(t, r.memory, fleet.Edit{Deletes: []fleet.Ref{{Kind: fleet.ObjectNode, Name: n.Name}}}, fleet.Put(n))
		if err := r.server.checkNode(report, &Route{}); !errors.Is(err, fleet.ErrStaleBoot) {
			t.Errorf("with the address %s: %v, want ErrStaleBoot", address, err)
		}
		got, err := r.local(t).Problems(t.Context(), "node-failing", false)
		if err != nil || len(got) != want || want > 0 && !strings.HasSuffix(got[0].Fix, "samara power cycle n3") {
			t.Errorf("with the address %s: got %v, %v; want %d problems", address, got, err, want)
		}
		journal.RecordPhase(n.Interfaces[0].MAC, fleet.PhaseDHCP, "")
		if got, err = r.local(t).Problems(t.Context(), "node-failing", false); err != nil || len(got) > 0 {
			t.Errorf("once it boots: got %v, %v; want none", got, err)
		}
	}
}
