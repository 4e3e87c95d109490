package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the rollouts of an image, of a revision, and of a mere reboot. planner.go plans them.

func rolloutKind() Kind {
	return Kind{
		Name:              "rollout",
		Role:              fleet.UserOperator,
		IsRollout:         true,
		takesAnyBoot:      true,
		avoidsMaintenance: true,
		endsEarly:         (*turn).rolloutEndsEarly,
		gate:              (*turn).rolloutGate,
		verb: func(one fleet.Rollout) string {
			if one.Method == fleet.MethodRefresh {
				return "refresh"
			}
			return "reboot"
		},
	}
}

// rolloutEndsEarly spares a node that has booted the target by itself, or that is away.
func (t *turn) rolloutEndsEarly(n subject) (_ outcome, ends bool) {
	if !t.State.Updated(t.one, n.wave, n.boot) || n.boot.Rebooting {
		return t.skipIfAway(n)
	}
	o := t.followReboot(n)
	if o.verdict == complete {
		o.verdict = arrived
	}
	return o, true
}

// skipIfAway skips a node of a rollout that does not run. A rollback takes those that have died of what it undoes.
func (t *turn) skipIfAway(n subject) (_ outcome, ends bool) {
	hasStopped := !nodestate.IsAlive(n.boot, t.Now) && !nodestate.IsOnItsWay(n.boot, t.Now)
	isAway := t.isOff(n) || len(t.one.Undoes) == 0 && hasStopped
	if isAway && !t.one.Progress[n.Name].Moves { // its scheduler could otherwise wake it for a job
		return outcome{verdict: skipped}, true
	}
	return outcome{}, false
}

// isOff reports whether a node was off when its wave began. It boots the new image when somebody switches it on.
func (t *turn) isOff(n subject) bool {
	if n.tries > 0 {
		return false
	}
	if n.boot.Node == "" {
		return !t.isNew(t.Now)
	}
	began := t.one.WavesBegun[n.wave]
	if len(t.one.Undoes) > 0 {
		began = t.one.Undoes[n.wave]
	}
	return n.boot.IsSilent(n.boot.OwnTime(began))
}

// rolloutGate lets a rollout go on only if its target is proved.
func (t *turn) rolloutGate(step *fleet.StepRollout) *fleet.StepRollout {
	one := t.one
	if kind := t.lostKind(); kind != "" && (step == nil || step.State != fleet.RolloutPaused) {
		return &fleet.StepRollout{Name: one.Name, State: fleet.RolloutPaused, Reason: kind}
	}
	if step == nil || step.State == fleet.RolloutPaused {
		return step
	}
	if len(one.Undoes) > 0 || t.hasProof() {
		step.Give = t.missedInMaintenance(max(step.Begin, one.Wave()))
		if kept := skippedByPerson(one); step.State == fleet.RolloutDone && one.Promote && len(kept) > 0 {
			step.Reason = fmt.Sprintf("%s was not promoted, since that could give it to %s, which a person has skipped; "+
				"to promote it: samara rollout promote %s", one.Image, fleet.FoldNames(kept), one.Name)
		}
		return step
	}
	if t.count.busy > 0 || t.awaitsProof() {
		return nil
	}
	step.Begin, step.State = 0, fleet.RolloutPaused
	step.Reason = cmp.Or(lackOfProof(one, t.State, t.Latest, t.Now), unproved(one))
	return step
}

// missedInMaintenance returns the nodes in maintenance that are to get the target when the gate opens, as nodes that
// are off do. Those are the nodes of the next wave, and at first also the canaries. waves is how many have begun then.
func (t *turn) missedInMaintenance(waves int) []string {
	one := t.one
	if one.Target == (fleet.Target{}) || !t.State.CanSkip() {
		return nil
	}
	from := one.Wave()
	if from == 1 {
		from = 0
	}
	return slices.DeleteFunc(slices.Concat(one.Waves[from:waves]...), func(node string) bool {
		return !t.State.InMaintenance(node) || one.LeftOut[node].Keeps
	})
}

// hasProof reports whether a rollout may go on. A new leader cannot know yet that all of its nodes are off.
func (t *turn) hasProof() bool {
	return proved(t.one, t.State, t.Latest, t.Now) || !t.isNew(t.Now) && provedElsewhere(t.one, t.Latest, t.Now)
}

// awaitsProof reports whether a rollout waits for a node to prove its target, although none is on its way. It waits
// until its timeout after a resume, since somebody may have just switched a node on, and if a pause would roll it back.
func (t *turn) awaitsProof() bool {
	one := t.one
	patient := !one.Begun.Equal(one.WavesBegun[one.Wave()-1]) || one.Rollback != (fleet.Target{})
	return patient && t.Now.Sub(t.since) <= one.Timeout || t.isNew(t.Now)
}

// proved reports whether a node runs the target of a rollout, is ready, and was not made worse. A node that failed
// counts once it is repaired.
func proved(r fleet.Rollout, state fleet.State, latest map[string]fleet.Boot, now time.Time) bool {
	for i, began := range r.WavesBegun {
		for _, node := range r.Waves[i] {
			b := latest[node]
			up := nodestate.IsAlive(b, now) && b.Reached(fleet.PhaseReady) && !b.Rebooting
			applied := r.Method != fleet.MethodRefresh || b.Files.Failure == ""
			if up && applied && state.Updated(r, i, b) && gateFailure(b, began) == "" && !stillBroken(state, b) {
				return true
			}
		}
	}
	return false
}

