package simulate

import (
	"math/bits"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/samara-hpc/samara/internal/swarm/tracker"
	"github.com/samara-hpc/samara/seeder/peerselect"
)

const callTrip = 4 // messages until the bitfields are exchanged

// arrive starts a node.
func (w *swarm) arrive(p int32) {
	n := &w.nodes[p]
	if n.mode != absent {
		return // it died before
	}
	n.mode, n.arrived, n.progressed = fetching, w.now, w.now
	w.post(event{at: w.now + rand64(w.random, int64(w.Net.Jitter)), kind: evAsk, a: p})
}

func rand64(r *rand.Rand, below int64) int64 {
	if below <= 0 {
		return 0
	}
	return r.Int64N(below)
}

// ask reports to the controllers, and connects to the peers of the response.
func (w *swarm) ask(p int32) {
	n := &w.nodes[p]
	if n.mode != fetching {
		return
	}
	if w.graph != nil {
		w.follow(p)
		return
	}
	w.report(p)
	starving := w.now-n.progressed > int64(starvingAfter)
	if w.changes > 0 && tracker.GraphExpired(len(w.members), w.changes, time.Duration(w.now-w.dated)) {
		w.buildPeerGraph()
	}
	a := w.peerGraph.PeersFor(peerselect.Request{Name: w.names[p], Rack: w.racks[n.rack], Starving: starving})
	w.prune(p, a.Peers)
	for _, peer := range a.Peers {
		w.call(p, nodeAt(peer))
	}
	if a.Origin {
		w.callControllers(p)
	}
	w.askLater(p)
}

// prune disconnects peers that the node dialed and that are no longer named, like seeder's Download.Prune.
func (w *swarm) prune(p int32, named []netip.AddrPort) {
	var surplus []int32
	kept := 0
	for s := range int32(maxLinks) {
		h := p*maxLinks + s
		switch l := &w.links[h]; {
		case l.peer < 0:
		case slices.Contains(named, address(l.peer)):
			kept++
		case l.mine && w.nodes[l.peer].mode != complete:
			surplus = append(surplus, h)
		}
	}
	if kept < enoughPeers {
		return
	}
	for _, h := range surplus {
		w.disconnect(h)
	}
}

// askLater schedules the next report, with a jitter of a quarter.
func (w *swarm) askLater(p int32) {
	d := int64(tracker.ReportInterval(w.nodes[p].responses, w.reported))
	w.nodes[p].responses++
	w.post(event{at: w.now + d*3/4 + rand64(w.random, d/2+1), kind: evAsk, a: p})
}

// follow connects a node to the peers of the scenario's graph, and to every controller.
func (w *swarm) follow(p int32) {
	for _, peer := range w.graph(int(p)) {
		w.call(p, int32(peer))
	}
	w.callControllers(p)
	w.askLater(p)
}

// report tells the controllers what a node has.
func (w *swarm) report(p int32) {
	n := &w.nodes[p]
	holding := peerselect.HoldsSome
	if n.mode == complete {
		holding = peerselect.HoldsAll
	}
	if !n.known {
		w.reported++
	}
	if !n.known || n.holding != holding {
		n.known, n.holding = true, holding
		w.changes++
	}
}

// buildPeerGraph rebuilds the controllers' graph of peers.
func (w *swarm) buildPeerGraph() {
	w.members = w.members[:0]
	for i := range w.nodes {
		if n := &w.nodes[i]; n.known {
			w.members = append(w.members, peerselect.Member{Name: w.names[i], Rack: w.racks[n.rack], Addr: address(int32(i)),
				Holding: n.holding, Alive: !n.lost})
		}
	}
	w.peerGraph, w.dated, w.changes = peerselect.New(w.members, w.Seed), w.now, 0
}

// call connects p to q, unless it is connected or full.
func (w *swarm) call(p, q int32) {
	if p == q || w.nodes[p].degree >= maxLinks || w.linked(p, q) {
		return
	}
	w.post(event{at: w.now + callTrip*w.delay, kind: evConnect, a: p, b: q})
}

