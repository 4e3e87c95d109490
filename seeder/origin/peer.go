package origin

import (
	"cmp"
	"container/heap"
	"fmt"
	mathbits "math/bits"
	"time"
)

type peer struct {
	id   Peer
	rack *rack
	at   int // index in Origin.order

	have       bits
	advertised bits         // pieces we ever advertised to it
	pending    []assignment // assigned and not finished
	queue      []Block      // requested and not sent
	waiting    bool         // in Origin.waiting
	delivery   *delivery    // in progress, or nil
	sent       int64        // bytes
	rejected   int          // requests in a row

	extraWindow int  // pieces that it may be assigned beyond Origin.window, because it is fast
	draining    bool // its window was full, and is not half empty yet: see batchWindow

	joined       time.Duration
	lastMessage  time.Duration // when it last sent a message
	lastGain     time.Duration // when it last got a piece or a block
	lastFromPeer time.Duration // when it last got a piece that we were not sending it
	complete     time.Duration // when it had everything, or never
	penalizedAt  time.Duration // when it was last penalized
	penalties    int

	known      bool // it has told what it has, or had the time to
	starving   bool // it gets nothing, and there is something for it
	isolated   bool // it has got nothing from other peers for long
	throttled  bool // see Origin.Throttled
	closing    bool
	dirty      bool   // in Origin.dirty
	lastServed uint64 // Origin.serial when it joined or was last assigned a piece
	slot       int    // index in its heap of the peerQueue, or -1
}

// An assignment is a piece that was advertised to a peer, which is expected to download it.
type assignment struct {
	piece        int
	begun        time.Duration
	last         time.Duration // when it was assigned, or its data was last requested or sent
	requested    int64         // bytes, repeated requests included
	sent         int64         // bytes
	sentBefore   int64         // Origin.sent at the assignment
	quota        int64         // Origin.sent at which the latest request would be served in order
	waitingPeers int           // the most peers that waited for blocks at once since the assignment
	late         bool          // others may be assigned the piece too
}

// Join adds a peer after its handshake. inRack may be empty. The peer is assigned pieces once it has told which it has,
// or after half a second.
func (o *Origin) Join(now time.Duration, p Peer, inRack string) {
	o.advance(now)
	if o.peers[p] != nil {
		return
	}
	if len(o.order) == o.seeds {
		o.unstuck = 0
	}
	o.serial++
	q := &peer{id: p, at: len(o.order), have: newBits(o.conf.Pieces), advertised: newBits(o.conf.Pieces), joined: o.now, lastMessage: o.now,
		lastGain: o.now, lastFromPeer: o.now, complete: never, penalizedAt: never, lastServed: o.serial, slot: -1}
	q.rack = o.queue.addPeer(inRack)
	o.peers[p] = q
	o.order = append(o.order, q)
	o.lastJoin = o.now
	o.updateWindow()
}

// Throttled records that a peer will upload very little once it is complete. It is then not kept as a proof that the
// blob has spread, so that others do not depend on it.
func (o *Origin) Throttled(p Peer) {
	if q := o.peers[p]; q != nil {
		q.throttled = true
	}
}

// Leave removes a peer.
func (o *Origin) Leave(now time.Duration, p Peer) {
	o.advance(now)
	q := o.peers[p]
	if q == nil {
		return
	}
	delete(o.peers, p)
	last := o.order[len(o.order)-1]
	o.order[q.at], last.at = last, q.at
	o.order[len(o.order)-1] = nil
	o.order = o.order[:len(o.order)-1]
	q.closing = true // no more room
	o.updateQueue(q)
	if q.complete != never {
		o.seeds--
	}
	o.clearPenalties(q)
	o.setStarving(q, false)
	for _, b := range q.queue {
		o.queued -= b.Length
	}
	q.queue = nil
	o.updateDelivery(q)
	q.have.each(o.removeCopy)
	for len(q.pending) > 0 {
		o.endAssignment(q, q.pending[len(q.pending)-1].piece)
	}
	o.queue.removePeer(q.rack)
	o.updateWindow()
}

