package seeder

// This file receives blocks past the library. The library reads the header of a block, with a ticket in place of the
// data. If it has requested the block and still lacks it, it writes the ticket to its storage, and only then is the
// data read from the socket. So the library alone decides whose copy of a block is stored, and never touches its bytes.

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/anacrolix/torrent"
	peerproto "github.com/anacrolix/torrent/peer_protocol"
	"golang.org/x/sys/unix"
)

// ticketLength is the length in bytes of a ticket, which is the id of the connection that has the block.
const ticketLength = 8

// An arrival is the block that a connection is receiving.
type arrival struct {
	ticket  []byte            // the part of its PIECE message that the library has not read yet
	length  int               // of the block
	unread  int               // bytes of the block that are still in the stream
	peer    *torrent.PeerConn // the library's side of the connection
	wasLate bool              // the last block was given up
}

// readBlockHeader starts an arrival, given the whole length of the PIECE message that is next in the stream.
func (c *peerConn) readBlockHeader(length int) error {
	length -= pieceHeader
	if length <= 0 || int64(length) > c.download.blockLength {
		return fmt.Errorf("a block of %d bytes, which was not requested", length)
	}
	header := make([]byte, pieceHeader, pieceHeader+ticketLength)
	if _, err := io.ReadFull(c.in, header); err != nil {
		return err
	}
	binary.BigEndian.PutUint32(header, pieceHeader-4+ticketLength)
	c.ticket, c.length, c.unread = binary.BigEndian.AppendUint64(header, c.id), length, length
	return nil
}

// connOf returns the connection that the ticket at the start of a buffer names, or nil if it is closed.
func (c *Client) connOf(ticket []byte) *peerConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conns[binary.BigEndian.Uint64(ticket[:ticketLength])]
}

// resizeTicket gives a ticket the length of its block, which the library compares with its request. The library's
// buffers have room for a whole block.
func (c *Client) resizeTicket(p *torrent.PeerConn, m *peerproto.Message) {
	if conn := c.connOf(m.Piece); conn != nil {
		conn.peer, m.Piece = p, m.Piece[:conn.length]
	}
}

// WriteAt receives the block that a ticket stands for. The library calls it without its lock, from the goroutine that
// reads the connection, and requests the block again after an error.
func (p filePiece) WriteAt(ticket []byte, begin int64) (int, error) {
	c := p.d.client.connOf(ticket)
	if c == nil {
		return 0, net.ErrClosed
	}
	p.d.countRequests(c.peer, p.index, 1) // the library counts the request as answered, but the peer can still stall
	defer p.d.countRequests(c.peer, p.index, -1)
	if begin == 0 && int64(c.length) < p.d.info.PieceLength {
		// Only whole pieces are passed on, and the library would turn to any new piece before it finishes this one.
		p.d.torrent.Piece(p.index).SetPriority(torrent.PiecePriorityHigh)
	}
	if err := c.receive(p, begin, ticket); err != nil {
		return 0, err
	}
	p.d.countBlock(c.peer, time.Now())
	p.d.countBytes(c.addr.Addr(), int64(c.length))
	p.d.noteSender(p.index, begin, c.addr.Addr())
	return c.length, nil
}

// receive stores the arriving block, for which buf has room. The library cannot move a request whose block has begun to
// arrive, so receive gives up a late block that an idle peer has. It never does so twice in a row, since the library
// may ask the same peer again.
func (c *peerConn) receive(p filePiece, begin int64, buf []byte) error {
	for {
		if err := c.SetReadDeadline(time.Now().Add(p.d.stealGrace())); err != nil {
			return err
		}
		err := c.readBlock(p, begin, buf)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			c.wasLate = false
			return err
		}
		if !c.wasLate && len(heldBy(p.d.idle(time.Now()), []int{p.index})) > 0 {
			c.wasLate = true
			return err
		}
	}
}

// readBlock reads the rest of the arriving block into the mapped file. Where that fails it reads into buf, and writes
// to the file.
func (c *peerConn) readBlock(p filePiece, begin int64, buf []byte) error {
	next := func() int64 { return begin + int64(c.length-c.unread) }
	err := c.raw.Read(func(fd uintptr) (done bool) {
		for c.unread > 0 {
			var n int
			var err error
			p.withMapped(next(), int64(c.unread), func(mem []byte) {
				if c.in.Buffered() > 0 {
					n, err = c.in.Read(mem)
				} else {
					n, err = unix.Read(int(fd), mem)
				}
			})
			if n <= 0 { // the plain read below finds the end of the stream, and the write a full tmpfs
				return !errors.Is(err, unix.EAGAIN)
			}
			c.unread -= n
		}
		return true
	})
	if err != nil || c.unread == 0 {
		return err
	}
	at := next()
	n, err := io.ReadFull(c.in, buf[:c.unread])
	c.unread -= n
	if failure := p.store(buf[:n], at); failure != nil {
		return failure
	}
	return err
}
