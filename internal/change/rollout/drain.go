package rollout

import (
	"cmp"
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// This file has the stages that take a node out of its scheduler and return it.

const (
	// maxViewAge is how long the word of a scheduler counts.
	maxViewAge = time.Minute

	// lostPatience is how long a repair waits for a scheduler to lose a node that controllers have lost. Until then the
	// node may be well, and only cut off from the controllers. Slurm takes five minutes by default.
	lostPatience = 10 * time.Minute
)

func (t *turn) followDrain(n subject) outcome {
	if t.yields {
		return outcome{verdict: postponed}
	}
	n.busy = t.Now
	o := t.drained(n)
	if o.verdict == unfinished && t.isLate(n) && t.one.Wave() < len(t.one.Waves) {
		o.verdict = busy
	}
	return t.prepare(n, o)
}

// drained returns complete if a node has no jobs and gets none, by what was seen in its present stage.
func (t *turn) drained(n subject) outcome {
	if name := t.State.SchedulerOf(n.Node); name != "" {
		return t.drainedByScheduler(n, name)
	}
	b := n.boot
	switch {
	case n.Drain == "" || !nodestate.MayHaveJobs(b):
		return outcome{verdict: complete}
	case !nodestate.IsAlive(b, t.Now) && !t.kind.automatic: // a person has asked, who sees that it is dead
		return outcome{verdict: complete}
	case !nodestate.IsAlive(b, t.Now):
		return fail("it does not report, so its drain command cannot show that it has no jobs; " +
			"the setting scheduler lets controllers ask instead")
	case b.Health.Withdrawal == "":
		return fail("its agent is of an earlier release, and cannot drain it without a reboot; " +
			"reboot it first, or give it the setting scheduler")
	case b.Health.Withdrawal == fleet.WithdrawalDrained:
		return t.confirm(n, complete)
	case b.Health.Withdrawal != fleet.WithdrawalDraining:
		t.wake(n)
	case b.Failure != "" && t.isLate(n):
		return fail("%s", b.Failure)
	}
	return outcome{}
}

func (t *turn) drainedByScheduler(n subject, name fleet.Scheduler) outcome {
	seen, answered := t.Scheduled.Nodes[n.Name]
	runs := nodestate.IsUp(n.boot, t.Now)
	renamed := runs && cmp.Or(n.boot.EnrolledAs, n.Name) != n.Name
	m, inMaintenance := t.State.Maintenance(n.Name)
	switch {
	case renamed && inMaintenance && m.Stage == "" && !m.Unrepaired: // it was drained under its former name
		return outcome{verdict: complete}
	case renamed:
		return fail("it was renamed, and %s may still have jobs there under the name %s; "+
			"drain that name there, and reboot it", name, n.boot.EnrolledAs)
	case !t.hasView(n):
	case t.Scheduled.Unknown[n.Name]:
		return fail("%s has no node of that name, so its jobs are not known; add it there, or set scheduler to none",
			name)
	case !answered || !seen.Drained:
		t.obstacle = cmp.Or(t.Scheduled.Failures[name], t.obstacle)
	case seen.Lost && !runs:
		return outcome{verdict: complete}
	case seen.Busy:
		t.obstacle = cmp.Or(t.obstacle, t.Scheduled.Failures[name]) // an eviction may have failed
	case !runs && t.kind.automatic && n.stage == fleet.StageDrain &&
		t.Now.Sub(n.since) <= lostPatience:
	default:
		return outcome{verdict: complete}
	}
	return outcome{}
}

// hasView reports whether the schedulers were asked lately, and since a node has entered its stage.
func (t *turn) hasView(n subject) bool {
	fresh := t.Scheduled.At.After(n.since) && t.Now.Sub(t.Scheduled.At) < maxViewAge
	if !fresh { // what is known of the obstacle is still the best
		t.obstacle = cmp.Or(t.obstacle, t.one.Obstacle)
	}
	return fresh
}

// followReturn waits until the scheduler.Reconciler has returned a node. A drain of somebody else stays. A node that
// moves to another scheduler must be known there.
func (t *turn) followReturn(n subject) outcome {
	seen, answered := t.Scheduled.Nodes[n.Name]
	name := t.State.SchedulerOf(n.Node)
	isBack, failure := answered && !seen.Own && seen.Unready == "", t.Scheduled.Failures[name]
	if t.Scheduled.Unknown[n.Name] {
		isBack = !t.one.Progress[n.Name].Moves
		failure = fmt.Sprintf("%s has no node named %s; add it there", name, n.Name)
	}
	switch fresh := t.hasView(n); {
	case t.State.Withholds(n.Name) != "" || fresh && isBack:
		return outcome{verdict: complete}
	case t.isLate(n):
		why := cmp.Or(failure, seen.Unready, "its daemon has not registered, or it is no longer ready")
		return fail("its scheduler has not taken it back within %s: %s", t.one.Timeout, why)
	case fresh:
		t.obstacle = cmp.Or(t.obstacle, failure)
	}
	return outcome{}
}

// SchedulerOrders returns what the operations of a state want of schedulers.
func SchedulerOrders(state fleet.State) scheduler.Orders {
	orders := scheduler.Orders{Turns: map[string]scheduler.Turn{}, EndedStop: endedStop(state)}
	for m := range state.Maintenances() {
		if m.Stage != fleet.StageWaiting {
			orders.Turns[m.Node] = scheduler.Turn{Stage: fleet.StageDone, KeepsEmpty: true}
		}
	}
	for one := range state.Operations() {
		if one.State.Ended() {
			continue
		}
		kind := KindOf(one)
		orders.Urgent = true
		for node, p := range one.Progress {
			if p.Stage.UnderWay() { // in one operation at most
				orders.Turns[node] = scheduler.Turn{
					Stage:      p.Stage,
					Empties:    p.Stage == fleet.StageDrain || kind.restart != nil && p.Stage.Restarts(),
					KeepsEmpty: kind.alwaysDrains,
					EmptiesAll: kind.stopsCluster,
				}
			}
		}
	}
	return orders
}