// activePeer returns a peer that has just sent a message, or nil if its messages do not matter.
func (o *Origin) activePeer(now time.Duration, p Peer) *peer {
	o.advance(now)
	q := o.peers[p]
	if q == nil || q.closing {
		return nil
	}
	if q.lastMessage = o.now; q.penalties > 0 {
		o.markDirty(q)
	}
	return q
}

// markKnown records that we know which pieces q has.
func (o *Origin) markKnown(q *peer) {
	if !q.known {
		q.known = true
		o.updateQueue(q)
	}
}

// Bitfield records the pieces that a peer has, in the encoding of BEP 3, in addition to those it already announced. The
// error is a wrong length or a spare bit that is set.
func (o *Origin) Bitfield(now time.Duration, p Peer, have []byte) error {
	q := o.activePeer(now, p)
	if q == nil {
		return nil
	}
	n := o.conf.Pieces
	if len(have) != (n+7)/8 {
		return fmt.Errorf("a bitfield of %d bytes for %d pieces", len(have), n)
	}
	if n%8 != 0 && have[len(have)-1]<<(n%8) != 0 {
		return fmt.Errorf("a bitfield with a piece after the last, which is %d", n-1)
	}
	for at, b := range have {
		for ; b != 0; b &^= 0x80 >> mathbits.LeadingZeros8(b) {
			o.addPiece(q, at*8+mathbits.LeadingZeros8(b))
		}
	}
	o.markKnown(q)
	return nil
}

// Have records that a peer has a piece. The error is a piece that does not exist.
func (o *Origin) Have(now time.Duration, p Peer, piece int) error {
	q := o.activePeer(now, p)
	if q == nil {
		return nil
	}
	if piece < 0 || piece >= o.conf.Pieces {
		return fmt.Errorf("a HAVE of piece %d of %d", piece, o.conf.Pieces)
	}
	if o.addPiece(q, piece) {
		o.markProgress(piece)
	}
	o.markKnown(q)
	return nil
}

// HaveAll records that a peer has everything.
func (o *Origin) HaveAll(now time.Duration, p Peer) {
	if q := o.activePeer(now, p); q != nil {
		for i := range o.pieces {
			o.addPiece(q, i)
		}
		o.markKnown(q)
	}
}

// HaveNone records that a peer has nothing.
func (o *Origin) HaveNone(now time.Duration, p Peer) {
	if q := o.activePeer(now, p); q != nil {
		o.markKnown(q)
	}
}

// addPiece records a piece of q, and reports whether it is new.
func (o *Origin) addPiece(q *peer, i int) bool {
	if !q.have.set(i) {
		return false
	}
	q.lastGain = o.now
	if q.assignment(i) == nil {
		q.lastFromPeer, q.isolated = o.now, false
	}
	o.addCopy(i)
	o.finishAssignment(q, i)
	if q.have.n == o.conf.Pieces {
		q.complete = o.now
		o.seeds++
		o.setStarving(q, false)
		o.clearPenalties(q)
		o.updateQueue(q)
		o.updateWindow()
	}
	return true
}

// A heapOf is a heap whose elements know their index.
type heapOf[T any] struct {
	items []T
	less  func(a, b T) bool
	moved func(t T, at int)
}

func (q *heapOf[T]) Len() int           { return len(q.items) }
func (q *heapOf[T]) Less(i, j int) bool { return q.less(q.items[i], q.items[j]) }
func (q *heapOf[T]) Swap(i, j int) {
	q.items[i], q.items[j] = q.items[j], q.items[i]
	q.moved(q.items[i], i)
	q.moved(q.items[j], j)
}
func (q *heapOf[T]) Push(x any) {
	t := x.(T)
	q.moved(t, len(q.items))
	q.items = append(q.items, t)
}
func (q *heapOf[T]) Pop() any {
	t := q.items[len(q.items)-1]
	var none T
	q.items[len(q.items)-1] = none
	q.items = q.items[:len(q.items)-1]
	q.moved(t, -1)
	return t
}

