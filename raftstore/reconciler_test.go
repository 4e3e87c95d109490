package raftstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A cluster is a group whose reconciler makes the voters follow the state.
type cluster struct {
	*group
	network *peerNetwork
}

// newCluster starts c1, and lets c2 to cN join it.
func newCluster(t *testing.T, n int, change func(*Config)) *cluster {
	t.Helper()
	b := newPeerNetwork()
	c := &cluster{network: b}
	c.group = newGroup(t, 1, func(config *Config) {
		config.Peer = b.peer(config.Address)
		config.ReconcileInterval, config.StableAfter, config.DeadAfter = 20*time.Millisecond, 200*time.Millisecond, aliveWithin
		if change != nil {
			change(config)
		}
	})
	b.addAll(c.group)
	initCluster(t, c.stores["c1"].instance, fleet.Format, c.addrs)
	for i := 2; i <= n; i++ {
		c.join(fmt.Sprintf("c%d", i))
	}
	c.settled()
	return c
}

// launch starts a controller, so that the others reach it.
func (c *cluster) launch(id string) *running {
	c.t.Helper()
	r := c.start(id)
	c.network.addAll(c.group)
	return r
}

// join starts a new controller and has the state list it.
func (c *cluster) join(id string) {
	c.t.Helper()
	c.dirs[id] = c.t.TempDir()
	c.launch(id)
	at := netip.MustParseAddrPort(c.addrs[id])
	ports := fleet.DefaultPorts
	ports.Control = at.Port()
	token := fleet.JoinToken{ID: "token-" + id, Hash: fleet.Digest{1}, Expires: time.Now().Add(time.Hour)}
	c.propose(fleet.AddJoinToken{Token: token})
	c.propose(fleet.JoinController{Token: token.ID, Proof: token.Hash, Controller: fleet.Controller{
		ID: id, Address: at.Addr(), Ports: ports, Key: fleet.Digest([]byte(fmt.Sprintf("%32s", id))),
	}})
}

// propose proposes a command to any controller until it is in.
func (c *cluster) propose(command fleet.Command) {
	c.t.Helper()
	entry := fleet.Entry{Command: command, ID: "command" + rest(), At: time.Now().UTC(), Author: "test"}
	var last error
	for ctx := testContext(c.t); ctx.Err() == nil; {
		for _, r := range c.stores {
			time.Sleep(proposalPause)
			if r.status().Last == 0 {
				continue // it has not joined yet, and would wait for a leader in vain
			}
			if _, last = r.propose(ctx, entry); last == nil {
				return
			}
			if fleet.IsRefusal(last) && !errors.Is(last, fleet.ErrFormat) { // of those that know no state yet
				c.t.Fatalf("propose %s: %v", command.Kind(), last)
			}
		}
	}
	c.t.Fatalf("propose %s: %v", command.Kind(), last)
}

// cut disconnects a controller, which keeps running.
func (c *cluster) cut(id string) *running {
	r := c.stores[id]
	c.network.setCut(c.addrs[id], true)
	_ = r.stream.Close() // the listener's error; it may be closed already
	delete(c.stores, id)
	return r
}

// kill stops a controller that is disconnected, so that it cannot transfer leadership.
func (c *cluster) kill(id string) {
	c.t.Helper()
	c.cut(id).stop(c.t)
}

// revive starts a killed controller again.
func (c *cluster) revive(id string) *running {
	c.t.Helper()
	c.network.setCut(c.addrs[id], false)
	return c.launch(id)
}

// until polls ok until it returns true.
func (c *cluster) until(what string, ok func() bool) {
	c.t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	for !ok() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			for id, r := range c.stores {
				c.t.Logf("%s: %+v %s", id, r.status(), spell(r.members()))
			}
			c.t.Fatalf("not within a minute: %s", what)
		}
	}
}

