package download

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/seeder"
)

const (
	fallbackPollInterval = 250 * time.Millisecond // for enabled to change, or a backoff to end
	fallbackRequestSize  = 4 << 20                // bytes of one request, unless a piece is longer
	fallbackRequests     = 4                      // that are being received or verified at once, each with its buffer
	maxRetryAfter        = 2 * time.Minute        // that a controller can request
	corruptCooldown      = 10 * time.Minute       // for a controller that sent corrupt data
)

// fallbackBackoff is the delay before a controller that failed is used again.
var fallbackBackoff = retry.Backoff{Base: time.Second, Max: 30 * time.Second}

// A rangeSource reads ranges of a blob from one of several controllers: a client.Client.
type rangeSource interface {
	Addresses() []string
	ReadRange(ctx context.Context, controller string, blob fleet.Digest, off int64, p []byte) error
}

// A pieceSink receives pieces: a seeder.Download, which verifies them and seeds them at once.
type pieceSink interface {
	Missing(limit int) []seeder.Range
	Put(off int64, b []byte) error
}

// An httpFallback downloads missing pieces of an image from controllers over HTTPS while it is enabled: see
// fallbackAfter.
//
// A controller sends a node one range at a time. So requests run at once only to different controllers, and the next
// request to a controller starts while the pieces of the last are verified.
type httpFallback struct {
	log         *slog.Logger
	source      rangeSource
	root        fleet.Digest
	pieceLength int64
	enabled     atomic.Bool
	freed       chan struct{} // has a value after a controller or pieces became free for another request

	mu       sync.Mutex
	backoffs map[string]controllerBackoff
	sending  map[string]bool // controllers
	pending  map[int64]bool  // offsets of the pieces that are being received or verified
	reason   string          // why the last request failed, "" after a success
}

type controllerBackoff struct {
	until    time.Time
	failures int
}

func newHTTPFallback(log *slog.Logger, source rangeSource, root fleet.Digest, pieceLength int64) *httpFallback {
	return &httpFallback{
		log:         log,
		source:      source,
		root:        root,
		pieceLength: pieceLength,
		freed:       make(chan struct{}, 1),
		backoffs:    map[string]controllerBackoff{},
		sending:     map[string]bool{},
		pending:     map[int64]bool{},
	}
}

// lastError returns why the last request failed, "" if it succeeded.
func (f *httpFallback) lastError() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reason
}

// run downloads missing pieces while f is enabled, until ctx ends.
func (f *httpFallback) run(ctx context.Context, to pieceSink) {
	buffers := make(chan []byte, fallbackRequests)
	for range fallbackRequests {
		buffers <- nil // allocated by the first request that needs it
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	for ctx.Err() == nil {
		buf := <-buffers
		if controller, pieces := f.reserve(to); len(pieces) > 0 {
			requests.Go(func() { buffers <- f.fetch(ctx, controller, pieces, buf, to) })
			continue
		}
		buffers <- buf
		select {
		case <-ctx.Done():
		case <-f.freed:
		case <-time.After(fallbackPollInterval):
		}
	}
}

// reserve returns the controller and the pieces of the next request, or no pieces if none can start now.
func (f *httpFallback) reserve(to pieceSink) (controller string, pieces []seeder.Range) {
	if !f.enabled.Load() {
		return "", nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if controller = f.chooseController(time.Now()); controller == "" {
		return "", nil
	}
	missing := to.Missing(len(f.pending) + int(max(fallbackRequestSize/f.pieceLength, 1)))
	pieces = contiguous(slices.DeleteFunc(missing, func(r seeder.Range) bool { return f.pending[r.Off] }))
	for _, p := range pieces {
		f.pending[p.Off] = true
	}
	f.sending[controller] = len(pieces) > 0
	return controller, pieces
}

// fetch requests reserved pieces from a controller and puts them. It returns buf, or a larger buffer in its place.
func (f *httpFallback) fetch(ctx context.Context, controller string, pieces []seeder.Range, buf []byte,
	to pieceSink,
) []byte {
	first, last := pieces[0], pieces[len(pieces)-1]
	length := int(last.Off + last.Len - first.Off)
	buf = slices.Grow(buf[:0], length)[:length]
	err := f.source.ReadRange(ctx, controller, f.root, first.Off, buf)
	if err != nil && ctx.Err() == nil {
		f.recordResult(controller, err) // before the controller is free, so that its backoff applies
	}
	f.release(func() { delete(f.sending, controller) })
	if err == nil {
		for i := 0; err == nil && i < len(pieces); i++ {
			err = to.Put(pieces[i].Off, buf[pieces[i].Off-first.Off:][:pieces[i].Len])
		}
		f.recordResult(controller, err)
	}
	f.release(func() {
		for _, p := range pieces {
			delete(f.pending, p.Off)
		}
	})
	return buf
}

// release undoes a part of a reservation under the lock, and wakes run.
func (f *httpFallback) release(undo func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	undo()
	retry.Wake(f.freed)
}

// chooseController returns a random controller that is neither sending nor backing off, so that nodes spread over them,
// or "". The caller holds f.mu.
func (f *httpFallback) chooseController(now time.Time) string {
	var ready []string
	for _, c := range f.source.Addresses() {
		if !f.sending[c] && !f.backoffs[c].until.After(now) {
			ready = append(ready, c)
		}
	}
	if len(ready) == 0 {
		return ""
	}
	return ready[rand.IntN(len(ready))]
}

// recordResult sets the backoff of a controller after a request. It never shortens one, since the results of
// requests that overlap arrive in any order.
func (f *httpFallback) recordResult(controller string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b := f.backoffs[controller]
	if err == nil {
		f.reason = ""
		f.backoffs[controller] = controllerBackoff{until: b.until}
		return
	}
	f.reason = err.Error()
	wait := fallbackBackoff.Delay(b.failures)
	b.failures++
	var sent *fleet.Error // by the controller
	switch {
	case errors.Is(err, fleet.ErrBusy) && errors.As(err, &sent):
		if sent.RetryAfter > 0 {
			wait = retry.Jitter(min(sent.RetryAfter, maxRetryAfter))
		}
		b.failures = 0 // it works
	case errors.Is(err, seeder.ErrPiece):
		wait = corruptCooldown
		f.log.Error(fmt.Sprintf("controller %s sent corrupt data of the image, using others", controller), "err", err)
	}
	if until := time.Now().Add(wait); until.After(b.until) {
		b.until = until
	}
	f.backoffs[controller] = b
}

// contiguous returns the leading ranges that follow each other and fit into one request.
func contiguous(missing []seeder.Range) []seeder.Range {
	for i := 1; i < len(missing); i++ {
		before := missing[i-1]
		if missing[i].Off != before.Off+before.Len ||
			missing[i].Off+missing[i].Len-missing[0].Off > fallbackRequestSize {
			return missing[:i]
		}
	}
	return missing
}
