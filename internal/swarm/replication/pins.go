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
	timed map[fleet.Digest]timedPin
}

// A timedPin keeps a blob for an import that another request will publish.
type timedPin struct {
	until time.Time
	since fleet.Revision // is the revision before that import began
}

func newPins() *pins {
	return &pins{writing: make(chan struct{}, 1), held: map[fleet.Digest]int{}, timed: map[fleet.Digest]timedPin{}}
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

// holdUntil keeps blobs until a time, or longer if they are pinned for longer already. The pin ends earlier once they
// are published after the revision since.
func (p *pins) holdUntil(until time.Time, since fleet.Revision, blobs ...fleet.Blob) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(p.timed, func(_ fleet.Digest, pin timedPin) bool { return pin.until.Before(now) })
	for _, b := range blobs {
		if until.After(p.timed[b.Digest].until) {
			p.timed[b.Digest] = timedPin{until, since}
		}
	}
}

// endPublished ends the timed pins of the blobs of images that have changed since they were pinned. From then on the
// state keeps these blobs, and a deletion must free their space.
func (p *pins) endPublished(state fleet.State) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for img := range state.Images() {
		for _, v := range img.Versions {
			for _, b := range v.Blobs() {
				if img.Revision > p.timed[b.Digest].since {
					delete(p.timed, b.Digest)
				}
			}
		}
	}
}

// unlessPinned calls remove if a blob is not pinned at that time, and reports whether it did. Nobody can pin it meanwhile.
func (p *pins) unlessPinned(d fleet.Digest, now time.Time, remove func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held[d] > 0 || now.Before(p.timed[d].until) {
		return false
	}
	remove()
	return true
}
