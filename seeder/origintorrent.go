package seeder

import (
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/seeder/origin"
)

// An originTorrent is one blob that a Server uploads in one domain. It connects the sockets with an origin.Origin, which
// decides which peer gets which piece.
type originTorrent struct {
	server  *Server
	hash    Hash
	info    Info
	blob    *verifiedBlob
	queue   blobQueue
	conns   map[origin.Peer]*uploadConn
	serving sync.WaitGroup // of conns

	// Guarded by Server.mu, and used only in the torrent that Server.torrents holds.
	byDomain  map[string]*originTorrent // torrents in other domains
	index, of int                       // see Server.Share

	mu      sync.Mutex // not held while anything blocks
	origin  *origin.Origin
	last    origin.Peer
	actions []origin.Action
	tick    *time.Timer
	closed  bool
	sent    int64 // bytes to nodes
	copied  int64 // bytes to controllers
	rate    rateMeter
	logged  bool // a corrupt piece was logged
}

func newOriginTorrent(s *Server, h Hash, i Info, src *verifiedBlob) (*originTorrent, error) {
	o := &originTorrent{server: s, hash: h, info: i, blob: src, conns: map[origin.Peer]*uploadConn{}, byDomain: map[string]*originTorrent{}, of: 1}
	var err error
	if o.origin, err = origin.New(origin.Config{Pieces: i.Pieces(), PieceLength: i.PieceLength, Size: i.Size, Starvation: s.starving, Seed: s.added}); err != nil {
		return nil, err
	}
	o.tick = time.AfterFunc(time.Hour, func() { o.update(o.origin.Tick) })
	o.tick.Stop()
	return o, nil
}

// update passes an event to the origin, and then applies its actions. It does nothing after close.
func (o *originTorrent) update(tell func(now time.Duration)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return
	}
	tell(time.Since(o.server.began))
	o.applyActions()
	if at, wanted := o.origin.Wake(); wanted {
		o.tick.Reset(max(0, at-time.Since(o.server.began)))
	} else {
		o.tick.Stop()
	}
}

// applyActions applies the origin's actions. The caller holds o.mu.
func (o *originTorrent) applyActions() {
	o.actions = o.origin.Do(o.actions[:0])
	for _, a := range o.actions {
		if l := o.conns[a.Peer]; l != nil {
			l.apply(a)
		}
	}
}

// apply applies one action. The caller holds originTorrent.mu.
func (l *uploadConn) apply(a origin.Action) {
	switch a.Kind {
	case origin.Advertise:
		l.advertised[a.Block.Piece/8] |= 1 << (a.Block.Piece % 8)
		l.sendMessage(peerproto.Message{Type: peerproto.Have, Index: peerproto.Integer(a.Block.Piece)})
	case origin.Send:
		l.queueBlock(a.Block)
	case origin.Reject:
		l.unqueueBlock(a.Block)
		l.reject(a.Block)
	case origin.Close:
		l.torrent.server.logger.Debug("disconnecting peer", "peer", l.addr, "blob", l.torrent.info.Digest.Short(), "reason", a.Why)
		l.close()
	}
}

// addConn adds a connection whose handshake was read. It returns false if there are too many. An older connection of
// the same peer is closed, since it must be dead.
func (o *originTorrent) addConn(l *uploadConn) bool {
	joined := false
	o.update(func(now time.Duration) {
		for _, old := range o.conns {
			if old.addr == l.addr && old.id == l.id {
				o.removeConn(now, old)
				break
			}
		}
		if len(o.conns) >= o.server.maxPeers {
			return
		}
		o.last++
		l.peer = o.last
		o.conns[l.peer] = l
		o.serving.Add(1)
		o.origin.Join(now, l.peer, o.server.rackOf(l.addr))
		joined = true
	})
	return joined
}

// removeConn closes a connection. The caller holds o.mu.
func (o *originTorrent) removeConn(now time.Duration, l *uploadConn) {
	if o.conns[l.peer] == l {
		delete(o.conns, l.peer)
		o.origin.Leave(now, l.peer)
	}
	l.close()
}

// serve serves a connection until it is closed, and returns why it was.
func (o *originTorrent) serve(l *uploadConn) error {
	defer o.serving.Done()
	err := l.serve()
	o.update(func(now time.Duration) { o.removeConn(now, l) })
	return err
}

// sentBlock counts a sent block, also after close.
func (o *originTorrent) sentBlock(l *uploadConn, b origin.Block) {
	o.mu.Lock()
	if l.isController {
		o.copied += b.Length
	} else {
		o.sent += b.Length
	}
	o.rate.add(time.Since(o.server.began), b.Length)
	o.mu.Unlock()
	o.update(func(now time.Duration) {
		if o.conns[l.peer] == l {
			o.origin.Sent(now, l.peer, b)
		}
	})
}

func (o *originTorrent) share(index, of int) {
	o.update(func(now time.Duration) { o.origin.Share(now, index, of) })
}

