package bootagent

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	drainTimeout   = 30 * 24 * time.Hour // for jobs to end
	undrainTimeout = 5 * time.Minute
	drainRetry     = time.Minute // after the command failed
)

// A drain is the state of the site's commands drain, which keeps new jobs away and ends when the node has none, and
// undrain. A rollout, a quarantine and a withdrawal each keep the node drained.
type drain struct {
	running     atomic.Bool            // for a rollout
	quarantined atomic.Bool            // the node was ready, and takes no jobs until it is healthy again
	withdrawn   atomic.Bool            // an operation keeps the node from jobs; see fleet.Withdrawal
	undrain     atomic.Pointer[string] // replaces the manifest's command once a controller has sent another
	undrainDue  atomic.Bool            // the boot has come to its undrain step

	// busy has a value while either command runs. An undrain that ended after a drain would undo it.
	busy chan struct{}

	// Only applyResponse uses these fields.
	command           string             // the last one that a controller sent for a rollout
	cancel            context.CancelFunc // ends it
	withdrawalCommand string
	cancelWithdrawal  context.CancelFunc
}

// exclusively calls f while no other drain or undrain command runs.
func (d *drain) exclusively(ctx context.Context, f func() error) error {
	select {
	case d.busy <- struct{}{}:
		defer func() { <-d.busy }()
		return f()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// followWithdrawal runs the drain command of a withdrawal, once the node has booted. With nil, the node takes jobs
// again. It waits for no command, since one that hangs must not stop the node's reports.
func (a *agent) followWithdrawal(ctx context.Context, order *fleet.Withdrawal) {
	d, command := &a.drain, ""
	if order != nil && a.timeline.hasReached(fleet.PhaseBooted) {
		command = order.Drain
	}
	was := d.withdrawn.Swap(order != nil)
	if was == (order != nil) && command == d.withdrawalCommand {
		return
	}
	if d.cancelWithdrawal != nil {
		d.cancelWithdrawal()
	}
	if d.withdrawalCommand != "" {
		a.timeline.setFailure("")
	}
	if order == nil {
		a.startUndrain(ctx)
	}
	ctx, d.cancelWithdrawal = context.WithCancel(ctx)
	d.withdrawalCommand = command
	publish := func(state fleet.WithdrawalState) {
		a.updateHealth(func(s *fleet.HealthReport) {
			if ctx.Err() == nil { // Otherwise the state belongs to a later order.
				s.Withdrawal = state
			}
		})
	}
	if command == "" {
		publish("")
		return
	}
	a.log.Info("waiting until no job runs on this node, as a controller has asked")
	publish(fleet.WithdrawalDraining)
	a.goroutines.Go(func() {
		if a.runDrain(ctx, command) {
			publish(fleet.WithdrawalDrained)
		}
	})
}

// drainNode runs a command in place of the one that runs, and then reboots the node. "" ends the one that runs: the node takes jobs again.
func (a *agent) drainNode(ctx context.Context, command string) {
	d := &a.drain
	if command == d.command {
		return
	}
	if d.cancel != nil {
		d.cancel()
	}
	ctx, d.cancel = context.WithCancel(ctx)
	d.command = command
	d.running.Store(command != "")
	if command == "" {
		a.timeline.setFailure("")
		a.startUndrain(ctx)
		return
	}
	a.log.Info("waiting until no job runs on this node, to reboot it")
	a.goroutines.Go(func() {
		if a.runDrain(ctx, command) {
			a.requestReboot() // This comes first, so that undrain cannot run in between.
			d.running.Store(false)
			a.timeline.notify()
		}
	})
}

// runDrain runs a command until it succeeds, and reports whether it did so before ctx ended.
func (a *agent) runDrain(ctx context.Context, command string) bool {
	for command != "" {
		recovered := time.AfterFunc(drainRetry, func() { a.timeline.setFailure("") }) // it waits for jobs again
		err := a.drain.exclusively(ctx, func() error { return host.RunCommand(ctx, command, drainTimeout) })
		recovered.Stop()
		if ctx.Err() != nil {
			return false
		}
		if err == nil {
			break
		}
		a.timeline.setFailure("drain: " + err.Error())
		if retry.Sleep(ctx, drainRetry) != nil {
			return false
		}
	}
	a.timeline.setFailure("")
	return true
}

// startUndrain calls undrainNode in the background, unless the boot is still to undrain the node.
func (a *agent) startUndrain(ctx context.Context) {
	if a.drain.undrainDue.Load() || a.timeline.hasReached(fleet.PhaseReady) {
		a.goroutines.Go(func() { a.undrainNode(ctx) })
	}
}

// undrainNode returns a node that was ready to the scheduler.
func (a *agent) undrainNode(ctx context.Context) {
	_ = a.runner().Run(ctx, a.undrainStep()) // fails only if ctx ends
}

// undrainStep runs the site's command that returns the node to the scheduler, unless the node is drained again meanwhile.
func (a *agent) undrainStep() step.Step {
	return step.Step{Name: "undrain", Do: func(ctx context.Context) (string, error) {
		d := &a.drain
		d.undrainDue.Store(true)
		var command string
		run := func() error {
			if command = a.undrainCommand(ctx); command == "" { // A drain may have begun while this waited.
				return nil
			}
			return host.RunCommand(ctx, command, undrainTimeout)
		}
		if a.undrainCommand(ctx) == "" { // It must not wait for a drain, which can take days.
			return "", nil
		}
		err := a.resets.retry(ctx, func() error { return d.exclusively(ctx, run) })
		return command, err
	}}
}

// undrainCommand returns the site's undrain command, or "" if the node is to stay drained.
func (a *agent) undrainCommand(ctx context.Context) string {
	d := &a.drain
	command := *cmp.Or(d.undrain.Load(), &a.manifest.Undrain)
	drained := d.running.Load() || d.quarantined.Load() || d.withdrawn.Load() || a.isFlashing()
	if command == "" || drained || a.isStopping(ctx) {
		return ""
	}
	return command
}

// A background runs one function at a time beside its caller. Its zero value runs none.
type background struct {
	cancel context.CancelFunc
	done   sync.WaitGroup
}

// replace ends the function that runs, and starts f.
func (b *background) replace(ctx context.Context, f func(context.Context)) {
	b.stop()
	ctx, b.cancel = context.WithCancel(ctx)
	b.done.Go(func() { f(ctx) })
}

// stop ends the function that runs, and waits for it.
func (b *background) stop() {
	if b.cancel != nil {
		b.cancel()
	}
	b.done.Wait()
}
