package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/fleet"
)

func TestFollowerThatIsCutOffReadsButStale(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		g, b := newWiredGroup(t, 3)
		g.agree(g.add("a"))
		cut := g.follower()
		b.setCut(cut.config.Address, true)
		_ = cut.stream.Close()
		delete(g.stores, cut.config.ID)
		defer cut.stop(t)
		g.add("b")
		for _, c := range []fleet.Consistency{fleet.Default, fleet.Linearizable} {
			ctx, cancel := context.WithTimeout(testContext(t), 500*time.Millisecond)
			if state, err := cut.read(ctx, c); err == nil {
				t.Errorf("%s read at revision %d from a controller that is cut off, want an error", c, state.Revision())
			}
			cancel()
		}
		if _, ok := cut.State().Node("a"); !ok {
			t.Error("its state lacks a node from before")
		}
	})
}

func TestOldLeaderDoesNotAnswer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		g, b := newWiredGroup(t, 3)
		old := g.leader()
		for _, c := range []fleet.Consistency{fleet.Default, fleet.Linearizable} {
			if _, err := old.readIndex(testContext(t), c); err != nil {
				t.Errorf("%s index of the leader: %v", c, err)
			}
		}
		b.setCut(old.config.Address, true)
		_ = old.stream.Close()
		if _, err := old.readIndex(testContext(t), fleet.Linearizable); !errors.Is(err, fleet.ErrNotLeader) {
			t.Errorf("linearizable index of a leader that was just cut off: %v, want %v", err, fleet.ErrNotLeader)
		}
		delete(g.stores, old.config.ID)
		defer old.stop(t)
		g.add("a")
		if _, err := old.readIndex(testContext(t), fleet.Default); !errors.Is(err, fleet.ErrNotLeader) {
			t.Errorf("default index of a leader that was replaced: %v, want %v", err, fleet.ErrNotLeader)
		}
	})
}

// Raft's VerifyLeader counts learners.
func TestLearnersDoNotConfirmALeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		g := newGroup(t, 2, nil)
		leader, voter := g.leader(), g.follower()
		g.dirs["c3"] = t.TempDir()
		learner := g.start("c3")
		if err := leader.raft.AddNonvoter("c3", raft.ServerAddress(g.addrs["c3"]), 0, 10*time.Second).Error(); err != nil {
			t.Fatal(err)
		}
		rev := g.add("a")
		if _, err := learner.wait(testContext(t), rev-1); err != nil {
			t.Fatal(err)
		}
		_ = voter.stream.Close()
		if rev, err := leader.readIndex(testContext(t), fleet.Linearizable); !errors.Is(err, fleet.ErrNotLeader) {
			t.Errorf("linearizable index with but a learner left: %d, %v; want %v", rev, err, fleet.ErrNotLeader)
		}
	})
}

func TestAcknowledgementsCountFromWhenTheMessageWasSent(t *testing.T) {
	now := time.Now()
	var r ackTimes
	r.record("c2", 3, now)
	r.record("c2", 3, now.Add(-time.Second)) // a late answer to an old question
	r.record("c2", 2, now.Add(time.Second))  // to another leader
	for phrase, given := range map[string]struct {
		id    raft.ServerID
		term  uint64
		since time.Time
		want  bool
	}{
		"asked then":        {"c2", 3, now, true},
		"asked after":       {"c2", 3, now.Add(-time.Minute), true},
		"asked before":      {"c2", 3, now.Add(time.Nanosecond), false},
		"in an older term":  {"c2", 2, now, false},
		"in a newer term":   {"c2", 4, now, false},
		"has never replied": {"c3", 3, now, false},
	} {
		if got := r.since(given.id, given.term, given.since); got != given.want {
			t.Errorf("%s: %t, want %t", phrase, got, given.want)
		}
	}
}

func TestCallersShareRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls sharedCalls
		var runs atomic.Int32
		release := make(chan struct{})
		go func() {
			if err := calls.join(t.Context(), func() error { runs.Add(1); <-release; return nil }); err != nil {
				t.Errorf("the first call: %v", err)
			}
		}()
		synctest.Wait()
		failed := errors.New("failed")
		for range 256 {
			go func() {
				if err := calls.join(t.Context(), func() error { runs.Add(1); return failed }); err != failed {
					t.Errorf("a shared call: %v, want %v", err, failed)
				}
			}()
		}
		synctest.Wait()
		close(release)
		synctest.Wait()
		if runs.Load() != 2 {
			t.Errorf("%d runs for 1 and then 256 callers, want 2", runs.Load())
		}
	})
}

