package origin

import (
	"cmp"
	"slices"
	"time"
)

// updateWindow sets how many pieces a peer may be assigned: Window bytes, but at most an eighth of the blob over all
// peers, and at least one piece.
func (o *Origin) updateWindow() {
	incomplete := max(1, len(o.order)-o.seeds)
	pieces := func(bytes int64) int {
		return max(1, int(min(bytes, o.conf.Size/(8*int64(incomplete)))/o.conf.PieceLength))
	}
	w, most := pieces(o.conf.Window), pieces(o.fastWindow)
	if w == o.window && most == o.maxWindow {
		return
	}
	o.window, o.maxWindow = w, most
	for _, p := range o.order {
		o.updateQueue(p)
	}
}

// The window of a fast peer grows, or its link would idle while it verifies a piece and waits for the next HAVE.
const (
	maxFastWindow = 32 << 20              // bytes, at most: 10 ms at 25 Gbit/s
	fastFinish    = 50 * time.Millisecond // from the assignment of a piece to the peer's HAVE
	// batchWindow is the growth, in pieces, from which a window is refilled only when it is half empty. A peer chooses
	// its requests anew for every batch of HAVEs, however short.
	batchWindow = 8
)

// windowOf returns how many pieces p may be assigned.
func (o *Origin) windowOf(p *peer) int { return min(o.window+p.extraWindow, o.maxWindow) }

// adaptWindow adds a piece to the window of p if p took little time for its latest one, and removes one otherwise. The
// window so holds what p downloads in fastFinish.
func (o *Origin) adaptWindow(p *peer, took time.Duration) {
	if took < fastFinish {
		p.extraWindow = min(p.extraWindow+1, o.maxWindow-o.window)
	} else {
		p.extraWindow = max(p.extraWindow-1, 0)
	}
}

// hasRoom reports whether p may be assigned another piece. One more than the window is allowed while p verifies a piece
// that was sent completely. The window is one piece until the first block was sent, so that every new peer has a piece
// before any has two, and for penalized peers.
func (o *Origin) hasRoom(p *peer) bool {
	if p.closing || !p.known || p.complete != never || p.draining {
		return false
	}
	w := o.windowOf(p)
	if p.sent == 0 || p.penalties > 0 {
		w = 1
	}
	if len(p.pending) > w {
		return false
	}
	unsent := 0
	for i := range p.pending {
		if p.pending[i].sent < o.size(p.pending[i].piece) {
			unsent++
		}
	}
	return unsent < w
}

// updateQueue updates the place of p in the queue.
func (o *Origin) updateQueue(p *peer) {
	w := o.windowOf(p)
	p.draining = p.extraWindow >= batchWindow && len(p.pending) > w/2 && (p.draining || len(p.pending) >= w)
	room := o.hasRoom(p)
	if room && p.slot < 0 {
		o.markDirty(p)
	}
	o.queue.update(p, room)
}

// dequeue removes p before it moves to another heap of the queue.
func (o *Origin) dequeue(p *peer) { o.queue.update(p, false) }

// markDirty makes the next Do check p.
func (o *Origin) markDirty(p *peer) {
	if !p.dirty {
		p.dirty = true
		o.dirty = append(o.dirty, p)
	}
}

// assignPieces assigns pieces to peers with room. Fresh pieces suit every peer that is not penalized, so each needs
// only the first of the queue. All peers are checked only after more became allowed.
func (o *Origin) assignPieces() {
	for o.fresh.n > 0 && o.queue.racks.Len() > 0 {
		p := o.queue.first()
		i := o.nextPiece(p)
		if i < 0 {
			break
		}
		o.advertise(p, i)
	}
	if o.allowedMore {
		o.allowedMore = false
		o.assignAllowed()
	}
	for _, p := range o.dirty {
		o.assignTo(p)
	}
	for _, p := range o.dirty {
		p.dirty = false
	}
	clear(o.dirty)
	o.dirty = o.dirty[:0]
}

