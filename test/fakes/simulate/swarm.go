package simulate

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"time"

	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// Settings of a node's client, from package seeder and anacrolix/torrent v1.62.
const (
	maxLinks     = 24                     // connections per node
	enoughPeers  = 8                      // seeder.enoughPeers
	maxAhead     = 64                     // fragments that wait on one connection
	fragmentUnit = 64 << 10               // the shortest request; a fragment is a multiple of it
	fineParts    = 4                      // fragments per piece
	coarseParts  = 2                      // the same from largeSwarm on
	largeSwarm   = 100                    // nodes
	queueTime    = 50 * time.Millisecond  // of the requests that a node keeps pending at a peer
	stealAfter   = 100 * time.Millisecond // a request to a silent peer moves to another one
	ackTimeout   = 10 * time.Second       // a connection to a silent peer is closed
)

// delay is the time of a message, including its wait behind other data.
const delay = int64(500 * time.Microsecond)

// mode is the state of a node.
type mode uint8

const (
	absent   mode = iota // not started
	fetching             // incomplete
	complete
	silent // without power
)

// A link is one direction of a connection, from a node to peer. Node n has links[n*maxLinks:(n+1)*maxLinks]; an index
// into links is called a half-edge.
type link struct {
	peer  int32 // -1: unused
	back  uint8 // index of the other direction in the peer's row
	mine  bool  // the sender dialed
	state uint8
	part  uint8 // being sent while busy
	piece int32
	gen   uint16 // counts the connections that used this link
	ends  int64  // when the fragment arrives
}

// A pipeline holds the requests that wait at the sender of a link, which serves them in order.
type pipeline struct {
	ahead []fragment
	last  int64 // when the last fragment was sent
	gap   int64 // moving average of the time between two fragments; 0: unknown
}

// States of a link.
const (
	idle  uint8 = iota // the sender has nothing for the peer
	ready              // in the sender's ring
	busy               // sending a fragment
)

// A partial is a piece that a node has begun. Its masks have a bit per fragment.
type partial struct {
	piece             int32
	all               uint8 // its fragments
	taken, got, twice uint8 // requested; received; requested a second time
}

// A node is a member of the swarm. Data per piece is in arrays of swarm.
type node struct {
	rack     int32
	home     int32 // the controller to which it reports
	mode     mode
	sending  bool // its uplink is busy
	nudged   bool // an evNudge is queued
	degree   uint8
	ringHead uint8
	ringLen  uint8
	ring     [maxLinks]uint8 // ready links in the order in which they are served
	haves    int32
	wants    int32 // pieces with fragments that are not requested
	reports  int32 // that it has sent
	partials []partial
	feeds    []int32 // connections to controllers
}

// A swarm is the state of a run.
type swarm struct {
	virtualswarm.Scenario
	seed   uint64
	now    int64
	events queue
	random *rand.Rand

	pieces, words int
	partLength    int64

	nodes              []node
	names              []string
	racks              []string
	links              []link
	pipelines          []pipeline // by half-edge
	have               []uint64   // words per node: pieces it has
	want               []uint64   // words per node: pieces with fragments that are not requested
	avail              []uint8    // pieces per node: neighbours that have it
	up, down           []line
	sending, receiving []line // processors
	rackUp             []line
	rackDown           []line

	controllers []controller
	feeds       []feed

	waiting                   int   // live nodes that are not complete
	progressed, lastCompleted int64 // when a node last got a piece, and its last piece
	originSent, sent, crossed int64 // bytes of controllers, of nodes, and of nodes to other racks
	err                       error
}

