package bootagent

import (
	"io"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/swarm/delta"
)

const (
	patchPiece = 256 << 10
	patchAt    = 2*patchPiece + 100
	patchText  = "a patch"
)

// newPatchLab is newPrefetchLab for a next image that is the running one with a few more bytes, in its third piece.
func newPatchLab(t *testing.T, prepare func(*prefetchLab)) *prefetchLab {
	t.Helper()
	noise := make([]byte, 6*patchPiece)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // it never fails
	old := string(noise)
	return newPrefetchLabOf(t, old, old[:patchAt]+patchText+old[patchAt:], func(l *prefetchLab) {
		l.controller.reuse.Store(&delta.Map{Old: l.controller.manifest.Root, New: l.next.Root, Runs: []delta.Run{
			{To: 0, From: 0, Length: patchAt},
			{To: patchAt + int64(len(patchText)), From: patchAt, Length: int64(len(old)) - patchAt},
		}})
		prepare(l)
	})
}

// mustHoldNext fails unless an agent that has booted has the next image.
func (l *prefetchLab) mustHoldNext(s *agent) {
	l.t.Helper()
	var image io.ReaderAt = s.image.file
	if s.image.slot != nil {
		image = s.image.slot
	}
	if err := l.next.Root.Verify(io.NewSectionReader(image, 0, l.next.Root.Size)); err != nil {
		l.t.Errorf("the image to mount: %v", err)
	}
	if s.image.previous != nil {
		l.t.Error("the agent still holds the image before")
	}
}

func TestAPrefetchIntoRAMHoldsOnlyTheDifference(t *testing.T) {
	l := newPatchLab(t, func(l *prefetchLab) { l.available.Store(minMemoryMargin + patchPiece) })
	l.answer(&l.next, fleet.Seeding{})
	p := l.await(isComplete)
	var held int64
	l.agent.prefetch.locked(func() { held = allocated(l.agent.prefetch.file) })
	if p.Swarm.FromOrigin != patchPiece || held != patchPiece || !p.KeepsImage {
		t.Errorf("the node reports %+v and holds %d bytes, want one piece", p, held)
	}
	s, got := l.softReboot(l.next)
	if got.FromOrigin != 0 || got.FromFile != patchPiece || got.FromBase != l.next.Root.Size-patchPiece {
		t.Errorf("the soft reboot has %+v, want the prefetched piece and the rest from the image before", got)
	}
	l.mustHoldNext(s)
}

func TestAPrefetchIntoTheCacheFetchesOnlyTheDifference(t *testing.T) {
	l := newPatchLab(t, withCache(8<<20))
	l.answer(&l.next, fleet.Seeding{})
	if p := l.await(isComplete); p.Swarm.FromOrigin != patchPiece {
		t.Errorf("the node reports %+v, want one piece from the origin", p)
	}
	s, got := l.softReboot(l.next)
	if got.FromFile != l.next.Root.Size {
		t.Errorf("the next boot has %+v, want all from the cache", got)
	}
	l.mustHoldNext(s)
}

func TestABadHintCostsOnlyADownload(t *testing.T) {
	const whole = 6*patchPiece + int64(len(patchText))
	hints := map[string]struct {
		spoil func(*prefetchLab)
		want  int64 // bytes from the origin
	}{
		"all is well": {func(*prefetchLab) {}, patchPiece},
		"no map":      {func(l *prefetchLab) { l.controller.reuse.Store(nil) }, whole},
		"a map of other images": {
			func(l *prefetchLab) { l.controller.reuse.Store(&delta.Map{New: l.next.Root}) }, whole,
		},
		"a wrong run": {func(l *prefetchLab) { l.controller.reuse.Load().Runs[0].From++ }, 3 * patchPiece},
		"a damaged old image": {func(l *prefetchLab) {
			var old io.WriterAt = l.agent.image.file
			if l.agent.image.slot != nil {
				old = l.agent.image.slot
			}
			if _, err := old.WriteAt([]byte("damage"), 4*patchPiece+100); err != nil {
				l.t.Fatal(err)
			}
		}, 2 * patchPiece},
	}
	for name, c := range hints {
		for store, prepare := range map[string]func(*prefetchLab){"RAM": func(*prefetchLab) {}, "cache": withCache(8 << 20)} {
			t.Run(name+", boot from "+store, func(t *testing.T) {
				l := newPatchLab(t, prepare)
				c.spoil(l)
				s, got := l.softReboot(l.next)
				if got.FromOrigin != c.want {
					t.Errorf("got %+v, want %d bytes from the origin", got, c.want)
				}
				l.mustHoldNext(s)
			})
		}
		t.Run(name+", prefetch into RAM", func(t *testing.T) {
			l := newPatchLab(t, func(*prefetchLab) {})
			c.spoil(l)
			l.answer(&l.next, fleet.Seeding{})
			if got := l.await(isComplete); got.Swarm.FromOrigin != c.want {
				t.Errorf("got %+v, want %d bytes from the origin", got, c.want)
			}
			s, _ := l.softReboot(l.next)
			if got, err := os.ReadFile(s.image.fileName()); err != nil || string(got) != l.content {
				t.Errorf("the file to mount has %d bytes, %v; want the next image", len(got), err)
			}
		})
	}
}