// assignAllowed assigns what is allowed to all peers with room, in order.
func (o *Origin) assignAllowed() {
	var idle []*peer
	for o.fresh.n+o.repeatable.n+o.forStarving.n > 0 {
		p := o.queue.first()
		if p == nil {
			break
		}
		if i := o.nextPiece(p); i >= 0 {
			o.advertise(p, i)
			continue
		}
		idle = append(idle, p)
		o.dequeue(p)
	}
	for _, p := range idle {
		o.queue.update(p, o.hasRoom(p))
	}
}

// assignTo assigns p what is allowed for it.
func (o *Origin) assignTo(p *peer) {
	for p.slot >= 0 {
		i := o.nextPiece(p)
		if i < 0 {
			return
		}
		o.advertise(p, i)
	}
}

// nextPiece returns the next piece for p, or -1: the lowest fresh one, else the lowest that may be repeated. A penalized
// peer gets nothing while it is unresponsive, and no abandoned piece, unless all peers are penalized.
func (o *Origin) nextPiece(p *peer) int {
	alone := o.penalized == len(o.order)-o.seeds
	not := &p.have
	if p.penalties > 0 && !alone {
		if o.unresponsive(p, o.starvationTime()) {
			return -1
		}
		not = &o.abandoned
	}
	if i := o.lowestPiece(p, &o.fresh, not); i >= 0 {
		return i
	}
	if i := o.lowestPiece(p, &o.repeatable, not); i >= 0 {
		return i
	}
	if p.starving {
		if i := o.lowestPiece(p, &o.forStarving, &p.have); i >= 0 {
			return i
		}
	}
	if p.isolated {
		return o.lowestPiece(p, &o.all, &o.busy)
	}
	return -1
}

// lowestPiece returns the lowest piece of from that p neither has nor is assigned, and that is not in not, or -1.
func (o *Origin) lowestPiece(p *peer, from, not *bits) int {
	if from.n == 0 {
		return -1
	}
	for i := from.next(0, &p.have, not); i >= 0; i = from.next(i+1, &p.have, not) {
		if p.assignment(i) == nil {
			return i
		}
	}
	return -1
}

// assignment returns the assignment of piece i to p, or nil.
func (p *peer) assignment(i int) *assignment {
	for k := range p.pending {
		if p.pending[k].piece == i {
			return &p.pending[k]
		}
	}
	return nil
}

// advertise sends a HAVE of piece i to p and assigns it.
func (o *Origin) advertise(p *peer, i int) {
	if !o.fresh.has(i) {
		o.repeated++
	}
	if c := &o.pieces[i]; c.advertised == never {
		c.advertised, o.lastAdvertised = o.now, o.now
	} else {
		c.settled = true
	}
	o.queueAction(Advertise, p, Block{Piece: i})
	o.assign(p, i)
}

// assign records that p is expected to download piece i.
func (o *Origin) assign(p *peer, i int) {
	o.repeatable.unset(i)
	o.forStarving.unset(i)
	p.advertised.set(i)
	p.pending = append(p.pending, assignment{piece: i, begun: o.now, last: o.now, sentBefore: o.sent})
	o.serial++
	p.lastServed, p.rack.lastServed = o.serial, o.serial
	p.rack.assigned++
	o.pieces[i].assigned++
	o.pieces[i].lastSpread = o.now
	o.updatePiece(i)
	o.updateQueue(p)
}

// finishAssignment ends the assignment of a piece that p has now. Its queued blocks are left for p to cancel: one may
// be partly written, and a block after its rejection violates the protocol.
func (o *Origin) finishAssignment(p *peer, i int) {
	r := p.assignment(i)
	if r == nil {
		return
	}
	if !r.late && r.sent >= o.size(i) {
		o.finishes.add(o.now - r.begun)
		o.adaptWindow(p, o.now-r.begun)
		o.reducePenalty(p)
	}
	o.endAssignment(p, i)
}

