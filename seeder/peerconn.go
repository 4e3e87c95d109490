package seeder

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/seeder/origin"
)

// A peerConn is a TCP connection between a client and a peer, as the library sees it. The library downloads over it,
// and announces pieces. It never sees a request: Read takes them out of the stream, and an uploader sends their blocks
// between the library's messages.
type peerConn struct {
	net.Conn
	tcp    *net.TCPConn // the same connection
	client *Client
	slot   *connSlot // nil if the client dialed
	once   sync.Once

	// For the one goroutine that reads.
	in       *bufio.Reader
	passing  int       // bytes of messages that Read returns next
	payload  int       // bytes of a block that follow them
	download *Download // nil until the peer's handshake was read
	fast     bool      // the peer understands REJECT (BEP 6)

	uploader    atomic.Pointer[uploader] // nil until the peer's handshake was read
	lastRequest atomic.Pointer[time.Time]
}

// newPeerConn wraps a connection, of which begun was read already.
func newPeerConn(c *Client, conn *net.TCPConn, begun []byte, slot *connSlot) *peerConn {
	// The buffer is small, so that nearly all of a block is read directly into the library's memory.
	in := bufio.NewReaderSize(io.MultiReader(bytes.NewReader(begun), conn), 2<<10)
	return &peerConn{Conn: conn, tcp: conn, client: c, slot: slot, in: in}
}

// Read returns the peer's handshake, and then its messages except requests and cancellations. A block is returned
// apart from its header and in one piece, so the library's reader skips its buffer for blocks of 128 KiB and more.
func (c *peerConn) Read(b []byte) (n int, err error) {
	if c.download == nil {
		if err := c.readHandshake(); err != nil {
			return 0, err
		}
	}
	if c.passing == 0 && c.payload > 0 {
		n, err = io.ReadFull(c.in, b[:min(len(b), c.payload)])
		c.payload -= n
		return n, err
	}
	if err := c.scan(); err != nil {
		return 0, err
	}
	n, err = c.in.Read(b[:min(len(b), c.passing)])
	c.passing -= n
	return n, err
}

// readHandshake waits for the peer's handshake, leaves it for the library, and starts the uploader. If the peer sends
// an HTTP request instead, readHandshake answers it and returns io.EOF: the library reads each handshake in a goroutine
// of its own.
func (c *peerConn) readHandshake() error {
	first, err := c.in.Peek(1)
	if err != nil {
		return err
	}
	if c.slot != nil && first[0] == http.MethodGet[0] {
		c.client.serveFile(c.tcp, c.in)
		return io.EOF
	}
	if first[0] != peerproto.Protocol[0] {
		return errors.New("unknown protocol")
	}
	raw, err := c.in.Peek(handshakeLength)
	if err != nil {
		return err
	}
	hello, _, err := readHandshake(bytes.NewReader(raw))
	if err != nil {
		return err
	}
	if c.slot != nil && !c.slot.establish() {
		return errors.New("too many connections")
	}
	d := c.client.download(Hash(hello.Hash))
	if d == nil {
		return fmt.Errorf("unknown torrent %s", hello.Hash)
	}
	out, err := newBlockWriter(c.tcp, c.client.buffers)
	if err != nil {
		return err
	}
	c.download, c.fast, c.passing = d, hello.SupportsFast(), handshakeLength
	return c.client.startUploader(c, newUploader(out, d, c.client.scheduler, &d.queue))
}

// scan finds the bytes that Read returns next, and serves the requests before them. It takes all whole messages that
// have arrived, which the library then handles under one lock.
func (c *peerConn) scan() error {
	for c.payload == 0 && (c.passing == 0 || c.passing+requestLength <= c.in.Buffered()) {
		kind, length, err := c.peekMessage()
		switch {
		case err != nil:
			return err
		case kind == peerproto.Piece && length > pieceHeader:
			c.passing, c.payload = c.passing+pieceHeader, length-pieceHeader
		case kind != peerproto.Request && kind != peerproto.Cancel || length != requestLength:
			c.passing += length // the library rejects what is malformed or too long
		case c.passing > 0:
			return nil
		default:
			if err := c.readRequest(kind); err != nil {
				return err
			}
		}
	}
	return nil
}

