package bootagent

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// The image's network service brings ports up, and resets the boot port to put it into a bond or to set its MTU. A
// switch with spanning tree or LACP then drops their frames for a while, although they have a carrier.

const (
	// blockedRetry is the delay between attempts while a port may not forward yet.
	blockedRetry = 2 * time.Second
	// maxBlocked limits those attempts if a port is reset again and again.
	maxBlocked = 3 * bootnet.ForwardDelay
)

// linkResets knows when a port was last reset. Its zero value knows of no reset, and it is safe for concurrent use.
type linkResets struct {
	log  *slog.Logger
	last atomic.Pointer[time.Time]
}

// record notes that a port was reset now.
func (r *linkResets) record() {
	now := time.Now()
	r.last.Store(&now)
}

// mayBlock reports whether a switch may have dropped the frames of a port at any time since t.
func (r *linkResets) mayBlock(t time.Time) bool {
	last := r.last.Load()
	return last != nil && t.Before(last.Add(bootnet.ForwardDelay))
}

// retry calls do until it succeeds, or fails although all ports have had the time to forward.
func (r *linkResets) retry(ctx context.Context, do func() error) error {
	for first := time.Now(); ; {
		began := time.Now()
		err := do()
		if err == nil || !r.mayBlock(began) || began.Sub(first) > maxBlocked || retry.Sleep(ctx, blockedRetry) != nil {
			return err
		}
	}
}

// watch records resets until ctx ends.
func (r *linkResets) watch(ctx context.Context) {
	if err := bootnet.WatchResets(ctx, r.record); err != nil {
		r.log.Warn("health checks will not wait for ports that were just brought up", "err", err)
	}
}
