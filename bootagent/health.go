package bootagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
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
)

const (
	linkTimeout      = time.Minute     // that network ports have to get a link
	hardwareInterval = 5 * time.Second // between looks at hardware that is missing: a link may still come
)

// health is what the node found out about its machine.
type health struct {
	changed chan fleet.HealthChecks // has the new ones after the configuration of a quarantined node changed
	wake    chan struct{}           // has a value after the faults, the disks, the baseline or the policy changed

	// These belong to checkHealth, and then to keepHealth.
	checks       fleet.HealthChecks
	checked      time.Time // when they last ended
	checkFailure string    // why they fail; "" if they pass, or if missing hardware still has time
	repeated     bool      // they were to be repeated when they last ended, or since
	lackedDisks  bool      // they have not run, since the disks were not as declared
	missingSince time.Time // when hardware was first missing; zero if none is

	burnInFailure string // as checkFailure
	mismatch      string // the failure of the baseline that the last verdict has seen

	devices string // deviceStamp at the last count; belongs to keepFiles

	mu     sync.Mutex
	status fleet.HealthReport
	faults []fleet.Fault
	policy fleet.HealthPolicy

	baseline baselineState
}

func (h *health) report() fleet.HealthReport {
	status, _ := h.snapshot()
	return status
}

func (h *health) faultList() []fleet.Fault {
	_, faults := h.snapshot()
	return faults
}

// snapshot returns a status and the faults that belong to it.
func (h *health) snapshot() (fleet.HealthReport, []fleet.Fault) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.status, h.faults
}

// setFaults records the result of a comparison, and reports whether that changed something.
func (h *health) setFaults(faults []fleet.Fault) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.status.Compared && slices.Equal(h.faults, faults) {
		return false
	}
	h.status.Compared, h.faults = true, faults
	retry.Wake(h.wake)
	return true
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

// updateHealth changes the status, and triggers a report if it differs.
func (a *agent) updateHealth(change func(*fleet.HealthReport)) {
	a.health.mu.Lock()
	defer a.health.mu.Unlock()
	before := a.health.status
	if change(&a.health.status); a.health.status != before {
		a.timeline.notify()
	}
}

// checkHealth returns once the node passes its health checks and has compared its machine. While it fails them, it is
// quarantined. Unless the policy repeats them, the site's commands run again only after the configuration of the checks
// has changed: a test of GPUs takes minutes, and its result does not change without a repair.
func (a *agent) checkHealth(ctx context.Context) (string, error) {
	h := &a.health
	a.goroutines.Go(func() {
		a.awaitDevices(ctx)
		a.awaitInventory(ctx)
		a.awaitParts(ctx)
		a.compareMachine(ctx, settleTime)
	})
	a.goroutines.Go(func() { a.awaitBaseline(ctx) })
	h.checks = a.manifest.Checks
	a.verifyDisks(ctx, linkTimeout)
	a.check(ctx)
	for healthy := false; ctx.Err() == nil; a.awaitHealthChange(ctx) {
		compared := h.report().Compared
		if !healthy {
			waits := !h.missingSince.IsZero() || h.currentPolicy().Quarantine && !compared || h.awaitsBaseline()
			if a.publishVerdict(a.verdict()) != "" || waits {
				continue
			}
			h.burnInFailure = a.burnIn(ctx)
			if a.publishVerdict(a.verdict()) != "" || ctx.Err() != nil {
				continue
			}
			if err := a.writeHealthyFile(); err != nil {
				return "", err
			}
			healthy = true
			h.settleBaseline()
		}
		if compared {
			return strings.Join(slices.Sorted(maps.Keys(h.checks.Commands)), " "), nil
		}
	}
	return "", context.Cause(ctx)
}

// keepHealth quarantines a node that was ready while it has a reason to, until ctx ends. The node is drained then, but
// does not reboot.
func (a *agent) keepHealth(ctx context.Context) {
	var jobs background
	defer jobs.stop()
	for drain := ""; ctx.Err() == nil; a.awaitHealthChange(ctx) {
		failure, was := a.verdict(), a.drain.quarantined.Load()
		command := a.health.currentPolicy().Drain
		if failure != "" && !was && a.isStopping(ctx) {
			continue
		}
		var err error
		switch a.drain.quarantined.Store(failure != ""); {
		case failure != "" && (!was || command != drain):
			err, drain = os.Remove(a.healthyFile), command
			jobs.replace(ctx, func(ctx context.Context) { a.runDrain(ctx, command) })
		case failure == "" && was:
			a.log.Info("this node has left its quarantine")
			err = a.writeHealthyFile()
			jobs.replace(ctx, a.undrainNode)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			a.log.Error("cannot change the file that lets services take jobs", "err", err)
		}
		a.publishVerdict(failure)
	}
}

