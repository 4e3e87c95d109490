package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
)

// This file follows one node through the stages of an operation. reboot.go has the stages that restart it.

const (
	// maxViewAge is how long the word of a scheduler counts.
	maxViewAge = time.Minute

	// lostPatience is how long a repair waits for a scheduler to lose a node that controllers have lost. Until then the
	// node may be well, and only cut off from the controllers. Slurm takes five minutes by default.
	lostPatience = 10 * time.Minute

	maxTries   = 3 // of a request to a BMC that fails
	retryPause = 15 * time.Second
)

// A verdict is how far a node is with its stage.
type verdict int

const (
	unfinished verdict = iota
	busy               // its jobs have outlasted the timeout, so the next wave does not wait for it
	complete           // it may enter the next stage
	arrived            // it is as the operation wants it, and needs no further stage but its return
	postponed          // it must not go on now, so it gives up its place in the limits and begins again
	skipped
	failed
)

// An outcome is a verdict, with the reason of a failure.
type outcome struct {
	verdict verdict
	failure string
}

func fail(format string, args ...any) outcome { return outcome{failed, fmt.Sprintf(format, args...)} }

// A subject is a node of an operation, with all that its stage depends on.
type subject struct {
	fleet.Node // resolved
	*attempt
	wave int // from 0
	boot fleet.Boot
}

// followStage returns the outcome of a node's stage, and adds to the actions that are due.
func (t *turn) followStage(n subject) outcome {
	if !n.stage.Stops() && !n.stage.Boots() || t.one.Purpose == fleet.PurposeRepair {
		if o, ends := t.endsEarly(n); ends {
			return o
		}
	}
	switch {
	case n.stage == fleet.StageWaiting:
		return t.awaitFlashable(n, t.followWaiting(n))
	case n.stage == fleet.StageDrain && t.yields:
		return outcome{verdict: postponed}
	case n.stage == fleet.StageDrain:
		return t.awaitFlashable(n, t.followDrain(n))
	case n.stage == fleet.StageBIOS:
		return t.followBIOS(n)
	case n.stage == fleet.StageFlash:
		return t.followFlash(n)
	case n.stage == fleet.StageVerify:
		return t.followVerify(n)
	case n.stage.Stops():
		return t.followStop(n)
	case n.stage == fleet.StageStart:
		return t.followStart(n)
	case n.stage.Restarts():
		return t.followReboot(n)
	}
	return t.followReturn(n)
}

// endsEarly returns the outcome of a node that its operation is to leave alone, or that needs nothing more.
func (t *turn) endsEarly(n subject) (_ outcome, ends bool) {
	m, inMaintenance := t.State.Maintenance(n.Name)
	b, purpose := n.boot, t.one.Purpose
	switch {
	case n.stage == fleet.StageReturn || n.stage == fleet.StageBIOS || n.stage == fleet.StageVerify:
		return outcome{}, false
	case purpose == fleet.PurposeMaintenanceEnd && !inMaintenance:
		return outcome{verdict: arrived}, true
	case purpose == fleet.PurposeMaintenanceStart || purpose == fleet.PurposeMaintenanceEnd:
		if m.Operation != t.one.Name {
			return outcome{verdict: skipped}, true
		}
	case avoidsMaintenance(purpose) && t.State.LeavesOut(t.one, n.Node):
		return outcome{verdict: skipped}, true
	case inMaintenance && m.Since.After(t.one.Started) && slices.ContainsFunc(t.one.Program(), fleet.Stage.Boots):
		// The command that named the node did not know of the maintenance, and somebody may be working on the machine.
		return outcome{verdict: skipped}, true
	}
	if b.Node == "" && t.isNew(t.Now) || b.Unconfirmed {
		return outcome{}, true // nothing is known about it yet
	}
	switch purpose {
	case "":
		if t.one.Update == nil && t.State.Updated(t.one, n.wave, b) && !b.Rebooting {
			o := t.followReboot(n)
			if o.verdict == complete {
				o.verdict = arrived
			}
			return o, true
		}
		isAway := t.isOff(n) || len(t.one.Undoes) == 0 && !isAlive(b, t.Now) && !b.Restarting
		if isAway && !t.one.Progress[n.Name].Moves { // its scheduler could otherwise wake it for a job
			return outcome{verdict: skipped}, true
		}
	case fleet.PurposeBurnIn:
		if !isAlive(b, t.Now) && !b.Restarting {
			return outcome{verdict: skipped}, true
		}
	case fleet.PurposeRepair:
		return t.repairEndsEarly(n)
	}
	return outcome{}, false
}