// spell writes members as parseMembership reads them.
func spell(members []Member) string {
	var words []string
	for _, m := range members {
		if !m.Voter {
			m.ID += "?"
		}
		words = append(words, m.ID)
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

// leads returns the controller that reports itself as the leader.
func (c *cluster) leads() *running {
	for _, r := range c.stores {
		if r.status().Role == "leader" {
			return r
		}
	}
	return nil
}

// has waits until the leader's configuration is that.
func (c *cluster) has(members string) {
	c.t.Helper()
	c.until("members "+members, func() bool {
		l := c.leads()
		return l != nil && spell(l.members()) == members
	})
}

// settled waits until the voters are those that the state lists.
func (c *cluster) settled() {
	c.t.Helper()
	c.until("the voters are the controllers that the state lists", func() bool {
		l := c.leads()
		if l == nil {
			return false
		}
		cluster, _ := l.State().Cluster()
		var want []string
		for _, ctl := range cluster.Controllers {
			want = append(want, ctl.ID)
		}
		slices.Sort(want)
		return spell(l.members()) == strings.Join(want, " ")
	})
}

// anyFollower returns the id of one.
func (c *cluster) anyFollower() string {
	c.t.Helper()
	return c.follower().config.ID
}

func TestNewControllersJoinByTheStateAlone(t *testing.T) {
	t.Parallel()
	for phrase, change := range map[string]func(*Config){
		"by the log":    nil,
		"by a snapshot": smallLog,
	} {
		t.Run(phrase, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				c := newCluster(t, 1, change)
				for i := range 100 {
					c.add(fmt.Sprintf("a%d", i))
				}
				c.join("c2")
				c.join("c3")
				c.has("c1 c2 c3")
				c.agree(c.add("b"))
				c.until("the leader sees all of them", func() bool {
					l := c.leads()
					return l != nil && !slices.ContainsFunc(l.members(), func(m Member) bool { return !m.Alive || m.Lag > 0 || m.Status.ID != m.ID })
				})
			})
		})
	}
}

// A pausingPeer calls pause before each poll. A reconciler polls before it changes anything.
type pausingPeer struct {
	Peer
	pause func()
}

func (p pausingPeer) Status(ctx context.Context, address string) (Status, error) {
	p.pause()
	return p.Peer.Status(ctx, address)
}

// Raft may stop replicating to a follower before that knows of its removal. The next test has this case; here the
// reconciler is paused until the follower knows.
func TestRemovedFollowerLeavesTheOthersAlone(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var pausing, paused atomic.Bool
		resumed, resume := context.WithCancel(t.Context())
		defer resume()
		c := newCluster(t, 3, func(config *Config) {
			config.Peer = pausingPeer{config.Peer, func() {
				if pausing.Load() {
					paused.Store(true)
					<-resumed.Done()
				}
			}}
		})
		id := c.anyFollower()
		gone := c.stores[id]
		pausing.Store(true)
		c.until("the reconciler is paused", paused.Load)
		c.propose(fleet.RemoveController{ID: id})
		c.agree(c.add("after-the-removal"))
		resume()
		c.settled()
		delete(c.stores, id)
		t.Cleanup(func() { gone.stop(t) })
		c.until("it knows", func() bool { return gone.status().Removed })
		term := gone.status().Term
		c.agree(c.add("a"))
		if st := gone.status(); st.Role == "leader" || st.Term != term {
			t.Errorf("removed controller: %+v, want one that does not lead, in term %d", st, term)
		}
		for _, r := range c.stores {
			if r.status().Removed {
				t.Errorf("controller %s believes to be removed", r.config.ID)
			}
		}
	})
}

func TestControllerRemovedWhileItWasAwayLeavesTheOthersAlone(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.agree(c.add("first")) // so each knows that it is a voter: only voters stand for election
		id := c.anyFollower()
		c.kill(id)
		c.propose(fleet.RemoveController{ID: id})
		c.settled()
		// Raft goes on for a while to try and send it what it misses, its removal included. It shall never hear of it,
		// so it comes back on another host.
		c.addrs[id] = addressOf(4)
		gone := c.revive(id)
		delete(c.stores, id)
		t.Cleanup(func() { gone.stop(t) })
		term := gone.status().Term
		for range 3 { // it stands for election, in vain, again and again
			c.until("it asks for votes", func() bool { return gone.status().Role == "candidate" })
			c.agree(c.add(fmt.Sprintf("a%d", gone.status().Last) + rest()))
		}
		if st := gone.status(); st.Term != term {
			t.Errorf("it has come from term %d to %d", term, st.Term)
		}
	})
}