// awaitHealthChange returns when the verdict may have changed, or ctx ends. It runs the health checks if they are due.
func (a *agent) awaitHealthChange(ctx context.Context) {
	h := &a.health
	var due <-chan time.Time
	if !h.missingSince.IsZero() {
		due = time.After(hardwareInterval - time.Since(h.checked))
	} else if interval := h.currentPolicy().Interval; interval > 0 {
		due, h.repeated = time.After(interval-time.Since(h.checked)), true
	} else if h.repeated && h.checkFailure != "" { // a last run, or the quarantine would outlast a repair
		due = time.After(0)
	}
	select {
	case <-h.wake:
		if !h.lackedDisks || a.diskVerdict() != "" {
			return
		}
	case <-ctx.Done():
		return
	case <-due:
	case checks := <-h.changed:
		if checks.ID() == h.checks.ID() { // a controller sent them twice
			return
		}
		h.checks, h.missingSince = checks, time.Time{}
		a.updateHealth(func(s *fleet.HealthReport) { s.Checks = checks.ID() }) // or controllers send them again
	}
	host.AtNormalPriority(func() { a.check(ctx) })
}

// check runs the health checks once: the site's commands if no hardware is missing and the disks are as declared.
func (a *agent) check(ctx context.Context) {
	h := &a.health
	disks := a.diskVerdict()
	h.lackedDisks = disks != ""
	switch missing := a.countHardware().missing(h.checks.Hardware); {
	case h.lackedDisks:
		h.missingSince, h.checkFailure = time.Time{}, disks
	case missing == "":
		h.missingSince, h.checkFailure = time.Time{}, a.runChecks(ctx, h.checks)
	case h.missingSince.IsZero():
		h.missingSince = time.Now()
	case time.Since(h.missingSince) > linkTimeout:
		h.checkFailure = fmt.Sprintf("the machine has %s; repair it, or correct what it must have; "+
			"samara node hardware %s", missing, a.manifest.Node)
	}
	h.checked, h.repeated = time.Now(), h.currentPolicy().Interval > 0
}

// verdict returns why the node must be quarantined, or "".
func (a *agent) verdict() string {
	h := &a.health
	h.mismatch = h.baselineFailure()
	return cmp.Or(a.diskVerdict(), h.checkFailure, h.burnInFailure, a.faultVerdict(), h.mismatch)
}

// faultVerdict returns why the node must be quarantined for its faults, or "".
func (a *agent) faultVerdict() string {
	faults := a.health.faultList()
	if len(faults) == 0 || !a.health.currentPolicy().Quarantine {
		return ""
	}
	more := ""
	if len(faults) > 1 {
		more = fmt.Sprintf(" (and %d more)", len(faults)-1)
	}
	return fmt.Sprintf("%s%s; repair it, or let the node take jobs: samara node set %s --on-fault report",
		faults[0], more, a.manifest.Node)
}

// publishVerdict puts a verdict into the node's reports, and returns it. Controllers take the ID of checks without a
// failure for checks that have passed, so it publishes nothing while missing hardware still has time.
func (a *agent) publishVerdict(failure string) string {
	if failure == "" && !a.health.missingSince.IsZero() && a.health.report().Failure == "" {
		return ""
	}
	if failure != "" && clip(failure) != a.health.report().Failure {
		a.log.Error("this node is quarantined: " + failure)
	}
	id, mismatch := a.health.checks.ID(), failure != "" && failure == a.health.mismatch
	a.updateHealth(func(s *fleet.HealthReport) { s.Failure, s.Mismatch, s.Checks = clip(failure), mismatch, id })
	return failure
}

// writeHealthyFile starts the services that take jobs, which wait for the file.
func (a *agent) writeHealthyFile() error {
	err := os.MkdirAll(filepath.Dir(a.healthyFile), 0o755)
	if err == nil {
		err = os.WriteFile(a.healthyFile, nil, 0o644)
	}
	return err
}

// runChecks runs the site's commands. It returns which one fails, and why, or "".
func (a *agent) runChecks(ctx context.Context, checks fleet.HealthChecks) string {
	for _, name := range slices.Sorted(maps.Keys(checks.Commands)) {
		a.log.Info("running health check " + name)
		run := func() error { return host.RunCommand(ctx, checks.Commands[name], checks.Timeout) }
		if err := a.resets.retry(ctx, run); err != nil {
			repair := "repair the node and reboot it"
			if a.health.currentPolicy().Interval > 0 {
				repair = "repair the node"
			}
			return fmt.Sprintf("health check %s fails: %v; %s, or let it pass: samara node set %s --check %s=true",
				name, err, repair, a.manifest.Node, name)
		}
	}
	return ""
}
