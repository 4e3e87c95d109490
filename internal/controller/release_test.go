package controller

import (
	"net/netip"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestAgentOfAnEarlierReleaseUsesItsDisksOnlyIfTheyMayBeErased(t *testing.T) {
	t.Parallel()
	holding := func(content string) *fleet.DiskInventory {
		d := fleet.FoundDisk{Name: "sda", Serial: "A", Size: 1 << 40, SectorSize: 512}
		d.Content.Type = content
		return &fleet.DiskInventory{Disks: []fleet.FoundDisk{d}}
	}
	for name, c := range map[string]struct {
		wipe, agent bool
		found       *fleet.DiskInventory
		usesDisks   bool
	}{
		"foreign data":      {true, false, holding("xfs"), false},
		"unknown disks":     {true, false, nil, false},
		"a blank disk":      {true, false, holding(""), true},
		"no wipe setting":   {false, false, holding("xfs"), true},
		"the present agent": {true, true, holding("xfs"), true},
	} {
		a, state, _ := newAgents(t)
		n, _ := state.Node("n2")
		n.Scratch, n.ScratchWipe = "all", &c.wipe
		state = statetest.Apply(t, state, fleet.EnableDisks{Enabled: true}, fleet.Put(n))
		a.State = func() fleet.State { return state }
		a.RequestedAddress = func(fleet.MAC, netip.Addr) bool { return true }
		report := fleet.Report{BootID: "0123456789abcdef", Inventory: c.found, Disks: fleet.DiskStatus{Inventory: "1"}}
		report.Phases = []fleet.PhaseReport{{Phase: fleet.PhaseAgent}}
		agentreport.Pipeline{Journal: a.Journal}.Answer(&agentreport.Exchange{State: state, Node: n, Report: report})
		r := enrollRequest(t, n.Interfaces[0].MAC)
		r.Releases = c.agent
		got, err := a.Enroll(t.Context(), requestOf("", netip.MustParseAddrPort("10.0.0.10:700")), r)
		m := got.Manifest
		if err != nil || m.Released == nil || len(m.Released) > 0 || (m.Wipe == nil) != c.usesDisks ||
			m.Wipe != nil && m.Wipe.Failure == "" {
			t.Errorf("%s: got the release %#v and the wipe %+v, %v", name, m.Released, m.Wipe, err)
		}
	}
}
