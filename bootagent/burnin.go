package bootagent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// burnIn runs the long checks of the manifest, once in a boot. It returns why the node must be quarantined, or "".
func (a *agent) burnIn(ctx context.Context) string {
	order := a.manifest.BurnIn
	if order == nil {
		return ""
	}
	r := a.health.report().BurnIn
	if !r.Ended() {
		r = a.runBurnIn(ctx, *order)
	}
	if r.Failure == "" {
		return ""
	}
	return fmt.Sprintf("burn-in %s; repair the machine and reboot it, which repeats the burn-in", r.Failure)
}

// runBurnIn runs checks one after the other until one fails, and reports how far it is.
func (a *agent) runBurnIn(ctx context.Context, order fleet.BurnInOrder) fleet.BurnInReport {
	r, began := fleet.BurnInReport{Ordered: order.Ordered}, time.Now()
	publish := func() { a.updateHealth(func(s *fleet.HealthReport) { s.BurnIn = r }) }
	for _, name := range slices.Sorted(maps.Keys(order.Commands)) {
		a.log.Info("running burn-in check " + name)
		r.Running = name
		publish()
		err := a.runBurnInCheck(ctx, order.Commands[name], order.Timeout)
		if ctx.Err() != nil {
			return r
		}
		r.Seconds = int64(time.Since(began).Seconds())
		if err != nil {
			r.Failure = clip(fmt.Sprintf("check %s fails: %v", name, err))
			break
		}
		r.Passed = clip(strings.TrimSpace(r.Passed + " " + name))
	}
	r.Running = ""
	publish()
	return r
}

// runBurnInCheck returns the result of a command, or an error if ctx ends. A command that ends during a shutdown has no
// result: its failure is not the machine's, and it may exit with status 0 on SIGTERM. It runs again if the shutdown is
// canceled.
func (a *agent) runBurnInCheck(ctx context.Context, command string, timeout time.Duration) (err error) {
	for {
		host.AtNormalPriority(func() { err = host.RunCommand(ctx, command, timeout) })
		if !a.isStopping(ctx) {
			return err
		}
		for stopping := true; stopping; stopping = a.isStopping(ctx) {
			if err := retry.Sleep(ctx, time.Minute); err != nil {
				return err
			}
		}
	}
}
