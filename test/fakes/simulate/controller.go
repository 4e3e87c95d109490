package simulate

import (
	"fmt"
	"math/bits"
	"net/netip"

	"github.com/samara-hpc/samara/internal/swarm/tracker"
	"github.com/samara-hpc/samara/seeder/origin"
)

// A controller is a tracker, and an origin with an uplink.
type controller struct {
	origin    *origin.Origin
	tracker   *tracker.Tracker
	exchanges []exchange // by the other controller
	up, cores line
	sending   bool
	driven    bool // applyActions is running
	actions   []origin.Action
	ring      []int32 // feeds with blocks to send, in the order in which they are served
	byPeer    map[origin.Peer]int32
	wake      int64 // time of the next evTick, or never
}

// A feed is a connection from a controller to a node. The origin's blocks wait in queue.
type feed struct {
	node, controller int32
	peer             origin.Peer
	open, joined     bool
	ready            bool
	busy             int // blocks at the head of queue that are being sent
	queue            []origin.Block
	requested        []fragment // requested and not sent by the origin
	deferred         []int32    // advertised pieces that are requested when there is room
	advertised       []int32    // advertised pieces that the node does not have
}

type fragment struct {
	piece int32
	part  uint8
}

func (w *swarm) addControllers() error {
	for i := range w.Controllers {
		o, err := origin.New(origin.Config{Pieces: w.pieces, PieceLength: w.PieceLength, Size: w.Size, Seed: w.seed})
		if err != nil {
			return err
		}
		o.Share(0, i, w.Controllers)
		w.controllers = append(w.controllers, controller{
			origin:    o,
			tracker:   tracker.New(func(netip.Addr) string { return "" }, func() int { return w.Controllers }),
			exchanges: make([]exchange, w.Controllers),
			up:        newLine(w.Link, w.Overhead),
			cores:     newLine(w.Costs.OriginRate(), 0),
			byPeer:    map[origin.Peer]int32{},
			wake:      never,
		})
		w.applyActions(int32(i))
	}
	return nil
}

// callControllers connects p to all controllers to which it is not connected.
func (w *swarm) callControllers(p int32) {
	for c := range w.controllers {
		if w.feedOf(p, int32(c)) < 0 {
			f := int32(len(w.feeds))
			w.feeds = append(w.feeds, feed{node: p, controller: int32(c), peer: origin.Peer(f), open: true})
			w.nodes[p].feeds = append(w.nodes[p].feeds, f)
			w.post(event{at: w.now + callTrip*delay, kind: evJoin, a: f})
		}
	}
}

// feedOf returns the feed of p from controller c, or -1.
func (w *swarm) feedOf(p, c int32) int32 {
	for _, f := range w.nodes[p].feeds {
		if w.feeds[f].controller == c && w.feeds[f].open {
			return f
		}
	}
	return -1
}

// join completes a connection to a controller.
func (w *swarm) join(f int32) {
	d := &w.feeds[f]
	c, n := &w.controllers[d.controller], &w.nodes[d.node]
	if !d.open || n.mode != fetching {
		d.open = false
		return
	}
	d.joined = true
	c.byPeer[d.peer] = f
	c.origin.Join(w.time(), d.peer, w.racks[n.rack])
	if n.haves == 0 {
		c.origin.HaveNone(w.time(), d.peer)
	} else {
		w.check(c.origin.Bitfield(w.time(), d.peer, w.bitfield(d.node)))
	}
	w.applyActions(d.controller)
}

// bitfield returns the pieces of a node in the encoding of BEP 3.
func (w *swarm) bitfield(n int32) []byte {
	b := make([]byte, (w.pieces+7)/8)
	for p := range int32(w.pieces) {
		if w.has(n, p) {
			b[p/8] |= 0x80 >> (p % 8)
		}
	}
	return b
}

