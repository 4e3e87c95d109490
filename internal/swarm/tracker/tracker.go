// Package tracker knows who takes part in the swarms of a cluster: which addresses may, which node holds how much of
// which blob, and which peers each node gets. A swarm is named by the digest of its blob.
package tracker

import (
	"cmp"
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/seeder/origin"
	"github.com/samara-hpc/samara/seeder/peerselect"
)

// Intervals between a node's reports, and how long a report is valid.
const (
	fetchReportInterval    = 2 * time.Second  // between reports of a node that fetches
	maxFetchReportInterval = 6 * time.Second  // the same in a large swarm: see calmInterval
	seedReportInterval     = 22 * time.Second // between reports of a node that seeds; with the jitter of agents 16 to 24 s
	FetchTimeout           = 7 * time.Second  // of nodes that fetch: three missed reports; longer in a large swarm
	SeedTimeout            = 90 * time.Second // of nodes that seed: three missed reports
	receivingFor           = 4 * time.Second  // after a verified byte; see peerselect.Request
	starvingAfter          = 10 * time.Second // without a verified byte, a node gets the origin as a peer in any case
	forgetAfter            = 10 * time.Minute
	sweepInterval          = time.Minute
	maxSnapshots           = 64
	rateWeight             = 0.3 // of the latest report in a node's rate
)

// How long the graph of a swarm is used. See GraphExpired.
const (
	maxGraphAge       = 500 * time.Millisecond // members also fall silent, which is no report
	graphAgePerMember = maxGraphAge / 10_000
	exactMembers      = 64
)

// GraphExpired reports whether a graph of peers must be built again before it answers a node. The graph has so many
// members, and since it was built so many have joined, left or changed their state.
//
// A small swarm is always exact, so a node's first report is answered with the nodes that have reported before it. In a
// larger one the lifetime grows with the members, so building takes the same small share of a core at every size. It
// ends early once a quarter have changed: when a cluster is switched on, most nodes follow within moments of the first.
func GraphExpired(members, changes int, age time.Duration) bool {
	outdated := members < exactMembers || 4*changes > members || age >= time.Duration(members)*graphAgePerMember
	return age >= maxGraphAge || changes > 0 && outdated
}

// largeSwarm is the number of members above which additional reports cost a controller more than they gain.
const largeSwarm = 1000

// ReportInterval returns when a node that fetches a blob reports again, after so many earlier responses in a swarm of
// so many members. The first intervals are short, since nodes that started at about the same time may not know each
// other yet. Agents accept no less than 250 ms, and those of earlier releases 500 ms.
func ReportInterval(responses, members int) time.Duration {
	first := []time.Duration{250 * time.Millisecond, time.Second}
	if members > largeSwarm {
		first = []time.Duration{maxGraphAge + 100*time.Millisecond} // the graph has the node by then
	}
	if responses < len(first) {
		return first[responses]
	}
	return fetchReportInterval
}

// calmInterval returns the interval of a node whose download goes well, while so many nodes fetch its blob. It grows
// with them, so that they send about a thousand reports a second. With the jitter of agents it stays below
// starvingAfter, from which a node is shown as stalled.
func calmInterval(fetching int) time.Duration {
	return min(max(fetchReportInterval, time.Duration(fetching)*time.Millisecond), maxFetchReportInterval)
}

// A Tracker records which node holds or fetches which blob, from the nodes' reports to any controller, and assigns
// peers to nodes. This is soft state. Its methods are safe for concurrent use.
type Tracker struct {
	domain      func(netip.Addr) string // as seeder.ServerConfig has it
	controllers func() int

	mu        sync.Mutex
	nodes     map[string]trackedNode               // in the swarms of the images that they run
	next      map[string]trackedNode               // in the swarms of the images that they prefetch, which are others
	swarms    map[fleet.Digest]map[string]struct{} // nodes by the blob that they hold or fetch
	fetching  map[fleet.Digest]int                 // how many of them are incomplete
	swept     time.Time                            // when sweep last ran
	snapshots map[fleet.Digest]*swarmSnapshot
	grants    map[swarmPart]map[string]bool // the nodes to which this tracker has given the origin
	agents    map[netip.AddrPort]agentSource
	oldAgent  time.Time // when an agent that serves no long requests last ran; see MaxRequest

	bootSources bootSources
}

