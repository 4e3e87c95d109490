package raftstore

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// commitOnDisk returns the commit index in the trailer of an entry, past the cache.
func commitOnDisk(t *testing.T, s *logStore, index uint64) uint64 {
	t.Helper()
	var l raft.Log
	if err := s.disk.GetLog(index, &l); err != nil {
		t.Fatal(err)
	}
	commit, err := removeTrailer(&l)
	if err != nil {
		t.Fatal(err)
	}
	return commit
}

func TestControllerThatStartsAloneHasTheLastChange(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(t *testing.T, r *running, index uint64){
		"stopped at once": func(_ *testing.T, r *running, _ uint64) {
			_ = r.stream.Close() // no new leader, whose first entry would tell of the commit
		},
		"power cut after a rest": func(t *testing.T, r *running, index uint64) {
			for ctx := testContext(t); commitOnDisk(t, r.files.log, index) < index; time.Sleep(10 * time.Millisecond) {
				if ctx.Err() != nil {
					t.Fatalf("controller %s does not mark entry %d as committed", r.config.ID, index)
				}
			}
			r.end(ErrClosed) // nothing is written from now on
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				g := newGroup(t, 3, nil)
				rev := g.add("last")
				g.agree(rev)
				for _, r := range g.stores {
					end(t, r, uint64(rev))
				}
				for id := range g.dirs {
					g.stop(id)
				}
				for id := range g.dirs {
					if _, ok := g.start(id).State().Node("last"); !ok {
						t.Errorf("controller %s lacks the last change", id)
					}
					g.stop(id)
				}
			})
		})
	}
}

func TestMarkingACommitTouchesNoOtherEntry(t *testing.T) {
	t.Parallel()
	log, _ := newTestLog(t, 3, 5)
	for _, index := range []uint64{2, 4} { // 2 is compacted
		if err := log.markCommitted(index); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := describe(t, log), "3@1 4@1 5@1"; got != want {
		t.Errorf("the log holds %s, want %s", got, want)
	}
	for index, want := range map[uint64]uint64{3: 0, 4: 4, 5: 0} {
		if got := commitOnDisk(t, log, index); got != want {
			t.Errorf("entry %d has the commit index %d, want %d", index, got, want)
		}
	}
}
