package problem

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/repair"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the checks of operations, maintenance and repairs.

// paused returns the check for the paused operations with a fleet.Rollout.Noun.
func paused(noun string) func(Facts) []finding {
	return func(f Facts) (all []finding) {
		for one := range f.State.Operations() {
			if one.State != fleet.RolloutPaused || one.Noun() != noun {
				continue
			}
			what := fmt.Sprintf("%s %s is paused: %s", noun, one.Name, one.Reason)
			fix := "samara %s resume %s, or samara %[1]s abort %[2]s"
			if len(one.Flashing()) > 0 { // a plain abort is refused
				fix = "samara %s resume %s; if a machine does not come back from its firmware update: " +
					"samara %[1]s abort %[2]s --force"
			}
			fix = fmt.Sprintf(fix, noun, one.Name)
			all = append(all, report(one.Name, what, fix).of(slices.Collect(maps.Keys(one.Failed)))...)
		}
		return all
	}
}

// blocked returns the finding for an operation that waits for a reason. until says when it goes on.
func blocked(one rollout.RolloutView, reason, until string) finding {
	return report(one.Name, fmt.Sprintf("%s %s waits: %s", one.Noun(), one.Name, reason),
		fmt.Sprintf("it goes on by itself once %s; or: samara %s abort %s", until, one.Noun(), one.Name))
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
			const until = "that is fixed; to go on without some nodes: samara operation skip NODES"
			all = append(all, blocked(one, one.Stalled, until))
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
	return []finding{report(stop.Name, what,
		"samara cluster start; or, to end the stop and switch nothing on: samara cluster start --no-power")}
}

// repairable is like nodes, for a cause that starts repairs. While one runs, a person need not restart its node.
// After the last one of a day, a person must.
func repairable(cause nodestate.Cause, fix string) func(Facts) []finding {
	return func(f Facts) []finding {
		all, spent := nodes(cause, fix)(f), repair.Spent(f.State, f.Now)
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
			}
		}
		return all
	}
}

func repairStopped(f Facts) []finding {
	outbreak := repair.Assess(f.State, f.Nodes).Outbreak
	if outbreak == "" {
		return nil
	}
	return []finding{report("", outbreak, "find the common cause; as soon as few nodes are left broken, "+
		"repairs restart those, unless you take them over with: samara maintenance start NODES -m REASON")}
}

func repairFailed(f Facts) (all []finding) {
	for m := range f.State.Maintenances() {
		if !m.Unrepaired {
			continue
		}
		what := "a repair has given up on {nodes}, which is in maintenance now"
		fix := "when the machine is fixed: samara maintenance end {nodes}; " +
			"to keep it out without this problem: samara maintenance start {nodes} -m REASON"
		if one, found := lastFailedRepair(f.State, m.Node); found {
			what += ": " + one.Failed[m.Node]
			fix = "samara operation report " + one.Name + " has the evidence; " + fix
		}
		all = append(all, maintenanceFinding(m, what, fix, m.Since))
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
			const fix = "samara maintenance end {nodes}; or start it again with a later --until"
			all = append(all, maintenanceFinding(m, what, fix, m.Until))
		}
	}
	return all
}

func maintenanceFinding(m fleet.Maintenance, what, fix string, since time.Time) finding {
	return finding{key: key{node: m.Node}, what: nodestate.OwnReason(m.Node, what), fix: fix, since: since}
}
