package seeder

import (
	"net/netip"
	"slices"
	"time"

	"github.com/anacrolix/torrent"
)

// When a peer has stalled. The library itself waits for an answer forever.
const (
	monitorInterval = 100 * time.Millisecond
	// minStallTimeout is the least time a peer has for a block. A node that uploads 2 MB/s to 24 peers sends each a
	// block of 64 KiB every 0.8 s. Longer blocks are requested only where no such limit is known.
	minStallTimeout = 5 * time.Second
	// maxStallTimeout is the most. A controller always has that much, since it serves more peers, and under a limit.
	maxStallTimeout = 20 * time.Second
	// minBlockingTime is the least time for which a peer may hold a request that an idle peer could serve.
	minBlockingTime = time.Second
	// maxRejected is how many requests a peer may reject between two blocks. A paused node rejects pending requests,
	// and a damaged piece is rejected once.
	maxRejected = 4
	// stalledAfterBlocks is how many blocks the other peers must send on average while a stalled peer sends none.
	stalledAfterBlocks = 8
	// maxRerequested limits the pieces of one rerequest.
	maxRerequested = 64
	// ignoreTime is how long a stalled peer is ignored, multiplied by how often it stalled.
	ignoreTime, maxIgnoreTime = 10 * time.Second, 30 * time.Second
	maxIgnored                = 256
)

type ignoredPeer struct {
	until time.Time
	times int
}

// start sets the torrent and starts the download's goroutines.
func (d *Download) start(t *torrent.Torrent) {
	d.torrent = t
	d.running.Go(d.monitor)
	d.running.Go(d.extendWanted)
	d.running.Go(d.data.allocate)
}

// monitor disconnects stalled peers until the download is complete, and then complete peers.
func (d *Download) monitor() {
	tick := time.NewTicker(monitorInterval)
	defer tick.Stop()
	complete := d.complete
	for {
		select {
		case <-tick.C:
		case <-complete:
			d.data.unmap() // nothing is written any more
			complete = nil // check at once, and then until the library agrees
		case <-d.failed:
			return
		}
		d.client.noteBans()
		d.disconnectStalled(time.Now())
		d.rerequest(time.Now())
		if d.recheckDisputed() && d.finished() {
			d.disconnectComplete()
			return
		}
	}
}

// finished reports whether all pieces are verified, also in the library's view, which may still process a corrupt block
// of a piece that Put wrote.
func (d *Download) finished() bool {
	d.mu.Lock()
	missing := d.missing
	d.mu.Unlock()
	if missing > 0 {
		return false
	}
	for _, r := range d.torrent.PieceStateRuns() {
		if !r.Complete || r.Hashing || r.QueuedForHash || r.Marking {
			return false
		}
	}
	return true
}

// disconnectStalled disconnects stalled peers, so that others get their requests.
func (d *Download) disconnectStalled(now time.Time) {
	for _, p := range d.stalled(now) {
		d.client.logger.Debug("disconnected stalled peer", "peer", addrOf(&p.Peer).Addr())
		_ = p.Close() // it always returns nil
	}
}

// stalled returns the peers that have stalled, and makes the download ignore them.
func (d *Download) stalled(now time.Time) []*torrent.PeerConn {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.missing == 0 {
		return nil
	}
	asked := 0
	for _, c := range d.peers {
		if c.pending > 0 {
			asked++
		}
	}
	still := now.Sub(d.lastBlock) >= minStallTimeout
	var stalled []*torrent.PeerConn
	for p, c := range d.peers {
		waited, least := now.Sub(c.lastProgress), minStallTimeout
		origin := d.client.isOrigin(c.addr.Addr())
		if origin {
			least = maxStallTimeout
		}
		if !origin && c.rejected >= maxRejected && now.Sub(c.lastSent) >= minStallTimeout {
			stalled = append(stalled, p)
			d.ignore(c.addr.Addr(), now)
			continue
		}
		if c.pending == 0 || waited < least {
			continue
		}
		if still || d.blocks-c.blocksThen >= stalledAfterBlocks*asked || waited >= maxStallTimeout {
			stalled = append(stalled, p)
			d.ignore(c.addr.Addr(), now)
		}
	}
	return stalled
}