// A swarmSnapshot is a cached list of a swarm's members.
type swarmSnapshot struct {
	mu      sync.Mutex
	members []peerselect.Member
	graphs  map[string]*peerselect.Graph // by domain, filled on demand
	at      time.Time
	changes atomic.Int64 // of members since it was made; added to without mu
}

// A trackedNode is a node's last report, with what follows from earlier ones.
type trackedNode struct {
	addr         netip.AddrPort
	rack         string
	bootID       string
	swarm        fleet.SwarmReport
	lastSeen     time.Time     // when it reported
	lastProgress time.Time     // when it last had more of the image
	rate         float64       // bytes per second
	grace        time.Duration // beyond FetchTimeout, for the longer intervals of a large swarm
	responses    int           // that this controller has sent it while it fetched the blob
}

// New returns a Tracker that knows no node. Nodes get only peers of their own domain: see Allowlist.DomainOf.
// controllers returns how many trackers the cluster has.
func New(domain func(netip.Addr) string, controllers func() int) *Tracker {
	return &Tracker{
		domain:      domain,
		controllers: controllers,
		nodes:       map[string]trackedNode{},
		next:        map[string]trackedNode{},
		fetching:    map[fleet.Digest]int{},
		swarms:      map[fleet.Digest]map[string]struct{}{},
		snapshots:   map[fleet.Digest]*swarmSnapshot{},
		grants:      map[swarmPart]map[string]bool{},
		agents:      map[netip.AddrPort]agentSource{},
		bootSources: newBootSources(),
	}
}

// Report records a node's report. The node is in rack and speaks BitTorrent at addr.
func (t *Tracker) Report(node, rack string, addr netip.AddrPort, r fleet.Report, now time.Time) {
	p := trackedNode{addr: addr, rack: rack, bootID: r.BootID, swarm: r.Swarm, lastSeen: now}
	t.update(node, p, r.Prefetch.Swarm, now)
}

// Merge records what a node reported to another controller, at b.LastSeen by this controller's clock.
func (t *Tracker) Merge(b fleet.Boot, rack string, addr netip.AddrPort, now time.Time) {
	seen := b.LastSeen
	if seen.After(now) {
		seen = now
	}
	p := trackedNode{addr: addr, rack: rack, bootID: b.ID, swarm: b.Swarm, lastSeen: seen}
	t.update(b.Node, p, b.Prefetch.Swarm, now)
}

// update replaces the records of a node, unless they are newer than p. next is the swarm of its prefetch, or zero.
func (t *Tracker) update(node string, p trackedNode, next fleet.SwarmReport, now time.Time) {
	t.NoteAgent(p.swarm, p.lastSeen)
	t.mu.Lock()
	defer t.mu.Unlock()
	if p.lastSeen.Before(t.nodes[node].lastSeen) {
		return
	}
	if next.Blob == p.swarm.Blob {
		next = fleet.SwarmReport{}
	}
	if t.next[node].swarm.Blob != next.Blob {
		t.endPrefetch(node) // first, since the node may be booting that blob
	}
	t.record(t.nodes, node, p, now)
	t.agents[p.addr] = agentSource{p.swarm.Agent, t.agents[p.addr].named}
	t.recordBootFiles(node, p)
	if p.swarm = next; !next.Blob.IsZero() {
		t.record(t.next, node, p, now)
	}
	if now.Sub(t.swept) > sweepInterval {
		t.sweep(now)
	}
}

// NoteAgent records that the agent which made a report ran at some time. Report and Merge call it; a controller that
// starts calls it for the nodes that it remembers, since it answers others before these have reported again.
func (t *Tracker) NoteAgent(r fleet.SwarmReport, at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !r.Blob.IsZero() && r.MaxRequest < origin.MaxLongBlock && at.After(t.oldAgent) {
		t.oldAgent = at
	}
}

// MaxRequest returns the longest request that all live agents serve, in bytes. Any of them may become a peer: it may
// prefetch an image, or run an earlier version that has the same root.
func (t *Tracker) MaxRequest(now time.Time) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.oldAgent) < SeedTimeout {
		return origin.MaxBlock
	}
	return origin.MaxLongBlock
}