// endAssignment removes the assignment of piece i to p, if there is one.
func (o *Origin) endAssignment(p *peer, i int) {
	at := slices.IndexFunc(p.pending, func(r assignment) bool { return r.piece == i })
	if at < 0 {
		return
	}
	late := p.pending[at].late
	p.pending = slices.Delete(p.pending, at, at+1)
	p.rack.assigned--
	if !late {
		o.pieces[i].assigned--
		o.updatePiece(i)
	}
	o.updateDelivery(p)
	o.updateQueue(p)
}

// markLate allows others to be assigned the piece of a slow assignment.
func (o *Origin) markLate(r *assignment) {
	if r.late {
		return
	}
	r.late = true
	o.pieces[r.piece].assigned--
	if o.pieces[r.piece].copies == 0 {
		o.abandoned.set(r.piece)
	}
	o.updatePiece(r.piece)
}

func (o *Origin) penalize(p *peer) {
	if p.penalties == 0 {
		o.dequeue(p)
		o.penalized++
	}
	p.penalties++
	p.penalizedAt = o.now
	o.updateQueue(p)
}

// reducePenalty removes one penalty after p has downloaded a piece in time.
func (o *Origin) reducePenalty(p *peer) {
	if p.penalties <= 1 {
		o.clearPenalties(p)
		return
	}
	p.penalties--
	o.updateQueue(p)
}

// clearPenalties removes all penalties of p.
func (o *Origin) clearPenalties(p *peer) {
	if p.penalties == 0 {
		return
	}
	o.dequeue(p)
	o.penalized--
	p.penalties = 0
	o.updateQueue(p)
}

// unresponsive reports whether p has sent nothing since its last penalty. It is assigned nothing for a while.
func (o *Origin) unresponsive(p *peer, timeout time.Duration) bool {
	return p.penalties > 0 && p.lastMessage <= p.penalizedAt && o.now-p.penalizedAt < 4*timeout
}

const (
	sweepsPerStarvation = 40                     // how often Tick is needed
	bitfieldTimeout     = 500 * time.Millisecond // for a peer that does not tell what it has
	seedLinger          = 5 * time.Second        // how long a complete peer stays while others are not complete
	keptSeeds           = 8                      // complete peers that stay connected, since they prove that the blob has spread
	slowFactor          = 4                      // multiple of the median that is too slow
	maxStarvationTime   = time.Minute
)

// Wake returns when Tick is next needed, and false if it is not before another event.
func (o *Origin) Wake() (time.Duration, bool) {
	if len(o.order) == o.seeds {
		return 0, false
	}
	return o.lastTick + o.conf.Starvation/sweepsPerStarvation, true
}

// Tick reports the time.
func (o *Origin) Tick(now time.Duration) {
	o.advance(now)
	if at, ok := o.Wake(); !ok || o.now < at {
		return
	}
	o.lastTick = o.now
	timeout, waiting := o.starvationTime(), 0
	for _, p := range o.order {
		waiting += min(len(p.queue), 1)
	}
	for _, p := range o.order {
		if !p.known && o.now-p.joined >= bitfieldTimeout {
			o.markKnown(p)
		}
		o.reviewAssignments(p, timeout, waiting)
		o.updateStarving(p, timeout)
	}
	o.repeatStuck()
	o.allowRepeats(timeout)
	o.disconnectSeeds()
}

// starvationTime returns R of the package comment.
func (o *Origin) starvationTime() time.Duration {
	return min(max(o.conf.Starvation, slowFactor*o.spreads.median()), max(o.conf.Starvation, maxStarvationTime))
}

// reviewAssignments abandons the pieces that p has not requested for timeout, and allows others to get those that it downloads too
// slowly. waiting peers have pending requests.
func (o *Origin) reviewAssignments(p *peer, timeout time.Duration, waiting int) {
	if p.penalties > 0 && p.slot >= 0 {
		o.markDirty(p) // it may no longer be unresponsive
	}
	for k := len(p.pending) - 1; k >= 0; k-- {
		r := &p.pending[k]
		r.waitingPeers = max(r.waitingPeers, waiting, 1)
		switch {
		case o.now-r.last >= timeout && !p.requested(r.piece):
			o.abandon(p, r)
		case !r.late && o.isSlow(r, timeout):
			o.markLate(r)
			o.penalize(p)
		}
	}
}

