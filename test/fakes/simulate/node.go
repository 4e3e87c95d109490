package simulate

import (
	"math/bits"
	"net/netip"
	"slices"
)

const callTrip = 4 // messages until the bitfields are exchanged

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
	if len(named) < enoughPeers || kept < enoughPeers/2 {
		return
	}
	for _, h := range surplus {
		w.disconnect(h)
	}
}

// call connects p to q, unless it is connected or full.
func (w *swarm) call(p, q int32) {
	if p == q || w.nodes[p].isFull() || w.linked(p, q) {
		return
	}
	w.post(event{at: w.now + callTrip*delay, kind: evConnect, a: p, b: q})
}

// isFull reports whether a node has as many connections as it may, with those to controllers.
func (n *node) isFull() bool { return int(n.degree)+len(n.feeds) >= maxLinks }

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
	if a.mode != fetching || b.mode != fetching && b.mode != complete || a.isFull() || b.isFull() || w.linked(p, q) {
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

// disconnectPeers closes the connections of a node to other nodes.
func (w *swarm) disconnectPeers(n int32) {
	for s := range int32(maxLinks) {
		if h := n*maxLinks + s; w.links[h].peer >= 0 {
			w.disconnect(h)
		}
	}
}

// losePower takes the power of the scenario's number of nodes, and first of those to which a controller is sending.
func (w *swarm) losePower() {
	var fed, others []int32
	for _, n := range w.random.Perm(w.Nodes) {
		if slices.ContainsFunc(w.nodes[n].feeds, func(f int32) bool { return len(w.feeds[f].queue) > 0 }) {
			fed = append(fed, int32(n))
		} else if w.nodes[n].mode != complete {
			others = append(others, int32(n))
		}
	}
	for _, n := range append(fed, others...)[:w.Fault.Count] {
		w.nodes[n].mode = silent
		w.waiting--
		w.stuck(n)
		w.post(event{at: w.now + int64(stealAfter), kind: evDisconnect, a: n})
		for _, f := range w.nodes[n].feeds {
			w.post(event{at: w.now + int64(ackTimeout), kind: evTimeout, a: f})
		}
	}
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
	soon := w.now + 2*delay + 3*int64(float64(w.partLength)*w.up[q].perByte*float64(w.nodes[q].ringLen+1))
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
