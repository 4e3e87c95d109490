// Package origin decides which pieces of a blob a controller uploads to which peers, and in which order. The aim is to
// upload every byte once (X = 1), however many peers there are. It is a pure state machine: sockets, clocks and rate
// limits belong to its caller.
//
// # Why not a normal seed
//
// A seed that serves every request was measured to upload a blob 1.9 to 5.5 times, whatever its settings, and the swarm took
// two to four times the physical limit: peers request the same pieces from the seed, since it has them all. Few peers for
// the seed help (X 1.0 to 1.7) but are slower. An Origin claims to have nothing, and then advertises every piece to one peer
// (super-seeding, BEP 16): X 1.00 to 1.08, within 7 to 30 % of the limit, with dying nodes too. Unlike BEP 16 it does not
// wait for proof that a peer shares its pieces, which costs a round trip for every piece and guards against selfish peers.
//
// # Assigning pieces
//
//   - A piece is fresh if no peer has it or is downloading it. Fresh pieces are advertised at once to peers with room, the
//     lowest index first, so that the blob arrives nearly in order and can be unpacked meanwhile.
//   - Racks take turns, then the peers of a rack: the fewest assignments first, then the one served the longest ago.
//   - A peer has room while less than its window is assigned and not sent: min(Window, an eighth of the blob divided by the
//     incomplete peers), at least one piece. What a slow peer holds is not available to others: a window of 1 MiB was measured
//     to give X 1.02, one of 8 MiB X 1.37. Two pieces are allowed if the eighth permits, or a peer would idle between
//     two pieces (simulated: 20 % of the time of a single peer at 1 Gb/s), and one more while a piece is being verified.
//   - Unless Window is set, the window of a fast peer grows to what the peer downloads in 50 ms: at most 32 MiB, and
//     its part of the eighth.
//   - The window of a peer is one piece until its first block was sent, so that every new peer gets a piece before any
//     gets two.
//   - Only assigned pieces are served, each byte at most twice to a peer. Other requests are rejected.
//
// # Sending
//
// Pieces are sent one at a time to each of at most 16 peers, who take turns. Only complete pieces can be exchanged: if 64
// pieces are sent side by side, all are complete only when a 64th of the blob could already be everywhere. A peer
// during whose piece 64 others could have been sent no longer counts among the 16, so that frozen peers block nobody.
//
// # Penalties
//
// A peer loses an assigned piece if it neither requests data nor sends HAVE for the time R. It keeps the piece if it is merely
// slow, but others are assigned it too: after R and four times the median, if it was sent less than a quarter of its
// share. Both are penalties. A penalized peer comes after all others, has a window of one piece, and gets no piece that
// was abandoned, so that a piece cannot move from one frozen node to the next. It gets nothing for 4 R if it sends no message.
// Every piece that it completes in time removes a penalty. If all peers are penalized, those with the fewest come first.
//
// Requests that wait in our own queue do not count against a peer: an origin with an upload limit or a slow disk would
// otherwise send everything twice. Only while somebody starves, a piece is assigned again after four times as long.
//
// # Starvation
//
// R is max(Starvation, four times the median time from the first HAVE of a piece to its second copy), over the last 64 pieces,
// at most a minute. R of 4 s was measured to give X 1.3, 10 s and more 1.0 to 1.2. A piece makes progress when a peer sends
// HAVE or is sent a block of it; bitfields do not count, or a peer could delay help by reconnecting. A new peer restarts
// the time of all pieces (X 1.46 otherwise), but none waits longer than 4 R after its last progress.
//
//   - A peer starves if it has got nothing for R and has no assignment. Pieces without progress for R may then be advertised
//     again to starving peers. So a false HAVE costs R, once for all pieces.
//   - A piece that only one peer has for R, while three quarters of the others have spread, may be advertised again to
//     anybody: its owner is frozen or cannot upload.
//   - A peer that starves and got data only from us for 4 R is sent everything: no other peer can reach it.
//
// # Stuck pieces
//
// On fast links a whole download takes less than R, so the wait for a peer that has died with the only copy of a piece
// follows the swarm. The same helps if that peer is frozen, very slow, cut off with its rack, or banned by the others.
// A piece is rare if at most half of the peers have it. A rare piece is stuck if it has not spread for max(1 s, four
// times the median time to a second copy), while at most a quarter of the advertised pieces are rare. It is then
// advertised to a peer that is ahead and idle. The repeats are limited to a quarter of an origin's share, until all
// peers are complete or gone. So a wrong guess, or a peer that lies, costs at most that. On slow links R comes first.
//
// # Several origins
//
// With Share an origin advertises only the pieces whose index modulo the number of origins is its own, and others only to
// starving peers. So an unnoticed death costs R, a noticed one nothing.
//
// # Complete peers
//
// Complete peers are disconnected after 5 s while others need the connections. Eight stay: without any, the origin would not
// know that the blob has spread, and upload it again. Throttled peers never stay, for just that reason.
//
// # Cost
//
// An event takes well under a microsecond with thousands of peers. Join, Leave, Share, Tick (at most forty times in
// Starvation) and Stats look at every piece or every peer, never at every pair.
package origin

