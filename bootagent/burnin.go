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
func (c *healthChecker) burnIn(ctx context.Context) string {
	order := c.manifest.BurnIn
	if order == nil {
		return ""
	}
	r := c.health.report().BurnIn
	if !r.Ended() {
		r = c.runBurnIn(ctx, *order)
	}
	if r.Failure == "" {
		return ""
	}
	return fmt.Sprintf("burn-in %s; repair the machine and reboot it, which repeats the burn-in", r.Failure)
}

// runBurnIn runs checks one after the other until one fails, and reports how far it is.
func (c *healthChecker) runBurnIn(ctx context.Context, order fleet.BurnInOrder) fleet.BurnInReport {
	r, began := fleet.BurnInReport{Ordered: order.Ordered}, time.Now()
	publish := func() { c.health.update(func(s *fleet.HealthReport) { s.BurnIn = r }) }
	for _, name := range slices.Sorted(maps.Keys(order.Commands)) {
		c.log.Info("running burn-in check " + name)
		r.Running = name
		publish()
		err := c.runBurnInCheck(ctx, order.Commands[name], order.Timeout)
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
func (c *healthChecker) runBurnInCheck(ctx context.Context, command string, timeout time.Duration) (err error) {
	for {
		host.AtNormalPriority(func() { err = host.RunCommand(ctx, command, timeout) })
		if !c.isStopping(ctx) {
			return err
		}
		for stopping := true; stopping; stopping = c.isStopping(ctx) {
			if err := retry.Sleep(ctx, time.Minute); err != nil {
				return err
			}
		}
	}
}
