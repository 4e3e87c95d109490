package raftstore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/virtualnet"
)

// A group is several controllers in one process, over TLS in virtual time.
type group struct {
	t      *testing.T
	a      *authority
	wires  *virtualnet.Network
	stores map[string]*running
	dirs   map[string]string
	addrs  map[string]string
	change func(*Config)
}

// newEmptyGroup returns a group without controllers. It stops those that run when the test ends.
func newEmptyGroup(t *testing.T, a *authority, wires *virtualnet.Network, change func(*Config)) *group {
	t.Helper()
	g := &group{
		t: t, a: a, wires: wires, change: change,
		stores: map[string]*running{}, dirs: map[string]string{}, addrs: map[string]string{},
	}
	t.Cleanup(func() {
		for _, r := range g.stores {
			r.stop(t)
		}
	})
	return g
}

// newGroup starts controllers c1 to cN and makes them all voters.
func newGroup(t *testing.T, n int, change func(*Config)) *group {
	t.Helper()
	g := newEmptyGroup(t, testAuthority(t), startNetwork(t), change)
	for i := range n {
		id := fmt.Sprintf("c%d", i+1)
		g.dirs[id] = t.TempDir()
		g.start(id)
	}
	first := g.stores["c1"]
	if err := first.bootstrap(); err != nil {
		t.Fatal(err)
	}
	if _, err := first.leaderContext(testContext(t)); err != nil {
		t.Fatal(err)
	}
	for id, addr := range g.addrs {
		if id == "c1" {
			continue
		}
		if err := first.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(addr), 0, 0).Error(); err != nil {
			t.Fatalf("add voter %s: %v", id, err)
		}
	}
	return g
}

// start opens a controller, at its former address if it had one. Each has a host of its own.
func (g *group) start(id string) *running {
	g.t.Helper()
	if g.addrs[id] == "" {
		n, err := strconv.Atoi(strings.TrimPrefix(id, "c"))
		if err != nil {
			g.t.Fatal(err)
		}
		g.addrs[id] = addressOf(n)
	}
	stream, err := newVirtualStream(g.a, g.wires, g.addrs[id])
	if err != nil {
		g.t.Fatal(err)
	}
	c := Config{Dir: g.dirs[id], ID: id, Address: g.addrs[id]}
	if g.change != nil {
		g.change(&c)
	}
	s, err := openInstance(c.withDefaults(), newStates(), stream)
	if err != nil {
		g.t.Fatal(err)
	}
	g.stores[id] = start(s)
	return g.stores[id]
}

// stop closes a controller in order.
func (g *group) stop(id string) {
	g.t.Helper()
	g.stores[id].stop(g.t)
	delete(g.stores, id)
}

// proposalPause comes before each attempt of a proposal. Virtual time stands still while a test does not wait.
const proposalPause = 5 * time.Millisecond

// add proposes a node until it is committed.
func (g *group) add(name string) fleet.Revision {
	g.t.Helper()
	ctx := testContext(g.t)
	for ctx.Err() == nil {
		for _, r := range g.stores {
			time.Sleep(proposalPause)
			if err := r.waitForKnownLeader(ctx); err != nil {
				g.t.Fatalf("no leader: %v", err)
			}
			rev, err := r.propose(ctx, addNode(name))
			switch {
			case err == nil:
				return rev
			case errors.Is(err, fleet.ErrConflict): // an earlier try, whose outcome was unknown
				return g.revisionOf(r, name)
			case !errors.Is(err, fleet.ErrNotLeader) && !errors.Is(err, fleet.ErrUncertain):
				g.t.Fatalf("propose %s: %v", name, err)
			}
		}
	}
	g.t.Fatalf("propose %s: %v", name, ctx.Err())
	return 0
}

// revisionOf returns the revision of a node that is committed. A follower may not have applied it yet.
func (g *group) revisionOf(r *running, name string) fleet.Revision {
	g.t.Helper()
	var err error
	for state := r.State(); err == nil; state, err = r.wait(testContext(g.t), state.Revision()) {
		if n, ok := state.Node(name); ok {
			return n.Revision
		}
	}
	g.t.Fatalf("controller %s has not applied node %s: %v", r.config.ID, name, err)
	return 0
}

// leader returns the controller that leads.
func (g *group) leader() *running {
	g.t.Helper()
	ctx, cancel := context.WithCancel(testContext(g.t))
	defer cancel()
	first := make(chan *running, len(g.stores))
	for _, r := range g.stores {
		go func() {
			if _, err := r.leaderContext(ctx); err == nil {
				first <- r
			}
		}()
	}
	select {
	case r := <-first:
		return r
	case <-ctx.Done():
		g.t.Fatal("no leader")
		return nil
	}
}

