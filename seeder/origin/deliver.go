package origin

import (
	"fmt"
	"slices"
	"time"
)

// maxDeliveries is how many peers are sent a piece at a time. Only complete pieces can be exchanged: if the first
// pieces of 64 peers are sent side by side, nobody can exchange anything until nearly all are sent. But a peer that
// downloads from ten others takes only an eleventh of its link from us, so too few deliveries leave our link idle.
// Simulated with 64 and 128 equal nodes: 1.17 and 1.18 times the limit with 4, 1.07 and 1.08 with 8 to 16, 1.13 and
// 1.22 with all at once.
const maxDeliveries = 16

// A delivery sends the requested blocks of one piece to a peer; blocks of other pieces wait. It lasts until the piece
// is complete, even while the peer has no pending request, because clients begin with only one or two.
type delivery struct {
	piece      int
	begun      time.Duration
	sentBefore int64 // Origin.sent at its start
	sent       int64 // bytes of the piece, earlier deliveries included
	lagged     bool  // at any Tick
}

// delivers reports whether piece i is being delivered to p.
func (p *peer) delivers(i int) bool { return p.delivery != nil && p.delivery.piece == i }

// waitForDelivery queues p, which has pending requests, for a delivery: at the end, or first if it has a part of the
// piece.
func (o *Origin) waitForDelivery(p *peer) {
	if p.waiting || p.delivery != nil {
		return
	}
	p.waiting = true
	if r := p.assignment(p.queue[0].Piece); r != nil && r.sent > 0 {
		o.waiting = slices.Insert(o.waiting, 0, p)
		return
	}
	o.waiting = append(o.waiting, p)
}

func (o *Origin) startDeliveries() {
	for len(o.waiting) > 0 && o.activeDeliveries() < maxDeliveries {
		p := o.waiting[0]
		o.waiting = slices.Delete(o.waiting, 0, 1)
		p.waiting = false
		p.delivery = &delivery{piece: p.queue[0].Piece, begun: o.now, sentBefore: o.sent}
		if r := p.assignment(p.delivery.piece); r != nil {
			p.delivery.sent = r.sent
		}
		o.deliveries = append(o.deliveries, p.delivery)
		for _, b := range p.queue {
			if p.delivers(b.Piece) {
				o.queueAction(Send, p, b)
			}
		}
	}
}

// activeDeliveries counts the deliveries that others must wait for. Those that lag do not count, or a few frozen peers
// would block everybody.
func (o *Origin) activeDeliveries() int {
	n := 0
	for _, d := range o.deliveries {
		if !o.lags(d) {
			n++
		}
	}
	return n
}

// lags reports whether four times as much was sent since the delivery began as all deliveries together need, or nothing
// is sent at all. A slow link sends nothing for a second or two at first, while the kernel's buffers hold the first
// blocks.
func (o *Origin) lags(d *delivery) bool {
	return o.sent-d.sentBefore >= slowFactor*maxDeliveries*o.conf.PieceLength ||
		o.now-max(d.begun, o.busyAt) >= min(o.conf.Starvation/2, o.stuckTime())
}

// updateDelivery ends the delivery to p if it is complete or p requests something else first, and queues p for the next
// one.
func (o *Origin) updateDelivery(p *peer) {
	if d := p.delivery; d != nil && !p.requested(d.piece) && (d.sent >= o.size(d.piece) || p.assignment(d.piece) == nil || len(p.queue) > 0) {
		p.delivery = nil
		o.deliveries = slices.DeleteFunc(o.deliveries, func(e *delivery) bool { return e == d })
	}
	if len(p.queue) > 0 {
		o.waitForDelivery(p)
	} else if p.waiting {
		p.waiting = false
		o.waiting = slices.DeleteFunc(o.waiting, func(q *peer) bool { return q == p })
	}
}

const (
	maxRejected = 4 * MaxQueued // requests in a row for pieces that were not advertised
	maxSends    = 2             // how often the bytes of a piece are sent to one peer
)

