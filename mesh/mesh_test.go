package mesh

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"

	"github.com/samara-hpc/samara/fleet"
)

// testTimeout is how long a test waits for what must happen; a loaded machine needs a fraction of it.
const testTimeout = 60 * time.Second

var testKey = []byte("0123456789abcdef0123456789abcdef")

func keysOf(keys ...[]byte) func() [][]byte { return func() [][]byte { return keys } }

// A cluster is the controllers that the state of a test names.
type cluster struct {
	mu          sync.Mutex
	controllers []fleet.Controller
}

func (c *cluster) list() []fleet.Controller {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.controllers)
}

// set adds a controller, or replaces the one with its id.
func (c *cluster) set(fresh fleet.Controller) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.controllers = append(slices.DeleteFunc(c.controllers, func(old fleet.Controller) bool { return old.ID == fresh.ID }), fresh)
}

// config returns the configuration of controller c<host> of a cluster, at any free port.
func (c *cluster) config(host byte) Config {
	return Config{
		Self:    fleet.Controller{ID: fmt.Sprintf("c%d", host), Address: netip.AddrFrom4([4]byte{127, 0, 1, host})},
		Cluster: "cluster-a", Keys: keysOf(testKey), Controllers: c.list, Leads: func() bool { return false }, Logger: slog.New(slog.DiscardHandler),
	}
}

// A runner is a mesh that runs until the test stops it or ends.
type runner struct {
	*Mesh
	self    fleet.Controller // with the port that it got
	changed chan struct{}    // receives after a change of the members
	stop    func()
}

// notifier forwards memberlist's events, and wakes the test.
type notifier struct {
	memberlist.EventDelegate
	changed chan struct{}
}

func (n notifier) wake() {
	select {
	case n.changed <- struct{}{}:
	default:
	}
}

func (n notifier) NotifyJoin(m *memberlist.Node)   { n.EventDelegate.NotifyJoin(m); n.wake() }
func (n notifier) NotifyLeave(m *memberlist.Node)  { n.EventDelegate.NotifyLeave(m); n.wake() }
func (n notifier) NotifyUpdate(m *memberlist.Node) { n.EventDelegate.NotifyUpdate(m); n.wake() }

func run(t *testing.T, c Config) *runner {
	t.Helper()
	return runAs(t, c, (*Mesh).Run)
}

// crash is Run for a controller that ends without a word to the others.
func crash(m *Mesh, ctx context.Context) error {
	m.gossip(ctx)
	return m.list.Shutdown()
}

// runAs runs a mesh whose failure detector is much faster than usual.
func runAs(t *testing.T, c Config, run func(*Mesh, context.Context) error) *runner {
	t.Helper()
	r := &runner{changed: make(chan struct{}, 1)}
	var err error
	r.Mesh, err = open(c, func(s *memberlist.Config) {
		s.ProbeInterval, s.ProbeTimeout = 300*time.Millisecond, 150*time.Millisecond
		s.GossipInterval = 50 * time.Millisecond
		s.SuspicionMaxTimeoutMult = 2
		s.TCPTimeout = testTimeout // a loaded machine needs more than streamTimeout to decode a flood
		s.Events = notifier{s.Events, r.changed}
	})
	if err != nil {
		t.Fatal(err)
	}
	r.self = c.Self
	r.self.Ports.Gossip = r.list.LocalNode().Port
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- run(r.Mesh, ctx) }()
	r.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run of %s: %v", c.Self.ID, err)
		}
	})
	t.Cleanup(r.stop)
	return r
}

// await waits until the members of r, as text, are what is wanted.
func (r *runner) await(t *testing.T, what, want string) {
	t.Helper()
	deadline := time.After(testTimeout)
	for {
		if r.text() == want {
			return
		}
		select {
		case <-r.changed:
		case <-deadline:
			t.Fatalf("%s: %s sees %s, want %s", what, r.self.ID, r.text(), want)
		}
	}
}

// text returns the members, like "c1 leads, c2, c3 lost".
func (r *runner) text() string {
	var all []string
	for _, m := range r.Members() {
		text := m.ID
		if m.Leads {
			text += " leads"
		}
		if !m.Alive {
			text += " lost"
		}
		all = append(all, text)
	}
	return strings.Join(all, ", ")
}

// three runs three controllers that see each other.
func three(t *testing.T) (*cluster, []*runner) {
	t.Helper()
	c := &cluster{}
	var all []*runner
	for host := range byte(3) {
		all = append(all, run(t, c.config(host+1)))
		c.set(all[host].self)
	}
	for _, r := range all {
		r.await(t, "at first", "c1, c2, c3")
	}
	return c, all
}

