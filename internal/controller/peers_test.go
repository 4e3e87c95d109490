package controller

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/mesh"
	"github.com/samara-hpc/samara/raftstore"
	"github.com/samara-hpc/samara/seeder/origin"
)

// A fixedStore is a store whose state does not change.
type fixedStore struct{ state fleet.State }

func (s fixedStore) State() fleet.State { return s.state }
func (s fixedStore) Read(context.Context, fleet.Consistency) (fleet.State, error) {
	return s.state, nil
}
func (s fixedStore) Propose(context.Context, fleet.Entry) (fleet.Revision, error) { return 0, nil }
func (s fixedStore) StateAt(fleet.Revision) (fleet.State, bool)                   { return s.state, true }
func (s fixedStore) Wait(ctx context.Context, after fleet.Revision) (fleet.State, error) {
	if s.state.Revision() > after {
		return s.state, nil
	}
	<-ctx.Done()
	return fleet.State{}, ctx.Err()
}

func TestPeerIsAheadOnceItsChangeIsOneHeartbeatOld(t *testing.T) {
	other := new(peer)
	p := peers{byID: map[string]*peer{"head2": other}, logger: slog.New(slog.DiscardHandler)}
	for i, c := range []struct {
		own, other fleet.Revision
		want       int
	}{{3, 5, 1}, {5, 5, 0}, {5, 6, 0}, {5, 6, 1}, {5, 4, 0}} {
		p.record(other, time.Now(), api.Heartbeat{Revision: c.other}, nil)
		if got := len(p.ahead(c.own)); got != c.want {
			t.Errorf("heartbeat %d with revision %d: %d peers are ahead of %d, want %d", i+1, c.other, got, c.own, c.want)
		}
	}
}

func TestLongRequestsWaitForEveryController(t *testing.T) {
	other := new(peer)
	p := peers{byID: map[string]*peer{"head2": other}, logger: slog.New(slog.DiscardHandler)}
	if got := p.maxRequest(); got != 0 {
		t.Errorf("before the first heartbeat: got %d, want 0", got)
	}
	for format, want := range map[int]int64{1: 0, 3: 0, fleet.Format: 256 << 10} {
		p.record(other, time.Now(), api.Heartbeat{Format: format}, nil)
		if got := p.maxRequest(); got != want {
			t.Errorf("beside a release of format %d: got %d, want %d", format, got, want)
		}
	}
}

