package bootagent

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	drainTimeout   = 30 * 24 * time.Hour // for jobs to end
	undrainTimeout = 5 * time.Minute
	drainRetry     = time.Minute // after the command failed
)

// A drain is the site's command that keeps new jobs away and ends when the node has none.
type drain struct {
	running     atomic.Bool            // for a rollout
	quarantined atomic.Bool            // the node was ready, and takes no jobs until it is healthy again
	undrain     atomic.Pointer[string] // replaces the manifest's command once a controller has sent another

	command string             // the last one that a controller sent; only applyResponse uses it
	cancel  context.CancelFunc // ends it

	withdrawn  atomic.Bool      // an operation keeps the node from jobs; see fleet.Withdrawal
	withdrawal fleet.Withdrawal // the one that is carried out; only applyResponse uses it and the next field
	withdraw   background
}

// followWithdrawal runs the drain command of a withdrawal, once the node has booted. With nil, the node takes jobs again.
func (a *agent) followWithdrawal(ctx context.Context, order *fleet.Withdrawal) {
	d := &a.drain
	var want fleet.Withdrawal
	if order != nil && a.timeline.hasReached(fleet.PhaseBooted) {
		want = *order
	}
	was := d.withdrawn.Swap(order != nil)
	if was == (order != nil) && want == d.withdrawal {
		return
	}
	publish := func(state fleet.WithdrawalState) {
		a.updateHealth(func(s *fleet.HealthReport) { s.Withdrawal = state })
	}
	d.withdraw.stop()
	if d.withdrawal.Drain != "" {
		a.timeline.setFailure("")
	}
	d.withdrawal = want
	publish("")
	switch {
	case want.Drain != "":
		a.log.Info("waiting until no job runs on this node, as a controller has asked")
		publish(fleet.WithdrawalDraining)
		d.withdraw.replace(ctx, func(ctx context.Context) {
			if a.runDrain(ctx, want.Drain) {
				publish(fleet.WithdrawalDrained)
			}
		})
	case order == nil && a.timeline.hasReached(fleet.PhaseReady):
		d.withdraw.replace(ctx, a.undrainNode)
	}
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
		if a.timeline.hasReached(fleet.PhaseReady) {
			a.goroutines.Go(func() { a.undrainNode(ctx) })
		}
		return
	}
	a.log.Info("waiting until no job runs on this node, to reboot it")
	a.goroutines.Go(func() {
		if a.runDrain(ctx, command) {
			d.running.Store(false)
			a.rebooting.Store(true)
			a.timeline.notify()
		}
	})
}

// runDrain runs a command until it succeeds, and reports whether it did so before ctx ended.
func (a *agent) runDrain(ctx context.Context, command string) bool {
	for command != "" {
		recovered := time.AfterFunc(drainRetry, func() { a.timeline.setFailure("") }) // it waits for jobs again
		err := runCommand(ctx, command, drainTimeout)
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

// undrainNode returns a node that was ready to the scheduler.
func (a *agent) undrainNode(ctx context.Context) {
	_ = a.runner().Run(ctx, a.undrainStep()) // fails only if ctx ends
}

// undrainStep runs the site's command that returns the node to the scheduler, unless the node is drained again meanwhile.
func (a *agent) undrainStep() step.Step {
	return step.Step{Name: "undrain", Do: func(ctx context.Context) (string, error) {
		var command string
		err := a.resets.retry(ctx, func() error {
			command = *cmp.Or(a.drain.undrain.Load(), &a.manifest.Undrain)
			d := &a.drain
			if command == "" || d.running.Load() || d.quarantined.Load() || d.withdrawn.Load() || a.rebooting.Load() {
				command = ""
				return nil
			}
			return runCommand(ctx, command, undrainTimeout)
		})
		return command, err
	}}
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