// agree waits until all have reached rev, and checks that states of one revision are one.
func (g *group) agree(rev fleet.Revision) {
	g.t.Helper()
	hashes := map[fleet.Revision]fleet.Digest{}
	for id, r := range g.stores {
		state, err := r.wait(testContext(g.t), rev-1)
		if err != nil {
			g.t.Fatalf("controller %s has not reached revision %d: %v", id, rev, err)
		}
		hash, known := hashes[state.Revision()]
		if known && state.Hash() != hash {
			g.t.Errorf("controller %s at revision %d has another state than its peers", id, state.Revision())
		}
		hashes[state.Revision()] = state.Hash()
	}
}

func TestThreeControllersReplicateAndFailOver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		g := newGroup(t, 3, nil)
		for i := range 20 {
			g.agree(g.add(fmt.Sprintf("a%d", i)))
		}
		old := g.leader()
		id := old.config.ID
		term, err := old.leaderContext(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		g.stop(id)
		select {
		case <-term.Done():
		case <-testContext(t).Done():
			t.Error("the term of a controller that stopped goes on")
		}
		rev := g.add("b")
		g.agree(rev)
		if leader := g.leader().config.ID; leader == id {
			t.Errorf("controller %s leads, which was stopped", id)
		}
		g.start(id)
		g.agree(g.add("c"))
		for _, r := range g.stores {
			if st := r.status(); len(r.members()) != 3 || st.Leader == "" {
				t.Errorf("status of %s: %+v", st.ID, st)
			}
		}
	})
}

func TestFollowerSaysWhoLeads(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		g := newGroup(t, 3, nil)
		g.agree(g.add("a"))
		leader := g.leader().config.ID
		for id, r := range g.stores {
			if id == leader {
				continue
			}
			_, err := r.propose(testContext(t), addNode("b"))
			if want := "controller " + leader + " does"; !errors.Is(err, fleet.ErrNotLeader) || r.status().Leader != leader {
				t.Errorf("propose to %s: %v; want %v: %s", id, err, fleet.ErrNotLeader, want)
			}
		}
	})
}

func TestMinorityRefusesChangesAndKeepsItsState(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		g := newGroup(t, 3, nil)
		rev := g.add("a")
		g.agree(rev)
		last := g.leader()
		for id := range g.stores {
			if id != last.config.ID {
				_ = g.stores[id].stream.Close() // as if its cable were cut
			}
		}
		_, err := last.propose(testContext(t), addNode("b"))
		if !errors.Is(err, fleet.ErrUncertain) && !errors.Is(err, fleet.ErrNotLeader) {
			t.Errorf("propose without a majority: %v, want %v or %v", err, fleet.ErrUncertain, fleet.ErrNotLeader)
		}
		if _, ok := last.State().Node("a"); !ok {
			t.Error("the state is gone with the majority")
		}
		for id := range g.stores {
			g.stop(id)
		}
		// Started again alone, it still knows what was committed.
		alone := g.start(last.config.ID)
		if _, ok := alone.State().Node("a"); !ok {
			t.Error("the state is gone with a restart without a majority")
		}
	})
}

func TestFollowerThatMissedALotGetsASnapshot(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		g := newGroup(t, 3, smallLog)
		g.agree(g.add("a"))
		behind := ""
		for id := range g.stores {
			if id != g.leader().config.ID {
				behind = id
			}
		}
		g.stop(behind)
		missed := uint64(g.add("b"))
		for i := 0; ; i++ { // until the log no longer holds what it missed
			g.add(fmt.Sprintf("c%d", i))
			if first, err := g.leader().files.log.FirstIndex(); err != nil {
				t.Fatal(err)
			} else if first > missed+1 {
				break
			}
		}
		g.start(behind)
		g.agree(g.add("d"))
		if g.stores[behind].status().Snapshot == 0 {
			t.Error("the follower caught up without a snapshot")
		}
		g.stop(behind) // and it can start from what it was sent
		g.start(behind)
		g.agree(g.add("e"))
	})
}

func TestLeaderWithAStalledDiskIsReplaced(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var stalled atomic.Pointer[string] // id of the controller whose disk hangs
		release := make(chan struct{})
		g := newGroup(t, 3, func(c *Config) {
			id := c.ID
			c.wrapDisk = func(d disk) disk {
				return &faultyDisk{disk: d, fault: func() error {
					if p := stalled.Load(); p != nil && *p == id {
						<-release
					}
					return nil
				}}
			}
		})
		g.agree(g.add("a"))
		old := g.leader()
		id := old.config.ID
		stalled.Store(&id)
		if _, err := old.propose(testContext(t), addNode("b")); !errors.Is(err, fleet.ErrUncertain) {
			t.Errorf("propose to a leader whose disk hangs: %v, want %v", err, fleet.ErrUncertain)
		}
		delete(g.stores, id)
		g.agree(g.add("c")) // the others go on
		close(release)
		if err := awaitRun(t, old); !errors.Is(err, errWriteTimeout) {
			t.Errorf("Run of the stalled leader: %v, want %v", err, errWriteTimeout)
		}
		stalled.Store(nil)
		g.start(id)
		g.agree(g.add("d"))
	})
}
