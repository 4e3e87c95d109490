package replication

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

func TestAVersionIsOnAllControllersWhenItIsPublished(t *testing.T) {
	s := newScene(t, 3, nil)
	a := s.heads[0]
	v := a.version(t, 1, 9<<20)
	var last Progress
	must(t, a.publish(t, v, func(p Progress) {
		if p.Step == stepReplicate {
			last = p
		}
	}))
	for _, h := range s.heads {
		h.mustHold(t, v)
		if got := h.Seeding().Torrents; got != 1 {
			t.Errorf("controller %s seeds %d roots, want 1", h.ID, got)
		}
	}
	total := 2 * (v.Root.Size + v.Torrent.Size + v.Kernel.Size + v.Initramfs.Size)
	if want := (Progress{Step: stepReplicate, Done: total, Total: total, Note: "3 of 3 controllers hold it"}); last != want {
		t.Errorf("last progress: got %+v, want %+v", last, want)
	}
	if _, _, err := s.State().ImageVersion(fleet.ImageRef{Name: "i", Version: 1}); err != nil {
		t.Error(err)
	}
}

func TestAVersionIsPublishedOnceAMajorityHoldsIt(t *testing.T) {
	s := newScene(t, 3, nil)
	a, b, c := s.heads[0], s.heads[1], s.heads[2]
	c.kill()
	v := a.version(t, 1, 1<<20)
	must(t, a.publish(t, v, ignore))
	b.mustHold(t, v)
	if len(c.pulls) != 0 {
		t.Errorf("a dead controller was asked for %+v", c.pulls)
	}
}

func TestWithoutAMajorityNothingIsPublished(t *testing.T) {
	for name, c := range map[string]struct {
		heads int
		fail  func(s *scene)
		want  []string
	}{
		"others silent": {3, func(s *scene) { s.heads[1].kill(); s.heads[2].kill() },
			[]string{"only 1 of 3 controllers hold it, and 2 must", "controller b does not answer", "controller c does not answer"}},
		"two are no majority of four": {4, func(s *scene) { s.heads[1].kill(); s.heads[2].kill() },
			[]string{"only 2 of 4 controllers hold it, and 3 must", "controller b does not answer"}},
		"another's disk is full": {2, func(s *scene) {
			s.heads[0].fault = func(fleet.Digest) error { return unix.ENOSPC }
		}, []string{"only 1 of 2 controllers hold it", "controller b: ", "no space left"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, c.heads, nil)
			a := s.heads[0]
			v := a.version(t, 1, 1<<20)
			c.fail(s)
			err := a.publish(t, v, ignore)
			if !errors.Is(err, fleet.ErrUnavailable) {
				t.Fatalf("got %v, want %v", err, fleet.ErrUnavailable)
			}
			for _, part := range c.want {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("got %q, want %q in it", err, part)
				}
			}
			if strings.Contains(err.Error(), "\n") {
				t.Errorf("more than a line: %q", err)
			}
			if _, ok := s.State().Image("i"); ok {
				t.Error("it was published")
			}
			a.mustHoldNothing(t)
			if got := a.Seeding().Torrents; got != 0 {
				t.Errorf("%d roots seeded, want none", got)
			}
		})
	}
}

func TestWhatMayBeCommittedYetKeepsItsBlobs(t *testing.T) {
	s := newScene(t, 1, nil)
	a := s.heads[0]
	v := a.version(t, 1, 1<<20)
	s.refuse = fleet.ErrUncertain
	if err := a.publish(t, v, ignore); !errors.Is(err, fleet.ErrUncertain) {
		t.Fatal(err)
	}
	a.mustHold(t, v)
	s.refuse = fleet.ErrConflict
	w := a.version(t, 9, 1<<20)
	if err := a.publish(t, w, ignore); !errors.Is(err, fleet.ErrConflict) {
		t.Fatal(err)
	}
	if a.blobs.Has(w.Root.Digest) {
		t.Error("what was refused is still there")
	}
	a.mustHold(t, v)
}

func TestAnImportThatEndsStopsThePulls(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.version(t, 1, 1<<20)
	ctx, cancel := context.WithCancel(t.Context())
	under := make(chan struct{})
	var once sync.Once
	a.fault = func(fleet.Digest) error { // b gets no small blob before the end
		once.Do(func() { close(under) })
		<-ctx.Done()
		return errDead
	}
	go func() {
		<-under
		cancel()
	}()
	if err := a.publishUntil(ctx, v, ignore); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
	a.replications.running.Wait()
	b.mustHoldNothing(t)
}

func TestTheRestGoesOnAfterAMajority(t *testing.T) {
	s := newScene(t, 3, nil)
	a, b, c := s.heads[0], s.heads[1], s.heads[2]
	c.gate = make(chan struct{})
	v := a.version(t, 1, 1<<20)
	var last Progress
	must(t, a.publish(t, v, func(p Progress) {
		if p.Note != "" {
			last = p
		}
	}))
	if want := "2 of 3 controllers hold it"; last.Note != want {
		t.Errorf("got %q, want %q", last.Note, want)
	}
	b.mustHold(t, v)
	if c.holds(v) {
		t.Error("c was waited for")
	}
	close(c.gate)
	a.replications.running.Wait()
	c.mustHold(t, v)
}

func TestPullsEndWithTheController(t *testing.T) {
	s := newScene(t, 3, nil)
	a, c := s.heads[0], s.heads[2]
	c.gate = make(chan struct{}) // which never ends
	v := a.version(t, 1, 1<<20)
	must(t, a.publish(t, v, ignore))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	must(t, a.replications.run(ctx))
	if err := a.publish(t, a.version(t, 9, 1<<20), ignore); !errors.Is(err, fleet.ErrUnavailable) {
		t.Errorf("after the end: got %v, want %v", err, fleet.ErrUnavailable)
	}
}
