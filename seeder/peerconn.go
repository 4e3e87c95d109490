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
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/seeder/origin"
)

// A peerConn is a TCP connection between a client and a peer, as the library sees it. The library requests blocks over
// it, and announces pieces. It never sees a request: Read takes them out of the stream, and an uploader sends their
// blocks between the library's messages. Nor does it see the data of a block: see receive.go.
type peerConn struct {
	net.Conn
	tcp    socket         // the same connection
	addr   netip.AddrPort // of the peer
	client *Client
	slot   *connSlot // nil if the client dialed
	once   sync.Once

	// For the one goroutine that reads.
	in      *bufio.Reader
	passing int // bytes of messages that Read returns next
	arrival

	// Set once the peer's handshake was read.
	id       uint64 // in Client.conns
	raw      syscall.RawConn
	download *Download
	fast     bool // the peer understands REJECT (BEP 6)
	uploader atomic.Pointer[uploader]

	lastRequest atomic.Pointer[time.Time]
}

// newPeerConn wraps a connection, of which begun was read already.
func newPeerConn(c *Client, conn socket, begun []byte, slot *connSlot) *peerConn {
	// The buffer is small, so that nearly all of a block is read directly to its place.
	in := bufio.NewReaderSize(io.MultiReader(bytes.NewReader(begun), conn), 2<<10)
	remote := conn.RemoteAddr().(*net.TCPAddr).AddrPort()
	addr := netip.AddrPortFrom(remote.Addr().Unmap(), remote.Port())
	return &peerConn{Conn: conn, tcp: conn, addr: addr, client: c, slot: slot, in: in}
}

// RemoteAddr returns the peer's address for the library.
func (c *peerConn) RemoteAddr() net.Addr { return peerAddr{c.addr} }

// Read returns the peer's handshake, and then its messages except requests and cancellations, with a ticket in place of
// each block.
func (c *peerConn) Read(b []byte) (n int, err error) {
	if c.download == nil {
		if err := c.readHandshake(); err != nil {
			return 0, err
		}
	}
	if len(c.ticket) == 0 {
		if err := c.scan(); err != nil {
			return 0, err
		}
	}
	if len(c.ticket) > 0 {
		n = copy(b, c.ticket)
		c.ticket = c.ticket[n:]
		return n, nil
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
	if c.slot != nil && d.isFull() {
		return errors.New("too many peers")
	}
	out, err := newBlockWriter(c.tcp, c.client.buffers)
	if err != nil {
		return err
	}
	c.raw, c.download, c.fast, c.passing = out.raw, d, hello.SupportsFast(), handshakeLength
	return c.client.startUploader(c, newUploader(out, d, c.client.scheduler, &d.queue))
}

// scan finds the bytes that Read returns next, and serves the requests before them. It takes all whole messages that
// have arrived, which the library then handles under one lock.
func (c *peerConn) scan() error {
	if _, err := c.in.Discard(c.unread); err != nil { // a block that was not needed, or was given up
		return err
	}
	c.unread = 0
	for c.passing == 0 || c.passing+requestLength <= c.in.Buffered() {
		kind, length, err := c.peekMessage()
		isRequest := (kind == peerproto.Request || kind == peerproto.Cancel) && length == requestLength
		switch {
		case err != nil:
			return err
		case kind != peerproto.Piece && !isRequest:
			c.passing += length // the library rejects what is malformed or too long
		case c.passing > 0:
			return nil
		case kind == peerproto.Piece:
			return c.readBlockHeader(length)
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
	c.lastConn++
	conn.id = c.lastConn
	c.conns[conn.id] = conn
	c.uploading.Go(func() {
		u.run()
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.conns, conn.id)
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
	if d.closed || d.client.machine.writePieceMessage(out, d.data, d.info, b) != nil {
		return false
	}
	d.uploaded.Add(b.Length)
	return true
}
