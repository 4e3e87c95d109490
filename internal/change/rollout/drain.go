package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/pending"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// This file has the stages that take a node out of its scheduler and return it.

const (
	// maxViewAge is how long the word of a scheduler counts.
	maxViewAge = time.Minute

	// lookInterval is the time between two questions to the BMC of a silent node that may have jobs.
	lookInterval = 30 * time.Second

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
	if o.verdict == unfinished || o.verdict == failed && t.kind.stopsCluster && t.one.EndJobs { // it must finish
		o = t.underDeadline(n)
	}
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
	case n.Drain == "":
		return t.drainedByEvidence(n)
	case b.Health.Withdrawal == fleet.WithdrawalDrained && b.LastSeen.After(n.since):
		return outcome{verdict: complete}
	case !nodestate.IsAlive(b, t.Now):
		return t.silentDrained(n)
	case t.staysBetweenBoots(b):
		return outcome{verdict: complete}
	case !t.mayGetJobs(b): // the answer to a later report keeps them away
		return t.confirm(n, complete)
	case b.Health.Withdrawal == "":
		return fail("its agent is of an earlier release, and cannot drain it without a reboot; " +
			"reboot it first, or give it the setting scheduler")
	case b.Health.Withdrawal != fleet.WithdrawalDraining:
		t.wake(n)
	case b.Failure != "" && t.isLate(n):
		return fail("%s", t.explainImplied(n, b.Failure))
	}
	return outcome{}
}

// explainImplied adds a way on to the failure of a drain that no setting has asked for.
func (t *turn) explainImplied(n subject, failure string) string {
	return failure + reasonIf(failure != "" && t.State.DrainingOf(n.Node).Implied, "; this drain comes with an "+
		"overlay; to go by the processes of users instead: samara node set NODES --scheduler none")
}

// mayGetJobs reports whether a node without a scheduler may have jobs by the time that a request reaches it. A booting
// node can start one before it reports that it is ready. Repairs and rollbacks do not wait for such a boot, since it is
// what they replace. Nobody waits for an earlier agent, which cannot report a drain.
func (t *turn) mayGetJobs(b fleet.Boot) bool {
	return nodestate.MayHaveJobs(b) || nodestate.IsComingUp(b) && !isUnasked(t.one) && b.Health.Withdrawal != ""
}

// lacksOwnDrain reports whether no scheduler keeps jobs from a node, and no drain command has ended in its present
// boot. A node that boots needs no drain, but it may be up by the time that it is to be stopped.
func (t *turn) lacksOwnDrain(n subject) bool {
	return t.State.SchedulerOf(n.Node) == "" && n.boot.Health.Withdrawal != fleet.WithdrawalDrained &&
		t.one.Program()[0] == fleet.StageDrain && !t.one.Progress[n.Name].Moves && !t.one.EndingJobs
}

// isBetweenBoots reports whether a node has ended a boot, and could not get far with the next without a controller.
func isBetweenBoots(b fleet.Boot) bool {
	return b.Node != "" && (b.Rebooting || !b.Reached(fleet.PhaseManifest))
}

// staysBetweenBoots is isBetweenBoots for a node that is alive. A new leader may have been cut off from its reports.
func (t *turn) staysBetweenBoots(b fleet.Boot) bool {
	return isBetweenBoots(b) && (!t.isNew(t.Now) || !b.LastSeen.Before(t.elected))
}

// silentDrained is drained for a node without a scheduler that does not report, or that no controller remembers.
func (t *turn) silentDrained(n subject) outcome {
	b := n.boot
	switch {
	case isBetweenBoots(b), isUnasked(t.one) && b.Node != "" && !nodestate.MayHaveJobs(b): // that boot is what has failed
		return outcome{verdict: complete}
	case t.kind.automatic:
		return fail("it does not report, so its drain command cannot show that it has no jobs; " +
			"the setting scheduler lets controllers ask instead")
	case t.wasDead(n) || t.hasStopped(n):
		return outcome{verdict: complete}
	}
	if t.looks[n.Name].answered.IsZero() {
		t.isUnsure = true
	} else {
		t.troubles.add(n.Name, "no report from {nodes} shows that the jobs there have ended; to end them: "+
			"samara power off NODES; to go on without those nodes: "+SkipCommand(t.one), "")
	}
	return outcome{}
}

