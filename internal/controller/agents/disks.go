package agents

import (
	"context"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
)

// addReleases tells a boot which data its wipe settings may erase. isSafe means that it erases nothing else: its agent
// understands fleet.Manifest.Released, or it is a soft reboot.
//
// An agent of 0.4.0 erases all that a wipe setting covers. Unless the known disks of its node have nothing else there,
// it gets a wipe that has failed. It then boots, changes no disk, and reports its disks and the reason.
func (a *Service) addReleases(state fleet.State, m *fleet.Manifest, isSafe bool) {
	m.Released = []string{}
	if !diskplan.Erases(m.Disks) {
		return
	}
	disks := diskcheck.Source{Inventory: a.Journal.Inventory, Ran: a.Journal.LastImage, Boots: a.Journal.Boots}
	m.Released = disks.Released(state, m.Node)
	if isSafe {
		return
	}
	f := disks.Forecasts(context.Background(), state, []string{m.Node})[0] // which reads no image
	if f.Found == nil || len(f.Unreleased) > 0 {
		m.Wipe = &fleet.WipeOrder{Failure: "this agent of an earlier release might erase data that nobody has " +
			"released; run samara disks release " + m.Node + ", and reboot the node"}
	}
}
