package replication

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/problem"
)

func (h *head) is(have, missing, corrupt int) func() bool {
	return func() bool {
		got := h.Counts()
		return got.Have == have && got.Missing == missing && got.Corrupt == corrupt &&
			len(h.Faults()) == missing+corrupt
	}
}

func TestWhoHasNotLookedYetDoesNotClaimToLackNothing(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1] // none of them runs
	for version := 1; version <= 2; version++ {
		s.add(t, a.version(t, byte(version), 1<<20))
		for h, want := range map[*head]Counts{a: {Have: 4 * version}, b: {Missing: 4 * version}} {
			want.revision = s.State().Revision()
			if got := h.Counts(); got != want {
				t.Errorf("%s with %d versions: %+v, want %+v", h.ID, version, got, want)
			}
		}
	}
}

func TestAControllerFetchesWhatItLacksBeforeItSeedsIt(t *testing.T) {
	s := newScene(t, 3, nil)
	a, b, c := s.heads[0], s.heads[1], s.heads[2]
	v := a.version(t, 1, 5<<20)
	c.kill() // the first source that b would ask must not be the only one
	s.run(t, a, b)
	s.add(t, v)
	eventually(t, "the blobs on b", b.is(4, 0, 0))
	b.mustHold(t, v)
	eventually(t, "the root seeded", func() bool { return b.Seeding().Torrents == 1 })
	if log := b.logs.String(); !strings.Contains(log, "blob fetched") || strings.Contains(log, "repaired") ||
		strings.Contains(log, "torrent:") {
		t.Errorf("b logged %q, want that it fetched blobs, repaired none, and waited for the torrent", log)
	}
}

func TestDamageIsFoundAndRepaired(t *testing.T) {
	for name, find := range map[string]func(t *testing.T, b *head, v fleet.ImageVersion){
		"by the scrub": func(*testing.T, *head, fleet.ImageVersion) {},
		"by readers": func(t *testing.T, b *head, v fleet.ImageVersion) {
			for _, blob := range []fleet.Blob{v.Kernel, v.Root} {
				r, _, err := b.OpenBlob(blob.Digest)
				must(t, err)
				if _, err := io.Copy(io.Discard, r); err == nil {
					t.Errorf("%s is not damaged", blob.Digest.Short())
				}
				must(t, r.Close())
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, 2, func(c *Config) {
				if name == "by the scrub" && c.Self.ID == "b" {
					c.ScrubAfter = time.Millisecond
				}
			})
			a, b := s.heads[0], s.heads[1]
			v := a.version(t, 1, 3<<20)
			b.version(t, 1, 3<<20)
			s.add(t, v)
			b.damage(t, v.Kernel)
			b.damage(t, v.Root)
			b.origin.applyState(s.State())
			find(t, b, v)
			s.run(t, a, b)
			eventually(t, "the damage to be repaired", func() bool {
				return b.is(4, 0, 0)() && strings.Count(b.logs.String(), "blob repaired") == 2
			})
			b.mustHold(t, v)
			if got := b.Seeding().Torrents; got != 1 {
				t.Errorf("%d roots seeded, want 1", got)
			}
			for _, damaged := range []fleet.Blob{v.Kernel, v.Root} {
				if !strings.Contains(b.logs.String(), damaged.Digest.String()) {
					t.Errorf("the log does not name %s", damaged.Digest)
				}
			}
		})
	}
}

func TestATruncatedFileIsRepaired(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.version(t, 1, 2<<20)
	b.version(t, 1, 2<<20)
	s.add(t, v)
	b.cut(t, v.Initramfs)
	b.cut(t, v.Root)
	b.findFaults()
	if !b.is(2, 0, 2)() {
		t.Errorf("counts and problems: %+v", b.Faults())
	}
	s.run(t, a, b)
	eventually(t, "the files to be whole", b.is(4, 0, 0))
	b.mustHold(t, v)
}