var names atomic.Uint64

// rest ends the name of a node in a way of its own.
func rest() string { return fmt.Sprintf("-%d", names.Add(1)) }

func TestRemovedLeaderHandsOver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		id := c.leader().config.ID
		gone := c.stores[id]
		c.propose(fleet.RemoveController{ID: id})
		delete(c.stores, id)
		t.Cleanup(func() { gone.stop(t) })
		c.settled()
		c.agree(c.add("a"))
		c.until("it knows", func() bool { return gone.status().Removed })
	})
}

func TestDeadVoterLosesItsVoteUntilItIsBack(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, 4, nil)
		id := c.anyFollower()
		c.kill(id)
		c.has(strings.ReplaceAll("c1 c2 c3 c4", id, id+"?"))
		c.add("a")
		c.revive(id)
		c.has("c1 c2 c3 c4")
		c.agree(c.add("b"))
	})
}

func TestChangesOfTheControllersOutliveTheLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		for i := range 3 {
			c.join(fmt.Sprintf("c%d", 4+2*i))
			id := c.leader().config.ID
			c.kill(id)
			c.join(fmt.Sprintf("c%d", 5+2*i))
			c.add("a" + rest())
			c.revive(id)
			c.settled()
			c.propose(fleet.RemoveController{ID: fmt.Sprintf("c%d", 4+2*i)})
			gone := c.stores[fmt.Sprintf("c%d", 4+2*i)]
			delete(c.stores, gone.config.ID)
			c.settled()
			gone.stop(t)
			c.agree(c.add("b" + rest()))
		}
	})
}

func TestTransfer(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.join("c4")
		c.settled()
		old := c.leader()
		to := c.anyFollower()
		c.until("the leader sees the other", func() bool {
			return slices.ContainsFunc(old.members(), func(m Member) bool { return m.ID == to && m.Alive })
		})
		if err := old.transfer(testContext(t), to); err != nil {
			t.Fatalf("transfer to %s: %v", to, err)
		}
		if got := c.leader().config.ID; got != to {
			t.Errorf("%s leads, want %s", got, to)
		}
		if err := old.transfer(testContext(t), ""); !errors.Is(err, fleet.ErrNotLeader) {
			t.Errorf("transfer by a follower: %v, want %v", err, fleet.ErrNotLeader)
		}
		leader := c.leader()
		c.kill(old.config.ID)
		c.until("the leader misses it and sees the others", func() bool {
			return !slices.ContainsFunc(leader.members(), func(m Member) bool { return m.Alive == (m.ID == old.config.ID) })
		})
		for to, want := range map[string]string{
			"c9":             "there is no such controller; ",
			old.config.ID:    "; ",
			leader.config.ID: "it leads already; ",
		} {
			if err := leader.transfer(testContext(t), to); !errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "could") {
				t.Errorf("transfer to %s: %v, want %v: %s who could", to, err, fleet.ErrInvalid, want)
			}
		}
		if err := leader.transfer(testContext(t), ""); err != nil {
			t.Errorf("transfer to any: %v", err)
		}
	})
}

func TestLeaderWithAFullDiskIsReplaced(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var full atomic.Value
		full.Store("")
		g := newGroup(t, 3, func(c *Config) {
			id := c.ID
			c.wrapDisk = func(d disk) disk {
				return &faultyDisk{disk: d, fault: func() error {
					if full.Load() == id {
						return syscall.ENOSPC
					}
					return nil
				}}
			}
		})
		g.agree(g.add("a"))
		old := g.leader()
		full.Store(old.config.ID)
		if _, err := old.propose(testContext(t), addNode("b")); !errors.Is(err, fleet.ErrUncertain) {
			t.Errorf("propose to a leader whose disk is full: %v, want %v", err, fleet.ErrUncertain)
		}
		delete(g.stores, old.config.ID)
		g.agree(g.add("c"))
		if err := awaitRun(t, old); !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "free space") {
			t.Errorf("Run of the leader with a full disk: %v, want %v and what to do", err, syscall.ENOSPC)
		}
		full.Store("")
		g.start(old.config.ID)
		g.agree(g.add("d"))
	})
}