// avoidsMaintenance reports whether operations of a purpose leave out the nodes in maintenance. The others are about
// exactly the nodes that a person has named, or stop everything.
func avoidsMaintenance(p fleet.Purpose) bool {
	return p == "" || p == fleet.PurposeRepair || p == fleet.PurposeBurnIn || p == fleet.PurposeClusterStart
}

// repairEndsEarly ends the repair of a node that has recovered, or that a person has taken care of.
func (t *turn) repairEndsEarly(n subject) (_ outcome, ends bool) {
	wipe, wiped := t.State.Wipe(n.Name)
	switch {
	case n.boot.IsReady(t.Now):
		return outcome{verdict: arrived}, true
	case n.boot.PoweredOffBy != "" || wiped && wipe.IsOpen() || !t.State.RepairsNode(n.Node):
		return outcome{verdict: skipped}, true
	case n.stage == fleet.StageDrain && t.Outbreak != "": // a person must be able to take it
		return outcome{verdict: postponed}, true
	case n.stage.Restarts() || t.Broken[n.Name] != "":
		return outcome{}, false
	case t.isLate(n): // it boots by itself, or fails in a way that a restart does not fix
		return outcome{verdict: skipped}, true
	}
	return outcome{}, true
}

func (t *turn) followWaiting(n subject) outcome {
	n.busy = t.Now
	if t.awaitsImage(n) {
		return outcome{}
	}
	if skipsReboot(t.one) {
		return outcome{verdict: arrived}
	}
	if slices.Contains(t.one.Program(), fleet.StageStart) && staysReady(n.boot, t.Now) {
		return t.confirm(n, arrived)
	}
	return outcome{verdict: complete}
}

// skipsReboot reports whether an operation ends a maintenance without a reboot. It does not wait for the return of its
// nodes, which may be off: the scheduler.Reconciler returns each one when it is ready.
func skipsReboot(one fleet.Rollout) bool {
	return slices.Equal(one.Stages, []fleet.Stage{fleet.StageReturn})
}

// confirm returns a verdict once the node has reported in its present stage. An earlier report may be from before its
// power was cut, or from before it got new jobs.
func (t *turn) confirm(n subject, v verdict) outcome {
	if n.boot.LastSeen.After(n.since) {
		return outcome{verdict: v}
	}
	t.wake(n)
	return outcome{}
}

func (t *turn) followDrain(n subject) outcome {
	n.busy = t.Now
	o := t.drained(n)
	if o.verdict == unfinished && t.isLate(n) && t.one.Wave() < len(t.one.Waves) {
		o.verdict = busy
	}
	return o
}

