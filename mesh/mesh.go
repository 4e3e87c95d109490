// Package mesh tells the controllers of a cluster, by gossip (hashicorp/memberlist), which of them are alive and which one
// leads. These are hints: nothing is decided by gossip alone.
package mesh

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/hostaddr"
)

// KeyLength is the length of a gossip key in bytes: AES-256.
const KeyLength = 32

const (
	probeInterval = 2 * time.Second // a controller that is short of CPU must not be given up at once
	probeTimeout  = time.Second
	streamTimeout = 2 * time.Second
	leaveTimeout  = 2 * time.Second
	reclaimAfter  = 30 * time.Second // after its failure, a controller's name may be used at another address
	joinInterval  = 2 * time.Second  // between attempts to contact a controller that gossip does not reach
)

// A Config describes this controller and its cluster. All fields must be set.
type Config struct {
	Self        fleet.Controller // gossips over UDP and TCP at its address and gossip port
	Cluster     string           // the cluster's id, at most 255 bytes: gossip of other clusters is rejected
	Keys        func() [][]byte  // of KeyLength bytes, shared by all controllers: the first encrypts, all decrypt
	Controllers func() []fleet.Controller
	Leads       func() bool // reports whether this controller leads the cluster
	Logger      *slog.Logger
}

// A Member is a controller as gossip sees it.
type Member struct {
	ID    string
	Alive bool // false once gossip has lost it, or it has left
	Leads bool // by its own account
}

// A Mesh is this controller's view of the others. Its methods are safe for concurrent use.
type Mesh struct {
	config Config
	list   *memberlist.Memberlist
	keys   *memberlist.Keyring
	leads  atomic.Bool // as advertised

	mu      sync.Mutex
	members map[string]Member
}

// Open opens the gossip port. The caller must call Run.
func Open(c Config) (*Mesh, error) { return open(c, nil) }

// open is Open with memberlist's settings adjusted by tune, if it is not nil.
func open(c Config, tune func(*memberlist.Config)) (*Mesh, error) {
	keys := c.Keys()
	for _, key := range keys {
		if len(key) != KeyLength {
			return nil, fmt.Errorf("open gossip port: a key has %d bytes, want %d", len(key), KeyLength)
		}
	}
	ring, err := memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, fmt.Errorf("open gossip port: %w", err)
	}
	m := &Mesh{config: c, keys: ring, members: map[string]Member{}}
	settings := m.settings()
	if tune != nil {
		tune(settings)
	}
	m.list, err = create(settings, c.Self.Address)
	switch {
	case err == nil:
		return m, nil
	case strings.Contains(err.Error(), "address already in use"): // memberlist flattens the cause into text
		return nil, fmt.Errorf("gossip port %d is in use: stop the program that holds it (ss -lunp names it) or choose another gossip port: %w", c.Self.Ports.Gossip, err)
	default:
		return nil, fmt.Errorf("open gossip port %s: %w", gossipAddress(c.Self), err)
	}
}

// create is memberlist.Create for a member whose TCP connections come from its own address, as its datagrams do.
func create(s *memberlist.Config, own netip.Addr) (*memberlist.Memberlist, error) {
	source := hostaddr.Source(own)
	if source == nil {
		return memberlist.Create(s)
	}
	t, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
		BindAddrs: []string{s.BindAddr}, BindPort: s.BindPort, Logger: s.Logger,
	})
	if err != nil {
		return nil, err
	}
	s.Transport = boundTransport{t, source}
	return memberlist.Create(s)
}

// A boundTransport connects from one address.
type boundTransport struct {
	*memberlist.NetTransport
	source net.Addr
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t boundTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return (&net.Dialer{Timeout: timeout, LocalAddr: t.source}).Dial("tcp", a.Addr)
}

// settings returns memberlist's configuration. memberlist goes on to change it.
func (m *Mesh) settings() *memberlist.Config {
	s := memberlist.DefaultLANConfig()
	s.Name, s.Label = m.config.Self.ID, m.config.Cluster
	s.BindAddr, s.BindPort = m.config.Self.Address.String(), int(m.config.Self.Ports.Gossip)
	s.AdvertisePort = s.BindPort
	s.Keyring = m.keys
	s.GossipVerifyIncoming, s.GossipVerifyOutgoing = true, true
	s.EnableCompression = false
	s.RequireNodeNames = false // contact calls addresses without names
	s.DeadNodeReclaimTime = reclaimAfter
	s.ProbeInterval, s.ProbeTimeout = probeInterval, probeTimeout
	s.SuspicionMult = 5
	s.TCPTimeout = streamTimeout
	s.Logger = log.New(newLogWriter(m.config.Logger), "", 0)
	d := delegate{m}
	s.Delegate, s.Events, s.Alive = d, d, d
	return s
}

func gossipAddress(c fleet.Controller) netip.AddrPort {
	return netip.AddrPortFrom(c.Address, c.Ports.Gossip)
}

