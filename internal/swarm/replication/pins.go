package replication

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// pins are blobs that must stay although the state does not name them yet. Its methods are safe for concurrent use.
type pins struct {
	// writing is held while blobs are written whose digests are not known yet, and while blobs are removed.
	writing chan struct{}

	mu    sync.Mutex
	held  map[fleet.Digest]int
	until map[fleet.Digest]time.Time
}

func newPins() *pins {
	return &pins{writing: make(chan struct{}, 1), held: map[fleet.Digest]int{}, until: map[fleet.Digest]time.Time{}}
}

// lockWriting keeps all blobs until the function that it returns is called, which may be called again. It waits for others
// that write.
func (p *pins) lockWriting(ctx context.Context) (unlock func(), err error) {
	select {
	case p.writing <- struct{}{}:
		return sync.OnceFunc(func() { <-p.writing }), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// hold keeps blobs until the function that it returns is called, which may be called again.
func (p *pins) hold(blobs ...fleet.Blob) (release func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range blobs {
		p.held[b.Digest]++
	}
	return sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, b := range blobs {
			if p.held[b.Digest]--; p.held[b.Digest] == 0 {
				delete(p.held, b.Digest)
			}
		}
	})
}

// holdUntil keeps blobs until a time, or longer if they are pinned for longer already.
func (p *pins) holdUntil(until time.Time, blobs ...fleet.Blob) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(p.until, func(_ fleet.Digest, until time.Time) bool { return until.Before(now) })
	for _, b := range blobs {
		if until.After(p.until[b.Digest]) {
			p.until[b.Digest] = until
		}
	}
}

// unlessPinned calls remove if a blob is not pinned at that time, and reports whether it did. Nobody can pin it meanwhile.
func (p *pins) unlessPinned(d fleet.Digest, now time.Time, remove func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held[d] > 0 || now.Before(p.until[d]) {
		return false
	}
	remove()
	return true
}