// isSlow reports whether a peer is much slower than others with a piece, although the origin has served all earlier
// requests and sent this peer less than a quarter of its share. While somebody starves, four times as long is too slow
// in any case.
func (o *Origin) isSlow(r *assignment, timeout time.Duration) bool {
	slow := max(timeout, slowFactor*o.finishes.median())
	took := o.now - r.begun
	behind := o.sent >= r.quota && r.sent*slowFactor*int64(r.waitingPeers) < o.sent-r.sentBefore
	return took >= slow && behind || took >= slowFactor*slow && o.starving > 0
}

// abandon ends an assignment that made no progress.
func (o *Origin) abandon(p *peer, r *assignment) {
	i := r.piece
	if o.pieces[i].copies == 0 {
		o.abandoned.set(i)
	}
	o.endAssignment(p, i)
	o.penalize(p)
}

// updateStarving updates whether p starves.
func (o *Origin) updateStarving(p *peer, timeout time.Duration) {
	if p.complete != never || !p.known || p.closing || o.unresponsive(p, timeout) {
		o.setStarving(p, false)
		return
	}
	if len(p.pending) == 0 && o.now-p.lastGain >= timeout {
		o.setStarving(p, true)
		p.isolated = o.now-p.lastFromPeer >= slowFactor*timeout
	} else if p.starving && o.lowestPiece(p, &o.forStarving, &p.have) < 0 {
		o.setStarving(p, false)
	}
	if p.isolated {
		o.markDirty(p)
	}
}

func (o *Origin) setStarving(p *peer, starving bool) {
	if p.starving == starving {
		return
	}
	p.starving = starving
	if starving {
		o.starving++
		o.allowedMore = true
		return
	}
	if o.starving--; o.starving == 0 {
		o.forStarving.reset()
	}
}

// allowRepeats allows pieces without progress to be advertised again: to starving peers, or to anybody if only one peer
// has the piece while most others have spread.
func (o *Origin) allowRepeats(timeout time.Duration) {
	most := o.held > 0 && 4*o.spread >= 3*o.held && o.now-o.lastAdvertised < 2*timeout
	if o.starving == 0 && !most {
		return
	}
	for i := range o.pieces {
		c := &o.pieces[i]
		lacking := len(o.order) - int(c.copies)
		if c.withdrawn || lacking == 0 || c.assigned > 0 || o.fresh.has(i) {
			continue
		}
		due := min(max(c.lastProgress, o.lastJoin)+timeout, c.lastProgress+slowFactor*timeout)
		if o.now < due {
			continue
		}
		if o.starving > 0 && o.forStarving.set(i) {
			o.allowedMore = true
		}
		if most && c.copies == 1 && lacking > 1 && o.ours(i) && o.repeatable.set(i) {
			o.allowedMore = true
		}
	}
}

// disconnectSeeds disconnects complete peers while others are not complete, the oldest first.
func (o *Origin) disconnectSeeds() {
	var staying, leaving []*peer
	for _, p := range o.order {
		switch {
		case p.complete == never || p.closing:
		case p.throttled:
			leaving = append(leaving, p)
		default:
			staying = append(staying, p)
		}
	}
	slices.SortFunc(staying, func(a, b *peer) int {
		return cmp.Or(cmp.Compare(a.complete, b.complete), cmp.Compare(a.id, b.id))
	})
	for _, p := range append(leaving, staying[:max(0, len(staying)-keptSeeds)]...) {
		if o.now-p.complete >= seedLinger {
			p.closing = true
			o.out = append(o.out, Action{Kind: Close, Peer: p.id, Why: "complete"})
		}
	}
}
