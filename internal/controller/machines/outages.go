package machines

import (
	"cmp"
	"context"

	"github.com/samara-hpc/samara/fleet"
)

// beginOutages begins the outages that are due, and pauses those that are too late.
func (r *Rollouts) beginOutages(leading context.Context) {
	if r.machines.since(r.machines.started) < fleet.ReportsWithin {
		return // a stop must know which nodes run
	}
	for one := range r.log.State().Outages() {
		if one.State != fleet.RolloutScheduled {
			continue
		}
		if clocks := r.Clocks(); clocks.HaveReached(one.At) {
			if next := r.view.Operations(r.log.State()).NextOfOutage(one, clocks); next != nil {
				r.propose(leading, *next, cmp.Or(next.Reason, "its time has come"))
			}
		}
	}
}