func TestControllersSeeWhoLeads(t *testing.T) {
	t.Parallel()
	c := &cluster{}
	var leads atomic.Bool
	leads.Store(true)
	first := c.config(1)
	first.Leads = leads.Load
	a, b := run(t, first), run(t, c.config(2))
	c.set(a.self)
	c.set(b.self)
	b.await(t, "at first", "c1 leads, c2")
	leads.Store(false)
	b.await(t, "after the loss of leadership", "c1, c2")
}

func TestFailedControllerIsLostAndComesBack(t *testing.T) {
	c, all := three(t)
	fourth := runAs(t, c.config(4), crash)
	c.set(fourth.self)
	for _, r := range all {
		r.await(t, "before the crash", "c1, c2, c3, c4")
	}
	fourth.stop()
	for _, r := range all {
		r.await(t, "after the crash", "c1, c2, c3, c4 lost")
	}
	again := c.config(4)
	again.Self = fourth.self
	for _, r := range append(all, run(t, again)) {
		r.await(t, "after the restart", "c1, c2, c3, c4")
	}
	all[1].stop()
	all[0].await(t, "after a clean exit", "c1, c2 lost, c3, c4")
}

func TestControllerThatJoinsTheClusterIsSeen(t *testing.T) {
	t.Parallel()
	c, all := three(t)
	fourth := run(t, c.config(4))
	c.set(fourth.self) // only now do the others know it
	for _, r := range append(all, fourth) {
		r.await(t, "after the join", "c1, c2, c3, c4")
	}
}

// TestKeysAreReplacedWhileControllersGossip has the controllers learn of new keys at different times.
func TestKeysAreReplacedWhileControllersGossip(t *testing.T) {
	t.Parallel()
	fresh := []byte("fedcba9876543210fedcba9876543210")
	c := &cluster{}
	var all []*runner
	var keys [3]atomic.Pointer[[][]byte]
	for host := range byte(3) {
		keys[host].Store(&[][]byte{testKey})
		config := c.config(host + 1)
		config.Keys = func() [][]byte { return *keys[host].Load() }
		all = append(all, run(t, config))
		c.set(all[host].self)
	}
	set := func(now ...[]byte) {
		t.Helper()
		for host, r := range all {
			r.await(t, "before the next step", "c1, c2, c3")
			keys[host].Store(&now)
		}
		deadline := time.After(testTimeout)
		for _, r := range all {
			for !slices.EqualFunc(r.keys.GetKeys(), now, bytes.Equal) {
				select {
				case <-time.After(10 * time.Millisecond):
				case <-deadline:
					t.Fatalf("%s still has %d keys, want %d", r.self.ID, len(r.keys.GetKeys()), len(now))
				}
			}
		}
	}
	set(fresh, testKey)
	set(fresh)
	late := c.config(4)
	late.Keys = keysOf(fresh)
	fourth := run(t, late)
	c.set(fourth.self)
	for _, r := range append(all, fourth) {
		r.await(t, "with the new key alone", "c1, c2, c3, c4")
	}
	old := c.config(5)
	s := run(t, old)
	if _, err := s.list.Join([]string{gossipAddress(all[0].self).String()}); err == nil {
		t.Error("a controller with the old key joins")
	}
}

func TestStrangersStayOut(t *testing.T) {
	t.Parallel()
	c, all := three(t)
	otherKey, otherCluster := c.config(4), c.config(5)
	otherKey.Keys = keysOf([]byte("fedcba9876543210fedcba9876543210"))
	otherCluster.Cluster = "cluster-b"
	for _, config := range []Config{otherKey, otherCluster} {
		s := run(t, config)
		if _, err := s.list.Join([]string{gossipAddress(all[0].self).String()}); err == nil {
			t.Errorf("%s joins", config.Self.ID)
		}
		if got := s.text(); got != "" {
			t.Errorf("%s sees %s", config.Self.ID, got)
		}
	}
	noise(t, gossipAddress(all[0].self))
	for _, r := range all {
		if got := r.text(); got != "c1, c2, c3" {
			t.Errorf("%s sees %s", r.self.ID, got)
		}
	}
}