func TestReadersSeeWhatWasAcknowledgedWhileLeadersChange(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		g, _ := newWiredGroup(t, 3)
		var stores []*instance
		for _, r := range g.stores {
			stores = append(stores, r.instance)
		}
		var acked atomic.Uint64 // the highest revision acknowledged so far
		ctx, stop := context.WithCancel(testContext(t))
		var wg sync.WaitGroup
		for c := range 6 {
			wg.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					name := fmt.Sprintf("n%d-%d", c, i)
					rev, err := stores[i%3].propose(ctx, withID(addNode(name), "id-"+name))
					for err == nil {
						if last := acked.Load(); uint64(rev) <= last || acked.CompareAndSwap(last, uint64(rev)) {
							break
						}
					}
				}
			})
			wg.Go(func() {
				for i := c; ctx.Err() == nil; i++ {
					before := fleet.Revision(acked.Load())
					state, err := stores[i%3].read(ctx, fleet.Linearizable)
					if err == nil && state.Revision() < before {
						t.Errorf("a linearizable read is at revision %d, begun after %d was acknowledged", state.Revision(), before)
					}
				}
			})
		}
		for range 4 {
			term, err := g.leader().leaderContext(testContext(t))
			if err != nil {
				t.Fatal(err)
			}
			seen := acked.Load()
			for acked.Load() < seen+20 {
				if _, err := stores[0].wait(testContext(t), stores[0].State().Revision()); err != nil {
					t.Fatal(err)
				}
			}
			if err := g.leader().transfer(testContext(t), ""); err == nil {
				<-term.Done()
			}
		}
		stop()
		wg.Wait()
	})
}

func TestEarlierStatesAreKept(t *testing.T) {
	s := startSingle(t, t.TempDir(), nil)
	defer s.stop(t)
	first := mustAdd(t, s.instance, "a", 1)
	last := mustAdd(t, s.instance, "b", 40)
	state, ok := s.StateAt(first)
	if _, b := state.Node("b0"); !ok || b || state.Revision() != first || state.CountNodes() != 1 {
		t.Errorf("state at revision %d: found %t, at revision %d with %d nodes", first, ok, state.Revision(), state.CountNodes())
	}
	if state, ok := s.StateAt(last); !ok || state.CountNodes() != 41 {
		t.Errorf("state at revision %d: found %t, with %d nodes, want 41", last, ok, state.CountNodes())
	}
	if _, ok := s.StateAt(last + 1); ok {
		t.Errorf("there is a state at revision %d, which is yet to come", last+1)
	}
}

func TestEarlierStatesOutliveARestart(t *testing.T) {
	dir := t.TempDir()
	s := startSingle(t, dir, nil)
	first := mustAdd(t, s.instance, "a", 1)
	mustAdd(t, s.instance, "b", 40)
	s.stop(t)
	again := startSingle(t, dir, nil)
	defer again.stop(t)
	if state, ok := again.StateAt(first); !ok || state.CountNodes() != 1 {
		t.Errorf("after a restart, state at revision %d: found %t, with %d nodes, want 1", first, ok, state.CountNodes())
	}
}

func TestOldStatesAreForgotten(t *testing.T) {
	s := newStates()
	at := func(rev fleet.Revision) fleet.State { return fleet.State{}.Advance(rev) }
	if _, ok := s.StateAt(1); ok {
		t.Error("an empty store has a state at revision 1")
	}
	s.reset(at(10))
	for rev := fleet.Revision(12); rev <= 2*keepStates+20; rev += 2 { // entries that make no revision are in between
		s.add(at(rev))
	}
	oldest, newest := fleet.Revision(22), fleet.Revision(2*keepStates+20)
	for phrase, given := range map[string]struct {
		rev, want fleet.Revision
		ok        bool
	}{
		"the newest":       {newest, newest, true},
		"one to come":      {newest + 1, 0, false},
		"between two":      {newest - 1, newest - 2, true},
		"the oldest":       {oldest, oldest, true},
		"after the oldest": {oldest + 1, oldest, true},
		"before it":        {oldest - 1, 0, false},
		"long forgotten":   {10, 0, false},
	} {
		if got, ok := s.StateAt(given.rev); ok != given.ok || got.Revision() != given.want {
			t.Errorf("%s: StateAt(%d) = revision %d, %t; want %d, %t", phrase, given.rev, got.Revision(), ok, given.want, given.ok)
		}
	}
	s.reset(at(5))
	if got, ok := s.StateAt(5); !ok || got.Revision() != 5 {
		t.Error("the state of a new snapshot is missing")
	}
}

// Clients ask another controller after ErrUnavailable, but not after an error without a reason.
func TestAControllerThatStopsWhileItAsksTheLeaderIsUnavailable(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		g, _ := newWiredGroup(t, 3)
		g.agree(g.add("a"))
		follower := g.follower()
		_, err := follower.withLeader(testContext(t), func(context.Context, leader) (fleet.Revision, error) {
			g.stop(follower.config.ID)
			return 0, context.Canceled
		}, func(error) bool { return true })
		if code := fleet.EncodeError(err).Code; code != "unavailable" {
			t.Errorf("got %v with the code %s, want unavailable", err, code)
		}
	})
}
