package seeder

import (
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anacrolix/torrent"
	"github.com/anacrolix/torrent/metainfo"
	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/seeder/origin"
)

// An uploadConn is a connection of a Server to a peer that downloads. One goroutine reads, one runs the uploader.
type uploadConn struct {
	*uploader
	torrent      *originTorrent
	peer         origin.Peer
	addr         netip.Addr
	isController bool
	id           torrent.PeerID
	conn         socket
	in           *peerproto.Decoder
	ahead        atomic.Int32 // pieces that verifyAhead is verifying
	advertised   []byte       // a bit for each piece that the peer was ever told of; guarded by originTorrent.mu
}

// newUploadConn returns a connection whose handshake was read. The peer has sent id.
func newUploadConn(o *originTorrent, conn socket, addr netip.Addr, id torrent.PeerID) (*uploadConn, error) {
	out, err := newBlockWriter(conn, o.server.buffers)
	if err != nil {
		return nil, err
	}
	l := &uploadConn{
		torrent:      o,
		addr:         addr,
		isController: o.server.copies(addr),
		id:           id,
		conn:         conn,
		in:           newDecoder(conn, o.info.Pieces()),
		advertised:   make([]byte, (o.info.Pieces()+7)/8),
	}
	l.uploader = newUploader(out, l, o.server.scheduler, &o.queue)
	hello := handshake{PeerExtensionBits: serverExtensions, PeerID: o.server.id, Hash: metainfo.Hash(o.hash)}
	l.sendBytes(encodeHandshake(hello))
	l.sendMessage(peerproto.Message{Type: peerproto.HaveNone})
	l.sendMessage(extendedHandshake(origin.MaxQueued))
	l.sendMessage(peerproto.Message{Type: peerproto.Unchoke})
	return l, nil
}

// serve serves the peer until the connection is closed, and returns why it was.
func (l *uploadConn) serve() error {
	var writing sync.WaitGroup
	writing.Go(l.run)
	err := l.read()
	l.close()
	writing.Wait()
	return err
}

func (l *uploadConn) read() error {
	for {
		if err := l.conn.SetReadDeadline(time.Now().Add(readTimeout)); err != nil {
			return err
		}
		var m peerproto.Message
		if err := l.in.Decode(&m); err != nil {
			return err
		}
		if err := l.torrent.handleMessages(l, m); err != nil {
			return err
		}
	}
}

// handleMessages handles m and the messages that have already arrived after it, under one lock: when 512 peers announce
// a piece at once, each needs it only briefly.
func (o *originTorrent) handleMessages(l *uploadConn, m peerproto.Message) (err error) {
	o.update(func(now time.Duration) {
		for o.conns[l.peer] == l {
			if err = o.handleMessage(now, l, m); err != nil || !buffered(l.in.R) {
				return
			}
			m = peerproto.Message{}
			if err = l.in.Decode(&m); err != nil {
				return
			}
		}
	})
	return err
}

// handleMessage passes a message to the origin. The error is a protocol violation. The caller holds o.mu.
func (o *originTorrent) handleMessage(now time.Duration, l *uploadConn, m peerproto.Message) error {
	if m.Keepalive {
		return nil
	}
	block := origin.Block{Piece: int(m.Index), Begin: int64(m.Begin), Length: int64(m.Length)}
	switch m.Type {
	case peerproto.Bitfield:
		return o.origin.Bitfield(now, l.peer, bitfield(m.Bitfield))
	case peerproto.HaveAll:
		o.origin.HaveAll(now, l.peer)
	case peerproto.HaveNone:
		o.origin.HaveNone(now, l.peer)
	case peerproto.Have:
		return o.origin.Have(now, l.peer, block.Piece)
	case peerproto.Request:
		return o.origin.Request(now, l.peer, block)
	case peerproto.Cancel:
		o.applyActions() // the request may have arrived just before
		o.origin.Cancel(now, l.peer, block, l.unqueueBlock(block))
	case peerproto.Piece:
		return errors.New("unrequested piece")
	}
	return nil
}

// maxAhead limits the pieces that wait for their verification on behalf of one peer. A peer could otherwise claim every
// piece that it is told of, and make all others wait until the whole blob is hashed.
const maxAhead = 32

// verifyAhead starts to verify a piece on another core, while earlier pieces are sent. The caller holds
// originTorrent.mu.
func (l *uploadConn) verifyAhead(piece int) {
	o := l.torrent
	if o.blob.verified(piece) || l.ahead.Load() >= maxAhead {
		return
	}
	l.ahead.Add(1)
	verify := o.blob.verifyLater(piece, l.closed)
	o.serving.Go(func() {
		defer l.ahead.Add(-1)
		if err := verify(); err != nil {
			o.withdrawPiece(piece, err)
		}
	})
}

// sendBlock implements blockSender. It verifies the piece first.
func (l *uploadConn) sendBlock(out *blockWriter, b origin.Block) bool {
	o := l.torrent
	if !o.verifyPiece(b.Piece, l.closed) {
		return false
	}
	o.blob.countSent(b.Piece, b.Length)
	err := o.server.machine.writePieceMessage(out, o.blob.data, o.info, b)
	if errors.Is(err, errUnreadable) {
		o.withdrawPiece(b.Piece, err)
	}
	if err == nil {
		o.sentBlock(l, b)
	}
	return err == nil
}
