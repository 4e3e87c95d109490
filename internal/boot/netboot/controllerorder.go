package netboot

import (
	"cmp"
	"container/heap"
	"net/netip"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// live returns the controllers that are alive, this one among them.
func (s *Server) live() []fleet.Controller {
	var live []fleet.Controller
	if s.cfg.Live != nil {
		live = s.cfg.Live()
	}
	if !slices.ContainsFunc(live, s.isSelf) {
		live = append(slices.Clone(live), s.cfg.Self)
	}
	return live
}

// ahead returns the controllers that a machine reaches from an address, and that have changes which state lacks. A replica lags for some
// seconds after its controller was down, and for as long as its disk is full.
func (s *Server) ahead(mac fleet.MAC, from netip.Addr, state fleet.State) []fleet.Controller {
	if s.cfg.Ahead == nil {
		return nil
	}
	return fleet.RendezvousOrder(mac, s.reachable(s.cfg.Ahead(state.Revision()), networkOf(state, mac, from)))
}

func (s *Server) isSelf(c fleet.Controller) bool { return c.ID == s.cfg.Self.ID }

// position returns how many of some controllers answer a machine before this one: all of them if it is none of them.
func (s *Server) position(mac fleet.MAC, some []fleet.Controller) int {
	if at := slices.IndexFunc(fleet.RendezvousOrder(mac, some), s.isSelf); at >= 0 {
		return at
	}
	return len(some)
}

// reachable returns those controllers that nodes on a network reach, each with its address there.
func (s *Server) reachable(all []fleet.Controller, n fleet.Network) []fleet.Controller {
	var some []fleet.Controller
	for _, c := range all {
		if c, ok := s.cfg.Reach(c, n); ok {
			some = append(some, c)
		}
	}
	return some
}

// addressesOn returns the addresses of all controllers, dead ones included, on a network.
func (s *Server) addressesOn(n fleet.Network, state fleet.State) []netip.Addr {
	cluster, _ := state.Cluster()
	var addresses []netip.Addr
	for _, c := range s.reachable(cluster.Controllers, n) {
		addresses = append(addresses, c.Address)
	}
	return addresses
}

// networkOf returns the network that a machine boots on: that of the address reserved for its MAC, in the family of
// from if it has both, or else the one that from is in. It is the zero Network if there is neither.
func networkOf(state fleet.State, mac fleet.MAC, from netip.Addr) fleet.Network {
	if node, ok := state.NodeByMAC(mac); ok {
		i, _ := node.Interface(mac)
		if n, ok := state.NetworkOf(dhcp.Client{IPv6: from.Is6()}.AddressOf(i)); ok {
			return n
		}
		from = cmp.Or(state.AddressOf(i), from)
	}
	n, _ := state.NetworkOf(from)
	return n
}

// bootServers are the controllers for one machine, in the order in which it tries them.
type bootServers struct {
	files   []fleet.Controller // for its kernel and initramfs: those alive, spread over machines
	scripts []fleet.Controller // for its next script: those alive, this one first
	agent   []fleet.Controller // for its agent: this one first, those that seem dead last
}

// serversFor returns the controllers that a machine reaches from an address. Machines differ in which controller they fetch
// files from, whichever writes their script, since relay agents and DHCP servers of a site may send all of them to one. They
// differ in the second one, too, so that the machines of a dead controller spread over the others. If only this controller
// seems alive, the others are tried last: that costs seconds, and a wrong suspicion would cost the boot.
func (s *Server) serversFor(mac fleet.MAC, from netip.Addr, state fleet.State) bootServers {
	return s.serversOn(networkOf(state, mac, from), mac, state)
}

// serversOn is serversFor by the machine's network.
func (s *Server) serversOn(network fleet.Network, mac fleet.MAC, state fleet.State) bootServers {
	self, _ := s.cfg.Reach(s.cfg.Self, network)
	files := fleet.RendezvousOrder(mac, s.reachable(s.live(), network))
	for i := range files {
		if s.isSelf(files[i]) {
			files[i] = self // with the port that it listens on
		}
	}
	alive := append([]fleet.Controller{self}, slices.DeleteFunc(slices.Clone(files), s.isSelf)...)
	cluster, _ := state.Cluster()
	rest := slices.DeleteFunc(fleet.RendezvousOrder(mac, s.reachable(cluster.Controllers, network)), func(c fleet.Controller) bool {
		return slices.ContainsFunc(alive, func(a fleet.Controller) bool { return a.ID == c.ID })
	})
	all := slices.Concat(alive, rest)
	if len(alive) < 2 {
		return bootServers{files: slices.Clone(all), scripts: slices.Clone(all), agent: all}
	}
	return bootServers{files: files, scripts: alive, agent: all}
}

// Bounds on delayed replies, about 2 KiB each.
const (
	maxDelayed           = 8192
	maxDelayedPerMachine = 4 // that differ in the relay agent only
)

// A delayedReply is sent when it is due, unless the machine was answered by another controller before.
type delayedReply struct {
	due      time.Time
	key      requestKey
	info     packetInfo
	reply    dhcp.Reply
	decision dhcp.Decision
	index    int // in the queue; -1 once it is out
}

// delay keeps a reply until it is due. It reports whether there was room.
func (t *machineTable) delay(r *delayedReply) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.get(r.decision.Client.MAC, true, t.now())
	if len(t.delayed) >= maxDelayed || len(m.delayed) >= maxDelayedPerMachine {
		return false
	}
	heap.Push(&t.delayed, r)
	m.delayed = append(m.delayed, r)
	if r.index == 0 {
		retry.Wake(t.wake)
	}
	return true
}

// cancelDelayed drops replies to earlier requests of a machine, which has gone on: another server answered, or it started
// again. It returns how many it dropped, and whether a reply to this very request is delayed already: a client that only
// retries has not gone on.
func (t *machineTable) cancelDelayed(mac fleet.MAC, key requestKey) (dropped int, pending bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.byMAC[mac]
	if m == nil {
		return 0, false
	}
	for _, r := range slices.Clone(m.delayed) {
		switch {
		case r.key.ipv6 != key.ipv6:
		case r.key.xid != key.xid || r.key.kind != key.kind:
			t.removeDelayed(m, r)
			dropped++
		case r.key.relay == key.relay && r.key.own == key.own:
			pending = true
		}
	}
	return dropped, pending
}

// nextDelayed removes and returns a reply that is due. If there is none, it returns nil and when the next will be due: the zero
// time for never.
func (t *machineTable) nextDelayed() (*delayedReply, time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.delayed) == 0 {
		return nil, time.Time{}
	}
	r := t.delayed[0]
	if t.now().Before(r.due) {
		return nil, r.due
	}
	t.removeDelayed(t.byMAC[r.decision.Client.MAC], r)
	return r, time.Time{}
}

func (t *machineTable) removeDelayed(m *machine, r *delayedReply) {
	heap.Remove(&t.delayed, r.index)
	m.delayed = slices.DeleteFunc(m.delayed, func(o *delayedReply) bool { return o == r })
}

// A delayedQueue is a heap by time.
type delayedQueue []*delayedReply

func (q delayedQueue) Len() int           { return len(q) }
func (q delayedQueue) Less(i, j int) bool { return q[i].due.Before(q[j].due) }
func (q delayedQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].index, q[j].index = i, j
}

// Push implements heap.Interface.
func (q *delayedQueue) Push(x any) {
	r := x.(*delayedReply)
	r.index = len(*q)
	*q = append(*q, r)
}

// Pop implements heap.Interface.
func (q *delayedQueue) Pop() any {
	last := len(*q) - 1
	r := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	r.index = -1
	return r
}
