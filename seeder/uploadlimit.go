package seeder

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// quantum is the most that a peer is sent before another one's turn, in bytes, unless one block is longer.
const quantum = 128 << 10

// uploadBurst is the burst of the upload limit, in bytes.
const uploadBurst = 2 * quantum

// An uploadScheduler shares a limited upload by round-robin: first between blobs, then between the peers of each,
// however many there are. Without a limit nobody waits. Its methods are safe for concurrent use.
type uploadScheduler struct {
	limiter *rate.Limiter
	limited chan struct{} // signalled when the limit has changed
	queued  chan struct{} // signalled when a request is queued
	free    chan struct{} // closed; returned without a limit

	mu    sync.Mutex
	blobs []*blobQueue // with waiting requests, the next one first
}

// A blobQueue holds the waiting requests of one blob. It is guarded by uploadScheduler.mu.
type blobQueue struct {
	waiting []*sendRequest // the next one first; one for each peer at most
}

// A sendRequest is a peer that waits to be sent length bytes.
type sendRequest struct {
	length  int
	granted chan struct{} // closed when the bytes may be sent
	closed  <-chan struct{}
}

func newUploadScheduler(bytesPerSecond int64) *uploadScheduler {
	t := &uploadScheduler{limiter: rate.NewLimiter(limitOf(bytesPerSecond), uploadBurst), limited: make(chan struct{}, 1),
		queued: make(chan struct{}, 1), free: make(chan struct{})}
	close(t.free)
	return t
}

// setLimit changes the limit in bytes per second; 0 means none.
func (t *uploadScheduler) setLimit(bytesPerSecond int64) {
	t.limiter.SetLimit(limitOf(bytesPerSecond))
	retry.Wake(t.limited)
}

// limit returns the limit in bytes per second; 0 means none.
func (t *uploadScheduler) limit() int64 {
	if l := t.limiter.Limit(); l != rate.Inf {
		return int64(l)
	}
	return 0
}

// request asks to send length bytes, at most maxRequest. The returned channel is closed when they may be sent.
// A request whose gone is closed is dropped.
func (t *uploadScheduler) request(l *blobQueue, length int, gone <-chan struct{}) <-chan struct{} {
	if t.limiter.Limit() == rate.Inf {
		return t.free
	}
	r := &sendRequest{length: length, granted: make(chan struct{}), closed: gone}
	t.mu.Lock()
	if l.waiting = append(l.waiting, r); len(l.waiting) == 1 {
		t.blobs = append(t.blobs, l)
	}
	t.mu.Unlock()
	retry.Wake(t.queued)
	return r.granted
}

// waited reports whether requests are waiting.
func (t *uploadScheduler) waited() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.blobs) > 0
}

// next removes and returns the next request, or nil.
func (t *uploadScheduler) next() *sendRequest {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.blobs) > 0 {
		l := t.blobs[0]
		first := l.waiting[0]
		l.waiting = slices.Delete(l.waiting, 0, 1)
		t.blobs = slices.Delete(t.blobs, 0, 1)
		if len(l.waiting) > 0 {
			t.blobs = append(t.blobs, l)
		}
		select {
		case <-first.closed:
		default:
			return first
		}
	}
	return nil
}

// run grants requests until ctx ends. It waits until the limit allows a whole quantum before it chooses a request:
// chosen earlier, a peer alone in its blob would come back too late for the next choice, and get half of its share.
// Unused bytes count for the next request.
func (t *uploadScheduler) run(ctx context.Context) {
	for credit := 0; ; {
		for !t.waited() {
			select {
			case <-t.queued:
			case <-ctx.Done():
				return
			}
		}
		for credit < quantum { // which takes several bursts after a long block
			if bytes := min(quantum-credit, uploadBurst); t.waitTokens(ctx, bytes) {
				credit += bytes
			} else if ctx.Err() != nil {
				return
			}
		}
		if now := t.next(); now != nil {
			credit -= now.length
			close(now.granted)
		}
	}
}

// waitTokens waits until the limit allows that many bytes. It returns false if the limit has changed or ctx has ended.
func (t *uploadScheduler) waitTokens(ctx context.Context, bytes int) bool {
	r := t.limiter.ReserveN(time.Now(), bytes)
	timer := time.NewTimer(r.Delay())
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-t.limited:
	case <-ctx.Done():
	}
	r.Cancel()
	return false
}

// meterSpan is the number of seconds that a rateMeter averages.
const meterSpan = 4

// A rateMeter measures bytes per second. Its zero value is ready for use. Times are durations since a fixed start.
type rateMeter struct {
	seconds [meterSpan + 1]int64 // bytes of each second, by its number modulo the length
	last    int64                // number of the latest second
}

// add counts n bytes.
func (m *rateMeter) add(now time.Duration, n int64) {
	m.move(now)
	m.seconds[m.last%int64(len(m.seconds))] += n
}

// perSecond returns the average of the last meterSpan complete seconds.
func (m *rateMeter) perSecond(now time.Duration) int64 {
	m.move(now)
	sum := int64(0)
	for _, n := range m.seconds {
		sum += n
	}
	return (sum - m.seconds[m.last%int64(len(m.seconds))]) / meterSpan
}

// move clears the seconds that have passed since last.
func (m *rateMeter) move(now time.Duration) {
	second := max(m.last, int64(now/time.Second))
	for range min(second-m.last, int64(len(m.seconds))) {
		m.last++
		m.seconds[m.last%int64(len(m.seconds))] = 0
	}
	m.last = second
}

func limitOf(bytesPerSecond int64) rate.Limit {
	if bytesPerSecond <= 0 {
		return rate.Inf
	}
	return rate.Limit(bytesPerSecond)
}
