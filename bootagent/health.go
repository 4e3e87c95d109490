package bootagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/faults"
	"github.com/samara-hpc/samara/internal/node/hwfault"
)

const (
	linkTimeout      = time.Minute     // that network ports have to get a link
	hardwareInterval = 5 * time.Second // between looks at hardware that is missing: a link may still come
)

// health is what the node found out about its machine. Several features write their part of it. One mutex guards all
// parts, so that a report has them as they were at one moment.
type health struct {
	timeline *timeline
	wake     chan struct{} // has a value after the faults, the disks, the baseline or the policy changed

	mu     sync.Mutex
	status fleet.HealthReport
	faults []fleet.Fault // has only the faults of mounts, interfaces and units
	policy fleet.HealthPolicy
	hold   bool // see fleet.FaultOrder

	hardware hwfault.Findings
	baseline baselineState
}

func (h *health) report() fleet.HealthReport {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.status
}

// faultList returns the faults of hardware, and then the others.
func (h *health) faultList() []fleet.Fault {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Concat(h.hardware.Faults, h.faults)
}

func (h *health) addTo(r *fleet.Report) {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := slices.Concat(h.hardware.Faults, h.faults)
	r.Health, r.Faults = h.status, all[:min(len(all), fleet.MaxFaults)]
	r.Health.Withdrawal = cmp.Or(r.Health.Withdrawal, fleet.WithdrawalPossible)
	r.Notices, r.EndedFaults, r.Health.RDMAPorts = h.hardware.Notices, h.hardware.Ended, h.hardware.Ports
	r.Health.CountsLinkLosses = true
}

// setHardware records the errors of hardware, and returns those that it had.
func (h *health) setHardware(found hwfault.Findings) (before hwfault.Findings) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before, h.hardware = h.hardware, found
	return before
}

func (h *health) applyPolicy(_ context.Context, r response) {
	h.setPolicy(r.Health)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hold != r.Faults.Hold {
		h.hold = r.Faults.Hold
		retry.Wake(h.wake)
	}
}

// isHeld reports whether a booting node must wait before it takes jobs, since controllers may quarantine it.
func (h *health) isHeld() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	isBroken := slices.ContainsFunc(slices.Concat(h.hardware.Faults, h.faults), faults.BreaksJobs)
	return h.hold && (!h.status.Compared || isBroken)
}

// isFlashing reports whether an update of firmware runs, may still run, or waits for its reboot.
func (h *health) isFlashing() bool { return h.report().Flash.Running }

// setFaults records the result of a comparison, and triggers a report if it differs.
func (h *health) setFaults(faults []fleet.Fault) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.status.Compared && slices.Equal(h.faults, faults) {
		return
	}
	h.status.Compared, h.faults = true, faults
	retry.Wake(h.wake)
	h.timeline.Notify()
}

func (h *health) setPolicy(p fleet.HealthPolicy) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.policy != p {
		h.policy = p
		retry.Wake(h.wake)
	}
}

func (h *health) currentPolicy() fleet.HealthPolicy {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.policy
}

// update changes the status, and triggers a report if it differs.
func (h *health) update(change func(*fleet.HealthReport)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.status
	if change(&h.status); h.status != before {
		h.timeline.Notify()
	}
}

// A healthChecker runs the health checks and the burn-in, and decides whether the node is quarantined.
type healthChecker struct {
	log        *slog.Logger
	manifest   *fleet.Manifest
	goroutines *sync.WaitGroup
	health     *health
	disks      *disks
	hardware   *hardwareWatch
	faults     *faultWatch
	drain      *drain
	resets     *linkResets
	isStopping func(context.Context) bool

	healthyFile string                  // exists once the node has passed its health checks
	changed     chan fleet.HealthChecks // has the new ones after the configuration of a quarantined node changed

	// These belong to checkHealth, and then to keepHealth.
	checks       fleet.HealthChecks
	checked      time.Time // when they last ended
	checkFailure string    // why they fail; "" if they pass, or if missing hardware still has time
	repeated     bool      // they were to be repeated when they last ended, or since
	lackedDisks  bool      // they have not run, since the disks were not as declared
	missingSince time.Time // when hardware was first missing; zero if none is

	burnInFailure string // as checkFailure
	mismatch      string // the failure of the baseline that the last verdict has seen
}

func (c *healthChecker) apply(_ context.Context, r response) {
	if r.Checks != nil {
		select {
		case c.changed <- *r.Checks:
		default:
		}
	}
}

// checkHealth returns once the node passes its health checks and has compared its machine. While it fails them, it is
// quarantined. Unless the policy repeats them, the site's commands run again only after the configuration of the checks
// has changed: a test of GPUs takes minutes, and its result does not change without a repair.
func (c *healthChecker) checkHealth(ctx context.Context) (string, error) {
	c.goroutines.Go(func() {
		c.hardware.await(ctx)
		c.faults.compareMachine(ctx, settleTime)
	})
	c.goroutines.Go(func() { c.health.awaitBaseline(ctx) })
	c.checks = c.manifest.Checks
	c.disks.compare(ctx, linkTimeout)
	c.check(ctx)
	for healthy := false; ctx.Err() == nil; c.awaitHealthChange(ctx) {
		compared := c.health.report().Compared
		if !healthy {
			waits := !c.missingSince.IsZero() || c.health.currentPolicy().Quarantine && !compared || c.health.awaitsBaseline()
			if c.publishVerdict(c.verdict()) != "" || waits || c.health.isHeld() {
				continue
			}
			c.burnInFailure = c.burnIn(ctx)
			if c.publishVerdict(c.verdict()) != "" || ctx.Err() != nil {
				continue
			}
			if err := c.writeHealthyFile(); err != nil {
				return "", err
			}
			healthy = true
			c.health.settleBaseline()
		}
		if compared {
			return strings.Join(slices.Sorted(maps.Keys(c.checks.Commands)), " "), nil
		}
	}
	return "", context.Cause(ctx)
}

