package scheduler

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	accessInterval = 30 * time.Minute // between checks that succeed, each of which slurmctld logs
	accessRetry    = 30 * time.Second
)

// A SlurmAccess checks whether this controller could drain nodes in Slurm, before it becomes the leader and has to.
// That slurmctld does not answer is no failure of this controller, and is left to the leader to report.
type SlurmAccess struct {
	State func() fleet.State

	failure atomic.Pointer[string]
	used    memo.Last[fleet.Revision, bool]
}

func (a *SlurmAccess) isUsed() bool {
	state := a.State()
	return a.used.Get(state.LastChange(), func() bool { return IsUsed(state, fleet.SchedulerSlurm) })
}

// TokenEnd returns when this controller's SLURM_JWT expires, or the zero time if it has none or needs none.
func (a *SlurmAccess) TokenEnd() time.Time {
	if end := identity.JWTExpiry(os.Getenv("SLURM_JWT")); !end.IsZero() && a.isUsed() {
		return end
	}
	return time.Time{}
}

// Failure returns why the last check has failed, "" if it has not, and nil before the first result. It may be called at
// any time.
func (a *SlurmAccess) Failure() *string { return a.failure.Load() }

// Run makes the checks while any node has Slurm as its scheduler, until ctx ends.
func (a *SlurmAccess) Run(ctx context.Context) error {
	var due time.Time
	for retry.Sleep(ctx, time.Second) == nil {
		switch {
		case !a.isUsed():
			a.failure.Store(new(""))
			due = time.Time{}
		case time.Now().After(due):
			due = time.Now().Add(a.check(ctx))
		}
	}
	return nil
}

// check makes one check, and returns the time until the next.
func (a *SlurmAccess) check(ctx context.Context) time.Duration {
	switch err := new(Slurm).checkAdmin(ctx); {
	case err == nil:
		a.failure.Store(new(""))
		return accessInterval
	case !errors.Is(err, errNoAnswer):
		a.failure.Store(new(phrase.Shorten(phrase.OneLine(err.Error()), maxFailure, "…")))
	}
	return accessRetry
}
