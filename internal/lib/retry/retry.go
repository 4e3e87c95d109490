// Package retry provides exponential backoff with jitter, sleeps that end with a context, and a signal that wakes a
// background loop. A retry loop reads:
//
//	backoff := retry.Backoff{Base: time.Second, Max: 30 * time.Second}
//	for failures := 0; ; failures++ {
//		err := attempt()
//		if err == nil {
//			return nil
//		}
//		if stopped := backoff.Sleep(ctx, failures); stopped != nil {
//			return fmt.Errorf("%w (last attempt: %w)", stopped, err)
//		}
//	}
//
// It uses the clock of package time only: tests run such loops in virtual time, with testing/synctest.
package retry

import (
	"context"
	"math/rand/v2"
	"time"
)

// A Backoff is the delay between attempts: Base after the first failure, doubled after each further one, at most Max.
type Backoff struct {
	Base, Max time.Duration
}

// Delay returns the time to wait before the next attempt; failures is 0 when the first attempt has failed. It is random in the upper half of
// the nominal delay, so that machines that failed together do not retry together.
func (b Backoff) Delay(failures int) time.Duration {
	d := b.Max
	if b.Base<<failures>>failures == b.Base { // otherwise the shift overflows
		d = min(b.Base<<failures, b.Max)
	}
	return d/2 + rand.N(d/2+1)
}

// Sleep waits for b.Delay(failures). It returns early with the cause if ctx ends.
func (b Backoff) Sleep(ctx context.Context, failures int) error {
	return Sleep(ctx, b.Delay(failures))
}

// Jitter returns d, more or less by a quarter, so that periodic work of many machines spreads out.
func Jitter(d time.Duration) time.Duration { return d*3/4 + rand.N(d/2+1) }

// Sleep waits for d. It returns early with the cause if ctx ends, and at once if it has ended.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
	return context.Cause(ctx)
}

// Wake makes the loop that receives from c run once more. It never blocks: c has a buffer of one, so calls that come
// before the loop has received count as one.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
