package rollout

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A nodeCount is what the gate of a wave decides by.
type nodeCount struct {
	updated, waiting, failedInWave int // of the present wave

	failed map[string]string // in any wave, and not in the state yet
	busy   int               // in any wave, whose jobs have outlasted it
}

// add counts the outcome of a node of the present wave, or else of an earlier one.
func (c *nodeCount) add(node string, o outcome, present bool) {
	switch {
	case o.verdict == failed:
		if c.failed[node] = o.failure; present {
			c.failedInWave++
		}
	case o.verdict == busy, o.verdict == unfinished && !present:
		c.busy++
	case o.verdict == unfinished:
		c.waiting++
	case o.verdict != skipped && present:
		c.updated++
	}
}

// recheck returns the outcome of a node that a rollout no longer follows. One that was busy or off boots later, and may
// fail then.
func (t *turn) recheck(node string, wave int) outcome {
	b, stage := t.Latest[node], t.one.Progress[node].Stage
	switch {
	case !t.kind.IsRollout || b.IsSilent(t.Now) || t.State.InMaintenance(node):
	case b.Draining && stage == "":
		return outcome{verdict: busy}
	case t.State.Updated(t.one, wave, b) && gateFailure(b, t.one.WavesBegun[wave]) != "":
		return outcome{failed, gateFailure(b, t.one.WavesBegun[wave])}
	}
	if stage == fleet.StageDone {
		return outcome{verdict: complete}
	}
	return outcome{verdict: skipped}
}

// operationGate is the gate of an operation that has nothing to prove.
func (t *turn) operationGate(step *fleet.StepRollout) *fleet.StepRollout {
	if step != nil && step.State == fleet.RolloutDone {
		notes := []string{t.foreignDrains(), t.switchedOnAgain(), t.unconfirmedOff()}
		step.Reason = strings.Join(slices.DeleteFunc(notes, func(note string) bool { return note == "" }), "; ")
	}
	return step
}

// switchedOnAgain names the nodes that an operation has switched off, and that have started since.
func (t *turn) switchedOnAgain() string {
	nodes := slices.DeleteFunc(t.one.Reached(), func(node string) bool {
		b := t.Latest[node]
		return t.one.Progress[node].Stage != fleet.StageDone || !nodestate.IsAlive(b, t.Now) || b.ShuttingDown ||
			!b.After(t.one.WavesBegun[0])
	})
	return reasonIf(len(nodes) > 0 && stops(t.one),
		fleet.FoldNames(nodes)+": switched on again meanwhile; to cut their power: samara power off NODES")
}

// foreignDrains names the nodes that an operation would have returned, and that are out of service in their
// scheduler for a reason of somebody else, or of the scheduler itself.
func (t *turn) foreignDrains() string {
	if !slices.Contains(t.one.Program(), fleet.StageReturn) {
		return ""
	}
	nodes := slices.DeleteFunc(t.one.Reached(), func(node string) bool {
		seen := t.Scheduled.Nodes[node]
		return seen.Reason == "" || seen.Own
	})
	if len(nodes) == 0 {
		return ""
	}
	reason := phrase.Cut(phrase.OneLine(t.Scheduled.Nodes[nodes[0]].Reason), fleet.MaxReportText)
	return fmt.Sprintf("the scheduler keeps %s out of service, which Samara has not asked for, "+
		"with a reason such as %q", fleet.FoldNames(nodes), reason)
}

// nextStep returns the step that is due if a node has proved the target, or nil while the wave goes on. Busy nodes hold
// up the end of the rollout.
func (c nodeCount) nextStep(one fleet.Rollout) *fleet.StepRollout {
	step := &fleet.StepRollout{Name: one.Name}
	failures := len(one.Failed) + len(c.failed) - one.Forgiven
	allFailed := c.failedInWave > 0 && c.updated+c.waiting == 0
	gated := one.Wave() < len(one.Waves)
	if KindOf(one).IsRollout {
		gated = len(one.Undoes) == 0
	}
	switch {
	case failures > one.MaxFailures || allFailed && gated:
		names := fleet.FoldNames(slices.Sorted(maps.Keys(c.failed)))
		step.State, step.Reason = fleet.RolloutPaused, fmt.Sprintf("%d of its nodes failed, %s in wave %d", failures, names, one.Wave())
	case c.waiting > 0, c.busy > 0 && one.Wave() == len(one.Waves):
		return nil
	case one.Wave() == len(one.Waves):
		step.State = fleet.RolloutDone
	default:
		step.Begin = one.Wave() + 1
	}
	return step
}

// isOnInWave reports whether a node of a wave, from 0, reports, or is silent only since the present wave rebooted it.
func isOnInWave(r fleet.Rollout, wave int, b fleet.Boot, now time.Time) bool {
	if wave == r.Wave()-1 && r.State == fleet.RolloutRunning {
		now = b.OwnTime(r.WavesBegun[wave])
	}
	return nodestate.IsAlive(b, now)
}

// gateFailure returns why a boot with the target fails its gate, or "": it fails a health check, or it has faults that
// appeared after its wave began.
func gateFailure(b fleet.Boot, began time.Time) string {
	if b.Health.Failure != "" || !b.Reached(fleet.PhaseReady) {
		return b.Health.Failure
	}
	var faults []string
	for _, f := range b.Faults {
		if f.Since.After(b.OwnTime(began)) {
			faults = append(faults, f.String())
		}
	}
	if len(faults) == 0 {
		return ""
	}
	const named = 3 // the reason is stored for each node
	if more := len(faults) - named; more > 0 {
		faults = append(faults[:named], fmt.Sprintf("%d more", more))
	}
	return "degraded: " + strings.Join(faults, "; ")
}