// peekMessage returns the type and the whole length of the message after those that are passing. A keep-alive has type
// 0.
func (c *peerConn) peekMessage() (kind peerproto.MessageType, length int, err error) {
	b, err := c.in.Peek(c.passing + 4)
	if err != nil {
		return 0, 0, err
	}
	if length = 4 + int(binary.BigEndian.Uint32(b[c.passing:])); length == 4 {
		return 0, length, nil
	}
	if b, err = c.in.Peek(c.passing + 5); err != nil {
		return 0, 0, err
	}
	return peerproto.MessageType(b[c.passing+4]), length, nil
}

// readRequest reads and handles a REQUEST or a CANCEL. The error is a protocol violation.
func (c *peerConn) readRequest(kind peerproto.MessageType) error {
	raw, err := c.in.Peek(requestLength)
	if err != nil {
		return err
	}
	b, u, now := parseRequest(raw), c.uploader.Load(), time.Now()
	_, _ = c.in.Discard(requestLength) // they are buffered
	switch {
	case kind == peerproto.Cancel:
		if u.unqueueBlock(b) && c.fast {
			u.reject(b)
		}
	case !c.download.holds(b):
		return fmt.Errorf("a request of %d bytes at %d of piece %d, which is not verified or shorter",
			b.Length, b.Begin, b.Piece)
	default:
		c.lastRequest.Store(&now) // before the check for a pause: see Client.SetPaused
		if !c.client.paused.Load() && b.Length <= maxRequest && u.queuedBlocks() < maxQueuedRequests {
			u.queueBlock(b)
		} else if c.fast {
			u.reject(b)
		}
	}
	return c.SetReadDeadline(now.Add(readTimeout)) // the library only extends it between calls of Read
}

// maxQueuedRequests is how many requests of a peer may wait. The library announces that number as "reqq" (BEP 10).
const maxQueuedRequests = 1024

// Write sends the library's handshake or whole messages.
func (c *peerConn) Write(b []byte) (int, error) {
	u := c.uploader.Load()
	if u == nil {
		return c.tcp.Write(b)
	}
	u.sendBytes(b)
	select {
	case <-u.closed:
		return 0, net.ErrClosed
	default:
		return len(b), nil
	}
}

// Close ends the connection. It may be called again.
func (c *peerConn) Close() error {
	err := net.ErrClosed
	c.once.Do(func() {
		if c.slot != nil {
			resetOnClose(c.tcp)
			c.slot.release()
		}
		err = c.tcp.Close()
		if u := c.uploader.Load(); u != nil {
			u.close()
		}
	})
	return err
}

// startUploader runs the uploader of a connection until that is closed. The error is ErrClosed.
func (c *Client) startUploader(conn *peerConn, u *uploader) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosed() {
		return ErrClosed
	}
	conn.uploader.Store(u)
	c.conns[conn] = struct{}{}
	c.uploading.Go(func() {
		u.run()
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.conns, conn)
	})
	return nil
}

// holds reports whether a block lies within a verified piece.
func (d *Download) holds(b origin.Block) bool {
	if b.Piece >= d.info.Pieces() {
		return false
	}
	_, length := d.info.Bounds(b.Piece)
	return b.Length > 0 && b.Begin+b.Length <= length && d.verified(b.Piece)
}

// sendBlock implements blockSender.
func (d *Download) sendBlock(out *blockWriter, b origin.Block) bool {
	d.fileLock.RLock()
	defer d.fileLock.RUnlock()
	if d.closed || writePieceMessage(out, d.data, d.info, b) != nil {
		return false
	}
	d.uploaded.Add(b.Length)
	return true
}
