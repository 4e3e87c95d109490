package bootagent

import (
	"cmp"
	"context"
	"log/slog"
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
	log        *slog.Logger
	timeline   *timeline
	manifest   *fleet.Manifest
	goroutines *sync.WaitGroup
	runner     step.Runner
	health     *health
	reboots    *reboots
	resets     *linkResets

	running     atomic.Bool            // for a rollout
	quarantined atomic.Bool            // the node was ready, and takes no jobs until it is healthy again
	withdrawn   atomic.Bool            // an operation keeps the node from jobs; see fleet.Withdrawal
	undrain     atomic.Pointer[string] // replaces the manifest's command once a controller has sent another
	undrainDue  atomic.Bool            // the boot has come to its undrain step

	// busy has a value while either command runs. An undrain that ended after a drain would undo it.
	busy chan struct{}

	// Only the reporter uses these fields.
	command           string             // the last one that a controller sent for a rollout
	cancel            context.CancelFunc // ends it
	withdrawalCommand string
	cancelWithdrawal  context.CancelFunc
}

func (d *drain) addTo(r *fleet.Report) { r.Draining = d.running.Load() }

func (d *drain) applyUndrain(_ context.Context, r response) {
	if r.Undrain != nil {
		d.undrain.Store(r.Undrain)
	}
	if r.Health != (fleet.HealthPolicy{}) {
		d.undrain.Store(new(r.Health.Undrain))
	}
}

func (d *drain) applyRollout(ctx context.Context, r response) {
	if d.timeline.hasReached(fleet.PhaseSwitched) {
		d.drainNode(ctx, r.Drain)
	}
}

func (d *drain) beginWithdrawal(ctx context.Context, r response) {
	if r.Withdrawal != nil {
		d.followWithdrawal(ctx, r.Withdrawal)
	}
}

func (d *drain) endWithdrawal(ctx context.Context, r response) {
	if r.Withdrawal == nil && !r.Stale { // A controller that lags may not know of it.
		d.followWithdrawal(ctx, nil)
	}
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
func (d *drain) followWithdrawal(ctx context.Context, order *fleet.Withdrawal) {
	command := ""
	if order != nil && d.timeline.hasReached(fleet.PhaseBooted) {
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
		d.timeline.setFailure("")
	}
	if order == nil {
		d.startUndrain(ctx)
	}
	ctx, d.cancelWithdrawal = context.WithCancel(ctx)
	d.withdrawalCommand = command
	publish := func(state fleet.WithdrawalState) {
		d.health.update(func(s *fleet.HealthReport) {
			if ctx.Err() == nil { // Otherwise the state belongs to a later order.
				s.Withdrawal = state
			}
		})
	}
	if command == "" {
		publish("")
		return
	}
	d.log.Info("waiting until no job runs on this node, as a controller has asked")
	publish(fleet.WithdrawalDraining)
	d.goroutines.Go(func() {
		if d.runDrain(ctx, command) {
			publish(fleet.WithdrawalDrained)
		}
	})
}

// drainNode runs a command in place of the one that runs, and then reboots the node. "" ends the one that runs: the node takes jobs again.
func (d *drain) drainNode(ctx context.Context, command string) {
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
		d.timeline.setFailure("")
		d.startUndrain(ctx)
		return
	}
	d.log.Info("waiting until no job runs on this node, to reboot it")
	d.goroutines.Go(func() {
		if d.runDrain(ctx, command) {
			d.reboots.request() // This comes first, so that undrain cannot run in between.
			d.running.Store(false)
			d.timeline.Notify()
		}
	})
}

// runDrain runs a command until it succeeds, and reports whether it did so before ctx ended.
func (d *drain) runDrain(ctx context.Context, command string) bool {
	for command != "" {
		recovered := time.AfterFunc(drainRetry, func() { d.timeline.setFailure("") }) // it waits for jobs again
		err := d.exclusively(ctx, func() error { return host.RunCommand(ctx, command, drainTimeout) })
		recovered.Stop()
		if ctx.Err() != nil {
			return false
		}
		if err == nil {
			break
		}
		d.timeline.setFailure("drain: " + err.Error())
		if retry.Sleep(ctx, drainRetry) != nil {
			return false
		}
	}
	d.timeline.setFailure("")
	return true
}

// startUndrain calls undrainNode in the background, unless the boot is still to undrain the node.
func (d *drain) startUndrain(ctx context.Context) {
	if d.undrainDue.Load() || d.timeline.hasReached(fleet.PhaseReady) {
		d.goroutines.Go(func() { d.undrainNode(ctx) })
	}
}

// undrainNode returns a node that was ready to the scheduler.
func (d *drain) undrainNode(ctx context.Context) {
	_ = d.runner.Run(ctx, d.undrainStep()) // fails only if ctx ends
}

// undrainStep runs the site's command that returns the node to the scheduler, unless the node is drained again meanwhile.
func (d *drain) undrainStep() step.Step {
	return step.Step{Name: "undrain", Do: func(ctx context.Context) (string, error) {
		d.undrainDue.Store(true)
		var command string
		run := func() error {
			if command = d.undrainCommand(ctx); command == "" { // A drain may have begun while this waited.
				return nil
			}
			return host.RunCommand(ctx, command, undrainTimeout)
		}
		if d.undrainCommand(ctx) == "" { // It must not wait for a drain, which can take days.
			return "", nil
		}
		err := d.resets.retry(ctx, func() error { return d.exclusively(ctx, run) })
		return command, err
	}}
}

// undrainCommand returns the site's undrain command, or "" if the node is to stay drained.
func (d *drain) undrainCommand(ctx context.Context) string {
	command := *cmp.Or(d.undrain.Load(), &d.manifest.Undrain)
	drained := d.running.Load() || d.quarantined.Load() || d.withdrawn.Load() || d.health.isFlashing()
	if command == "" || drained || d.reboots.isStopping(ctx) {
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