// wasDead reports whether a person has asked for the operation when controllers already showed the node as dead.
func (t *turn) wasDead(n subject) bool {
	return !isUnasked(t.one) && n.boot.Node != "" && n.boot.IsSilent(t.precedenceOf(n.Name, t.one.Started).At)
}

// hasStopped reports whether the BMC of a silent node says that it is off, or a person has decided that it is to be.
// Until then it has the BMC asked from time to time.
func (t *turn) hasStopped(n subject) bool {
	// A node that is shown as off after an order may only have fallen silent once its BMC had accepted that.
	wasFoundOff := !n.boot.PoweredOff.IsZero() && n.boot.PoweredOffBy == ""
	if wasFoundOff || t.precedenceOf(n.Name, t.one.Started).OffBy != "" {
		return true
	}
	l := t.looks[n.Name]
	if !l.isPending && t.Now.Sub(l.answered) > lookInterval {
		t.due.Look = append(t.due.Look, n.Name)
	}
	return l.isOff && l.answered.After(n.boot.LastSeen) && t.Now.Sub(l.answered) < 2*lookInterval
}

// A look is the last question to a BMC whether its machine is on.
type look struct {
	isPending bool
	answered  time.Time // also if the BMC has failed
	isOff     bool
}

// Looked records the answer for a node of Actions.Look.
func (r *Run) Looked(result power.Result, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.looks[result.Node] = look{answered: now, isOff: result.State == power.StateOff}
}

func (t *turn) drainedByScheduler(n subject, name fleet.Scheduler) outcome {
	seen, answered := t.Scheduled.Nodes[n.Name]
	runs := nodestate.IsUp(n.boot, t.Now)
	elsewhere := jobsElsewhere(n, name)
	isElsewhere := elsewhere != "" &&
		(runs || nodestate.MayHaveJobs(n.boot) && !t.wasDead(n) && n.boot.PoweredOff.IsZero())
	m, inMaintenance := t.State.Maintenance(n.Name)
	switch {
	case isElsewhere && inMaintenance && m.Stage == "" && !m.Unrepaired: // it was drained before that change
		return outcome{verdict: complete}
	case isElsewhere:
		return fail("%s", elsewhere)
	case !t.hasView(n):
	case t.Scheduled.Unknown[n.Name]:
		return fail("%s has no node of that name, so its jobs are not known; %s", name,
			scheduler.AdviceForUnknown(name))
	case !answered || !seen.Drained:
		t.obstacle = cmp.Or(t.explainImplied(n, t.Scheduled.Failures[name]), t.obstacle)
	case name == fleet.SchedulerKubernetes && seen.Daemon == "" && runs && hasUsers(n.boot) && !mayEndJobs(t.one, n.Name):
		t.troubles.add(n.Name, "users have processes on {nodes}, where no kubelet has joined; "+waysOn(t.one), "")
	case seen.Busy && !runs && t.hasLostJobs(n, seen):
		return outcome{verdict: complete}
	case seen.Busy:
		t.obstacle = cmp.Or(t.obstacle, t.Scheduled.Failures[name]) // an eviction may have failed
	case !runs && !seen.Lost && t.kind.automatic && n.stage == fleet.StageDrain &&
		t.Now.Sub(n.since) <= lostPatience:
	default:
		return outcome{verdict: complete}
	}
	return outcome{}
}