// announceToControllers announces a piece of p to the origins.
func (w *swarm) announceToControllers(p, piece int32) {
	for _, f := range w.nodes[p].feeds {
		d := &w.feeds[f]
		for i, shown := range d.advertised {
			if shown == piece {
				d.advertised[i] = d.advertised[len(d.advertised)-1]
				d.advertised = d.advertised[:len(d.advertised)-1]
				break
			}
		}
		if d.joined {
			w.check(w.controllers[d.controller].origin.Have(w.time(), d.peer, int(piece)))
			w.applyActions(d.controller)
		}
	}
}

// applyActions applies the actions of controller c's origin.
func (w *swarm) applyActions(c int32) {
	k := &w.controllers[c]
	if k.driven {
		return
	}
	k.driven = true
	for {
		k.actions = k.origin.Do(k.actions[:0])
		if len(k.actions) == 0 {
			break
		}
		for _, a := range k.actions {
			w.act(c, a)
		}
	}
	k.driven = false
	if at, ok := k.origin.Wake(); ok {
		at := max(int64(at), w.now)
		if at < k.wake {
			k.wake = at
			w.post(event{at: at, kind: evTick, a: c})
		}
	}
	w.serveFeeds(c)
}

func (w *swarm) act(c int32, a origin.Action) {
	k := &w.controllers[c]
	f, known := k.byPeer[a.Peer]
	if !known {
		return
	}
	d := &w.feeds[f]
	switch a.Kind {
	case origin.Advertise:
		d.advertised = append(d.advertised, int32(a.Block.Piece))
		w.post(event{at: w.now + 2*delay, kind: evAdvertise, a: f, b: int32(a.Block.Piece)})
	case origin.Send:
		d.queue = append(d.queue, a.Block)
		if !d.ready && d.busy == 0 {
			d.ready = true
			k.ring = append(k.ring, f)
		}
	case origin.Reject:
		w.cancelRequest(d, int32(a.Block.Piece), uint8(a.Block.Begin/w.partLength))
	case origin.Close:
		w.closeFeed(f)
	}
}

// cancelRequest forgets a request of d's node to the origin.
func (w *swarm) cancelRequest(d *feed, piece int32, part uint8) {
	for i, a := range d.requested {
		if a == (fragment{piece, part}) {
			d.requested = append(d.requested[:i], d.requested[i+1:]...)
			w.release(d.node, piece, part)
			return
		}
	}
}

// requestPiece requests the missing fragments of a piece that the origin advertised.
func (w *swarm) requestPiece(f, piece int32) {
	d := &w.feeds[f]
	n := &w.nodes[d.node]
	if !d.joined || n.mode != fetching || !w.wanted(d.node, piece) {
		return
	}
	fragments := int64(len(d.requested) + bits.OnesCount8(w.parts(piece)))
	if fragments*((w.partLength-1)/origin.MaxBlock+1) > origin.MaxQueued {
		d.deferred = append(d.deferred, piece)
		return
	}
	for t := w.begin(n, piece); t.taken != t.all; {
		part := w.take(d.node, t)
		d.requested = append(d.requested, fragment{piece, part})
		begin, length := w.part(piece, part)
		for end := begin + length; begin < end; begin += origin.MaxBlock {
			w.check(w.controllers[d.controller].origin.Request(w.time(), d.peer,
				origin.Block{Piece: int(piece), Begin: begin, Length: min(origin.MaxBlock, end-begin)}))
		}
	}
	w.applyActions(d.controller)
}

// begin returns n's partial of a piece.
func (w *swarm) begin(n *node, piece int32) *partial {
	for i := range n.partials {
		if n.partials[i].piece == piece {
			return &n.partials[i]
		}
	}
	n.partials = append(n.partials, partial{piece: piece, all: w.parts(piece)})
	return &n.partials[len(n.partials)-1]
}

// askAgain requests a piece from the controllers again if nobody else sends it.
func (w *swarm) askAgain(p, piece int32) {
	for _, f := range w.nodes[p].feeds {
		for _, shown := range w.feeds[f].advertised {
			if shown == piece && w.feeds[f].joined {
				w.post(event{at: w.now + delay, kind: evAdvertise, a: f, b: piece})
			}
		}
	}
}

