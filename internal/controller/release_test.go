package controller

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestAgentOfAnEarlierReleaseGetsAWipeSettingOnlyForDisksThatMayBeErased(t *testing.T) {
	t.Parallel()
	holding := func(content string) *fleet.DiskInventory {
		d := fleet.FoundDisk{Name: "sda", Serial: "A", Size: 1 << 40, SectorSize: 512}
		d.Content.Type = content
		return &fleet.DiskInventory{Disks: []fleet.FoundDisk{d}}
	}
	for name, c := range map[string]struct {
		wipe, agent bool
		found       *fleet.DiskInventory
		want        error
	}{
		"foreign data":      {true, false, holding("xfs"), fleet.ErrStaleBoot},
		"unknown disks":     {true, false, nil, fleet.ErrStaleBoot},
		"a blank disk":      {true, false, holding(""), nil},
		"no wipe setting":   {false, false, holding("xfs"), nil},
		"the present agent": {true, true, holding("xfs"), nil},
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
		if !errors.Is(err, c.want) || err == nil && (got.Manifest.Released == nil || len(got.Manifest.Released) > 0) {
			t.Errorf("%s: got the release %#v, %v; want an empty one or %v", name, got.Manifest.Released, err, c.want)
		}
	}
}