// Members returns this controller and the others that gossip has heard of, by id.
func (m *Mesh) Members() []Member {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []Member
	for _, c := range m.config.Controllers() {
		if member, ok := m.members[c.ID]; ok {
			all = append(all, member)
		}
	}
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// Run gossips until ctx ends. Then it leaves the mesh and closes the port.
func (m *Mesh) Run(ctx context.Context) error {
	m.gossip(ctx)
	_ = m.list.Leave(leaveTimeout) // after an error the others notice by themselves
	return m.list.Shutdown()
}

// gossip advertises whether this controller leads, and keeps in contact with the others, until ctx ends.
func (m *Mesh) gossip(ctx context.Context) {
	tick := time.NewTicker(joinInterval)
	defer tick.Stop()
	for {
		if leads := m.config.Leads(); m.leads.Swap(leads) != leads {
			_ = m.list.UpdateNode(leaveTimeout) // after an error the update stays queued
		}
		m.updateKeys()
		m.contact()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// updateKeys installs the keys of the configuration. It uses a new one from the second call on, when the others have it as well.
func (m *Mesh) updateKeys() {
	keys, installed := m.config.Keys(), m.keys.GetKeys()
	has := func(list [][]byte, key []byte) bool {
		return slices.ContainsFunc(list, func(k []byte) bool { return bytes.Equal(k, key) })
	}
	for _, key := range keys {
		if err := m.keys.AddKey(key); err != nil {
			m.config.Logger.Error("cannot use a new gossip key", "err", err)
			return
		}
	}
	if !has(installed, keys[0]) {
		return
	}
	_ = m.keys.UseKey(keys[0]) // it is installed
	for _, key := range installed {
		if !has(keys, key) {
			_ = m.keys.RemoveKey(key) // it is not in use
		}
	}
}

// contact exchanges all state with one of the controllers that gossip does not reach: at the start, after a network
// partition, and after a controller has joined the cluster. memberlist never calls a failed member again.
func (m *Mesh) contact() {
	m.mu.Lock()
	lost := slices.DeleteFunc(slices.Clone(m.config.Controllers()), func(c fleet.Controller) bool {
		return c.ID == m.config.Self.ID || m.members[c.ID].Alive
	})
	m.mu.Unlock()
	if len(lost) == 0 {
		return
	}
	c := lost[rand.IntN(len(lost))]
	if _, err := m.list.Join([]string{gossipAddress(c).String()}); err != nil {
		m.config.Logger.Debug("gossip: controller does not answer", "controller", c.ID, "err", err)
	}
}

// A delegate receives memberlist's calls, which are made under its locks: they must not call memberlist.
type delegate struct{ m *Mesh }

var errUnknown = errors.New("not a controller of this cluster")

// NotifyAlive is called before memberlist stores or forwards a member. It rejects all but the cluster's controllers:
// otherwise everybody with the key could fill the memory of all members with invented ones.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	if n.Name == d.m.config.Self.ID {
		return nil
	}
	ip, _ := netip.AddrFromSlice(n.Addr)
	at := netip.AddrPortFrom(ip.Unmap(), n.Port)
	if !slices.ContainsFunc(d.m.config.Controllers(), func(c fleet.Controller) bool { return c.ID == n.Name && gossipAddress(c) == at }) {
		return fmt.Errorf("%w: %s", errUnknown, net.JoinHostPort(ip.String(), fmt.Sprint(n.Port)))
	}
	return nil
}

// NotifyJoin is called for a member that is new or has come back.
func (d delegate) NotifyJoin(n *memberlist.Node) { d.set(n, true) }

// NotifyUpdate is called when a member's metadata has changed.
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.set(n, true) }

// NotifyLeave is called when a member has failed or left.
func (d delegate) NotifyLeave(n *memberlist.Node) { d.set(n, false) }

func (d delegate) set(n *memberlist.Node, alive bool) {
	d.m.mu.Lock()
	defer d.m.mu.Unlock()
	d.m.members[n.Name] = Member{ID: n.Name, Alive: alive, Leads: alive && parseMeta(n.Meta)}
}

// metaVersion begins a member's metadata. The second byte is 1 if the member leads. Later versions may append bytes.
const metaVersion = 1

// NodeMeta returns this controller's metadata.
func (d delegate) NodeMeta(int) []byte {
	if d.m.leads.Load() {
		return []byte{metaVersion, 1}
	}
	return []byte{metaVersion, 0}
}

// parseMeta reports whether metadata is that of a leader.
func parseMeta(b []byte) (leads bool) { return len(b) >= 2 && b[0] == metaVersion && b[1] == 1 }

// NotifyMsg, GetBroadcasts, LocalState and MergeRemoteState complete memberlist's interface.
func (d delegate) NotifyMsg([]byte)                {}
func (d delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (d delegate) LocalState(bool) []byte          { return nil }
func (d delegate) MergeRemoteState([]byte, bool)   {}