// stillBroken reports whether a node has a fault that began in an earlier rollout in which it failed. The next target
// may have the same defect, so the node proves nothing.
func stillBroken(state fleet.State, b fleet.Boot) bool {
	for earlier := range state.Rollouts() {
		if brokenBy(earlier, b) {
			return true
		}
	}
	return false
}

func brokenBy(r fleet.Rollout, b fleet.Boot) bool {
	if r.Failed[b.Node] == "" {
		return false
	}
	started, ended := ownTime(r, b, r.Started), ownTime(r, b, r.Ended)
	return slices.ContainsFunc(b.Faults, func(f fleet.Fault) bool {
		return f.Since.After(started) && !f.Since.After(ended)
	})
}

// ownTime converts a time of a rollout from the clock of its leader to that of the times in the boot of one of its
// nodes. The node's wave shows how those clocks differ.
func ownTime(r fleet.Rollout, b fleet.Boot, logged time.Time) time.Time {
	for _, w := range b.Waves {
		if slices.ContainsFunc(r.WavesBegun, w.Logged.Equal) {
			return w.At.Add(logged.Sub(w.Logged))
		}
	}
	return logged
}

// provedElsewhere reports whether a healthy node outside of a rollout runs its image. That counts only if all nodes of
// the rollout have been off since it started, so that none is rebooted on this evidence.
func provedElsewhere(r fleet.Rollout, latest map[string]fleet.Boot, now time.Time) bool {
	started := now
	if r.Wave() > 0 {
		started = ownTime(r, latest[r.Waves[0][0]], r.Started)
	}
	wasOn := func(node string) bool {
		return nodestate.IsAlive(latest[node], started) || nodestate.IsAlive(latest[node], now)
	}
	if r.Image.IsZero() || slices.ContainsFunc(slices.Concat(r.Waves...), wasOn) {
		return false
	}
	for _, b := range latest {
		if b.Image == r.Image && nodestate.IsHealthy(b, now) {
			return true
		}
	}
	return false
}

// canaryWarnings returns why the canaries of a plan may miss a defect of its target.
func canaryWarnings(r fleet.Rollout, latest map[string]fleet.Boot, now time.Time) []string {
	alive := filter(r.Waves[0], func(node string) bool { return nodestate.IsAlive(latest[node], now) })
	isDegraded := func(node string) bool { return len(latest[node].Faults) > 0 }
	hasOldAgent := func(node string) bool {
		b := latest[node]
		return r.Method == fleet.MethodRefresh && b.Reached(fleet.PhaseReady) && !b.Health.Compared
	}
	return slices.Concat(
		warnOf(alive, isDegraded, "a canary that is degraded cannot show that the "+
			"target causes the same fault; repair it, or choose other --canaries"),
		warnOf(alive, hasOldAgent, "a canary with an agent of an earlier release does not "+
			"notice a mount or a unit that the refresh breaks; reboot it first, or choose other --canaries"),
	)
}

// lackOfProof returns why no node can prove the target of a rollout, and what to do about it. It is "" if one of the
// nodes that have the target may still do so. Before the first wave, these are the canaries.
func lackOfProof(r fleet.Rollout, state fleet.State, latest map[string]fleet.Boot, now time.Time) string {
	var unseen, silent, failed, broken, deleted, left []string
	for i, wave := range r.Waves[:max(r.Wave(), 1)] {
		for _, node := range wave {
			_, exists := state.Node(node)
			switch b := latest[node]; {
			case !exists:
				deleted = append(deleted, node)
			case r.Failed[node] != "":
				failed = append(failed, node)
			case r.LeftOut[node].Reason != "" && !state.Updated(r, i, b) && isOnInWave(r, i, b, now):
				left = append(left, node)
			case b.Node == "":
				unseen = append(unseen, node)
			case !isOnInWave(r, i, b, now):
				silent = append(silent, node)
			case state.Updated(r, i, b) && stillBroken(state, b):
				broken = append(broken, node)
			default:
				return ""
			}
		}
	}
	var causes []string
	words := []string{"unseen", "silent", "failed", "degraded since an earlier rollout", "deleted", "left out"}
	for i, nodes := range [][]string{unseen, silent, failed, broken, deleted, left} {
		if len(nodes) > 0 {
			causes = append(causes, fleet.FoldNames(nodes)+" "+words[i])
		}
	}
	what, fix := unproved(r), "abort and start again with other --canaries"
	if r.Wave() == 0 {
		what, fix = "the rollout will stop at its first wave, since no canary runs", "choose other --canaries"
	}
	if len(unseen)+len(silent) > 0 {
		fix = "switch one on, or " + fix
	} else if len(failed)+len(broken) > 0 {
		fix = "repair one, or " + fix
	}
	return fmt.Sprintf("%s (%s): %s", what, strings.Join(causes, ", "), fix)
}

// unproved returns "no node has proved debian:5".
func unproved(r fleet.Rollout) string {
	if r.Target == (fleet.Target{}) {
		return "no node has come back from its reboot"
	}
	return "no node has proved " + r.Describe()
}
