package bootagent

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/bootagent/kmsg"
	"github.com/samara-hpc/samara/bootagent/stage1"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/seeder/origin"
)

// A timeline records the phases that this boot has reached, and why the current step fails. Its methods may be called from
// any goroutine.
type timeline struct {
	changed chan struct{} // has a value after something changed
	urgent  chan struct{} // has a value when the next report must not wait for reportDelay

	mu      sync.Mutex
	phases  []reachedPhase
	failure string
}

type reachedPhase struct {
	phase  fleet.Phase
	at     time.Time
	detail string
}

func newTimeline() *timeline {
	return &timeline{changed: make(chan struct{}, 1), urgent: make(chan struct{}, 1)}
}

// reach records that the boot reached a phase now, and clears the failure. It replaces an earlier record of the phase.
func (t *timeline) reach(phase fleet.Phase, detail string) { t.reachAt(phase, time.Now(), detail) }

func (t *timeline) reachAt(phase fleet.Phase, at time.Time, detail string) {
	t.mu.Lock()
	t.phases = slices.DeleteFunc(t.phases, func(r reachedPhase) bool { return r.phase == phase })
	t.phases = append(t.phases, reachedPhase{phase, at, clip(detail)})
	t.failure = ""
	t.mu.Unlock()
	t.notify()
}

// stepDone clears the failure, and records the step's phase if it has one.
func (t *timeline) stepDone(phase fleet.Phase, detail string) {
	if phase == "" {
		t.setFailure("")
	} else {
		t.reach(phase, detail)
	}
}

func (t *timeline) hasReached(phase fleet.Phase) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.phases, func(r reachedPhase) bool { return r.phase == phase })
}

// setFailure records why the current step fails, "" if it does not, and reports whether that changed.
func (t *timeline) setFailure(reason string) bool {
	reason = clip(reason)
	t.mu.Lock()
	changed := t.failure != reason
	t.failure = reason
	t.mu.Unlock()
	if changed {
		t.notify()
	}
	return changed
}

// notify triggers a report.
func (t *timeline) notify() {
	retry.Wake(t.changed)
}

// notifyNow triggers a report that does not wait for more changes.
func (t *timeline) notifyNow() {
	t.notify()
	retry.Wake(t.urgent)
}

// gather waits reportDelay for more changes, unless a report is urgent or ctx ends.
func (t *timeline) gather(ctx context.Context) {
	select {
	case <-t.urgent:
	case <-ctx.Done():
	case <-time.After(reportDelay):
	}
	select {
	case <-t.changed: // the report that follows has these changes
	default:
	}
}

// report returns the report of a boot.
func (t *timeline) report(bootID string, swarm fleet.SwarmReport) fleet.Report {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := fleet.Report{BootID: bootID, Failure: t.failure, Swarm: swarm, Phases: []fleet.PhaseReport{}}
	for _, p := range t.phases {
		r.Phases = append(r.Phases, fleet.PhaseReport{Phase: p.phase, Age: time.Since(p.at), Detail: p.detail})
	}
	return r
}

// clip shortens text to the limit of a report, and removes control characters.
func clip(text string) string { return kmsg.Clip(text, fleet.MaxReportText) }

// Limits of the interval between reports. Each response has the interval. During the download a report is also the announce of
// BitTorrent (BEP 3), whose response lists peers.
const (
	minReportInterval = 500 * time.Millisecond
	maxReportInterval = 30 * time.Second
	reportDelay       = 300 * time.Millisecond // after a change, so that one report has several
)