func TestWatchdogDetectsStalledReplication(t *testing.T) {
	const patience = 5 * time.Second
	start := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	answer := func(last, commit uint64) peerStatus {
		return peerStatus{answered: start, status: Status{Last: last}, commit: commit}
	}
	type look struct {
		after time.Duration
		seen  peerStatus
		want  recoveryAction
	}
	missed := answer(10, 20)
	missed.unanswered = true
	for phrase, c := range map[string]struct {
		first uint64 // of the leader's log
		looks []look
	}{
		"one that misses nothing": {1, []look{
			{0, answer(10, 10), none}, {time.Hour, answer(10, 10), none}, {2 * time.Hour, answer(10, 9), none},
		}},
		"one that moves": {1, []look{
			{0, answer(10, 20), none}, {5 * time.Second, answer(11, 30), none}, {10 * time.Second, answer(12, 40), none},
		}},
		"one that stands still": {1, []look{
			{0, answer(10, 20), none}, {4 * time.Second, answer(10, 30), none}, {5 * time.Second, answer(10, 30), reconnect},
			{14 * time.Second, answer(10, 30), none}, {15 * time.Second, answer(10, 30), changeLeader},
			{24 * time.Second, answer(10, 30), none}, {25 * time.Second, answer(10, 30), reconnect}, {35 * time.Second, answer(10, 30), reconnect},
		}},
		"one that stood still, moved, and stands still": {1, []look{
			{0, answer(10, 20), none}, {5 * time.Second, answer(10, 30), reconnect}, {6 * time.Second, answer(11, 30), none},
			{10 * time.Second, answer(11, 30), none}, {11 * time.Second, answer(11, 30), reconnect},
		}},
		"one that does not answer": {1, []look{
			{0, answer(10, 20), none}, {5 * time.Second, missed, none}, {9 * time.Second, answer(10, 20), none}, {10 * time.Second, answer(10, 20), reconnect},
		}},
		"one that nobody has heard of": {1, []look{{0, peerStatus{}, none}, {time.Hour, peerStatus{}, none}}},
		"one that is sent a snapshot": {100, []look{
			{0, answer(0, 200), none}, {59 * time.Second, answer(0, 200), none}, {time.Minute, answer(0, 200), reconnect},
		}},
	} {
		t.Run(phrase, func(t *testing.T) {
			var w watchdog
			for _, l := range c.looks {
				if got := w.check(l.seen, c.first, start.Add(l.after), patience); got != l.want {
					t.Errorf("after %s: remedy %d, want %d", l.after, got, l.want)
				}
			}
		})
	}
}