// record replaces the record of a node in t.nodes or t.next. The caller holds t.mu.
func (t *Tracker) record(table map[string]trackedNode, node string, p trackedNode, now time.Time) {
	old, known := table[node]
	if known {
		t.countFetching(old, -1)
	}
	t.countFetching(p, 1)
	p.lastProgress = p.lastSeen
	p.grace = 3 * (calmInterval(t.fetching[p.swarm.Blob]) - fetchReportInterval)
	if known && old.bootID == p.bootID && old.swarm.Blob == p.swarm.Blob {
		p.responses = old.responses
		p.rate = old.rateWith(p)
		if p.swarm.Have <= old.swarm.Have {
			p.lastProgress = old.lastProgress
		}
	}
	if known && old.swarm.Blob != p.swarm.Blob {
		t.leaveSwarm(node, old.swarm.Blob)
		t.countChange(old.swarm.Blob)
	}
	if old.swarm.Blob != p.swarm.Blob || old.member(node, now) != p.member(node, now) {
		t.countChange(p.swarm.Blob)
	}
	of := t.swarms[p.swarm.Blob]
	if of == nil {
		of = map[string]struct{}{}
		t.swarms[p.swarm.Blob] = of
	}
	of[node] = struct{}{}
	table[node] = p
}

// countFetching adds n to the incomplete nodes of a record's swarm, if it is of such a node. The caller holds t.mu.
func (t *Tracker) countFetching(p trackedNode, n int) {
	if !p.swarm.Complete {
		t.fetching[p.swarm.Blob] += n
	}
	if t.fetching[p.swarm.Blob] == 0 {
		delete(t.fetching, p.swarm.Blob)
	}
}

// endPrefetch removes a node from the swarm of its prefetch, if it is in one. The caller holds t.mu.
func (t *Tracker) endPrefetch(node string) {
	if p, known := t.next[node]; known {
		delete(t.next, node)
		t.countFetching(p, -1)
		t.leaveSwarm(node, p.swarm.Blob)
		t.countChange(p.swarm.Blob)
	}
}

// in returns the record of a node that is in the swarm of a blob. The caller holds t.mu.
func (t *Tracker) in(d fleet.Digest, node string) trackedNode {
	if p := t.nodes[node]; p.swarm.Blob == d {
		return p
	}
	return t.next[node]
}

// countChange records that the snapshot of a swarm differs in one more member. The caller holds t.mu.
func (t *Tracker) countChange(d fleet.Digest) {
	if s := t.snapshots[d]; s != nil {
		s.changes.Add(1)
	}
}

// rateWith returns the node's rate after another report, smoothed over earlier reports.
func (p trackedNode) rateWith(next trackedNode) float64 {
	passed := next.lastSeen.Sub(p.lastSeen).Seconds()
	if passed <= 0 || next.swarm.Have < p.swarm.Have {
		return p.rate
	}
	rate := float64(next.swarm.Have-p.swarm.Have) / passed
	if p.rate == 0 {
		return rate
	}
	return rateWeight*rate + (1-rateWeight)*p.rate
}

// leaveSwarm removes a node from a swarm. The caller holds t.mu.
func (t *Tracker) leaveSwarm(node string, d fleet.Digest) {
	delete(t.swarms[d], node)
	if len(t.swarms[d]) == 0 {
		delete(t.swarms, d)
	}
}

// sweep removes nodes that have not reported for long. The caller holds t.mu.
func (t *Tracker) sweep(now time.Time) {
	t.swept = now
	t.bootSources.sweep(now)
	clear(t.snapshots)
	for name, p := range t.nodes {
		if now.Sub(p.lastSeen) > forgetAfter {
			delete(t.nodes, name)
			t.countFetching(p, -1)
			delete(t.agents, p.addr)
			t.leaveSwarm(name, p.swarm.Blob)
			t.endPrefetch(name)
		}
	}
	t.sweepGrants(now)
}

// alive reports whether a node has reported lately.
func (p trackedNode) alive(now time.Time) bool {
	if p.swarm.Complete {
		return now.Sub(p.lastSeen) < SeedTimeout
	}
	return now.Sub(p.lastSeen) < FetchTimeout+p.grace
}

// IsRunning reports whether a live node runs or fetches a root, even if it does not seed it.
func (t *Tracker) IsRunning(d fleet.Digest, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name := range t.swarms[d] {
		if t.in(d, name).alive(now) {
			return true
		}
	}
	return false
}