func TestNeighboursSeeEachOtherComeAndGo(t *testing.T) {
	d, state, _ := initialised(t)
	cluster, _ := state.Cluster()
	authority, err := (&keyring{dir: d}).authority(cluster)
	if err != nil {
		t.Fatal(err)
	}
	pin, err := identity.Pin(cluster.CA)
	if err != nil {
		t.Fatal(err)
	}
	certificate := func(id string) func() (*tls.Certificate, error) {
		key, keyPEM, err := identity.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		cert, err := authority.Issue(identity.Subject{Role: identity.RoleController, Name: id}, key.Public(), []netip.Addr{loopback}, time.Now(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		pair, err := tls.X509KeyPair(cert, keyPEM)
		if err != nil {
			t.Fatal(err)
		}
		return func() (*tls.Certificate, error) { return &pair, nil }
	}
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := netip.MustParseAddrPort(l.Addr().String()).Port()
	two := []fleet.Controller{
		{ID: "head1", Address: loopback, Ports: fleet.Ports{Control: port, Boot: 1, Swarm: 1, Gossip: 1}},
		{ID: "head2", Address: netip.MustParseAddr("127.0.0.2"), Ports: fleet.DefaultPorts},
	}
	if state, err = state.Apply(fleet.Entry{Command: &fleet.ReplaceControllers{Controllers: two}, At: time.Now()}, state.Revision()+1); err != nil {
		t.Fatal(err)
	}

	// head1 answers, has seen a machine that nobody knows, and did not serve a node.
	journal := observe.New(func(m fleet.MAC) (string, bool) { return "n1", m == fleet.MAC{2} }, time.Now)
	journal.RecordWarning(fleet.Warning{MAC: fleet.MAC{2}, Phase: fleet.PhaseDHCP, Reason: "no loader"})
	journal.RecordUnknown(fleet.UnknownMachine{MAC: fleet.MAC{2, 3, 4, 5, 6, 7}})
	enrolled := new(observe.Enrollments)
	enrolled.Enroll("n1", "b1", time.Now())
	ahead := time.Hour
	server := api.New(api.Config{Store: fixedStore{state}, Logger: slog.New(slog.DiscardHandler)}, &peerServer{
		store: new(raftstore.Store), journal: journal, enrolled: enrolled, epoch: "e",
		heartbeat: func() api.Heartbeat { return api.Heartbeat{ID: "head1", Version: "9", Time: time.Now().Add(ahead)} },
	})
	config := identity.ServerConfig(func() []byte { return cluster.CA }, certificate("head1"), []string{protoHTTP})
	mux := newPortMux(l, config, func(netip.AddrPort) bool { return true }, netip.Addr.Is6, slog.New(slog.DiscardHandler))
	serving, stop := context.WithCancel(t.Context())
	var served sync.WaitGroup
	served.Go(func() { _ = mux.run(serving) })
	served.Go(func() { _ = server.Serve(serving, mux.listener(protoHTTP)) })
	defer served.Wait()
	defer stop()

	// head2 watches.
	told := make(chan api.Observations, 16)
	show, reading := certificate("head2"), journal.Clock().Add(time.Hour)
	n := &peers{
		self:   self{ID: "head2", Address: two[1].Address, Ports: two[1].Ports},
		state:  func() fleet.State { return state },
		client: api.NewPeerClient(netip.Addr{}, identity.Pinned(pin), show, nil),
		merge: func(o api.Observations, _ string) time.Duration {
			told <- o
			return 20 * time.Millisecond
		},
		clock:  func() observe.Stamp { return reading },
		gossip: func() []mesh.Member { return []mesh.Member{{ID: "head1", Alive: true, Leads: true}} },
		logger: slog.New(slog.DiscardHandler),
		byID:   map[string]*peer{},
	}
	watching, end := context.WithCancel(t.Context())
	defer end()
	var watched sync.WaitGroup
	watched.Go(func() { _ = n.run(watching, fixedStore{state}.Wait, nil) })
	defer watched.Wait()
	defer end()

	waitUntil(t, "head1 to be seen", func() bool { return len(n.live()) == 2 })
	seen := n.all()
	if len(seen) != 1 || !seen[0].Gossip.Leads || seen[0].Heartbeat.Version != "9" || seen[0].ClockSkew < ahead-time.Minute || seen[0].ClockSkew > ahead+time.Minute {
		t.Errorf("head1: got %+v", seen)
	}
	select {
	case o := <-told:
		if len(o.Unknown) != 1 || len(o.Warnings) != 1 || len(o.Enrolled) != 1 || o.Enrolled[0].BootID != "b1" {
			t.Errorf("head1 told %+v", o)
		}
		if o.Facts.Clock < reading {
			t.Errorf("head1 answers at %d, before the reading %d of the request", o.Facts.Clock, reading)
		}
	case <-time.After(time.Minute):
		t.Error("head1 told nothing")
	}
	stop()
	served.Wait()
	waitUntil(t, "head1 to be missed", func() bool { return len(n.live()) == 1 })
	if first := n.live()[0].ID; first != "head2" {
		t.Errorf("alone, head2 sees %s", first)
	}
}

func waitUntil(t *testing.T, what string, is func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !is(); {
		if time.Now().After(end) {
			t.Fatalf("waited in vain for %s", what)
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-t.Context().Done():
		}
	}
}

func TestAPeerThatIsLongSilentIsNoLongerHeard(t *testing.T) {
	for silent, want := range map[time.Duration]bool{aliveTimeout + time.Second: true, lostAfter + time.Second: false} {
		other := &peer{heard: true}
		other.ID, other.LastSeen = "head2", time.Now().Add(-silent)
		p := peers{byID: map[string]*peer{"head2": other}, logger: slog.New(slog.DiscardHandler)}
		p.record(other, time.Now(), api.Heartbeat{}, fleet.ErrNoAnswer)
		if got := slices.Contains(p.heard(), "head2"); got != want {
			t.Errorf("after %s without an answer, it is heard: %t, want %t", silent, got, want)
		}
	}
}

func TestRequestsAreAsLongAsEveryControllerServes(t *testing.T) {
	for announced, want := range map[int64]int64{0: origin.MaxBlock, origin.MaxLongBlock: origin.MaxLongBlock} {
		current, other := new(peer), new(peer)
		current.Heartbeat = api.Heartbeat{Format: fleet.Format, MaxRequest: origin.MaxLongBlock}
		other.Heartbeat = api.Heartbeat{Format: fleet.Format, MaxRequest: announced}
		p := &peers{byID: map[string]*peer{"head2": current, "head3": other}}
		if got := p.maxRequest(); got != want {
			t.Errorf("a controller announces %d: got %d bytes, want %d", announced, got, want)
		}
	}
}
