package seeder

import (
	"cmp"
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/seeder/origin"
)

// The lengths of requests. Every request costs time under the library's lock, so fast links need long ones. On a slow
// link they delay messages, and make a working peer look stalled.
const (
	shortBlock  = 64 << 10
	mediumBlock = 128 << 10       // the most that controllers of every release serve
	longBlock   = origin.MaxBlock // the most that nodes of every release serve
	maxRequest  = origin.MaxLongBlock
)

// The speeds of links, in bytes per second, from which requests are longer than shortBlock and than longBlock.
const fastLink, fastestLink = 5e9 / 8, 10e9 / 8

// blockLength returns the length of requests. A piece has at least four blocks, so that several peers can share the
// last pieces, unless the link carries a piece in a few milliseconds. A link of unknown speed is most often a virtual
// one, which is fast. Small images have short pieces, and are not worth long requests.
func (o FetchOptions) blockLength(pieceLength int64) int64 {
	switch {
	case 0 < o.LinkSpeed && o.LinkSpeed < fastLink || pieceLength < 4*mediumBlock:
		return shortBlock
	case o.MaxRequest < longBlock || pieceLength < 4*longBlock:
		return mediumBlock
	case o.MaxRequest < maxRequest || o.LinkSpeed < fastestLink:
		return longBlock
	}
	return maxRequest
}

// Limits of the requests that are pending at one peer.
const (
	// queueTime is how long a peer may need for them. The library would queue up to 963 requests, and a piece that
	// is requested from a slow peer is not requested from a fast one.
	queueTime = 50 * time.Millisecond
	// minQueue keeps a slow peer busy. With more, a node works on many pieces at once, and passes each on later.
	minQueue = 4
	// defaultQueue is what a peer accepts that announces no limit (BEP 10).
	defaultQueue = 250
)

// queueLimit returns how many requests may be pending at a peer.
func (c *peerState) queueLimit() int {
	return min(max(minQueue, c.pace.recent()), cmp.Or(max(c.accepted, 0), defaultQueue))
}

// lateFactor is how many times as long as usual a request may take before it is late.
const lateFactor = 4

// stealGrace returns how long a request stays with its peer before the library may move it to an idle one. A block that
// is already on its way then arrives twice, so only late requests move.
func (d *Download) stealGrace() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.blocks == 0 {
		return minStallTimeout
	}
	return min(max(lateFactor*d.latency, monitorInterval), minStallTimeout)
}

// measureLatency updates d.latency when a peer has sent a block: all its pending requests have waited since its last
// progress. The result is the mean of the first 32 blocks, and then a moving average. The caller holds d.mu.
func (d *Download) measureLatency(c *peerState, now time.Time) {
	waited := now.Sub(c.lastProgress) * time.Duration(c.pending)
	d.latency += (waited - d.latency) / time.Duration(min(d.blocks, 32))
}

// A pace counts blocks or bytes over the latest queueTime. Its zero value is ready for use.
type pace struct {
	since       time.Time // start of the present period of queueTime
	count, last int       // in that period, and in the one before
}

func (p *pace) add(now time.Time, n int) {
	if passed := now.Sub(p.since); passed >= queueTime {
		p.since, p.count, p.last = now, 0, p.count/int(passed/queueTime)
	}
	p.count += n
}

// recent returns the count of one queueTime, as of the latest add.
func (p *pace) recent() int { return max(p.count, p.last) }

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
		retry.Wake(d.wantMore)
	}
}
