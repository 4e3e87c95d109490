package bmc

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// ErrBusy means that a BMC rejects a request for now.
var ErrBusy = errors.New("the BMC is busy")

// BusyBackoff paces the requests to a BMC that is busy.
var BusyBackoff = retry.Backoff{Base: time.Second, Max: 10 * time.Second}

// RetryWhileBusy repeats a request until the BMC has time for it.
func RetryWhileBusy[T any](ctx context.Context, request func() (T, error)) (T, error) {
	for failures := 0; ; failures++ {
		answer, err := request()
		if !errors.Is(err, ErrBusy) || BusyBackoff.Sleep(ctx, failures) != nil {
			return answer, err
		}
	}
}

// Expired reports whether the deadline of ctx has passed, even if its timer has not fired yet.
func Expired(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && !time.Now().Before(deadline)
}

// InspectTimeout limits a check of one BMC, or a reading of its sensors. Both take dozens of slow requests.
const InspectTimeout = time.Minute

// Locks has a lock for each BMC. The zero value is ready for concurrent use.
type Locks struct{ byAddress sync.Map }

// Of returns the lock of the BMC at an address. Machines without an address share no lock.
func (l *Locks) Of(address netip.Addr) *semaphore.Weighted {
	if !address.IsValid() {
		return semaphore.NewWeighted(1)
	}
	lock, _ := l.byAddress.LoadOrStore(address, semaphore.NewWeighted(1))
	return lock.(*semaphore.Weighted)
}

// PollInterval is the time between two requests for the state of a machine that was switched.
const PollInterval = 2 * time.Second