// newSwarm prepares a run.
func newSwarm(s virtualswarm.Scenario, seed uint64) (*swarm, error) {
	s.PieceLength = s.Piece()
	w := &swarm{Scenario: s, seed: seed, random: rand.New(rand.NewPCG(seed, 0x5a3a7a)), waiting: s.Nodes}
	w.pieces = int((s.Size-1)/w.PieceLength + 1)
	w.words = (w.pieces + 63) / 64
	parts := int64(fineParts)
	if w.Nodes >= largeSwarm {
		parts = coarseParts
	}
	w.partLength = (w.PieceLength + parts - 1) / parts
	w.partLength = min(w.PieceLength, (w.partLength+fragmentUnit-1)/fragmentUnit*fragmentUnit)
	w.nodes = make([]node, s.Nodes)
	w.names = make([]string, s.Nodes)
	w.links = make([]link, s.Nodes*maxLinks)
	w.pipelines = make([]pipeline, s.Nodes*maxLinks)
	w.have = make([]uint64, s.Nodes*w.words)
	w.want = make([]uint64, s.Nodes*w.words)
	w.avail = make([]uint8, s.Nodes*w.pieces)
	for i := range w.links {
		w.links[i].peer = -1
	}
	racks := (s.Nodes + s.RackSize - 1) / s.RackSize
	for r := range racks {
		w.racks = append(w.racks, fmt.Sprintf("r%04d", r))
		w.rackUp = append(w.rackUp, newLine(s.Uplink, s.Overhead))
		w.rackDown = append(w.rackDown, newLine(s.Uplink, s.Overhead))
	}
	w.addNodes()
	return w, w.addControllers()
}

func (w *swarm) addNodes() {
	for i, turn := range w.random.Perm(w.Nodes) {
		w.names[i] = fmt.Sprintf("n%05d", i)
		w.nodes[i] = node{rack: int32(i / w.RackSize), home: w.random.Int32N(int32(w.Controllers)), wants: int32(w.pieces)}
		w.up = append(w.up, newLine(w.Link, w.Overhead))
		w.down = append(w.down, newLine(w.Link, w.Overhead))
		w.sending = append(w.sending, newLine(w.Costs.SendRate(), 0))
		w.receiving = append(w.receiving, newLine(w.Costs.ReceiveRate(), 0))
		for p := range w.pieces {
			w.want[i*w.words+p/64] |= 1 << (p % 64)
		}
		w.askIn(int32(i), w.Over*time.Duration(turn)/time.Duration(w.Nodes))
	}
}

func (w *swarm) post(e event) { w.events.push(e) }

// length returns the length of a piece in bytes.
func (w *swarm) length(piece int32) int64 {
	return min(w.PieceLength, w.Size-int64(piece)*w.PieceLength)
}

// part returns the offset and length of a fragment.
func (w *swarm) part(piece int32, part uint8) (begin, length int64) {
	begin = int64(part) * w.partLength
	return begin, min(w.partLength, w.length(piece)-begin)
}

// parts returns the mask of all fragments of a piece.
func (w *swarm) parts(piece int32) uint8 {
	return uint8(1<<(uint64(w.length(piece)-1)/uint64(w.partLength)+1) - 1)
}

func (w *swarm) has(n, piece int32) bool {
	return w.have[int(n)*w.words+int(piece>>6)]>>(piece&63)&1 != 0
}

func (w *swarm) wanted(n, piece int32) bool {
	return w.want[int(n)*w.words+int(piece>>6)]>>(piece&63)&1 != 0
}

// setWant records whether node n has fragments of a piece to request.
func (w *swarm) setWant(n, piece int32, wanted bool) {
	row := &w.want[int(n)*w.words+int(piece>>6)]
	bit := uint64(1) << (piece & 63)
	switch {
	case wanted && *row&bit == 0:
		*row |= bit
		w.nodes[n].wants++
	case !wanted && *row&bit != 0:
		*row &^= bit
		w.nodes[n].wants--
	}
}

// count adds d to n's count of copies for each piece that node of has.
func (w *swarm) count(n, of int32, d uint8) {
	row := w.avail[int(n)*w.pieces : (int(n)+1)*w.pieces]
	for i, word := range w.have[int(of)*w.words : (int(of)+1)*w.words] {
		for ; word != 0; word &= word - 1 {
			row[i*64+bits.TrailingZeros64(word)] += d
		}
	}
}

// A line is a link in one direction, or a serial stage. It passes bytes at a rate, first come, first served. A
// fragment occupies all lines on its way from the moment it is sent, and arrives when the slowest has passed it.
type line struct {
	perByte float64 // nanoseconds; 0: no limit
	busy    int64   // until that time
}

func newLine(rate, overhead float64) line {
	if rate == 0 {
		return line{}
	}
	return line{perByte: 1e9 / rate * (1 + overhead)}
}

// take passes n bytes from now on, and returns when the last one has passed.
func (l *line) take(now, n int64) int64 {
	if l.perByte == 0 {
		return now
	}
	l.busy = max(l.busy, now) + int64(float64(n)*l.perByte)
	return l.busy
}