// keepHealth quarantines a node that was ready while it has a reason to, until ctx ends. The node is drained then, but
// does not reboot.
func (c *healthChecker) keepHealth(ctx context.Context) {
	var jobs background
	defer jobs.stop()
	for drain := ""; ctx.Err() == nil; c.awaitHealthChange(ctx) {
		failure, was := c.verdict(), c.drain.quarantined.Load()
		command := c.health.currentPolicy().Drain
		if failure != "" && !was && c.isStopping(ctx) {
			continue
		}
		var err error
		switch c.drain.quarantined.Store(failure != ""); {
		case failure != "" && (!was || command != drain):
			err, drain = os.Remove(c.healthyFile), command
			jobs.replace(ctx, func(ctx context.Context) { c.drain.runDrain(ctx, command) })
		case failure == "" && was:
			c.log.Info("this node has left its quarantine")
			err = c.writeHealthyFile()
			jobs.replace(ctx, c.drain.undrainNode)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			c.log.Error("cannot change the file that lets services take jobs", "err", err)
		}
		c.publishVerdict(failure)
	}
}

// awaitHealthChange returns when the verdict may have changed, or ctx ends. It runs the health checks if they are due.
func (c *healthChecker) awaitHealthChange(ctx context.Context) {
	var due <-chan time.Time
	if !c.missingSince.IsZero() {
		due = time.After(hardwareInterval - time.Since(c.checked))
	} else if interval := c.health.currentPolicy().Interval; interval > 0 {
		due, c.repeated = time.After(interval-time.Since(c.checked)), true
	} else if c.repeated && c.checkFailure != "" { // a last run, or the quarantine would outlast a repair
		due = time.After(0)
	}
	select {
	case <-c.health.wake:
		if !c.lackedDisks || c.disks.verdict() != "" {
			return
		}
	case <-ctx.Done():
		return
	case <-due:
	case checks := <-c.changed:
		if checks.ID() == c.checks.ID() { // a controller sent them twice
			return
		}
		c.checks, c.missingSince = checks, time.Time{}
		c.health.update(func(s *fleet.HealthReport) { s.Checks = checks.ID() }) // or controllers send them again
	}
	host.AtNormalPriority(func() { c.check(ctx) })
}

// check runs the health checks once: the site's commands if no hardware is missing and the disks are as declared.
func (c *healthChecker) check(ctx context.Context) {
	disks := c.disks.verdict()
	c.lackedDisks = disks != ""
	switch missing := c.hardware.countForChecks().missing(c.checks.Hardware); {
	case c.lackedDisks:
		c.missingSince, c.checkFailure = time.Time{}, disks
	case missing == "":
		c.missingSince, c.checkFailure = time.Time{}, c.runChecks(ctx, c.checks)
	case c.missingSince.IsZero():
		c.missingSince = time.Now()
	case time.Since(c.missingSince) > linkTimeout:
		c.checkFailure = fmt.Sprintf("the machine has %s; repair it, or correct what it must have; "+
			"samara node hardware %s", missing, c.manifest.Node)
	}
	c.checked, c.repeated = time.Now(), c.health.currentPolicy().Interval > 0
}

// verdict returns why the node must be quarantined, or "".
func (c *healthChecker) verdict() string {
	c.mismatch = c.health.baselineFailure()
	return cmp.Or(c.disks.verdict(), c.checkFailure, c.burnInFailure, c.faultVerdict(), c.mismatch)
}

// faultVerdict returns why the node must be quarantined for its faults, or "".
func (c *healthChecker) faultVerdict() string {
	if !c.health.currentPolicy().Quarantine {
		return ""
	}
	return faults.Verdict(c.manifest.Node, c.health.faultList())
}

// publishVerdict puts a verdict into the node's reports, and returns it. Controllers take the ID of checks without a
// failure for checks that have passed, so it publishes nothing while missing hardware still has time.
func (c *healthChecker) publishVerdict(failure string) string {
	if failure == "" && !c.missingSince.IsZero() && c.health.report().Failure == "" {
		return ""
	}
	if failure != "" && clip(failure) != c.health.report().Failure {
		c.log.Error("this node is quarantined: " + failure)
	}
	id, mismatch := c.checks.ID(), failure != "" && failure == c.mismatch
	c.health.update(func(s *fleet.HealthReport) { s.Failure, s.Mismatch, s.Checks = clip(failure), mismatch, id })
	return failure
}

// writeHealthyFile starts the services that take jobs, which wait for the file.
func (c *healthChecker) writeHealthyFile() error {
	err := os.MkdirAll(filepath.Dir(c.healthyFile), 0o755)
	if err == nil {
		err = os.WriteFile(c.healthyFile, nil, 0o644)
	}
	return err
}

// runChecks runs the site's commands. It returns which one fails, and why, or "".
func (c *healthChecker) runChecks(ctx context.Context, checks fleet.HealthChecks) string {
	for _, name := range slices.Sorted(maps.Keys(checks.Commands)) {
		c.log.Info("running health check " + name)
		run := func() error { return host.RunCommand(ctx, checks.Commands[name], checks.Timeout) }
		if err := c.resets.retry(ctx, run); err != nil {
			repair := "repair the node and reboot it"
			if c.health.currentPolicy().Interval > 0 {
				repair = "repair the node"
			}
			return fmt.Sprintf("health check %s fails: %v; %s, or let it pass: samara node set %s --check %s=true",
				name, err, repair, c.manifest.Node, name)
		}
	}
	return ""
}
