package precheck

import (
	"context"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/internal/lib/harm"
)

// This file finds new NoExecute taints, for which Kubernetes deletes running pods without asking their budgets.

// checkTaints returns the harms of the taints that a change gives to running workers at once.
func (c Checker) checkTaints(_ context.Context, change rules.Change) ([]string, error) {
	return nil, c.taintHarms(change, func(node string) []string {
		had, taints := evictingTaints(change.Before.For(node), node), evictingTaints(change.After.For(node), node)
		if change.After.HeldAt(node) == 0 && wasLeftBehind(change.Before, node) {
			return taints // They may still be waiting for its jobs, which they do only during its hold.
		}
		return without(taints, had)
	})
}

// wasLeftBehind reports whether a rollout has moved the hold of a node, and has not finished with that node.
func wasLeftBehind(state fleet.State, node string) bool {
	for r := range state.Rollouts() {
		if p, ok := r.Progress[node]; ok && r.Config != 0 && r.Config == state.HeldAt(node) {
			return p.Stage != fleet.StageDone
		}
	}
	return false
}

func without(taints, others []string) []string {
	return slices.DeleteFunc(taints, func(t string) bool { return slices.Contains(others, t) })
}

// checkRefreshTaints is checkTaints for a rollout that drains no node. In other rollouts a taint waits for the drain.
func (c Checker) checkRefreshTaints(plan fleet.Rollout) check {
	return func(_ context.Context, change rules.Change) ([]string, error) {
		if plan.Method != fleet.MethodRefresh || plan.Config == 0 {
			return nil, nil
		}
		target, err := change.Before.At(plan.Config)
		if err != nil {
			return nil, nil // the rollout itself is refused
		}
		return nil, c.taintHarms(change, func(node string) []string {
			return without(evictingTaints(target, node), evictingTaints(change.Before.For(node), node))
		})
	}
}

// taintHarms returns a harm for each taint that is new on nodes that may have jobs.
func (c Checker) taintHarms(change rules.Change, newTaints func(node string) []string) error {
	hit, runs := map[string][]string{}, c.runs()
	for _, node := range change.Nodes {
		if m, ok := change.Before.Maintenance(node); ok && m.Stage == "" && !m.Unrepaired {
			continue // It is drained.
		}
		for _, taint := range newTaints(node) {
			if runs(node) {
				hit[taint] = append(hit[taint], node)
			}
		}
	}
	var harms []fleet.Harm
	for _, taint := range slices.Sorted(maps.Keys(hit)) {
		harms = append(harms, harm.New(fleet.HarmEndJobs, hit[taint], "the taint %s deletes the pods on %s that do "+
			"not tolerate it; to let their jobs finish, use the effect NoSchedule, or put the nodes into maintenance "+
			"first", taint, fleet.FoldNames(hit[taint])))
	}
	return harm.Err(harms...)
}

// evictingTaints returns the NoExecute taints in the settings of a node, whatever its hold.
func evictingTaints(state fleet.State, node string) (taints []string) {
	n, err := state.Resolve(node)
	if err != nil || !kubetags.HasOverlay(n.Settings) {
		return nil
	}
	w, faults := kubetags.Parse(n.Settings)
	for _, t := range w.Taints {
		if t.Evicts() && faults == nil { // A worker with a wrong tag gets no taint until that is corrected.
			taints = append(taints, t.String())
		}
	}
	return taints
}