func TestPeerStatusRestartsAfterAFault(t *testing.T) {
	start := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	at := func(s int) time.Time { return start.Add(time.Duration(s) * time.Second) }
	silent := errors.New("no answer")
	for phrase, c := range map[string]struct {
		see     func(peerStatus) peerStatus
		current time.Time // since when it is up to date
		silent  time.Duration
		alive   bool
		lag     uint64
	}{
		"never asked": {func(s peerStatus) peerStatus { s.firstPolled = at(0); return s }, time.Time{}, 10 * time.Second, false, 0},
		"never answered": {func(s peerStatus) peerStatus {
			return s.next(Status{}, silent, at(0), 5).next(Status{}, silent, at(9), 5)
		}, time.Time{}, 10 * time.Second, false, 0},
		"always up to date": {func(s peerStatus) peerStatus {
			return s.next(Status{Last: 5}, nil, at(0), 5).next(Status{Last: 8}, nil, at(9), 9)
		}, at(0), time.Second, true, 1},
		"one answer missing": {func(s peerStatus) peerStatus {
			return s.next(Status{Last: 5}, nil, at(0), 5).next(Status{}, silent, at(4), 5).next(Status{Last: 5}, nil, at(8), 5)
		}, at(8), 2 * time.Second, true, 0},
		"behind once": {func(s peerStatus) peerStatus {
			return s.next(Status{Last: 5}, nil, at(0), 5).next(Status{Last: 5}, nil, at(4), 6+maxLag).next(Status{Last: 200}, nil, at(8), 200)
		}, at(8), 2 * time.Second, true, 0},
		"behind": {func(s peerStatus) peerStatus {
			return s.next(Status{Last: 5}, nil, at(9), 1005)
		}, time.Time{}, time.Second, true, 1000},
		"failed": {func(s peerStatus) peerStatus {
			return s.next(Status{Last: 5}, nil, at(0), 5).next(Status{Last: 5, Failure: "disk"}, nil, at(9), 5)
		}, time.Time{}, 10 * time.Second, false, 0},
	} {
		t.Run(phrase, func(t *testing.T) {
			s := c.see(peerStatus{})
			if !s.upToDateSince.Equal(c.current) || s.silentFor(at(10)) != c.silent || s.alive(at(10)) != c.alive || s.lag() != c.lag {
				t.Errorf("current since %s, silent for %s, alive %t, lag %d; want %s, %s, %t, %d",
					s.upToDateSince, s.silentFor(at(10)), s.alive(at(10)), s.lag(), c.current, c.silent, c.alive, c.lag)
			}
		})
	}
}

// A stuckListener accepts connections, one of which can be made to lose messages of several kilobytes. Heartbeats
// still arrive.
type stuckListener struct {
	net.Listener
	stick atomic.Bool // the next connection with such a message loses it, and sends nothing more
}

type stuckConn struct {
	net.Conn
	stick  *atomic.Bool
	closed chan struct{}
	once   sync.Once
}

func (s *stuckListener) Accept() (net.Conn, error) {
	conn, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &stuckConn{Conn: conn, stick: &s.stick, closed: make(chan struct{})}, nil
}

func (c *stuckConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 16<<10)])       // virtualnet waits until it can fill a much larger buffer
	if n > 4096 && c.stick.CompareAndSwap(true, false) { // more than a TLS handshake of a new connection has
		<-c.closed
		return 0, io.ErrClosedPipe
	}
	return n, err
}

func (c *stuckConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

func TestStuckFollowerIsReconnected(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		said := &lines{}
		c := newCluster(t, 3, func(config *Config) {
			config.StuckAfter = 300 * time.Millisecond
			config.Logger = slog.New(slog.NewTextHandler(said, nil))
		})
		c.agree(c.add("a"))
		id := c.anyFollower()
		inner := c.stores[id].stream.listener.(handshaker)
		inner.Listener.(*stuckListener).stick.Store(true)
		large := fleet.Node{Name: "b"}
		large.Resources = map[string]fleet.Resource{"r": fleet.Resource(`"` + strings.Repeat("x", 48<<10) + `"`)}
		entry := addNode("b")
		entry.Command = fleet.Put(large)
		leader, start := c.leader(), time.Now()
		rev, err := leader.propose(testContext(t), entry)
		if err != nil {
			t.Fatal(err)
		}
		c.agree(rev)
		if took, limit := time.Since(start), 2*leader.config.StuckAfter; took > limit {
			t.Errorf("the follower caught up after %s, want at most %s: before a timeout or a new leader helps", took, limit)
		}
		if want := "replication stalled"; !said.has(want, "controller="+id) {
			t.Errorf("the log does not say that controller %s %s:\n%s", id, want, said)
		}
	})
}

// lines collects a log.
type lines struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// has reports whether one line has all those words.
func (l *lines) has(words ...string) bool {
	for line := range strings.Lines(l.String()) {
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
			return true
		}
	}
	return false
}