func (w *swarm) linked(p, q int32) bool {
	for _, l := range w.links[p*maxLinks : (p+1)*maxLinks] {
		if l.peer == q {
			return true
		}
	}
	return false
}

// connect completes a connection unless one side is gone or needs nothing.
func (w *swarm) connect(p, q int32) {
	a, b := &w.nodes[p], &w.nodes[q]
	if a.mode != fetching || b.mode != fetching && b.mode != complete || a.degree >= maxLinks || b.degree >= maxLinks || w.linked(p, q) {
		return
	}
	h, back := w.freeSlot(p), w.freeSlot(q)
	for _, half := range [][3]int32{{h, q, back}, {back, p, h}} {
		l := &w.links[half[0]]
		l.peer, l.back, l.state, l.mine = half[1], uint8(half[2]%maxLinks), idle, half[0] == h
	}
	a.degree++
	b.degree++
	w.count(p, q, 1)
	w.count(q, p, 1)
	w.wake(h)
	w.wake(back)
	w.serve(p)
	w.serve(q)
}

// freeSlot returns an unused half-edge of n. There must be one.
func (w *swarm) freeSlot(n int32) int32 {
	h := n * maxLinks
	for w.links[h].peer >= 0 {
		h++
	}
	return h
}

// disconnect closes the connection of half-edge h.
func (w *swarm) disconnect(h int32) {
	p, q := h/maxLinks, w.links[h].peer
	back := q*maxLinks + int32(w.links[h].back)
	was := [2]link{w.links[h], w.links[back]}
	for i, half := range [2]int32{h, back} {
		w.links[half] = link{peer: -1, gen: was[i].gen + 1}
		w.nodes[half/maxLinks].degree--
		w.forget(half)
	}
	w.count(p, q, ^uint8(0))
	w.count(q, p, ^uint8(0))
	for _, l := range was {
		if l.state == busy {
			_, length := w.part(l.piece, l.part)
			w.tally.dropped += length
			w.release(l.peer, l.piece, l.part)
		}
	}
	for i, half := range [2]int32{h, back} {
		ahead := w.pipelines[half].ahead
		w.pipelines[half] = pipeline{}
		for _, f := range ahead {
			w.release(was[i].peer, f.piece, f.part)
		}
	}
}

// forget removes a half-edge from its sender's ring.
func (w *swarm) forget(h int32) {
	n := &w.nodes[h/maxLinks]
	kept := uint8(0)
	for i := range n.ringLen {
		if slot := n.ring[(n.ringHead+i)%maxLinks]; int32(slot) != h%maxLinks {
			n.ring[(n.ringHead+kept)%maxLinks] = slot
			kept++
		}
	}
	n.ringLen = kept
}

// disconnectAll closes all connections of a node.
func (w *swarm) disconnectAll(n int32) {
	for s := range int32(maxLinks) {
		if h := n*maxLinks + s; w.links[h].peer >= 0 {
			w.disconnect(h)
		}
	}
	for _, f := range w.nodes[n].feeds {
		w.closeFeed(f)
	}
	w.nodes[n].mode = gone
}

// fail applies a failure.
func (w *swarm) fail(f Failure) {
	if f.Kind == ControllerDies {
		for range f.Count {
			w.killController()
		}
		return
	}
	var there []int32
	for i := range w.nodes {
		if m := w.nodes[i].mode; m == fetching || m == complete {
			there = append(there, int32(i))
		}
	}
	w.random.Shuffle(len(there), func(i, j int) { there[i], there[j] = there[j], there[i] })
	for _, n := range there[:min(f.Count, len(there))] {
		w.failNode(n, f.Kind)
	}
}

// failNode makes a node fail.
func (w *swarm) failNode(n int32, kind Fault) {
	if w.nodes[n].mode == fetching {
		w.tally.failed++
		w.tally.unfinished += int64(w.pieces) - int64(w.nodes[n].haves)
	}
	lag := int64(w.Net.Lag)
	switch kind {
	case Dies:
		w.nodes[n].mode = gone
		w.disconnectAll(n)
		lag = w.delay
	default:
		w.nodes[n].mode = silent
		w.stuck(n)
		w.post(event{at: w.now + lag, kind: evDisconnect, a: n})
	}
	w.post(event{at: w.now + lag, kind: evNotice, a: n})
}