import (
	"cmp"
	"errors"
	"fmt"
	mathbits "math/bits"
	"time"
)

// A Peer identifies a connection. The caller never uses a number twice with one Origin.
type Peer uint32

// A Block is a part of a piece, as peers request it.
type Block struct {
	Piece  int
	Begin  int64 // bytes into the piece
	Length int64 // bytes, at most MaxLongBlock
}

type Kind uint8

// What the caller must do for a peer.
const (
	Advertise Kind = iota + 1 // send HAVE for Block.Piece
	Send                      // send Block, and call Sent when its last byte was written
	Reject                    // reject the request for Block (BEP 6), and remove it from the queue if it is there
	Close                     // disconnect because of Why, and call Leave
)

// String returns the name of k for logs.
func (k Kind) String() string {
	switch k {
	case Advertise:
		return "advertise"
	case Send:
		return "send"
	case Reject:
		return "reject"
	case Close:
		return "close"
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// An Action is something that the caller must do.
type Action struct {
	Kind  Kind
	Peer  Peer
	Block Block  // for Advertise only its Piece
	Why   string // for Close
}

// Limits for peers.
const (
	MaxBlock     = 256 << 10 // bytes of a request that every node serves; nodes request 64 KiB or more, other clients 16
	MaxLongBlock = 1 << 20   // bytes of a request that this release serves
	MaxQueued    = 512       // pending requests of one peer; announced as "reqq" (BEP 10)
	MaxPieces    = 1 << 20   // of a blob; each takes two bits for every peer
)

// A Config describes the blob of an Origin.
type Config struct {
	Pieces      int           // at most MaxPieces
	PieceLength int64         // bytes of every piece but the last
	Size        int64         // bytes of the blob
	Window      int64         // bytes assigned to a peer and unfinished; 0 adapts to the peer, from 1 MiB or two pieces
	Starvation  time.Duration // least time without progress that counts as starving; 0 is 10 s
	Seed        uint64        // decides which rack is first; controllers should have different ones
}

const (
	defaultWindow     = 1 << 20
	defaultStarvation = 10 * time.Second
)

func (c *Config) check() error {
	switch {
	case c.Pieces < 1 || c.Pieces > MaxPieces:
		return fmt.Errorf("origin: %d pieces, must be 1 to %d", c.Pieces, MaxPieces)
	case c.PieceLength < 1 || c.Size < 1:
		return fmt.Errorf("origin: pieces of %d bytes, %d in all: both must be positive", c.PieceLength, c.Size)
	case (c.Size-1)/c.PieceLength != int64(c.Pieces)-1:
		return fmt.Errorf("origin: %d bytes in pieces of %d are not %d pieces", c.Size, c.PieceLength, c.Pieces)
	case c.Window < 0 || c.Starvation < 0:
		return errors.New("origin: negative window or starvation time")
	}
	if c.Window == 0 {
		c.Window = max(defaultWindow, 2*min(c.PieceLength, c.Size))
	}
	if c.Starvation == 0 {
		c.Starvation = defaultStarvation
	}
	return nil
}

// An Origin decides which pieces a super-seeder advertises and sends to which peers. It is a pure state machine, not
// safe for concurrent use: its caller reports events, and then applies the actions that Do returns. Every event has the
// time since a fixed start; time does not go backwards. Events of unknown peers are ignored. An error is a protocol
// violation: the caller disconnects the peer and calls Leave.
type Origin struct {
	conf       Config
	fastWindow int64 // bytes to which the window of a fast peer may grow
	now        time.Duration

	pieces      []piece
	held        int // pieces that a peer has
	spread      int // pieces that two or more peers have
	unsent      int // pieces never sent completely to one peer
	share       int // our pieces are those with index modulo origins == share
	origins     int
	fresh       bits // our pieces that no peer has or is assigned; advertised at once
	all         bits
	busy        bits // assigned or withdrawn
	abandoned   bits // given up by a peer, and not seen since
	repeatable  bits // may be advertised again to anybody
	forStarving bits // may be advertised again to starving peers

	peers     map[Peer]*peer
	order     []*peer // all peers, in an order that only depends on the events
	seeds     int
	penalized int
	starving  int
	window    int // pieces that a peer may be assigned
	maxWindow int // the same for the fastest peers
	queue     peerQueue
	serial    uint64 // counts joins and assignments

	spreads        durations // from the first HAVE of a piece to its second copy
	finishes       durations // from the assignment of a piece to the peer's HAVE
	lastJoin       time.Duration
	lastAdvertised time.Duration // when a piece was last advertised for the first time
	lastTick       time.Duration

	waiting    []*peer // for a delivery, the next one first
	deliveries []*delivery

	dirty       []*peer // peers to be checked by the next Do
	allowedMore bool    // more pieces may be advertised than at the last Do
	out         []Action

	sent     int64         // bytes
	busyAt   time.Duration // when a block was last sent
	queued   int64         // bytes requested and not sent
	repeated int
	unstuck  int // repeats of stuck pieces since the last time that no peer was incomplete
}

// New returns an Origin without peers that has all pieces and is the only one.
func New(c Config) (*Origin, error) {
	fastWindow := cmp.Or(c.Window, maxFastWindow)
	if err := c.check(); err != nil {
		return nil, err
	}
	o := &Origin{conf: c, origins: 1, unsent: c.Pieces, peers: map[Peer]*peer{}, pieces: make([]piece, c.Pieces)}
	o.fastWindow = max(fastWindow, c.Window)
	for _, b := range []*bits{&o.fresh, &o.all, &o.busy, &o.abandoned, &o.repeatable, &o.forStarving} {
		*b = newBits(c.Pieces)
	}
	for i := range o.pieces {
		o.pieces[i].advertised = never
		o.fresh.set(i)
		o.all.set(i)
	}
	o.queue = newPeerQueue(c.Seed)
	o.updateWindow()
	return o, nil
}

func (o *Origin) advance(now time.Duration) {
	o.now = max(o.now, now)
}

// size returns the length of a piece in bytes.
func (o *Origin) size(i int) int64 {
	return min(o.conf.PieceLength, o.conf.Size-int64(i)*o.conf.PieceLength)
}

// Do appends the actions since the last call to buf, in order, and returns it. Pieces are assigned only here, so that
// events reported together are considered together.
func (o *Origin) Do(buf []Action) []Action {
	o.assignPieces()
	o.startDeliveries()
	for _, a := range o.out {
		if p := o.peers[a.Peer]; p != nil && (!p.closing || a.Kind == Close) {
			buf = append(buf, a)
		}
	}
	clear(o.out)
	o.out = o.out[:0]
	return buf
}

// queueAction queues an action for the next Do.
func (o *Origin) queueAction(k Kind, p *peer, b Block) {
	o.out = append(o.out, Action{Kind: k, Peer: p.id, Block: b})
}

// Stats describe an Origin at one moment.
type Stats struct {
	Peers      int   // connected
	Seeds      int   // peers that have everything
	Penalized  int   // peers that gave up a piece, or were too slow
	Advertised int   // assignments that are not finished
	Copies     []int // Copies[k] pieces are held by k peers; the last element also counts more copies
	Unsent     int   // pieces never sent completely to one peer
	Sent       int64 // bytes
	Repeated   int   // pieces advertised again because they made no progress
	Done       bool  // all connected peers have everything
}

const copiesKept = 10

// Stats takes time proportional to the number of pieces and peers.
func (o *Origin) Stats() Stats {
	s := Stats{Peers: len(o.order), Seeds: o.seeds, Penalized: o.penalized, Copies: make([]int, copiesKept), Unsent: o.unsent,
		Sent: o.sent, Repeated: o.repeated, Done: o.seeds == len(o.order)}
	for i := range o.pieces {
		s.Copies[min(int(o.pieces[i].copies), copiesKept-1)]++
	}
	for _, p := range o.order {
		s.Advertised += len(p.pending)
	}
	return s
}

// never is the time of something that has not happened.
const never = time.Duration(-1)

type piece struct {
	copies       int32         // connected peers that have it
	assigned     int32         // peers that are assigned it and not late
	lastProgress time.Duration // when a peer got it or a part of it
	lastSpread   time.Duration // when it was last assigned, waited for us, or got a copy beyond the first
	advertised   time.Duration // when it was first advertised, or never
	settled      bool          // its time to spread was counted, or it was advertised twice
	sentWhole    bool          // to one peer
	withdrawn    bool
}

// ours reports whether piece i belongs to this origin's share.
func (o *Origin) ours(i int) bool {
	return o.origins <= 1 || i%o.origins == o.share
}

// updatePiece updates fresh and busy after a change of copies, assignments or share.
func (o *Origin) updatePiece(i int) {
	c := &o.pieces[i]
	if c.withdrawn || c.assigned > 0 {
		o.busy.set(i)
	} else {
		o.busy.unset(i)
	}
	if c.copies > 0 || o.busy.has(i) || !o.ours(i) {
		o.fresh.unset(i)
		return
	}
	if o.fresh.set(i) {
		o.repeatable.unset(i)
		o.forStarving.unset(i)
		o.allowedMore = true
	}
}

func (o *Origin) addCopy(i int) {
	c := &o.pieces[i]
	c.copies++
	switch c.copies {
	case 1:
		o.held++
	case 2:
		o.spread++
		if c.advertised != never && !c.settled {
			c.settled = true
			o.spreads.add(o.now - c.advertised)
		}
	}
	if c.copies > 1 {
		c.lastSpread = o.now
	}
	o.abandoned.unset(i)
	o.updatePiece(i)
}

func (o *Origin) removeCopy(i int) {
	c := &o.pieces[i]
	c.copies--
	switch c.copies {
	case 0:
		o.held--
	case 1:
		o.spread--
	}
	o.updatePiece(i)
}

// markProgress records progress of piece i, which need not be advertised again then.
func (o *Origin) markProgress(i int) {
	o.pieces[i].lastProgress = o.now
	o.repeatable.unset(i)
	o.forStarving.unset(i)
}

// Share tells the Origin that it is number index, from 0, of that many live origins. It advertises every piece whose number modulo
// origins is index, and others only to starving peers. With 0 or 1 origins it is the only one.
func (o *Origin) Share(now time.Duration, index, origins int) {
	o.advance(now)
	if index == o.share && origins == o.origins {
		return
	}
	o.share, o.origins = index, origins
	o.lastJoin = o.now // gives the new share time to spread
	for i := range o.pieces {
		o.updatePiece(i)
	}
}

// Withdraw records that a piece is damaged. It is never advertised or sent again, and pending requests for it are
// rejected.
func (o *Origin) Withdraw(now time.Duration, piece int) {
	o.advance(now)
	if piece < 0 || piece >= len(o.pieces) || o.pieces[piece].withdrawn {
		return
	}
	o.pieces[piece].withdrawn = true
	for _, p := range o.order {
		o.rejectAll(p, piece)
		o.endAssignment(p, piece)
	}
	o.repeatable.unset(piece)
	o.forStarving.unset(piece)
	o.updatePiece(piece)
}

// bits is a set of pieces. Finding the lowest one is fast while low pieces are removed first.
type bits struct {
	words []uint64
	n     int // number of elements
	low   int // all words before this one are zero
}

func newBits(pieces int) bits { return bits{words: make([]uint64, (pieces+63)/64)} }

func (b *bits) has(i int) bool { return b.words[i/64]>>(i%64)&1 != 0 }

// set adds i, and reports whether it was missing.
func (b *bits) set(i int) bool {
	w, m := i/64, uint64(1)<<(i%64)
	if b.words[w]&m != 0 {
		return false
	}
	b.words[w] |= m
	b.n++
	b.low = min(b.low, w)
	return true
}

// unset removes i.
func (b *bits) unset(i int) {
	if b.has(i) {
		b.words[i/64] &^= 1 << (i % 64)
		b.n--
	}
}

// reset removes all elements.
func (b *bits) reset() {
	clear(b.words)
	b.n, b.low = 0, 0
}

// next returns the lowest element from i on that is in neither of two other sets, or -1.
func (b *bits) next(i int, not, nor *bits) int {
	for b.low < len(b.words) && b.words[b.low] == 0 {
		b.low++
	}
	for w := max(i/64, b.low); w < len(b.words); w++ {
		x := b.words[w] &^ not.words[w] &^ nor.words[w]
		if w == i/64 {
			x &= ^uint64(0) << (i % 64)
		}
		if x != 0 {
			return w*64 + mathbits.TrailingZeros64(x)
		}
	}
	return -1
}

// each calls f with every element in order.
func (b *bits) each(f func(i int)) {
	for w, x := range b.words {
		for ; x != 0; x &= x - 1 {
			f(w*64 + mathbits.TrailingZeros64(x))
		}
	}
}