func TestAControllerThatIsAloneSaysWhatIsDamagedAndTheFix(t *testing.T) {
	s := newScene(t, 1, func(c *Config) { c.ScrubAfter = time.Millisecond })
	a := s.heads[0]
	v := a.version(t, 1, 2<<20)
	s.add(t, v)
	a.damage(t, v.Root)
	must(t, a.blobs.Remove(v.Kernel.Digest))
	s.run(t, a)
	eventually(t, "the damage to be found", a.is(2, 1, 1))
	for _, p := range a.problems() {
		if !strings.Contains(p.What, "image i:1 cannot be served") || p.Fix != "samara image import --stage /src i" {
			t.Errorf("problem: %+v", p)
		}
	}
	// An import writes the same blobs again.
	a.version(t, 1, 2<<20)
	a.written(v.Blobs()...)
	if !a.is(4, 0, 0)() {
		t.Errorf("after the fix: %+v", a.Faults())
	}
	if got := a.Seeding().Torrents; got != 1 {
		t.Errorf("%d roots seeded, want 1", got)
	}
}

func TestANodeHealsAControllerThatIsAlone(t *testing.T) {
	s := newScene(t, 1, func(c *Config) { c.ScrubAfter = time.Millisecond })
	a := s.heads[0]
	v := a.version(t, 1, 4<<20)
	s.add(t, v)
	node := newScene(t, 1, nil).heads[0] // any server with the root
	node.version(t, 1, 4<<20)
	must(t, node.origin.seed(v.Root.Digest, v.Torrent))
	a.nodes = append(a.nodes, node.server.Addr())
	a.damage(t, v.Root)
	s.run(t, a)
	eventually(t, "the root to be repaired", func() bool {
		return strings.Contains(a.logs.String(), "blob repaired") && a.is(4, 0, 0)()
	})
	a.mustHold(t, v)
}

func TestFailedTriesAreFartherAndFartherApart(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.version(t, 1, 1<<20)
	s.add(t, v)
	b.retryDelay = repairBackoff.Base
	blobs := b.findFaults()
	must(t, a.blobs.Remove(v.Torrent.Digest))
	for _, bl := range blobs {
		if bl.Digest != v.Torrent.Digest {
			continue
		}
		var last time.Duration
		for range 12 {
			before := time.Now()
			b.repairBlob(t.Context(), bl)
			b.Manager.mu.Lock()
			wait := b.faults[bl.Digest].next.Sub(before)
			b.Manager.mu.Unlock()
			if wait < repairBackoff.Base/2 || wait > repairBackoff.Max+time.Second || wait < last/2 {
				t.Errorf("next try after %v, the one before after %v", wait, last)
			}
			last = wait
		}
		if last < repairBackoff.Max/2 {
			t.Errorf("after many failures: %v", last)
		}
	}
	problems := b.problems()
	if len(problems) == 0 || !strings.Contains(problems[0].Fix, "fetched from other controllers") {
		t.Errorf("problems: %+v", problems)
	}
	for _, p := range problems {
		if strings.Contains(p.What, v.Torrent.Digest.Short()) && !strings.Contains(p.What, "from controller a") {
			t.Errorf("problem: %+v", p)
		}
	}
}

func TestAnImportEndsTheSearchForWhatItWrites(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := b.version(t, 1, 3<<20)
	a.version(t, 1, 3<<20) // but it is in no swarm of a's: b would ask for two minutes
	s.add(t, v)
	must(t, b.blobs.Remove(v.Root.Digest))
	s.run(t, b)
	eventually(t, "b to fetch the root", func() bool {
		b.Manager.mu.Lock()
		defer b.Manager.mu.Unlock()
		return b.fetching[v.Root.Digest] != nil
	})
	b.version(t, 1, 3<<20)
	b.written(v.Blobs()...)
	eventually(t, "the root seeded", func() bool { return b.Seeding().Torrents == 1 && b.is(4, 0, 0)() })
	b.mustHold(t, v)
}

func TestASourceThatFailsIsAskedAgain(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.version(t, 1, 1<<20)
	var failures atomic.Int64
	a.fault = func(fleet.Digest) error {
		if failures.Add(1) <= 5 {
			return errDead
		}
		return nil
	}
	s.add(t, v)
	s.run(t, a, b)
	eventually(t, "the blobs on b", b.is(4, 0, 0))
	if got := strings.Count(b.logs.String(), "cannot fetch blob"); got == 0 || got > 4 {
		t.Errorf("%d failures logged, want one for each blob at most:\n%s", got, b.logs)
	}
}

// problems returns the faults of h as the status shows them.
func (h *head) problems() []problem.Problem {
	facts := problem.Facts{State: h.Store.State(), Self: problem.Self{Images: h.Faults()}}
	facts.Controllers = make([]problem.Controller, 1+len(h.Peers()))
	return problem.Check(facts).Problems(problem.Query{Code: "image-unavailable"})
}
