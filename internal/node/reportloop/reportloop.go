// Package reportloop decides when an agent sends its reports: at the interval that the last answer gave, and soon after
// a change. During a download a report is also the announce of BitTorrent (BEP 3), whose answer lists peers.
package reportloop

import (
	"context"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// Limits of the interval between reports.
const (
	MinInterval = 250 * time.Millisecond
	MaxInterval = 30 * time.Second
	Delay       = 300 * time.Millisecond // after a change, so that one report has several
)

// A Loop sends reports. Its methods are safe for concurrent use, but only one goroutine may call Run.
type Loop struct {
	Changed chan struct{} // has a value after something changed
	Urgent  chan struct{} // has a value when the next report must not wait for Delay
}

// New returns a Loop without a pending change.
func New() Loop { return Loop{Changed: make(chan struct{}, 1), Urgent: make(chan struct{}, 1)} }

// Notify triggers a report.
func (l Loop) Notify() { retry.Wake(l.Changed) }

// NotifyNow triggers a report that does not wait for more changes.
func (l Loop) NotifyNow() {
	l.Notify()
	retry.Wake(l.Urgent)
}

// Gather waits Delay for more changes, unless a report is urgent or ctx ends.
func (l Loop) Gather(ctx context.Context) {
	select {
	case <-l.Urgent:
	case <-ctx.Done():
	case <-time.After(Delay):
	}
	select {
	case <-l.Changed: // the report that follows has these changes
	default:
	}
}

// Run calls send until ctx ends. send returns how long to wait for the next report, and whether a controller has
// received this one. If none has, the wait is a backoff, which changes do not shorten.
func (l Loop) Run(ctx context.Context, send func() (wait time.Duration, received bool)) {
	l.Gather(ctx) // the download is about to start, and only a report that names it is answered with peers
	for ctx.Err() == nil {
		wait, received := send()
		changed := l.Changed
		if !received {
			changed = nil
		}
		timeout, cancel := context.WithTimeout(ctx, wait)
		select {
		case <-timeout.Done():
		case <-changed:
			l.Gather(timeout)
		}
		cancel()
	}
}

// Wait returns how long to wait after an answer with an interval, which is 0 if the answer has none.
func Wait(interval time.Duration) time.Duration {
	if interval <= 0 {
		interval = MaxInterval
	}
	return min(retry.Jitter(max(interval, MinInterval)), fleet.MaxReportGap)
}
