// Package peerselect decides which peers a node gets. The peers of all nodes form a connected, near-regular random graph
// with most edges inside racks.
package peerselect

import (
	"cmp"
	"net/netip"
	"slices"
)

// A Member is a node or controller of a swarm.
type Member struct {
	Name    string // unique
	Rack    string // "" if unknown; those form one rack
	Addr    netip.AddrPort
	Holding Holding // of the blob
	Alive   bool
	Origin  bool // a controller; see Response.Origin
	Paused  bool // uploads nothing now; named only if there are no others
}

// A Holding is how much of a blob a member has.
type Holding uint8

// HoldsSome includes members that are starting to download.
const (
	HoldsNone Holding = iota
	HoldsSome
	HoldsAll
)

// The shape of the graph. Swarms of 48 nodes were measured to need six to ten peers, and ten suffice for thousands. A
// member has two neighbours on each ring.
const (
	nearRings   = 3  // within a rack
	farRings    = 2  // over all racks
	spareRings  = 2  // over all racks, for members with too few peers and for starving ones
	fillReach   = 4  // further members on a ring of the rack, which replace neighbours that several rings have in common
	enoughPeers = 8  // peers with which the spare rings are not used
	fullMesh    = 12 // up to that many members, everybody gets everybody
)

// Limits of the responses of one Graph.
const (
	// MaxPeers is the most peers in one response.
	MaxPeers = 2*(nearRings+farRings+spareRings) + completePeers
	// MaxInDegree is in how many responses an incomplete member appears at most, apart from those to paused members and
	// non-members.
	MaxInDegree = 2*(nearRings+farRings+spareRings) + fillReach
	// MaxInDegreeComplete is the same for a complete member.
	MaxInDegreeComplete = MaxInDegree + nearSlots + farSlots
)

// When nodes get the origin as a peer.
const (
	// MaxOriginPeers is how many members of a cold swarm get the origin, spread evenly over the racks.
	MaxOriginPeers = 128
	warmInRack     = 3 // complete members of a rack with which it does not need the origin
	warmAnywhere   = 8 // complete members with which no rack needs it
	perSeed        = 4 // downloading members that a complete one feeds without it, as in the waves of a rollout
)

// A Graph is the graph of one swarm at one moment. Its methods are safe for concurrent use.
type Graph struct {
	seed    uint64
	members []node
	byName  map[string]int32
	racks   map[string]int32
	active  int // members that are not paused; the rings contain these, or all members if there are none

	near, far, spare []ring
	pausedRing       ring      // the paused members, unless the rings contain them
	completeFor      [][]int32 // by member: complete members that it gets beside its neighbours
	completeInRack   []int32   // complete members by rack
	complete         int
	getsOrigin       []bool // by member: whether it gets the origin as a peer
	originMembers    int    // members that get the origin
}

// A node is a member that can be a peer.
type node struct {
	hash     uint64 // of its name
	rack     int32
	addr     netip.AddrPort
	complete bool
	paused   bool
	inRings  bool
}

// New builds the graph of the members that are alive and have or download the blob, without controllers and duplicate
// addresses. The order of members does not matter: equal members and seeds give equal graphs at every controller. A
// member that joins or leaves changes the peers of its neighbours only. It takes O(N log N), so keep the graph for a
// moment and use it for all requests.
func New(members []Member, seed uint64) *Graph {
	g := &Graph{seed: seed, byName: make(map[string]int32, len(members)), racks: map[string]int32{}}
	g.addMembers(members)
	g.buildRings()
	g.assignComplete()
	g.chooseOriginMembers()
	return g
}

