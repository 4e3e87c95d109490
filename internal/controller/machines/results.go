package machines

import (
	"context"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// recordResults commits the result of each operation that has ended and has none.
func (r *Rollouts) recordResults(leading context.Context) {
	state := r.log.State()
	for one := range state.Operations() {
		isLate := one.Revision <= r.electedAt
		// The last reports of nodes may have reached only the former leader, and agents need time to repeat them.
		if !rollout.AwaitsResult(state, one) || isLate && r.now().Sub(r.elected) <= fleet.ReportsWithin {
			continue
		}
		then, known := r.log.StateAt(one.Revision)
		if !known {
			then = state
		}
		c, boots := r.view.OperationsWith(then, r.view.Latest()), rollout.Boots(r.view.Boots)
		if isLate {
			c, boots = c.AtEnd(one, boots)
		}
		r.propose(leading, c.Freeze(one, boots), "result of "+one.Name)
	}
}