// Members returns the nodes that hold or fetch a blob, except those that no longer seed it. The caller must not
// modify the list.
func (t *Tracker) Members(d fleet.Digest, now time.Time) []peerselect.Member {
	s := t.swarm(d, now)
	defer s.mu.Unlock()
	return s.members
}

// Sources returns the addresses of the nodes that are alive and hold all of a blob.
func (t *Tracker) Sources(d fleet.Digest, now time.Time) []netip.AddrPort {
	var addrs []netip.AddrPort
	for _, m := range t.Members(d, now) {
		if m.Alive && m.Holding == peerselect.HoldsAll {
			addrs = append(addrs, m.Addr)
		}
	}
	return addrs
}

// Seeds returns how many nodes of a machine's rack and address family seed its image now.
func (t *Tracker) Seeds(plan fleet.BootPlan) (count int) {
	for _, m := range t.Members(plan.Version.Root.Digest, time.Now()) {
		near := m.Rack == plan.Node.Rack && m.Addr.Addr().Is6() == plan.Network.IsIPv6()
		if near && m.Alive && m.Holding == peerselect.HoldsAll {
			count++
		}
	}
	return count
}

// An agentSource is a node from which machines may fetch the agent.
type agentSource struct {
	agent fleet.Digest // as it reported
	named time.Time    // when it last was a machine's first choice
}

// Limits on the nodes from which a machine fetches the agent.
const (
	maxAgentPeers = 3           // that it tries before it asks a controller
	agentInterval = time.Second // between two machines that this controller sends to one node: the agent takes an eighth of that at 1 Gbit/s
)

// AgentPeers returns the swarm ports of nodes from which a machine that boots at an address fetches the agent. They
// run or fetch the same lowest layer. There are none if all its neighbours are busy, paused or run another agent.
func (t *Tracker) AgentPeers(plan fleet.BootPlan, at netip.Addr) []netip.AddrPort {
	now := time.Now()
	graph := t.graph(plan.Version.Layers()[0].Blob.Digest, t.domain(at), now)
	peers := graph.Neighbours(peerselect.Request{Name: plan.Node.Name, Rack: plan.Node.Rack})
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.agents, t.nodes[plan.Node.Name].addr) // it no longer runs
	peers = slices.DeleteFunc(peers, func(p netip.AddrPort) bool {
		return t.agents[p].agent != plan.Version.Agent || now.Sub(t.agents[p].named) < agentInterval
	})
	if len(peers) > 0 {
		t.agents[peers[0]] = agentSource{plan.Version.Agent, now}
	}
	return peers[:min(len(peers), maxAgentPeers)]
}

// graph returns the assignment of peers among the nodes of one domain.
func (t *Tracker) graph(d fleet.Digest, domain string, now time.Time) *peerselect.Graph {
	s := t.swarm(d, now)
	defer s.mu.Unlock()
	if s.graphs[domain] == nil {
		within := slices.DeleteFunc(slices.Clone(s.members), func(m peerselect.Member) bool { return t.domain(m.Addr.Addr()) != domain })
		s.graphs[domain] = peerselect.New(within, binary.BigEndian.Uint64(d[:8]))
	}
	return s.graphs[domain]
}

// swarm returns a locked snapshot of a swarm, which it renews if GraphExpired.
func (t *Tracker) swarm(d fleet.Digest, now time.Time) *swarmSnapshot {
	t.mu.Lock()
	s, kept := t.snapshots[d]
	if !kept {
		if len(t.snapshots) >= maxSnapshots {
			clear(t.snapshots)
		}
		s = &swarmSnapshot{}
		t.snapshots[d] = s
	}
	t.mu.Unlock()

	s.mu.Lock()
	// A request that has waited for a lock may be older than the snapshot.
	if s.graphs == nil || GraphExpired(len(s.members), int(s.changes.Load()), now.Sub(s.at).Abs()) {
		s.changes.Store(0)
		s.members, s.at = t.listMembers(d, now), now
		s.graphs = map[string]*peerselect.Graph{}
	}
	return s
}

// listMembers returns the members of a swarm.
func (t *Tracker) listMembers(d fleet.Digest, now time.Time) []peerselect.Member {
	t.mu.Lock()
	defer t.mu.Unlock()
	members := make([]peerselect.Member, 0, len(t.swarms[d]))
	for name := range t.swarms[d] {
		if m := t.in(d, name).member(name, now); m.Holding != peerselect.HoldsNone {
			members = append(members, m)
		}
	}
	return members
}