// addMembers adds the members that can be peers, ordered by address.
func (g *Graph) addMembers(members []Member) {
	eligible := make([]*Member, 0, len(members))
	for i := range members {
		m := &members[i]
		if m.Alive && !m.Origin && m.Holding != HoldsNone && m.Addr.IsValid() && m.Addr.Port() != 0 && !m.Addr.Addr().IsUnspecified() {
			eligible = append(eligible, m)
		}
	}
	slices.SortFunc(eligible, precedes)
	g.members = make([]node, 0, len(eligible))
	for _, m := range eligible {
		last := int32(len(g.members) - 1)
		if last >= 0 && g.members[last].addr == m.Addr {
			g.byName[m.Name] = last // one process with two names
			continue
		}
		if _, again := g.byName[m.Name]; again {
			continue
		}
		rack, known := g.racks[m.Rack]
		if !known {
			rack = int32(len(g.racks))
			g.racks[m.Rack] = rack
			g.completeInRack = append(g.completeInRack, 0)
		}
		g.byName[m.Name] = last + 1
		g.members = append(g.members, node{hash: hashOf(m.Name), rack: rack, addr: m.Addr,
			complete: m.Holding == HoldsAll, paused: m.Paused})
		if !m.Paused {
			g.active++
			if m.Holding == HoldsAll {
				g.completeInRack[rack]++
				g.complete++
			}
		}
	}
}

func (g *Graph) buildRings() {
	var in, out []int32
	for i := range g.members {
		if g.members[i].inRings = g.active == 0 || !g.members[i].paused; g.members[i].inRings {
			in = append(in, int32(i))
		} else {
			out = append(out, int32(i))
		}
	}
	number := uint64(0)
	addRings := func(rings *[]ring, n int, byRack bool, of []int32) {
		for range n {
			number++
			*rings = append(*rings, newRing(g.members, of, mix(g.seed+number), byRack))
		}
	}
	addRings(&g.near, nearRings, true, in)
	addRings(&g.far, farRings, false, in)
	addRings(&g.spare, spareRings, false, in)
	g.pausedRing = newRing(g.members, out, mix(g.seed-1), false)
}

// A Request describes the node that asks for peers.
type Request struct {
	Name      string // need not be a member yet
	Rack      string // used if it is no member
	Complete  bool   // it has everything
	Starving  bool   // it has verified nothing for a while
	Receiving bool   // it has verified something within the last seconds, or has just begun
	First     bool   // it has had no response yet
}

// A Response lists the peers of a node.
type Response struct {
	Peers  []netip.AddrPort // at most MaxPeers, without duplicates and the node itself
	Origin bool             // the node may also use controllers as peers
}

// Seeds returns the addresses of the complete members among the peers of a response.
func (g *Graph) Seeds(r Response) (seeds []netip.Addr) {
	byAddr := func(n node, p netip.AddrPort) int { return n.addr.Compare(p) }
	for _, p := range r.Peers {
		at, found := slices.BinarySearchFunc(g.members, p, byAddr)
		if found && g.members[at].complete {
			seeds = append(seeds, p.Addr())
		}
	}
	return seeds
}

// PeersFor returns the peers of one node: its neighbours on the rings of its rack and on those over all racks, and a few
// complete members. Two members usually get each other, so that either can connect. The origin is for some members of a
// cold swarm, for starving nodes, and for nodes without peers. A complete node needs no peers.
func (g *Graph) PeersFor(q Request) Response {
	if q.Complete {
		return Response{}
	}
	p := g.selectionFor(q)
	if all := g.far[0].order; len(all) <= fullMesh {
		p.addAll(all)
	} else {
		p.addNeighbours(q)
		p.addComplete()
	}
	a := Response{Origin: q.Starving || len(p.peers) == 0 || g.needsOrigin(p) && !(q.Receiving && g.seedsSuffice())}
	if len(p.peers) == 0 {
		p.addAdjacent(&g.pausedRing)
	}
	a.Peers = make([]netip.AddrPort, len(p.peers))
	for i, peer := range p.peers {
		a.Peers[i] = g.members[peer].addr
	}
	return a
}

// Neighbours returns the neighbours of a node on the rings, those in its rack first.
func (g *Graph) Neighbours(q Request) (neighbours []netip.AddrPort) {
	p := g.selectionFor(q)
	p.addNeighbours(Request{})
	for _, peer := range p.peers {
		neighbours = append(neighbours, g.members[peer].addr)
	}
	return neighbours
}