// noise sends what no member would send.
func noise(t *testing.T, to netip.AddrPort) {
	t.Helper()
	udp, err := net.Dial("udp4", to.String())
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	for i := range 500 {
		b := make([]byte, i)
		for j := range b {
			b[j] = byte(i * (j + 7))
		}
		if _, err := udp.Write(b); err != nil {
			t.Fatal(err)
		}
	}
	for _, text := range []string{"", "GET / HTTP/1.0\r\n\r\n", "\xf4", "\xf4\x09cluster-a", "\xf4\x09cluster-a\x0a\xff\xff\xff\xff"} {
		tcp, err := net.Dial("tcp4", to.String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tcp.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
		tcp.Close()
	}
}

// TestInventedMembersAreDropped floods a controller, with the cluster's key, with members that the state does not know. One
// that the state knows shows that the flood is understood.
func TestInventedMembersAreDropped(t *testing.T) {
	c, all := three(t)
	late := fleet.Controller{ID: "late", Address: netip.MustParseAddr("127.0.1.9"), Ports: fleet.Ports{Gossip: 7603}}
	c.set(late)
	states := make([]memberState, 100_000)
	for i := range states {
		states[i] = stateOf(fmt.Sprintf("invented-%d", i), netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}), 7603))
	}
	states[0] = stateOf("c2", netip.MustParseAddrPort("10.9.9.9:7603")) // a known name at another address
	states = append(states, stateOf(late.ID, gossipAddress(late)))
	before := heap()
	for range 3 {
		push(t, gossipAddress(all[0].self), states)
	}
	all[0].await(t, "after a flood", "c1, c2, c3, late lost") // it was accepted, and does not answer
	if grown := heap() - before; grown > 5<<20 {
		t.Errorf("%d invented members take %d KiB of memory", len(states), grown>>10)
	}
	for _, r := range all {
		if n := r.list.NumMembers(); n > 4 {
			t.Errorf("memberlist of %s has %d members, want at most 4", r.self.ID, n)
		}
	}
}

func heap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// A memberState is one member in memberlist's exchange of all state (pushNodeState).
type memberState struct {
	Name        string
	Addr        []byte
	Port        uint16
	Meta        []byte
	Incarnation uint32
	State       int
	Vsn         []uint8
}

func stateOf(name string, at netip.AddrPort) memberState {
	return memberState{Name: name, Addr: at.Addr().AsSlice(), Port: at.Port(), Meta: []byte{metaVersion, 0}, Incarnation: 99, Vsn: []uint8{1, 5, 2, 0, 0, 0}}
}

// push sends states as memberlist does when it joins, and returns when they were processed.
func push(t *testing.T, to netip.AddrPort, states []memberState) {
	t.Helper()
	const pushPull, encrypted, label, gcm = 6, 10, 244, 1 // memberlist's message types and encryption version
	plain := bytes.NewBuffer([]byte{pushPull})
	e := codec.NewEncoder(plain, &codec.MsgpackHandle{})
	header := struct {
		Nodes, UserStateLen int
		Join                bool
	}{Nodes: len(states)}
	if err := e.Encode(header); err != nil {
		t.Fatal(err)
	}
	for _, s := range states {
		if err := e.Encode(s); err != nil {
			t.Fatal(err)
		}
	}
	block, err := aes.NewCipher(testKey)
	if err != nil {
		t.Fatal(err)
	}
	seal, err := cipher.NewGCM(block)
	if err != nil {
		t.Fatal(err)
	}
	head := binary.BigEndian.AppendUint32([]byte{encrypted}, uint32(1+seal.NonceSize()+plain.Len()+seal.Overhead()))
	nonce := make([]byte, seal.NonceSize())
	conn, err := net.Dial("tcp4", to.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	message := slices.Concat([]byte{label, byte(len("cluster-a"))}, []byte("cluster-a"), head, []byte{gcm}, nonce,
		seal.Seal(nil, nonce, plain.Bytes(), append(slices.Clone(head), "cluster-a"...)))
	if _, err := conn.Write(message); err != nil {
		t.Fatal(err)
	}
	if answer, err := io.ReadAll(conn); err != nil || len(answer) == 0 {
		t.Fatalf("answer of %d bytes, error %v", len(answer), err)
	}
}

func TestOpenNamesTheFix(t *testing.T) {
	c, all := three(t)
	for want, edit := range map[string]func(*Config){
		"is in use: stop the program": func(c *Config) { c.Self = all[0].self },
		"want 32":                     func(c *Config) { c.Keys = keysOf(testKey[:16]) },
	} {
		config := c.config(4)
		edit(&config)
		if _, err := Open(config); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want one with %q", err, want)
		}
	}
}