// member returns a node as a member of its swarm. It is zero if the node has ended its seeding.
func (p trackedNode) member(name string, now time.Time) peerselect.Member {
	if p.swarm.Complete && p.swarm.Ended {
		return peerselect.Member{}
	}
	m := peerselect.Member{Name: name, Rack: p.rack, Addr: p.addr, Holding: peerselect.HoldsSome, Alive: p.alive(now)}
	if p.swarm.Complete {
		m.Holding = peerselect.HoldsAll
		m.Paused = p.swarm.Paused != ""
	}
	return m
}

// Respond returns the peers for a node that has just reported, and when it should report again.
func (t *Tracker) Respond(node string, r fleet.Report, now time.Time) (peerselect.Response, time.Duration) {
	return t.respond(t.nodes, node, r.Swarm, now)
}

// RespondToPrefetch is Respond for the swarm of the image that the node prefetches.
func (t *Tracker) RespondToPrefetch(node string, now time.Time) (peerselect.Response, time.Duration) {
	t.mu.Lock()
	swarm := t.next[node].swarm
	t.mu.Unlock()
	return t.respond(t.next, node, swarm, now)
}

// respond is Respond for a node's record in t.nodes or t.next.
func (t *Tracker) respond(
	table map[string]trackedNode, node string, swarm fleet.SwarmReport, now time.Time,
) (peerselect.Response, time.Duration) {
	if swarm.Complete || swarm.Blob.IsZero() {
		return peerselect.Response{}, seedReportInterval
	}
	t.mu.Lock()
	p := table[node]
	t.mu.Unlock()
	idle, part := now.Sub(p.lastProgress), swarmPart{swarm.Blob, t.domain(p.addr.Addr())}
	request := peerselect.Request{
		Name:      node,
		Rack:      p.rack,
		Starving:  idle > starvingAfter,
		Receiving: idle < receivingFor,
		First:     p.responses == 0,
	}
	answer := t.graph(part.blob, part.domain, now).PeersFor(request)
	t.mu.Lock()
	defer t.mu.Unlock()
	if answer.Origin && !request.Starving && len(answer.Peers) > 0 {
		answer.Origin = t.grantOrigin(part, node, request.First, now)
	}
	interval := ReportInterval(p.responses, len(t.swarms[swarm.Blob]))
	progressed := p.swarm.Have > 0 && p.lastProgress.Equal(p.lastSeen)
	if progressed && interval == fetchReportInterval {
		interval = calmInterval(t.fetching[swarm.Blob])
	}
	if p, known := table[node]; known {
		p.responses++
		table[node] = p
	}
	return answer, interval
}

// SeedsAmong returns the addresses of the peers in a response to the node at an address that hold all of a blob.
func (t *Tracker) SeedsAmong(r peerselect.Response, d fleet.Digest, at netip.Addr, now time.Time) []netip.Addr {
	if len(r.Peers) == 0 {
		return nil
	}
	return t.graph(d, t.domain(at), now).Seeds(r)
}

// progress returns how far nodes are with a blob: those that should boot it, given with their racks, and all others that hold or fetch it.
func (t *Tracker) progress(d fleet.Digest, racks map[string]string, now time.Time) []nodeProgress {
	byName := make(map[string]nodeProgress, len(racks))
	for name, rack := range racks {
		byName[name] = nodeProgress{node: name, rack: rack}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for name := range byName {
		if p, known := t.nodes[name]; known && p.swarm.Blob != d && p.alive(now) {
			byName[name] = nodeProgress{node: name, rack: p.rack, otherImage: true}
		}
	}
	for name := range t.swarms[d] {
		p := t.in(d, name)
		byName[name] = nodeProgress{node: name, rack: p.rack, trackedNode: p, known: true, complete: p.swarm.Complete, alive: p.alive(now)}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b nodeProgress) int { return cmp.Compare(a.node, b.node) })
}

// banned returns how many nodes of a swarm report that they banned an address.
func (t *Tracker) banned(d fleet.Digest) map[netip.Addr]int {
	t.mu.Lock()
	defer t.mu.Unlock()
	nodes := map[netip.Addr]int{}
	for _, p := range t.nodes {
		if p.swarm.Blob == d {
			for _, a := range p.swarm.BannedPeers {
				nodes[a.Unmap()]++
			}
		}
	}
	return nodes
}