// ignore makes the download ignore an address for a while. The caller holds d.mu.
func (d *Download) ignore(addr netip.Addr, now time.Time) {
	if len(d.ignored) >= maxIgnored {
		for a, s := range d.ignored {
			if !now.Before(s.until) {
				delete(d.ignored, a)
			}
		}
	}
	s, known := d.ignored[addr]
	if !known && len(d.ignored) >= maxIgnored {
		return
	}
	s.times++
	s.until = now.Add(min(time.Duration(s.times)*ignoreTime, maxIgnoreTime))
	d.ignored[addr] = s
}

// ignores reports whether an incomplete download ignores an address.
func (d *Download) ignores(addr netip.Addr, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.missing > 0 && now.Before(d.ignored[addr].until)
}

// ignoreNobody ends all ignoring, because no other peers are left.
func (d *Download) ignoreNobody() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for a, s := range d.ignored {
		s.until = time.Time{}
		d.ignored[a] = s
	}
}

// rerequest makes the library offer late pieces to idle peers. By itself it chooses a peer's requests only when the
// peer sends something, and not even then if that arrives together with a rejection.
func (d *Download) rerequest(now time.Time) {
	grace := d.stealGrace()
	pieces := heldBy(d.idle(now.Add(-monitorInterval)), d.late(now.Add(-grace)))
	for _, p := range d.blocking(pieces, now.Add(-max(minBlockingTime, 2*grace))) {
		d.client.logger.Debug("disconnected peer that holds up a piece", "peer", addrOf(&p.Peer).Addr())
		_ = p.Close() // it always returns nil
	}
	for _, piece := range pieces {
		d.torrent.CancelPieces(piece, piece+1) // which leaves its pending requests as they are
		d.torrent.DownloadPieces(piece, piece+1)
	}
}

// blocking returns the nodes that are asked for any of some pieces, and have sent no block since a time. The library
// does not move the last request of a peer to one that has been idle for longer. If most peers are silent the fault is
// likely here, and none is blocking.
func (d *Download) blocking(pieces []int, since time.Time) (peers []*torrent.PeerConn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, piece := range pieces {
		p := d.lastAsked[piece]
		c := d.peers[p]
		silent := c != nil && d.requested[piece] > 0 && c.pending > 0 && c.lastProgress.Before(since)
		if silent && !d.client.isOrigin(c.addr.Addr()) && !slices.Contains(peers, p) {
			peers = append(peers, p)
		}
	}
	if 2*len(peers) > len(d.peers) {
		return nil
	}
	return peers
}

// idle returns the peers that would send blocks, and have had no request since a time.
func (d *Download) idle(since time.Time) (idle []*torrent.PeerConn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for p, c := range d.peers {
		if c.pending == 0 && !c.choking && c.lastProgress.Before(since) {
			idle = append(idle, p)
		}
	}
	return idle
}

// late returns the wanted pieces that are missing, and of which nothing was requested since a time.
func (d *Download) late(since time.Time) (pieces []int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for piece, have := range d.have[:d.wanted] {
		if !have && d.lastRequest[piece].Before(since) {
			pieces = append(pieces, piece)
		}
	}
	return pieces
}

// heldBy returns the first maxRerequested of some pieces that any of the peers has.
func heldBy(peers []*torrent.PeerConn, pieces []int) (held []int) {
	for _, p := range peers {
		has := p.PeerPieces()
		for _, piece := range pieces {
			if len(held) < maxRerequested && has.ContainsInt(piece) && !slices.Contains(held, piece) {
				held = append(held, piece)
			}
		}
	}
	return held
}

// recheckDisputed makes the library check again the pieces that it considers corrupt although they are verified. It
// reports whether there are none.
func (d *Download) recheckDisputed() bool {
	d.mu.Lock()
	var disputed []int
	for piece := range d.disputed {
		disputed = append(disputed, piece)
	}
	d.mu.Unlock()
	for _, piece := range disputed {
		agreed := d.torrent.PieceState(piece).Complete // takes effect at the next call
		d.torrent.Piece(piece).UpdateCompletion()
		if agreed {
			d.mu.Lock()
			delete(d.disputed, piece)
			d.mu.Unlock()
		}
	}
	return len(disputed) == 0
}