// runReporter sends reports until ctx ends: unauthenticated ones of failures until the node has enrolled.
func (a *agent) runReporter(ctx context.Context) {
	if !a.reportBeforeEnrollment(ctx) {
		return
	}
	a.timeline.gather(ctx) // the download is about to start, and only a report that names it is answered with peers
	for failures, refused := 0, false; ctx.Err() == nil; {
		wait, err := a.sendReport(ctx)
		changed := a.timeline.changed
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			// A refusal has advice, which must reach the log also after other failures.
			if gone := errors.Is(err, fleet.ErrNotFound) || errors.Is(err, fleet.ErrStaleBoot); gone && !refused {
				a.log.Warn("controllers refuse the reports of this boot, retrying", "err", err)
				refused = true
			} else if failures == 0 {
				a.log.Warn("cannot send reports to any controller, retrying", "err", err)
			}
			if errors.Is(err, fleet.ErrNotTrusted) { // the certificate has expired early if a controller's clock was set
				retry.Wake(a.renewNow)
			}
			wait = reportBackoff.Delay(failures)
			if a.resets.mayBlock(time.Now()) {
				wait = min(wait, blockedRetry)
			}
			failures++
			changed = nil // changes do not shorten the backoff
		case failures > 0:
			a.log.Info("controllers receive reports again")
			failures, refused = 0, false
		}
		timeout, cancel := context.WithTimeout(ctx, wait)
		select {
		case <-timeout.Done():
		case <-changed:
			a.timeline.gather(timeout)
		}
		cancel()
	}
}

// sendReport sends a report, applies the answer, and returns when to send the next.
func (a *agent) sendReport(ctx context.Context) (time.Duration, error) {
	report := a.report()
	a.inventory.addTo(&report)
	response, err := a.postReport(ctx, report)
	if err != nil {
		return 0, err
	}
	if err := a.crash.removeRecords(); err != nil {
		a.log.Warn("cannot remove the records of a crash", "err", err)
	}
	flashed := report.Health.Flash.Running
	if report.Rebooting && (flashed || response.Method != fleet.MethodPower) { // The BMC carries out that method.
		if flashed {
			a.rebootByFirmware(ctx)
		} else {
			a.rebootNode(ctx, response.Method)
		}
		a.rebooting.Store(false)
		return minReportInterval, nil
	}
	if response.WantInventory && report.Inventory == nil && a.inventory.want() {
		a.timeline.notify()
	}
	a.health.setBaseline(response, report.Health.Parts != "")
	a.applyResponse(ctx, response)
	interval := response.Interval
	if interval <= 0 {
		interval = maxReportInterval
	}
	return min(retry.Jitter(max(interval, minReportInterval)), fleet.MaxReportGap), nil
}

// postReport returns the response to a report. It is that of a lagging controller only if no other one answers.
func (a *agent) postReport(ctx context.Context, report fleet.Report) (fleet.ReportResponse, error) {
	for attempt := 1; ; attempt++ {
		var response fleet.ReportResponse
		err := call(ctx, a.client, fleet.AgentReportPath, report, &response)
		if err != nil {
			return response, err
		}
		isFinal := !response.Stale || attempt > len(a.client.Addresses())/2 // a majority has each change
		if isFinal {
			a.offerParts(ctx, response.WantParts) // before another controller becomes the first
		}
		if !isFinal || response.CutOff {
			a.client.Rotate()
		}
		if isFinal {
			return response, nil
		}
	}
}

// report returns what a controller is to know of this node now.
func (a *agent) report() fleet.Report {
	swarm := fleet.SwarmReport{}
	if p, ok := a.image.progress(); ok {
		swarm = swarmReport(a.manifest.Root.Digest, p)
	}
	if seederClient, _ := a.image.current(); seederClient != nil {
		swarm.BannedPeers = seederClient.BannedPeers()
	}
	swarm.Processed, swarm.MaxRequest = a.image.processed(), origin.MaxLongBlock
	paused := a.seeding.paused()
	swarm.Allowlist, swarm.Paused, swarm.Ended = a.allowlist.Load().ID, paused.reason, paused.ended
	if a.seeding.canSendAgent() && !a.rebooting.Load() {
		swarm.Agent = a.program.digest
	}
	report := a.timeline.report(a.manifest.BootID, swarm)
	report.Image = fleet.ImageRef{Name: a.manifest.Image, Version: a.manifest.Version}
	report.Uptime, _ = uptime() // without it, controllers order reports by their arrival
	report.AnswersProbes, report.RebootsItself = a.answersProbes.Load(), a.rebootsItself.Load()
	report.UserPorts = firstUserPort("/proc/sys/net/ipv4/ip_unprivileged_port_start")
	report.Files, report.Draining, report.Rebooting = a.files.report(), a.drain.running.Load(), a.rebooting.Load()
	report.Prefetch = a.prefetch.report(a.seeding.pausedBySettings(), time.Now())
	report.Health, report.Faults = a.health.snapshot() // last, so that they are not older than the phases and files
	report.Health.Withdrawal = cmp.Or(report.Health.Withdrawal, fleet.WithdrawalPossible)
	report.Health.PoweringOff = a.powersOff.Load()
	report.Wipe, report.BMC = a.wiping.report(), a.bmc.report()
	report.Crash, report.Config, report.Disks = a.crash.text, a.cmdline.Config, a.disks.status()
	if a.ownsMachine {
		sys := os.DirFS("/sys")
		report.BootMode, report.SecureBoot = bootMode(sys), a.secureBoot.state(sys)
	}
	return report
}

