package bootagent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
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
		var err error
		atNormalPriority(func() { err = runCommand(ctx, order.Commands[name], order.Timeout) })
		if ctx.Err() != nil { // a reboot is no result
			return r
		}
		r.Seconds = int64(time.Since(began).Seconds())
		if err != nil {
			r.Failure = clip(fmt.Sprintf("check %s fails: %v", name, err))
			break
		}
		r.Passed = clip(strings.TrimSpace(r.Passed + " " + name))
	}
	if r.Failure != "" && a.isStopping(ctx) { // the shutdown has ended the check
		return fleet.BurnInReport{Failure: "was interrupted by a shutdown"}
	}
	r.Running = ""
	publish()
	return r
}