// place inserts or moves t if it belongs in the heap, and removes it otherwise. at is its index, or -1.
func (q *heapOf[T]) place(t T, at int, belongs bool) {
	switch {
	case belongs && at < 0:
		heap.Push(q, t)
	case belongs:
		heap.Fix(q, at)
	case at >= 0:
		heap.Remove(q, at)
	}
}

// A rack is a group of peers that are near each other.
type rack struct {
	name       string
	members    int
	assigned   int    // to its peers
	lastServed uint64 // Origin.serial when one of them was last assigned a piece
	order      uint64 // decides between racks without assignments
	ready      heapOf[*peer]
	slot       int // index in peerQueue.racks, or -1
}

// A peerQueue orders the peers that have room for another piece: the rack with the fewest assignments first, then its
// peer with the fewest, then the one that was served the longest ago. Penalized peers come last.
type peerQueue struct {
	seed      uint64
	byName    map[string]*rack
	racks     heapOf[*rack] // with peers that have room
	penalized heapOf[*peer]
}

func newPeerQueue(seed uint64) peerQueue {
	return peerQueue{
		seed:   seed,
		byName: map[string]*rack{},
		racks: heapOf[*rack]{
			less: func(a, b *rack) bool {
				return cmp.Or(cmp.Compare(a.assigned, b.assigned), cmp.Compare(a.lastServed, b.lastServed),
					cmp.Compare(a.order, b.order), cmp.Compare(a.name, b.name)) < 0
			},
			moved: func(r *rack, at int) { r.slot = at },
		},
		penalized: heapOf[*peer]{
			less: func(a, b *peer) bool {
				return cmp.Or(cmp.Compare(a.penalties, b.penalties), cmp.Compare(a.lastServed, b.lastServed)) < 0
			},
			moved: movePeer,
		},
	}
}

func movePeer(p *peer, at int) { p.slot = at }

// addPeer adds a peer to a rack.
func (l *peerQueue) addPeer(name string) *rack {
	r := l.byName[name]
	if r == nil {
		r = &rack{name: name, order: rackOrder(l.seed, name), slot: -1, ready: heapOf[*peer]{
			less: func(a, b *peer) bool {
				return cmp.Or(cmp.Compare(len(a.pending), len(b.pending)), cmp.Compare(a.lastServed, b.lastServed)) < 0
			},
			moved: movePeer,
		}}
		l.byName[name] = r
	}
	r.members++
	return r
}

// rackOrder returns the FNV-1a hash of a name, started from the seed.
func rackOrder(seed uint64, name string) uint64 {
	h := 14695981039346656037 ^ seed
	for i := range len(name) {
		h = (h ^ uint64(name[i])) * 1099511628211
	}
	return h
}

// removePeer removes a peer from a rack.
func (l *peerQueue) removePeer(r *rack) {
	if r.members--; r.members == 0 {
		delete(l.byName, r.name)
	}
}

// update inserts, moves or removes p.
func (l *peerQueue) update(p *peer, room bool) {
	q := &l.penalized
	if p.penalties == 0 {
		q = &p.rack.ready
	}
	q.place(p, p.slot, room)
	l.updateRack(p.rack)
}

// updateRack inserts, moves or removes r.
func (l *peerQueue) updateRack(r *rack) {
	l.racks.place(r, r.slot, r.ready.Len() > 0)
}

// first returns the next peer, or nil.
func (l *peerQueue) first() *peer {
	if l.racks.Len() > 0 {
		return l.racks.items[0].ready.items[0]
	}
	if l.penalized.Len() > 0 {
		return l.penalized.items[0]
	}
	return nil
}
