package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file follows a node that is to end its boot and get ready with another one. Unlike switching a machine on or
// off, that must not be repeated, and a new leader does not know whether the last one has asked for it.

const (
	// firmwareTimeout is how long a machine that reboots may be silent, before it is rebooted again.
	firmwareTimeout = 20 * time.Minute

	// shutdownTimeout is how long a node that was asked to reboot may go on reporting, before it is asked again.
	shutdownTimeout = 3 * time.Minute
)

// followReboot returns the outcome of a node that is to reboot, and adds to the actions that are due.
func (t *turn) followReboot(n subject) outcome {
	b, one := n.boot, t.one
	if n.BootsLocally() { // see Kind.restarts
		return t.followStart(n)
	}
	if t.kind.IsRollout && t.isOff(n) {
		return outcome{verdict: skipped}
	}
	if t.awaitsImage(n) || t.State.Updated(one, n.wave, b) && t.isBurningIn(n) {
		return outcome{}
	}
	if b.Draining || n.Drain != "" && !n.own && n.busy.IsZero() { // another leader may have seen it drain until now
		n.busy = t.Now
	}
	has := t.State.Updated(one, n.wave, b) && !b.Rebooting
	switch reason := t.failure(n, has); {
	case reason != "":
		return outcome{failed, reason}
	case has && b.Reached(fleet.PhaseReady) && (isRecorded(t.State, n.Node, b) || t.isLate(n)):
		return outcome{verdict: complete}
	case b.Draining && t.isLate(n):
		return outcome{verdict: busy}
	case b.Draining, has:
	case one.Method == fleet.MethodRefresh, t.drainsItself(n, n.stage):
		n.drains = true
		t.wake(n)
	case t.mustReboot(n):
		return t.reboot(n)
	case !n.own && b.Reached(fleet.PhaseManifest): // see mustReboot
		t.wake(n)
	}
	return outcome{}
}

// drainsItself reports whether a node reboots by itself in a stage, once its drain command has ended.
func (t *turn) drainsItself(n subject, stage fleet.Stage) bool {
	stays := t.kind.takesAnyBoot || nodestate.IsAlive(n.boot, t.Now) // a rollout waits for a silent node with jobs
	hasCommand := n.Drain != "" && !t.one.Progress[n.Name].Moves     // see fleet.State.DrainOf
	return stage == fleet.StageReboot && hasCommand && nodestate.MayHaveJobs(n.boot) && stays
}

// reboot asks for the restart of a node.
func (t *turn) reboot(n subject) outcome {
	if t.kind.restart != nil {
		if o, may := t.kind.restart(t, n); !may {
			return o
		}
	}
	if (n.tries == 0 || n.Drain == "") && t.lacksOwnDrain(n) { // it may have got jobs since its last report
		if o := t.drained(n); o.verdict != complete {
			n.busy = t.Now
			// The answer to its next report may have it reboot by itself.
			n.drains = n.drains || n.Drain != "" && n.stage == fleet.StageReboot && nodestate.IsAlive(n.boot, t.Now)
			return o
		}
	}
	if n.staged && n.own && n.tries == 0 && !n.drains && t.isEarly(n) {
		return outcome{verdict: postponed}
	}
	action := powerplan.Reboot
	switch {
	case n.stage == fleet.StageReset:
		action = power.Reset
	case n.stage == fleet.StageCycle || t.one.Method == fleet.MethodPower:
		action = power.Cycle
	}
	t.ask(n, action)
	// A person who restarts a node that is down, or that an earlier order has switched off, means to have it started.
	isKnownDown := n.boot.Node == "" || t.wasDead(n) || n.boot.PoweredOffBy != ""
	t.due.OnlyIfOn[n.Name] = isUnasked(t.one) || !isKnownDown
	return outcome{}
}

// awaitsImage reports whether a node keeps its jobs for now, since it prefetches the image of its rollout.
func (t *turn) awaitsImage(n subject) bool {
	awaits := t.awaitsPrefetch(n)
	if awaits || mayPrefetch(t.one, n.Node) && !n.own && n.waited.IsZero() { // another leader may have waited
		n.waited = t.Now
	}
	if awaits && n.boot.Prefetch.Image != t.one.Image {
		t.wake(n)
	}
	return awaits
}

// isLate reports whether the timeout of a node has passed. It starts when this leader takes up the node's stage, or
// once the node has stopped waiting for the image or burning in. So it runs on one monotonic clock, and not while there
// is no leader.
func (t *turn) isLate(n subject) bool {
	return t.Now.Sub(n.since) > t.one.Timeout && t.Now.Sub(n.waited) > t.one.Timeout
}

// mustReboot reports whether a node that is not updated is to be rebooted now.
func (t *turn) mustReboot(n subject) bool {
	b, now := n.boot, t.Now
	byPower := t.one.Method == fleet.MethodPower || n.stage != fleet.StageReboot
	// A machine that applies BIOS settings may be silent for much longer than any other, and must keep its power.
	isHung := func(since time.Time) bool {
		return now.Sub(since) > firmwareTimeout && !t.kind.appliesSettings && len(t.Machines.Of(n.Name).BMC.Pending) == 0
	}
	switch {
	case !t.kind.takesAnyBoot && n.tries == 0 && (n.own && !n.drains || b.PoweredOffBy != ""): // it may hang, or be off
		return true
	case t.kind.escalates && n.tries > 0, n.isAsking():
		return false
	case b.Node == "":
		return !t.kind.IsRollout && n.tries == 0 && !t.isNew(now)
	case b.Rebooting && !byPower || !b.Reached(fleet.PhaseAgent): // it is on its way, or hangs there
		return isHung(b.LastSeen) && (n.tries == 0 || now.Sub(n.asked) > shutdownTimeout)
	case n.tries > 0:
		return b.LastSeen.Sub(n.asked) > shutdownTimeout || isHung(n.asked)
	}
	// Another leader may have rebooted it: then only a report says that it still runs what it did.
	return n.own || b.LastSeen.Sub(n.since) > fleet.MaxClockSkew || isHung(n.since)
}

