package bootagent

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/bootagent/kmsg"
	"github.com/samara-hpc/samara/bootagent/stage1"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/reportloop"
	"github.com/samara-hpc/samara/seeder"
)

// A timeline records the phases that this boot has reached, and why the current step fails. Its methods may be called from
// any goroutine.
type timeline struct {
	reportloop.Loop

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
	return &timeline{Loop: reportloop.New()}
}

// reach records that the boot reached a phase now, and clears the failure. It replaces an earlier record of the phase.
func (t *timeline) reach(phase fleet.Phase, detail string) { t.reachAt(phase, time.Now(), detail) }

func (t *timeline) reachAt(phase fleet.Phase, at time.Time, detail string) {
	t.mu.Lock()
	t.phases = slices.DeleteFunc(t.phases, func(r reachedPhase) bool { return r.phase == phase })
	t.phases = append(t.phases, reachedPhase{phase, at, clip(detail)})
	t.failure = ""
	t.mu.Unlock()
	t.Notify()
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
		t.Notify()
	}
	return changed
}

func (t *timeline) addTo(r *fleet.Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r.Failure, r.Phases = t.failure, []fleet.PhaseReport{}
	for _, p := range t.phases {
		r.Phases = append(r.Phases, fleet.PhaseReport{Phase: p.phase, Age: time.Since(p.at), Detail: p.detail})
	}
}

// clip shortens text to the limit of a report, and removes control characters.
func clip(text string) string { return kmsg.Clip(text, fleet.MaxReportText) }

// reportBackoff is the delay before a report that no controller received is sent again.
var reportBackoff = retry.Backoff{Base: time.Second, Max: 30 * time.Second}

// runReporter sends reports until ctx ends: unauthenticated ones of failures until the node has enrolled.
func (a *agent) runReporter(ctx context.Context) {
	if !a.reportBeforeEnrollment(ctx) {
		return
	}
	failures, refused := 0, false
	a.timeline.Run(ctx, func() (time.Duration, bool) {
		wait, err := a.sendReport(ctx)
		switch {
		case ctx.Err() != nil:
		case err != nil:
			// A refusal has advice, which must reach the log also after other failures.
			if gone := errors.Is(err, fleet.ErrNotFound) || errors.Is(err, fleet.ErrStaleBoot); gone && !refused {
				a.log.Warn("controllers refuse the reports of this boot, retrying", "err", err)
				refused = true
			} else if failures == 0 {
				a.log.Warn("cannot send reports to any controller, retrying", "err", err)
			}
			if errors.Is(err, fleet.ErrNotTrusted) { // the certificate has expired early if a controller's clock was set
				retry.Wake(a.session.renewNow)
			}
			wait = reportBackoff.Delay(failures)
			if a.resets.mayBlock(time.Now()) {
				wait = min(wait, blockedRetry)
			}
			failures++
		case failures > 0:
			a.log.Info("controllers receive reports again")
			failures, refused = 0, false
		}
		return wait, err == nil
	})
}

// sendReport sends a report, applies the answer, and returns when to send the next.
func (a *agent) sendReport(ctx context.Context) (time.Duration, error) {
	report := a.report()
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
			a.reboots.byFirmware(ctx)
		} else {
			a.rebootNode(ctx, response.Method)
		}
		a.reboots.requested.Store(false)
		return reportloop.MinInterval, nil
	}
	a.apply(ctx, report, response)
	return reportloop.Wait(response.Interval), nil
}

// postReport returns the response to a report. It is that of a lagging controller only if no other one answers.
func (a *agent) postReport(ctx context.Context, report fleet.Report) (fleet.ReportResponse, error) {
	for attempt := 1; ; attempt++ {
		var response fleet.ReportResponse
		err := call(ctx, a.session.client, fleet.AgentReportPath, report, &response)
		if err != nil {
			return response, err
		}
		isFinal := !response.Stale || attempt > len(a.session.client.Addresses())/2 // a majority has each change
		if isFinal {
			a.parts.offer(ctx, response.WantParts) // before another controller becomes the first
		}
		if !isFinal || response.CutOff {
			a.session.client.Rotate()
		}
		if isFinal {
			return response, nil
		}
	}
}

// addKernelState adds the uptime, and the ports that users may bind.
func addKernelState(r *fleet.Report) {
	r.Uptime, _ = uptime() // without it, controllers order reports by their arrival
	r.UserPorts = firstUserPort("/proc/sys/net/ipv4/ip_unprivileged_port_start")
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
	tick := time.NewTicker(reportloop.MaxInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-a.enrolled:
			return true
		case <-a.timeline.Changed:
		case <-tick.C:
		}
		var r fleet.Report
		a.timeline.addTo(&r)
		if r.Failure != "" {
			stage1.ReportFailureFrom(ctx, *a.session.source.Load(), a.cmdline, r.Failure)
		}
	}
}
