package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the table of stages, and takes a node from one to the next.

const (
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
	boot fleet.Boot
}

// stageImplicit is the stage of a node whose wave has begun without stages in the log, because nothing limited it or
// the cluster's format has none. The node reboots or refreshes its files, and the next wave ends that stage.
const stageImplicit fleet.Stage = ""

// A stageRule is how the engine treats the nodes in one stage.
type stageRule struct {
	// follow returns the outcome of a node, and adds to the actions that are due.
	follow func(t *turn, n subject) outcome
	// explain returns what the operation waits for with a node of a wave, from 0, or "" if it does not wait.
	explain func(e *explainer, node string, wave int) string

	needsRoom bool // a node enters it only while budgets, order and pace have room
	untouched bool // nothing has been done to the machine yet

	// outlastsOrders means that no order takes the node: nothing may interrupt it, or nothing is done to its machine.
	outlastsOrders bool

	// reserves is the stage that follows it at once. A node needs the room for that one before it enters this one.
	reserves fleet.Stage
}

// ruleOf returns the rule of a stage that has not ended. A node in a stage without a row fails.
func ruleOf(stage fleet.Stage) stageRule {
	switch stage {
	case stageImplicit:
		return stageRule{follow: (*turn).followReboot, explain: (*explainer).whyImplicit}
	case fleet.StageWaiting:
		return stageRule{follow: (*turn).followWaiting, explain: (*explainer).whyWaiting, untouched: true}
	case fleet.StageDrain:
		return stageRule{follow: (*turn).followDrain, explain: (*explainer).whyDraining, needsRoom: true, untouched: true}
	case fleet.StageShutdown, fleet.StageOff:
		return stageRule{follow: (*turn).followStop, explain: because("shutting down"), needsRoom: true}
	case fleet.StageStart:
		return stageRule{follow: (*turn).followStart, explain: (*explainer).whyStarting, needsRoom: true}
	case fleet.StageReboot, fleet.StageReset, fleet.StageCycle:
		return stageRule{follow: (*turn).followReboot, explain: (*explainer).whyRebooting, needsRoom: true}
	case fleet.StageBIOS:
		explain := because("writing BIOS settings")
		return stageRule{follow: (*turn).followBIOS, explain: explain, needsRoom: true, reserves: fleet.StageReboot}
	case fleet.StageFlash:
		explain := because("updating firmware; nothing resets them until they are back")
		return stageRule{follow: (*turn).followFlash, explain: explain, needsRoom: true, outlastsOrders: true}
	case fleet.StageVerify:
		return stageRule{follow: (*turn).followVerify, explain: (*explainer).whyVerifying}
	case fleet.StageReturn:
		return stageRule{follow: (*turn).followReturn, explain: (*explainer).whyReturning, outlastsOrders: true}
	}
	unknown := fmt.Sprintf("this release does not know the stage %.20q; upgrade samara on all controllers", stage)
	return stageRule{follow: func(*turn, subject) outcome { return outcome{failed, unknown} }, explain: because(unknown)}
}

// followStage returns the outcome of a node's stage, and adds to the actions that are due.
func (t *turn) followStage(n subject, stage fleet.Stage) outcome {
	rule := ruleOf(stage)
	if rule.untouched || t.kind.escalates && stage.Restarts() {
		if o, ends := t.endsEarly(n); ends {
			return o
		}
	}
	return rule.follow(t, n)
}

// endsEarly returns the outcome of a node that needs nothing more, or for which its operation can do nothing now.
func (t *turn) endsEarly(n subject) (_ outcome, ends bool) {
	if n.boot.Node == "" && t.isNew(t.Now) || n.boot.Unconfirmed {
		// Nothing is known about it yet. A start does no harm to a machine that is on, but might exceed a pace.
		isHarmless := t.one.Program()[0] == fleet.StageStart && !n.boot.Unconfirmed && !t.usage().isPaced(n.Name)
		return outcome{}, !isHarmless && !skipsReboot(t.one)
	}
	if t.kind.endsEarly == nil {
		return outcome{}, false
	}
	return t.kind.endsEarly(t, n)
}

// prepare returns the outcome o of a node that is waiting or draining, unless its kind must do more before it goes on.
func (t *turn) prepare(n subject, o outcome) outcome {
	if o.verdict != complete || t.kind.prepare == nil {
		return o
	}
	return t.kind.prepare(t, n)
}

func (t *turn) followWaiting(n subject) outcome {
	n.busy = t.Now
	if t.awaitsImage(n) {
		return outcome{}
	}
	if skipsReboot(t.one) {
		return outcome{verdict: arrived}
	}
	if slices.Contains(t.one.Program(), fleet.StageStart) && nodestate.StaysReady(n.boot, t.Now) {
		if t.State.Withholds(n.Name) != "" && t.usage().lacking(n.Name).rule != ruleNone {
			return outcome{} // it has stayed on in a stop, or has switched itself on since
		}
		return t.confirm(n, arrived)
	}
	return t.prepare(n, outcome{verdict: complete})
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

// nextStage returns the stage that follows the outcome of a node's present one, or "" if the node stays.
func (t *turn) nextStage(n subject, o outcome) fleet.Stage {
	program := t.one.Program()
	rest := program[slices.Index(program, n.stage)+1:]
	switch {
	case !n.staged:
		return ""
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
		case stage != fleet.StageDrain || scheduled || KindOf(one).alwaysDrains:
		case c.lacksDrain(n):
			// Other stages check the evidence before each request. A write or a move begins with its entry in the log.
			beginsAtOnce := one.Update != nil || one.Progress[n.Name].Moves
			needsEvidence := c.mayHaveUsers(n) || beginsAtOnce && !c.isFresh(c.Latest[n.Name])
			needed = needed && needsEvidence && !mayEndJobs(one, n.Name)
		case c.Latest[n.Name].Node != "" && c.Latest[n.Name].Health.Withdrawal == "":
			// An older agent drains its node only on its way to a reboot.
			needed = needed && (!slices.Contains(stages, fleet.StageReboot) || one.Progress[n.Name].Moves)
		}
		if needed {
			return stage
		}
	}
	return fleet.StageDone
}

// isEarly reports whether a profile that a node needs for its boot is not ready, although it was when the node was
// admitted.
func (t *turn) isEarly(n subject) bool {
	return len(t.State.Awaits(n.Node)) > 0 && t.usage().obstacle(t.one, n.Name, n.stage).rule == ruleOrder
}