// serveFeeds sends the next blocks of a controller if its uplink is free. Those of one fragment go together, so that a
// controller gets the same share of a downlink as a node.
func (w *swarm) serveFeeds(c int32) {
	k := &w.controllers[c]
	for !k.sending && len(k.ring) > 0 {
		f := k.ring[0]
		k.ring = k.ring[1:]
		d := &w.feeds[f]
		d.ready = false
		if !d.joined || len(d.queue) == 0 {
			continue
		}
		length := int64(0)
		for _, b := range d.queue {
			if d.busy > 0 && (b.Piece != d.queue[0].Piece || b.Begin%w.partLength == 0) {
				break
			}
			d.busy++
			length += b.Length
		}
		left := k.up.take(w.now, length)
		ends := max(left, k.cores.take(w.now, length),
			w.rackDown[w.nodes[d.node].rack].take(w.now, length), w.download(d.node, length))
		k.sending = true
		w.countOriginSent(length)
		if left == ends {
			w.post(event{at: ends, kind: evBlock, a: f, b: 1})
			return
		}
		w.post(event{at: left, kind: evOriginUp, a: c})
		w.post(event{at: ends, kind: evBlock, a: f})
	}
}

// countOriginSent counts bytes that a controller sends, and causes the fault at half of the image.
func (w *swarm) countOriginSent(length int64) {
	before := w.originSent
	w.originSent += length
	if before < w.Size/2 && w.originSent >= w.Size/2 {
		w.losePower()
	}
}

// blockDone delivers a feed's blocks.
func (w *swarm) blockDone(e event) {
	d := &w.feeds[e.a]
	k := &w.controllers[d.controller]
	if e.b == 1 {
		k.sending = false
	}
	if d.joined && w.alive(d.node) {
		blocks := d.queue[:d.busy]
		d.queue, d.busy = d.queue[d.busy:], 0
		if len(d.queue) > 0 {
			d.ready = true
			k.ring = append(k.ring, e.a)
		}
		for _, b := range blocks {
			k.origin.Sent(w.time(), d.peer, b)
			w.arrived(d, b)
		}
		if len(d.deferred) > 0 {
			w.post(event{at: w.now + delay, kind: evAdvertise, a: e.a, b: d.deferred[0]})
			d.deferred = d.deferred[1:]
		}
	}
	w.applyActions(d.controller)
}

// arrived adds a block to the fragment that it is part of.
func (w *swarm) arrived(d *feed, b origin.Block) {
	piece, part := int32(b.Piece), uint8(b.Begin/w.partLength)
	begin, length := w.part(piece, part)
	if b.Begin+b.Length < begin+length {
		return
	}
	for i, a := range d.requested {
		if a == (fragment{piece, part}) {
			d.requested = append(d.requested[:i], d.requested[i+1:]...)
			break
		}
	}
	w.receive(d.node, piece, part)
}

// closeFeed closes a connection to a controller.
func (w *swarm) closeFeed(f int32) {
	d := &w.feeds[f]
	if !d.open {
		return
	}
	k := &w.controllers[d.controller]
	joined := d.joined
	d.open, d.joined = false, false
	d.queue, d.advertised, d.deferred, d.busy = nil, nil, nil, 0
	asked := d.requested
	d.requested = nil
	for _, a := range asked {
		w.release(d.node, a.piece, a.part)
	}
	if joined {
		delete(k.byPeer, d.peer)
		k.origin.Leave(w.time(), d.peer)
		w.applyActions(d.controller)
	}
}

// tick calls an origin's timer.
func (w *swarm) tick(c int32) {
	k := &w.controllers[c]
	if k.wake > w.now {
		return
	}
	k.wake = never
	k.origin.Tick(w.time())
	w.applyActions(c)
}

// check records the first error of an origin, which is an error of the model.
func (w *swarm) check(err error) {
	if err != nil && w.err == nil {
		w.err = fmt.Errorf("simulate: the origin refuses a node of the model: %w", err)
	}
}