// drained returns complete if a node has no jobs and gets none, by what was seen in its present stage.
func (t *turn) drained(n subject) outcome {
	if name := t.State.SchedulerOf(n.Node); name != "" {
		return t.drainedByScheduler(n, name)
	}
	b := n.boot
	switch {
	case n.Drain == "" || !mayHaveJobs(b):
		return outcome{verdict: complete}
	case !isAlive(b, t.Now) && t.one.Purpose != fleet.PurposeRepair: // a person has asked, who sees that it is dead
		return outcome{verdict: complete}
	case !isAlive(b, t.Now):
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
	runs := isUp(n.boot, t.Now)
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
	case !runs && t.one.Purpose == fleet.PurposeRepair && n.stage == fleet.StageDrain &&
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

// followStop switches a machine off. Its BMC's answer is the proof, since a node is silent long before it is off.
func (t *turn) followStop(n subject) outcome {
	if n.tries == 0 {
		n.hung = n.own && !isAlive(n.boot, t.Now)
	}
	action := power.Soft
	if n.stage == fleet.StageOff || t.isLate(n) || n.hung && n.tries > 0 {
		action = power.Off
	}
	switch {
	case n.isAsking():
	case n.tries > 0 && n.stuck == "":
		return outcome{verdict: complete}
	case n.failures >= maxTries:
		return fail("it cannot be switched off: %s", n.stuck)
	case n.failures == 0 || t.Now.Sub(n.asked) > retryPause:
		t.ask(n, action)
	}
	t.noteRefusal(n, "off")
	return outcome{}
}

// noteRefusal shows why the last request to switch a machine has failed, while there are tries left.
func (t *turn) noteRefusal(n subject, wanted string) {
	if n.failures > 0 && n.stuck != "" {
		t.obstacle = cmp.Or(t.obstacle, fmt.Sprintf("%s cannot be switched %s so far: %s", n.Name, wanted, n.stuck))
	}
}

// staysReady reports whether a node is ready, and nobody has just asked it to shut down.
func staysReady(b fleet.Boot, now time.Time) bool { return b.IsReady(now) && !b.ShuttingDown }

// followStart switches a machine on. That does nothing to one that is on, so each leader asks again.
func (t *turn) followStart(n subject) outcome {
	b := n.boot
	switch {
	case staysReady(b, t.Now):
		return t.confirm(n, complete)
	case isUp(b, t.Now) && b.Health.Failure != "" && !b.ShuttingDown:
		return fail("%s", b.Health.Failure)
	case n.failures >= maxTries && !isAlive(b, t.Now):
		return fail("it cannot be switched on: %s", n.stuck)
	case t.isBurningIn(n):
	case t.isLate(n):
		return fail("%s", t.lateness(n))
	case n.tries == 0 || t.mustStartAgain(n):
		switch t.obstacleToRepeat(n) {
		case rulePace:
			return outcome{verdict: postponed}
		case ruleOrder: // it keeps its place in the pace, since it may be in its firmware
		default:
			t.ask(n, power.On)
		}
	}
	if !isAlive(b, t.Now) {
		t.noteRefusal(n, "on")
	}
	return outcome{}
}

// obstacleToRepeat returns the rule that forbids asking for the start of a machine later than right after its
// admission. The machine may have been up meanwhile, and have lost its power again.
func (t *turn) obstacleToRepeat(n subject) rule {
	if isFirst := n.own && n.tries == 0; isFirst {
		return ruleNone
	}
	return t.usage().obstacle(t.one, n.Name, n.stage).rule
}

// mustStartAgain reports whether the last request to switch a machine on has had no effect, and another one is due. It
// may have failed, or the machine was still shutting down. The pauses grow, since a shutdown may hang.
func (t *turn) mustStartAgain(n subject) bool {
	inVain := n.stuck != "" || n.boot.PoweredOffBy != ""
	pause := max(retryPause, n.asked.Sub(n.since)/4)
	return inVain && !n.isAsking() && n.failures < maxTries && t.Now.Sub(n.asked) > pause
}

// isBurningIn reports whether a node runs its long checks, whose time does not count against it.
func (t *turn) isBurningIn(n subject) bool {
	runs := n.boot.Health.BurnIn.Running != "" && isAlive(n.boot, t.Now)
	if runs {
		n.waited = t.Now
	}
	return runs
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

// nextStage returns the stage that follows the outcome of a node's present one, or "" if the node stays.
func (t *turn) nextStage(n subject, o outcome) fleet.Stage {
	program := t.one.Program()
	rest := program[slices.Index(program, n.stage)+1:]
	switch {
	case o.verdict == skipped:
		return fleet.StageSkipped
	case o.verdict == postponed:
		return fleet.StageWaiting
	case o.verdict == failed && n.stage.Restarts() && len(rest) > 0 && rest[0].Restarts() && t.Broken[n.Name] != "":
		return rest[0] // a repair tries a stronger means
	case o.verdict == failed:
		return fleet.StageFailed
	case o.verdict != complete && o.verdict != arrived:
		return ""
	case o.verdict == arrived && n.stage == fleet.StageWaiting:
		return fleet.StageDone
	}
	return t.firstNeeded(t.one, n.Node, rest, o.verdict == arrived || n.stage.Boots())
}

// firstNeeded returns the first of some stages that a resolved node needs, or else StageDone. A node that has arrived
// needs only to be verified and returned.
func (c Cluster) firstNeeded(one fleet.Rollout, n fleet.Node, stages []fleet.Stage, arrived bool) fleet.Stage {
	scheduled := c.State.SchedulerOf(n) != ""
	for _, stage := range stages {
		needed := !arrived
		switch {
		case stage == fleet.StageReturn:
			needed = scheduled
		case stage == fleet.StageVerify:
			needed = true
		case stage != fleet.StageDrain || scheduled || one.Purpose == fleet.PurposeMaintenanceStart:
		case n.Drain == "":
			needed = false
		case c.Latest[n.Name].Health.Withdrawal == "": // an older agent drains its node only on its way to a reboot
			needed = needed && (!slices.Contains(stages, fleet.StageReboot) || one.Progress[n.Name].Moves)
		}
		if needed {
			return stage
		}
	}
	return fleet.StageDone
}