// needsOrigin reports whether a node gets the origin because the swarm is cold.
func (g *Graph) needsOrigin(p *selection) bool {
	if g.complete >= warmAnywhere || p.rack >= 0 && g.completeInRack[p.rack] >= warmInRack {
		return false
	}
	if p.self >= 0 && g.members[p.self].inRings && !g.members[p.self].complete {
		return g.getsOrigin[p.self]
	}
	return g.originMembers < MaxOriginPeers
}

// seedsSuffice reports whether few members download for each complete one. The origin would send them the blob again: it forgets a node that
// has downloaded alone, since two complete peers disconnect.
func (g *Graph) seedsSuffice() bool {
	return g.complete > 0 && g.active-g.complete <= perSeed*g.complete
}

// hashOf returns the 64-bit FNV-1a hash.
func hashOf(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}

// mix is the finalizer of splitmix64, which spreads a change of any bit over all bits.
func mix(h uint64) uint64 {
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}

// A selection collects the peers of one node.
type selection struct {
	*Graph
	self  int32 // index of the node in members, or -1
	hash  uint64
	rack  int32 // or -1 if no member is in the node's rack
	peers []int32
}

func (g *Graph) selectionFor(q Request) *selection {
	p := &selection{Graph: g, self: -1, hash: hashOf(q.Name), rack: -1, peers: make([]int32, 0, MaxPeers)}
	if i, member := g.byName[q.Name]; member {
		p.self, p.hash, p.rack = i, g.members[i].hash, g.members[i].rack
	} else if rack, known := g.racks[q.Rack]; known {
		p.rack = rack
	}
	return p
}

func (p *selection) add(member int32) {
	if member != p.self && !slices.Contains(p.peers, member) {
		p.peers = append(p.peers, member)
	}
}

// addAll adds all members of a ring.
func (p *selection) addAll(ring []ringEntry) {
	for _, m := range ring {
		p.add(m.member)
	}
}

// addNeighbours adds neighbours on the rings. A first response has only two in other racks, if it has any in the node's
// own. When a cluster is switched on, the graph lacks most of a rack at first. The nodes that follow connect to this
// one too, which doubles its peers.
func (p *selection) addNeighbours(q Request) {
	for i := range p.near {
		p.addAdjacent(&p.near[i])
	}
	if q.First && !q.Starving && len(p.peers) > 0 {
		p.addAdjacent(&p.far[0])
		p.fillFromRack(enoughPeers)
		return
	}
	for i := range p.far {
		p.addAdjacent(&p.far[i])
	}
	p.fillFromRack(2 * (nearRings + farRings))
	for i := range p.spare {
		if q.Starving || len(p.peers) < enoughPeers {
			p.addAdjacent(&p.spare[i])
		}
	}
}

// fillFromRack adds further members of the node's rack, until it has so many peers. Nodes divide their upload evenly,
// so one with 8 peers among others with 11 would download at three quarters of their rate.
func (p *selection) fillFromRack(peers int) {
	s := p.near[0].position(p.hash, p.rack, p.self)
	for k := 2; k <= min(len(s.circle), 1+fillReach) && len(p.peers) < peers; k++ {
		p.add(s.step(k))
	}
}

// addAdjacent adds the two neighbours on a ring.
func (p *selection) addAdjacent(r *ring) {
	if s := r.position(p.hash, p.rack, p.self); len(s.circle) > 0 {
		p.add(s.step(1))
		p.add(s.step(-1))
	}
}

// addComplete adds the complete members assigned to the node, up to completePeers in all.
func (p *selection) addComplete() {
	if p.self < 0 {
		return
	}
	have := 0
	for _, m := range p.peers {
		if p.members[m].complete {
			have++
		}
	}
	for _, m := range p.completeFor[p.self] {
		if have >= completePeers {
			return
		}
		before := len(p.peers)
		p.add(m)
		have += len(p.peers) - before
	}
}

// precedes orders members by address. Of several with the same address, the most useful is first.
func precedes(a, b *Member) int {
	if c := a.Addr.Compare(b.Addr); c != 0 {
		return c
	}
	if a.Paused != b.Paused {
		if b.Paused {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(b.Holding, a.Holding), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Rack, b.Rack))
}
