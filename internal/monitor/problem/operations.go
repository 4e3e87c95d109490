package problem

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/change/repair"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the checks of operations, maintenance and repairs.

// paused returns the check for the paused operations with a fleet.Rollout.Noun.
func paused(noun string) func(Facts) []finding {
	return func(f Facts) (all []finding) {
		for _, one := range outage.WithOperations(f.State) {
			if one.State != fleet.RolloutPaused || one.Noun() != noun {
				continue
			}
			what := fmt.Sprintf("%s %s is paused: %s", noun, one.Name, one.Reason)
			found := report(one.Name, what, "{command}, or {command}", resume(one), abort(one), statusOf(one))
			if undone := rollout.UndoneTarget(f.State, one); undone != "" {
				found = report(one.Name, what+"; "+undone, "{command}", abort(one), statusOf(one))
			}
			if len(one.Flashing()) > 0 { // a plain abort is refused, and a forced one may ruin a machine
				fix := fmt.Sprintf("{command}; if a machine does not come back from its firmware update: "+
					"samara %s abort %s --force", noun, one.Name)
				found = report(one.Name, what, fix, resume(one), statusOf(one))
			}
			all = append(all, found.of(slices.Collect(maps.Keys(one.Failed)))...)
		}
		return all
	}
}

// blocked returns the finding for an operation that waits for a reason. until says when it goes on.
func blocked(one rollout.RolloutView, reason, until string) finding {
	return report(one.Name, fmt.Sprintf("%s %s waits: %s", one.Noun(), one.Name, reason),
		"it goes on by itself once "+until+"; or: {command}", abort(one.Rollout), statusOf(one.Rollout))
}

// rolloutBlocked is only about canaries.
func rolloutBlocked(f Facts) (all []finding) {
	for _, one := range f.Rollouts {
		if one.Blocked != "" && one.Wave() > 0 {
			const until = "a node of its first waves is ready with the target"
			all = append(all, blocked(one, one.Blocked, until).of(one.Waves[0])...)
		}
	}
	return all
}

// operationBlocked includes rollouts.
func operationBlocked(f Facts) (all []finding) {
	for _, one := range f.Rollouts {
		if one.Stalled != "" {
			until := "that is fixed; to go on without some nodes: " + rollout.SkipCommand(one.Rollout)
			found := blocked(one, one.Stalled, until)
			found.remedies = append(found.remedies, forOthers(one.StalledNodes, skip(one.Rollout))...)
			all = append(all, found)
		}
	}
	return all
}

func clusterStopped(f Facts) []finding {
	stop, _ := f.State.Stopped()
	if stop.State != fleet.RolloutDone {
		return nil
	}
	what := fmt.Sprintf("%s has stopped the cluster, and its nodes take no jobs (reason: %s)", stop.Author, stop.Why)
	return report(stop.Name, what, "{command}; or, to end the stop and switch nothing on: {command}",
		operate("Start the cluster", rollout.OperationRequest{Purpose: fleet.PurposeClusterStart}),
		operate("End the stop", rollout.OperationRequest{Purpose: fleet.PurposeClusterStart, NoPower: true})).of(nil)
}

// repairable is like nodes, for a cause that starts repairs. While one runs, a person need not restart its node.
// After the last one of a day, a person must.
func repairable(cause nodestate.Cause, fix string, remedies ...remedy) func(Facts) []finding {
	return func(f Facts) []finding {
		all, spent := nodes(cause, fix, remedies...)(f), repair.Spent(f.State, f.Now)
		for i := range all {
			if spent[all[i].node] {
				all[i].fix = "it has had all the repairs that repair.per_day allows; " + fix
			}
		}
		for node, one := range rollout.Repairs(f.State) {
			if one.State != fleet.RolloutRunning {
				continue
			}
			if i := slices.IndexFunc(all, func(c finding) bool { return c.node == node }); i >= 0 {
				all[i].fix = "wait for the repair that is under way, which is the operation " + one.Name
				all[i].remedies = []remedy{statusOf(one)}
			}
		}
		return all
	}
}

func repairStopped(f Facts) []finding {
	a := repair.Assess(f.State, f.Nodes)
	if a.Outbreak == "" {
		return nil
	}
	const fix = "find the common cause; as soon as few nodes are left broken, " +
		"repairs restart those, unless you take them over with: samara maintenance start NODES -m REASON"
	return report("", a.Outbreak, fix, forOthers(slices.Collect(maps.Keys(a.Broken)), startMaintenance)...).of(nil)
}

func repairFailed(f Facts) (all []finding) {
	for m := range f.State.Maintenances() {
		if !m.Unrepaired {
			continue
		}
		what := "a repair has given up on {nodes}, which is in maintenance now"
		fix := "when the machine is fixed: {command}; to keep it out without this problem: {command}"
		remedies := []remedy{endMaintenance, startMaintenance}
		if one, found := lastFailedRepair(f.State, m.Node); found {
			what += ": " + one.Failed[m.Node]
			evidence := reportOf(one)
			fix, remedies = evidence.Command+" has the evidence; "+fix, append(remedies, always(evidence))
		}
		all = append(all, maintenanceFinding(m, what, fix, m.Since, remedies...))
	}
	return all
}

// lastFailedRepair does not use Maintenance.Operation, which changes with an attempt to end the maintenance.
func lastFailedRepair(state fleet.State, node string) (last fleet.Rollout, found bool) {
	for _, one := range rollout.Repairs(state) {
		if one.Failed[node] != "" && one.Revision > last.Revision {
			last, found = one, true
		}
	}
	return last, found
}

func maintenanceOverdue(f Facts) (all []finding) {
	for m := range f.State.Maintenances() {
		if !m.Until.IsZero() && f.Now.After(m.Until) {
			what := fmt.Sprintf("the maintenance of {nodes} (%s, by %s) was to end at %s UTC",
				m.Reason, m.Author, m.Until.Format(time.DateTime))
			const fix = "{command}; or start it again with a later --until"
			all = append(all, maintenanceFinding(m, what, fix, m.Until, endMaintenance))
		}
	}
	return all
}

func maintenanceFinding(m fleet.Maintenance, what, fix string, since time.Time, remedies ...remedy) finding {
	reason := nodestate.OwnReason(m.Node, what)
	return finding{key: key{node: m.Node}, what: reason, fix: fix, since: since, remedies: remedies}
}