// applyResponse does what a controller has answered to a report.
func (a *agent) applyResponse(ctx context.Context, r fleet.ReportResponse) {
	if r.Allowlist != nil {
		a.allowlist.Store(r.Allowlist)
	}
	a.seeding.set(r.Seeding, r.SeedAfterBoot)
	if r.Checks != nil {
		select {
		case a.health.changed <- *r.Checks:
		default:
		}
	}
	if r.Undrain != nil {
		a.drain.undrain.Store(r.Undrain)
	}
	if r.Health != (fleet.HealthPolicy{}) {
		a.drain.undrain.Store(&r.Health.Undrain)
	}
	a.health.setPolicy(r.Health)
	if r.Renew {
		retry.Wake(a.renewNow)
	}
	// A withdrawal begins before the drain of a rollout changes, and ends after it, so undrain cannot run in between.
	if r.Withdrawal != nil {
		a.followWithdrawal(ctx, r.Withdrawal)
	}
	if a.timeline.hasReached(fleet.PhaseSwitched) {
		a.files.order(r)
		a.drainNode(ctx, r.Drain)
	}
	if r.Flash != nil && !r.Stale { // A controller that lags may not know that the rollout was aborted.
		a.startFlash(ctx, *r.Flash)
	}
	if r.Withdrawal == nil && !r.Stale { // A controller that lags may not know of it.
		a.followWithdrawal(ctx, nil)
	}
	if r.Prefetch != nil || !r.Stale { // a controller that lags may not know of the order
		a.prefetch.order(r.Prefetch)
	}
	if _, download := a.image.current(); download != nil {
		download.SetPeers(r.Peers, r.Origin)
	}
}

// firstUserPort returns fleet.Report.UserPorts from the kernel's setting, which the image may have changed.
func firstUserPort(setting string) int {
	text, err := readLimited(setting, 16)
	first, notNumber := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || notNumber != nil || first >= fleet.FirstUserPort {
		return 0
	}
	return max(first, 1)
}

func swarmReport(blob fleet.Digest, p seeder.Progress) fleet.SwarmReport {
	return fleet.SwarmReport{Blob: blob, Have: p.Have, Complete: p.Complete, FromOrigin: p.FromOrigin, FromPeers: p.FromPeers,
		FromHTTPS: p.FromHTTPS, Uploaded: p.Uploaded, Peers: p.Peers}
}

// reportBeforeEnrollment sends the boot's failures to the controller that wrote the boot script, over plain HTTP, until the node
// has a certificate for reports. It returns false if ctx ends before.
func (a *agent) reportBeforeEnrollment(ctx context.Context) bool {
	tick := time.NewTicker(maxReportInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-a.enrolled:
			return true
		case <-a.timeline.changed:
		case <-tick.C:
		}
		if failure := a.timeline.report("", fleet.SwarmReport{}).Failure; failure != "" {
			stage1.ReportFailureFrom(ctx, *a.source.Load(), a.cmdline, failure)
		}
	}
}
