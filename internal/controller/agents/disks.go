package agents

import (
	"context"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
)

// released returns fleet.Manifest.Released. isSafe means that the boot erases nothing else: its agent understands the
// list, or it is a soft reboot. An agent of 0.4.0 erases all that a wipe setting covers, so it gets such a layout only
// if the known disks of its node have nothing else there.
func (a *Service) released(state fleet.State, m fleet.Manifest, isSafe bool) ([]string, error) {
	if !diskplan.Erases(m.Disks) {
		return []string{}, nil
	}
	disks := diskcheck.Source{Inventory: a.Journal.Inventory, Ran: a.Journal.LastImage, Boots: a.Journal.Boots}
	if !isSafe {
		f := disks.Forecasts(context.Background(), state, []string{m.Node})[0] // which reads no image
		if f.Found == nil || len(f.Unreleased) > 0 {
			return nil, fmt.Errorf("%w: node %s: it has a wipe setting, and an agent of an earlier release, which "+
				"might erase data that nobody has released; boot the machine again", fleet.ErrStaleBoot, m.Node)
		}
	}
	return disks.Released(state, m.Node), nil
}