// notice records that controllers know that a node is dead.
func (w *swarm) notice(n int32) {
	w.nodes[n].lost = true
	w.changes++
}

const maxCandidates = 64 // pieces that are compared before one is chosen

// choose returns the next fragment that p requests from q: of a begun piece, else of the rarest one that q has; ties
// are broken by a hash. When p has requested everything, it is one from a slow sender.
func (w *swarm) choose(p, q int32) (piece int32, part uint8, ok bool) {
	n := &w.nodes[p]
	if n.wants == 0 {
		return w.chooseSlow(p, q)
	}
	for i := range n.partials {
		t := &n.partials[i]
		if t.taken != t.all && w.has(q, t.piece) {
			return t.piece, w.take(p, t), true
		}
	}
	piece, ok = w.rarest(p, q)
	if !ok {
		return 0, 0, false
	}
	n.partials = append(n.partials, partial{piece: piece, all: w.parts(piece)})
	return piece, w.take(p, &n.partials[len(n.partials)-1]), true
}

func (w *swarm) rarest(p, q int32) (int32, bool) {
	want := w.want[int(p)*w.words : (int(p)+1)*w.words]
	have := w.have[int(q)*w.words : (int(q)+1)*w.words]
	avail := w.avail[int(p)*w.pieces : (int(p)+1)*w.pieces]
	const golden = 0x9e3779b97f4a7c15 // of Fibonacci hashing
	least, seen := ^uint64(0), 0      // copies, hash and number of the best piece
	salt := mix(uint64(p)<<32 ^ uint64(w.nodes[p].haves))
	start := int(salt >> 32 * uint64(w.words) >> 32)
	for i := range w.words {
		at := start + i
		if at >= w.words {
			at -= w.words
		}
		for word := want[at] & have[at]; word != 0; word &= word - 1 {
			piece := at*64 + bits.TrailingZeros64(word)
			least = min(least, uint64(avail[piece])<<56|(salt^uint64(piece))*golden>>40<<32|uint64(piece))
			seen++
		}
		if seen >= maxCandidates {
			break
		}
	}
	return int32(least), seen > 0
}

// take marks the first fragment of t that is not requested as requested.
func (w *swarm) take(p int32, t *partial) uint8 {
	part := uint8(bits.TrailingZeros8(t.all &^ t.taken))
	t.taken |= 1 << part
	if t.taken == t.all {
		w.setWant(p, t.piece, false)
	}
	return part
}

// chooseSlow returns a fragment that p is receiving from a much slower sender than q.
func (w *swarm) chooseSlow(p, q int32) (piece int32, part uint8, ok bool) {
	n := &w.nodes[p]
	soon := w.now + 2*w.delay + 3*int64(float64(w.partLength)*w.up[q].perByte*float64(w.nodes[q].ringLen+1))
	for i := range n.partials {
		t := &n.partials[i]
		for rest := t.taken &^ t.got &^ t.twice; rest != 0 && w.has(q, t.piece); rest &= rest - 1 {
			part := uint8(bits.TrailingZeros8(rest))
			if w.arrival(p, t.piece, part) > soon {
				t.twice |= 1 << part
				return t.piece, part, true
			}
		}
	}
	return 0, 0, false
}

// arrival returns when a fragment from another node will arrive at p, and 0 if none sends it.
func (w *swarm) arrival(p, piece int32, part uint8) int64 {
	for s := range int32(maxLinks) {
		l := &w.links[p*maxLinks+s]
		if l.peer < 0 {
			continue
		}
		if in := &w.links[l.peer*maxLinks+int32(l.back)]; in.state == busy && in.piece == piece && in.part == part {
			return in.ends
		}
	}
	return 0
}

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
