package api

import (
	"cmp"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

const maxRolloutSeries = 32 // rollouts: those that have not ended, then the latest

// collectRollouts collects how many rollouts are in each state, and how far each one is.
func (s collector) collectRollouts(out metricWriter, state fleet.State) {
	states := []fleet.RolloutState{fleet.RolloutRunning, fleet.RolloutPaused, fleet.RolloutDone, fleet.RolloutAborted}
	views := s.View.Operations(state).Views()
	counts := map[fleet.RolloutState]int{}
	for _, v := range views {
		counts[v.State]++
	}
	for _, one := range states {
		out.gauge("samara_rollouts", "Rollouts by state.", float64(counts[one]), "state", string(one))
	}
	slices.SortStableFunc(views, func(a, b RolloutView) int {
		return cmp.Compare(boolValue(a.State.Ended()), boolValue(b.State.Ended()))
	})
	for _, v := range views[:min(len(views), maxRolloutSeries)] {
		for _, one := range states {
			out.gauge("samara_rollout_state", "Whether a rollout is in a state.", boolValue(v.State == one),
				"rollout", v.Name, "state", string(one))
		}
		out.gauge("samara_rollout_wave", "Waves of a rollout that have begun.", float64(v.Wave()), "rollout", v.Name)
		out.gauge("samara_rollout_waves", "Waves of a rollout.", float64(len(v.Waves)), "rollout", v.Name)
		out.gauge("samara_rollout_blocked", "Whether a running rollout waits because none of its canaries runs.",
			boolValue(v.Blocked != "" && v.Wave() > 0), "rollout", v.Name)
		for outcome, n := range v.Outcomes() {
			out.gauge("samara_rollout_nodes", "Nodes of a rollout by outcome.", float64(n),
				"rollout", v.Name, "outcome", outcome)
		}
	}
}