// Request records a request for a block. It is served, at most twice, if the piece is assigned to the peer, and
// rejected otherwise. The error is a block outside its piece or longer than MaxLongBlock, more than MaxQueued
// pending requests, or too many rejected requests in a row.
func (o *Origin) Request(now time.Duration, p Peer, r Block) error {
	q := o.activePeer(now, p)
	if q == nil {
		return nil
	}
	if r.Piece < 0 || r.Piece >= o.conf.Pieces {
		return fmt.Errorf("a request of piece %d of %d", r.Piece, o.conf.Pieces)
	}
	size := o.size(r.Piece)
	if r.Length < 1 || r.Length > MaxLongBlock || r.Begin < 0 || r.Begin > size-r.Length {
		return fmt.Errorf("a request of %d bytes at %d of piece %d, which has %d", r.Length, r.Begin, r.Piece, size)
	}
	if len(q.queue) >= MaxQueued {
		return fmt.Errorf("more than %d requests at once", MaxQueued)
	}
	o.markKnown(q)
	v := o.authorize(q, r.Piece)
	if v == nil || v.requested+r.Length > maxSends*size {
		if q.rejected++; q.rejected > maxRejected {
			return fmt.Errorf("%d requests in a row for pieces that it was not shown", q.rejected)
		}
		o.queueAction(Reject, q, r)
		return nil
	}
	if slices.Contains(q.queue, r) {
		return nil // it is queued already
	}
	q.rejected = 0
	o.queued += r.Length
	v.requested += r.Length
	v.quota = o.sent + o.queued
	v.last = o.now
	q.queue = append(q.queue, r)
	if q.delivers(r.Piece) {
		o.queueAction(Send, q, r)
	}
	o.updateDelivery(q)
	return nil
}

// authorize returns the assignment by which p may request piece i, or nil. A peer that abandoned a piece gets it back
// if nobody else was assigned it.
func (o *Origin) authorize(p *peer, i int) *assignment {
	if v := p.assignment(i); v != nil {
		return v
	}
	if !p.advertised.has(i) || p.have.has(i) || !o.fresh.has(i) || len(p.pending) > o.windowOf(p) {
		return nil
	}
	o.assign(p, i)
	return p.assignment(i)
}

// Cancel records that a peer cancelled a request. taken reports whether the caller removed the block from its queue.
// The request is rejected, as BEP 6 demands, unless the block is already being written.
func (o *Origin) Cancel(now time.Duration, p Peer, r Block, taken bool) {
	q := o.activePeer(now, p)
	if q == nil || !taken && q.delivers(r.Piece) {
		return
	}
	if o.unqueue(q, r) {
		o.queueAction(Reject, q, r)
	}
}

// Sent records that the last byte of a block was written to a peer's socket.
func (o *Origin) Sent(now time.Duration, p Peer, r Block) {
	o.advance(now)
	q := o.peers[p]
	if q == nil || r.Piece < 0 || r.Piece >= o.conf.Pieces || r.Length < 1 {
		return
	}
	o.sent += r.Length
	o.busyAt = o.now
	first := q.sent == 0
	q.sent += r.Length
	q.lastGain = o.now
	o.markProgress(r.Piece)
	size, whole := o.size(r.Piece), false
	if d := q.delivery; d != nil && d.piece == r.Piece { // which outlives an assignment that ended with the peer's HAVE
		whole = d.sent < size && d.sent+r.Length >= size
		d.sent += r.Length
	}
	if v := q.assignment(r.Piece); v != nil {
		whole = whole || v.sent < size && v.sent+r.Length >= size
		v.sent += r.Length
		v.last = o.now
	}
	o.unqueue(q, r)
	if c := &o.pieces[r.Piece]; whole && !c.sentWhole {
		c.sentWhole = true
		o.unsent--
	}
	if first || whole {
		o.updateQueue(q) // there may be room for more
	}
}

// unqueue removes a block from p's queue, and reports whether it was there.
func (o *Origin) unqueue(p *peer, r Block) bool {
	at := slices.Index(p.queue, r)
	if at < 0 {
		return false
	}
	o.queued -= r.Length
	p.queue = slices.Delete(p.queue, at, at+1)
	o.updateDelivery(p)
	return true
}

// rejectAll rejects p's requests for piece i.
func (o *Origin) rejectAll(p *peer, i int) {
	p.queue = slices.DeleteFunc(p.queue, func(r Block) bool {
		if r.Piece != i {
			return false
		}
		o.queued -= r.Length
		o.queueAction(Reject, p, r)
		return true
	})
	o.updateDelivery(p)
}

// requested reports whether p has pending requests for piece i.
func (p *peer) requested(i int) bool {
	return slices.ContainsFunc(p.queue, func(r Block) bool { return r.Piece == i })
}

const durationsKept = 64

// durations keeps the latest durationsKept values.
type durations struct {
	ring   []time.Duration
	at     int
	stale  bool
	middle time.Duration
}

func (d *durations) add(t time.Duration) {
	d.stale = true
	if len(d.ring) < durationsKept {
		d.ring = append(d.ring, t)
		return
	}
	d.ring[d.at] = t
	d.at = (d.at + 1) % durationsKept
}

// median returns the upper median, or 0 without values.
func (d *durations) median() time.Duration {
	if d.stale {
		sorted := slices.Clone(d.ring)
		slices.Sort(sorted)
		d.middle, d.stale = sorted[len(sorted)/2], false
	}
	return d.middle
}
