package bootagent

import (
	"context"
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	baselineTimeout = 3 * time.Minute // A boot waits this long for a verdict on its own parts.
	baselineRetry   = 4 * time.Second // Meanwhile it reports at this interval.
)

// A baselineState is what controllers have said about the machine's firmware and BIOS settings. health.mu guards it.
type baselineState struct {
	failure string
	settled bool // the boot no longer waits; until then, failure may be about the firmware of the boot before
}

// applyBaseline records the verdict in a response.
func (h *health) applyBaseline(_ context.Context, r response) {
	h.mu.Lock()
	defer h.mu.Unlock()
	was := h.baseline
	now := baselineState{settled: was.settled}
	if r.Health.Baseline {
		now.failure = r.Baseline.Failure
		now.settled = was.settled || r.report.Health.Parts != "" && !r.Baseline.Provisional
	}
	endsQuarantine := was.settled && was.failure != "" && now.failure == ""
	if now != was && (!r.Stale || !endsQuarantine) { // a controller that lags may not know of the baseline
		h.baseline = now
		retry.Wake(h.wake)
	}
}

// settleBaseline ends the wait of the boot. From then on, the last verdict counts even if it is provisional.
func (h *health) settleBaseline() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.baseline.settled = true
	retry.Wake(h.wake)
}

// awaitsBaseline reports whether the boot must still wait for a verdict.
func (h *health) awaitsBaseline() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.policy.Baseline && !h.baseline.settled
}

// baselineFailure returns why the node must be quarantined for its baseline, or "".
func (h *health) baselineFailure() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.baseline.settled {
		return ""
	}
	return h.baseline.failure
}

// awaitBaseline triggers reports while the boot waits for a verdict, and ends the wait after baselineTimeout.
func (h *health) awaitBaseline(ctx context.Context) {
	for began := time.Now(); time.Since(began) < baselineTimeout; {
		if retry.Sleep(ctx, baselineRetry) != nil {
			return
		}
		if h.awaitsBaseline() {
			h.timeline.Notify()
		}
	}
	h.settleBaseline()
}