// withdrawPiece stops seeding a piece that is corrupt or unreadable, and logs the first one. BitTorrent cannot revoke
// a HAVE, and a peer whose request is rejected may never request anything again. So the peers that know of the piece
// are disconnected; they reconnect, and get the current state.
func (o *originTorrent) withdrawPiece(piece int, err error) {
	log := false
	o.update(func(now time.Duration) {
		o.origin.Withdraw(now, piece)
		for _, l := range o.conns {
			if l.advertised[piece/8]&(1<<(piece%8)) != 0 {
				o.removeConn(now, l)
			}
		}
		log, o.logged = !o.logged, true
	})
	if log {
		o.server.logger.Error("piece of a blob is corrupt or unreadable and not seeded: other controllers serve it; remove the blob, and download or import it again",
			"blob", o.info.Digest.String(), "piece", piece, "err", err)
	}
}

// close closes all connections, and returns once the blob is no longer read.
func (o *originTorrent) close() {
	o.mu.Lock()
	o.closed = true
	o.tick.Stop()
	for _, l := range o.conns {
		l.close()
	}
	o.mu.Unlock()
	o.serving.Wait()
}

// OriginStats describe the uploads of one blob.
type OriginStats struct {
	Size   int64 // of the blob in bytes
	Peers  int   // connected now
	Sent   int64 // bytes of payload to nodes
	Copied int64 // bytes of payload to controllers; see ServerConfig.Copies
	Rate   int64 // bytes per second to both, over the last seconds
	Unsent int   // pieces that were never sent completely to one peer
}

// sumStats adds up the statistics of a blob over all domains.
func sumStats(parts []*originTorrent) OriginStats {
	var all OriginStats
	for i, o := range parts {
		s := o.stats()
		if i == 0 || s.Unsent < all.Unsent {
			all.Unsent = s.Unsent
		}
		all.Size, all.Peers, all.Sent, all.Copied, all.Rate = s.Size, all.Peers+s.Peers, all.Sent+s.Sent, all.Copied+s.Copied, all.Rate+s.Rate
	}
	return all
}

func (o *originTorrent) stats() OriginStats {
	o.mu.Lock()
	defer o.mu.Unlock()
	return OriginStats{Size: o.info.Size, Peers: len(o.conns), Sent: o.sent, Copied: o.copied,
		Rate: o.rate.perSecond(time.Since(o.server.began)), Unsent: o.origin.Stats().Unsent}
}

// A verifiedBlob verifies every piece of a blob before the piece is sent. Its methods are safe for concurrent use.
type verifiedBlob struct {
	info          Info
	blob          io.ReaderAt
	file          *os.File              // the file of blob, or nil; verified instead of blob, which may cache checksums
	reportCorrupt func(off int64) error // nil if blob cannot be told
	buffers       chan *[]byte          // for hashing, one for each concurrent call
	verified      []atomic.Bool         // pieces
	pieceLocks    []chan struct{}
	resets        atomic.Uint32
	verifier      atomic.Pointer[pieceVerifier]
}

func newVerifiedBlob(i Info, blob io.ReaderAt, checks chan *[]byte) *verifiedBlob {
	s := &verifiedBlob{info: i, blob: blob, buffers: checks, verified: make([]atomic.Bool, i.Pieces()), pieceLocks: make([]chan struct{}, 16)}
	if f, ok := blob.(interface{ File() *os.File }); ok {
		s.file = f.File()
	}
	if m, ok := blob.(interface{ ReportCorrupt(off int64) error }); ok {
		s.reportCorrupt = m.ReportCorrupt
	}
	for n := range s.pieceLocks {
		s.pieceLocks[n] = make(chan struct{}, 1)
	}
	return s
}

// verify compares a piece with its SHA-1, unless that was done before. It returns false without an error if gone is
// closed first.
func (s *verifiedBlob) verify(piece int, gone <-chan struct{}) (bool, error) {
	if s.verified[piece].Load() {
		return true, nil
	}
	// one goroutine hashes a piece, others wait for it
	turn := s.pieceLocks[piece%len(s.pieceLocks)]
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-gone:
		return false, nil
	}
	for !s.verified[piece].Load() {
		select {
		case buf := <-s.buffers:
			err := s.hashPiece(piece, *buf)
			s.buffers <- buf
			if err != nil {
				return false, err
			}
		case <-gone:
			return false, nil
		}
	}
	return true, nil
}

func (s *verifiedBlob) hashPiece(piece int, buf []byte) error {
	doubts := s.resets.Load()
	from := s.blob
	if s.file != nil {
		from = s.file
	}
	sum, err := hashOfPiece(from, s.info, piece, buf)
	if err == nil && sum != s.info.Sum(piece) {
		err = fmt.Errorf("piece %d is damaged: SHA-1 is %x, want %x", piece, sum, s.info.Sum(piece))
	}
	if err != nil {
		if start, _ := s.info.Bounds(piece); s.reportCorrupt != nil {
			err = fmt.Errorf("%w: %w", err, s.reportCorrupt(start))
		}
		return err
	}
	s.verified[piece].Store(true)
	if s.resets.Load() != doubts {
		s.verified[piece].Store(false) // reset was called meanwhile
	}
	return nil
}

// reset makes verify compare every piece again.
func (s *verifiedBlob) reset() {
	s.resets.Add(1)
	for n := range s.verified {
		s.verified[n].Store(false)
	}
}
