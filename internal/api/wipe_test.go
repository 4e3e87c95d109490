package api

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// newWipeRig adds nodes to a rig: n1 and n2 have disks to erase, n3 has none, and n4 has only one without a serial
// number. n5 has never reported its disks.
func newWipeRig(t *testing.T) *rig {
	rig := newRig(t)
	propose(t, rig.memory, fleet.Put([]fleet.Node{{Name: "n2"}, {Name: "n3"}, {Name: "n4"}, {Name: "n5"}}...))
	san := fleet.FoundDisk{Name: "sdz", Serial: "SAN", Remote: "iSCSI"}
	rig.disks = map[string]fleet.DiskInventory{
		"n1": {Disks: []fleet.FoundDisk{{Name: "sda", Serial: "A"}, {Name: "sdb", Serial: "B"}, san}},
		"n2": {Disks: []fleet.FoundDisk{{Name: "sda", Serial: "C"}, {Name: "sdb"}}},
		"n3": {Disks: []fleet.FoundDisk{san}},
		"n4": {Disks: []fleet.FoundDisk{{Name: "sda"}}},
	}
	return rig
}

func TestWipesThatAreRefusedChangeNothing(t *testing.T) {
	rig := newWipeRig(t)
	before := rig.State().Revision()
	for what, c := range map[string]struct {
		nodes, serials string
		want           error
		text           string
	}{
		"nothing confirmed":       {"n1", "", fleet.ErrInvalid, "no serial number"},
		"no inventory":            {"n1,n5", "A", fleet.ErrNotFound, "disks of node n5"},
		"a disk of another node":  {"n1", "A C", fleet.ErrInvalid, `"C": it is of no disk of node n1`},
		"a remote disk":           {"n1", "A SAN", fleet.ErrInvalid, "never erased: remote (iSCSI)"},
		"a node is not confirmed": {"n1,n2", "A", fleet.ErrInvalid, "node n2: none of its disks"},
		"no disk can be named":    {"n1,n4", "A", fleet.ErrInvalid, "sda: no serial number"},
	} {
		_, err := OrderWipe.Send(t.Context(), rig.local(t), WipeRequest{c.nodes, strings.Fields(c.serials)}, ChangeOptions{})
		if !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) || rig.State().Revision() != before {
			t.Errorf("%s: got %v, want %v with %q", what, err, c.want, c.text)
		}
	}
}

func TestWipeOfSeveralNodesIsOneEntry(t *testing.T) {
	rig := newWipeRig(t)
	c, before := rig.local(t), rig.State().Revision()
	for range 2 { // a client repeats a request whose answer was lost
		done, err := OrderWipe.Send(t.Context(), c, WipeRequest{"n[1-3]", []string{"A", "C"}}, ChangeOptions{RequestID: "r1"})
		const want = "[nodes n[1-2]: local disks are left out and keep their data " +
			"node n3: there is no local disk to erase]"
		if got := fmt.Sprint(done.Warnings); err != nil || got != want || done.Revision != before+1 {
			t.Fatalf("got %s, %v at revision %d; want %s at %d", got, err, done.Revision, want, before+1)
		}
	}
	all, err := c.Wipes(t.Context(), "n[1-5]")
	got := ""
	for _, s := range all {
		got += fmt.Sprintln(s.Node, s.State, len(s.Disks), s.Disks[0].Serial, s.Skipped)
	}
	if want := "n1 pending 1 A [sdb B: not confirmed]\nn2 pending 1 C [sdb: no serial number]\n"; got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestNoEditPartsAMachineFromItsOpenWipe(t *testing.T) {
	rig := newWipeRig(t)
	withMAC := func(name string, last byte) fleet.Node {
		ip := netip.AddrFrom4([4]byte{10, 1, 0, 200 + last})
		return fleet.Node{Name: name, Settings: fleet.Settings{
			Interfaces: []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 9, 0, 0, 0, last}, IP: ip}},
		}}
	}
	propose(t, rig.memory, fleet.Put(withMAC("n6", 1)))
	disks := []fleet.WipeDisk{{Serial: "A"}}
	propose(t, rig.memory, fleet.OrderWipe{ID: "w1", Nodes: []fleet.NodeWipe{{Node: "n6", Disks: disks}}})
	n6, _ := rig.State().Node("n6")
	n6.Interfaces = withMAC("n6", 2).Interfaces
	for what, c := range map[string]struct {
		edit fleet.Edit
		want error
	}{
		"it is deleted":      {fleet.Delete(fleet.ObjectNode, "n6"), fleet.ErrInUse},
		"its MAC changes":    {fleet.Put(n6), fleet.ErrInUse},
		"another is deleted": {fleet.Delete(fleet.ObjectNode, "n2"), nil},
	} {
		_, err := admin(t, rig).Edit(t.Context(), c.edit, ChangeOptions{DryRun: true})
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", what, err, c.want)
		}
	}
}
