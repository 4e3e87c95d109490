package seeder

import (
	"cmp"
	"time"

	"github.com/samara-hpc/samara/seeder/origin"
)

// The lengths of requests. Every request costs time under the library's lock, so fast links need long ones. On a slow
// link they delay messages, and make a working peer look stalled.
const (
	shortBlock = 64 << 10
	longBlock  = origin.MaxBlock // the most that controllers of every release serve
	fastLink   = 5e9 / 8         // bytes per second
)

// blockLength returns the length of requests for a link of that many bytes per second, which is 0 if unknown. A piece
// has at least four blocks, so that several peers can share the last pieces.
func blockLength(pieceLength, linkSpeed int64) int64 {
	if linkSpeed >= fastLink && pieceLength >= 4*longBlock {
		return longBlock
	}
	return shortBlock
}

// Limits of the requests that are pending at one peer.
const (
	// queueTime is how long a peer may need for them. The library would queue up to 963 requests, and a piece that
	// is requested from a slow peer is not requested from a fast one.
	queueTime = 50 * time.Millisecond
	minQueue  = 16
	// defaultQueue is what a peer accepts that announces no limit (BEP 10).
	defaultQueue = 250
)

// A requestQueue decides how many requests may be pending at a peer, by how fast that peer has been. Its zero value is
// ready for use.
type requestQueue struct {
	accepted     int       // the peer's own limit; 0 if unknown
	since        time.Time // start of the present period of queueTime
	blocks, last int       // received in that period, and in the one before
}

// countBlock records that a block has arrived.
func (q *requestQueue) countBlock(now time.Time) {
	if passed := now.Sub(q.since); passed >= queueTime {
		q.since, q.blocks, q.last = now, 0, q.blocks/int(passed/queueTime)
	}
	q.blocks++
}

// limit returns how many requests may be pending.
func (q *requestQueue) limit() int {
	return min(max(minQueue, q.blocks, q.last), cmp.Or(max(q.accepted, 0), defaultQueue))
}

// wantedAhead is how many pieces after the highest one in the swarm are wanted, at least.
const wantedAhead = 32

// extendWanted makes the library download the pieces that peers have announced, and a few after them. The origin
// releases pieces in order. The library looks at every wanted piece after every HAVE, under its lock, so wanting all
// from the start would double the time that it holds the lock.
func (d *Download) extendWanted() {
	for done := 0; ; {
		d.mu.Lock()
		wanted := d.wanted
		d.mu.Unlock()
		d.torrent.DownloadPieces(done, wanted)
		if done = wanted; done == d.info.Pieces() {
			return
		}
		select {
		case <-d.wantMore:
		case <-d.failed:
			return
		}
	}
}

// notePiece records that a peer or this node has a piece. The caller holds d.mu.
func (d *Download) notePiece(piece int) {
	if piece+wantedAhead > d.wanted && d.wanted < len(d.have) {
		d.wanted = min(piece+2*wantedAhead, len(d.have))
		signal(d.wantMore)
	}
}
