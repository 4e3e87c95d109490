package seeder

import (
	"sync"
	"time"

	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/seeder/origin"
)

// An originTorrent is one blob that a Server uploads in one domain. It connects the sockets with an origin.Origin, which
// decides which peer gets which piece.
type originTorrent struct {
	server  *Server
	hash    Hash
	domain  string
	info    Info
	blob    *verifiedBlob
	queue   blobQueue
	conns   map[origin.Peer]*uploadConn
	serving sync.WaitGroup // of conns, and of pieces that are verified ahead

	// Guarded by Server.mu, and used only in the torrent that Server.torrents holds.
	byDomain map[string]*originTorrent // torrents in other domains
	shareIn  func(string) (int, int)   // see Server.ShareByDomain; nil before the first call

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
	o := &originTorrent{server: s, hash: h, info: i, blob: src}
	o.conns, o.byDomain = map[origin.Peer]*uploadConn{}, map[string]*originTorrent{}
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
		l.verifyAhead(a.Block.Piece)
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
		if o.server.isThrottled != nil && o.server.isThrottled(l.addr) {
			o.origin.Throttled(l.peer)
		}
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

// verifyPiece reports whether a piece may be sent, and withdraws it if it is damaged. It gives up when gone is closed.
func (o *originTorrent) verifyPiece(piece int, gone <-chan struct{}) bool {
	ok, err := o.blob.verify(piece, gone)
	if err != nil {
		o.withdrawPiece(piece, err)
	}
	return ok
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