// jobsElsewhere returns why a node's scheduler does not show the jobs of its present boot, or "" if it does. A restore
// can give a running node another scheduler.
func jobsElsewhere(n subject, name fleet.Scheduler) string {
	switch joined := pending.Scheduler(n.boot); {
	case joined != "" && joined != name:
		return fmt.Sprintf("it has the scheduler %s, but has booted into %s and may have jobs there; "+
			"drain it in %[2]s, and reboot it", name, joined)
	case cmp.Or(n.boot.EnrolledAs, n.Name) != n.Name:
		return fmt.Sprintf("it was renamed, and %s may still have jobs there under the name %s; "+
			"drain that name there, and reboot it", name, n.boot.EnrolledAs)
	}
	return ""
}

// hasLostJobs reports whether the jobs that a scheduler still has on a node are known to have ended with its boot. That
// the scheduler cannot reach the node either does not show that, since a switch may be rebooting.
func (t *turn) hasLostJobs(n subject, seen scheduler.Node) bool {
	if seen.Lost && (isBetweenBoots(n.boot) || nodestate.IsAlive(n.boot, t.Now) || t.wasDead(n)) {
		return true
	}
	return !nodestate.IsAlive(n.boot, t.Now) && t.hasStopped(n)
}

// hasView reports whether the schedulers were asked lately, and since a node has entered its stage.
func (t *turn) hasView(n subject) bool {
	fresh := t.Scheduled.At.After(n.since) && t.Now.Sub(t.Scheduled.At) < maxViewAge
	t.isUnsure = t.isUnsure || !fresh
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
	// An order that takes the node out of service must not wait for its return.
	isWanted := t.yields || t.State.InMaintenance(n.Name) ||
		slices.ContainsFunc(t.later, func(other fleet.Rollout) bool { return t.switchesOff(other, n.Name) })
	switch fresh := t.hasView(n); {
	case isWanted || t.State.Withholds(n.Name) != "" || n.boot.PoweredOffBy != "" || fresh && isBack:
		return outcome{verdict: complete}
	case len(t.State.Awaits(n.Node)) > 0 && t.usage().lacking(n.Name).rule != ruleNone:
		n.waited = t.Now
	case t.isLate(n):
		why := cmp.Or(failure, seen.Unready, "its daemon has not registered, or it is no longer ready")
		return fail("its scheduler has not taken it back within %s: %s", t.one.Timeout, why)
	case fresh:
		t.obstacle = cmp.Or(t.obstacle, failure)
	}
	return outcome{}
}

// Undrainable returns warnings about the nodes of a plan that their schedulers cannot drain.
func (c Cluster) Undrainable(plan fleet.Rollout) (warnings []string) {
	if !waitsForJobs(plan) {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(c.Schedulers)) {
		status := c.Schedulers[name]
		nodes := filter(slices.Concat(plan.Waves...), func(node string) bool { return c.State.SchedulerOfName(node) == name })
		unknown := status.UnknownNodes()
		warnings = append(warnings, warnOf(nodes, func(node string) bool { return unknown[node] },
			fmt.Sprintf("not known to %s, so the drain will fail; %s", name, scheduler.AdviceForUnknown(name)))...)
		if status.Failure != "" {
			warnings = append(warnings, lineAbout(nodes, "the drain may have to wait: "+status.Failure)...)
		}
	}
	return warnings
}

// SchedulerOrders returns what operations want of schedulers.
func (c Cluster) SchedulerOrders() scheduler.Orders {
	state, limits := c.State, sync.OnceValue(c.limits)
	orders := scheduler.Orders{Turns: map[string]scheduler.Turn{}, EndedStop: endedStop(state)}
	orders.Reservations = c.reservations()
	orders.MayReturn = func(node string) bool { return limits().lacking(node).rule == ruleNone }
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
					EndsJobs:   one.EndingJobs,
				}
			} else if _, isTaken := orders.Turns[node]; !isTaken && isWatched(one, node) {
				orders.Turns[node] = scheduler.Turn{Stage: p.Stage, Watched: true}
			}
		}
	}
	return orders
}