// failure returns why a node failed, or "". has is whether this boot is what the operation wants.
func (t *turn) failure(n subject, has bool) string {
	b, one := n.boot, t.one
	harmed := gateFailure(b, one.WavesBegun[n.wave])
	switch {
	case b.Node == "" && t.isNew(t.Now):
		return ""
	case b.Draining && t.Now.Sub(b.LastSeen) > one.Timeout:
		return "it waited for its jobs, and stopped reporting"
	case b.Draining && t.isLate(n):
		return t.explainImplied(n, b.Failure) // of its drain command, as when the scheduler does not answer
	case has && one.Method == fleet.MethodRefresh && b.Files.Failure != "":
		return b.Files.Failure
	case has && harmed != "":
		return harmed
	case has && b.Reached(fleet.PhaseReady) && b.IsSilent(t.Now):
		return "it was ready, and stopped reporting"
	case has && b.Reached(fleet.PhaseReady):
		return t.lackOfChecks(n)
	case n.stuck != "" && !has: // it may have rebooted late
		return "it does not reboot: " + n.stuck
	case !t.isLate(n) || t.Now.Sub(n.busy) <= one.Timeout:
		return ""
	}
	return t.lateness(n)
}

// lackOfChecks returns why a node that is ready has not passed all that its operation is about, or "".
func (t *turn) lackOfChecks(n subject) string {
	switch {
	case t.one.BurnIn && t.State.BurnInDue(n.Node) != "" && !n.boot.Health.BurnIn.Ended():
		return "it has booted without its burn-in, from a controller that lags; try again"
	case t.kind.check != nil:
		return t.kind.check(n)
	}
	return ""
}

// lateness returns the failure of a node whose timeout has passed.
func (t *turn) lateness(n subject) string {
	cause := cmp.Or(n.boot.LastFailure(), n.boot.Files.Failure)
	switch {
	case n.isAsking():
		cause = "its BMC or its agent has not answered the request to start it"
	case n.stuck != "":
		cause = n.stuck
	case n.BootsLocally():
		cause = whyUnready(n.Node)
	case cause == "" && !n.boot.Reached(fleet.PhaseAgent):
		cause = n.warning
	}
	if cause == "" {
		return fmt.Sprintf("not ready within %s", t.one.Timeout)
	}
	return fmt.Sprintf("not ready within %s: %s", t.one.Timeout, cause)
}

// ByThemselves returns the running nodes whose turn has come with a step, and that nobody reboots: they refresh their
// files, update their firmware, or reboot once their jobs have ended.
func (c Cluster) ByThemselves(one fleet.Rollout, step fleet.StepRollout) (nodes []string) {
	var due []string
	if step.Begin > 0 && !step.Staged {
		due = slices.DeleteFunc(slices.Clone(one.Waves[step.Begin-1]), func(node string) bool {
			return c.State.InMaintenance(node) || !one.Concerns(node)
		})
	}
	for _, node := range slices.Sorted(maps.Keys(step.Stages)) {
		switch step.Stages[node] {
		case fleet.StageReboot:
			due = append(due, node)
		case fleet.StageFlash:
			nodes = append(nodes, node)
		}
	}
	resolve := c.State.Resolver()
	for _, node := range due {
		n, _ := resolve(node)
		b := c.Latest[node]
		drains := c.drainCommand(n) != "" && nodestate.MayHaveJobs(b)
		if nodestate.IsAlive(b, c.Now) && (one.Method == fleet.MethodRefresh || drains) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// LostByKexec returns the hardware of the nodes that are to be rebooted, and that have not been heard of since they
// started a kernel without their firmware.
func LostByKexec(
	method fleet.Method, state fleet.State, latest map[string]fleet.Boot, reboot []string,
) (unfit []fleet.Hardware) {
	for _, name := range reboot {
		b := latest[name]
		n, err := state.Resolve(name)
		if err == nil && method.UsesKexec(n) && b.Rebooting && b.Health.Hardware != (fleet.Hardware{}) {
			unfit = append(unfit, b.Health.Hardware)
		}
	}
	return unfit
}

// DisableKexec returns the edit after which all nodes with unfit hardware boot by their firmware.
func DisableKexec(state fleet.State, latest map[string]fleet.Boot, unfit []fleet.Hardware) fleet.Edit {
	var nodes []fleet.Node
	for n := range state.ResolveAll() {
		if fleet.MethodKexec.UsesKexec(n) && slices.Contains(unfit, latest[n.Name].Health.Hardware) {
			own, _ := state.Node(n.Name)
			own.Kexec = new(false)
			nodes = append(nodes, own)
		}
	}
	return state.Manage(fleet.Put(nodes...), fleet.Manager{By: fleet.ByKexecFallback})
}
