package virtualnet

import (
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// How a connection behaves when its data is not taken.
const (
	receiveBuffer = 6 << 20                // bytes: the default maximum of net.ipv4.tcp_rmem
	minRTO        = 200 * time.Millisecond // until the first retransmission; it doubles with each
	userTimeout   = 10 * time.Second       // TCP_USER_TIMEOUT, as the seeder sets it
)

// A segment is a part of a stream: bytes, or only the length of a block's data.
type segment struct {
	bytes  []byte
	length int
}

// A Conn is one end of a TCP connection. One goroutine may read it while another one writes.
type Conn struct {
	network       *Network
	host          *Host
	peer          *Conn
	local, remote *net.TCPAddr

	out          []segment
	unsent       int           // bytes of blocks in out
	unsentLimit  int           // below which the writer goes on
	sending      bool          // a chunk is under way, or a retransmission is due
	blockedSince time.Duration // when the peer stopped taking data; 0 if it takes it
	lastArrival  time.Duration // of what was sent

	in     []segment
	unread int // bytes in it
	wanted int // bytes for which the reader waits

	closed         bool
	broken         error // why the peer is gone
	reader, writer waiter
}

// newConn returns one end of a connection. The caller holds the network's lock.
func (h *Host) newConn(local, remote netip.AddrPort) *Conn {
	c := &Conn{
		network: h.network,
		host:    h,
		local:   net.TCPAddrFromAddrPort(local),
		remote:  net.TCPAddrFromAddrPort(remote),
		reader:  waiter{wake: make(chan struct{}, 1)},
		writer:  waiter{wake: make(chan struct{}, 1)},
	}
	h.conns[c] = struct{}{}
	h.stats.MostConns = max(h.stats.MostConns, len(h.conns))
	return c
}

// Write queues a message.
func (c *Conn) Write(b []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if err := c.failure(); err != nil {
		return 0, err
	}
	c.out = append(c.out, segment{slices.Clone(b), len(b)})
	c.send(c.network.now())
	return len(b), nil
}

// WriteBlock queues a message that ends with so many bytes of data. It returns once fewer than unsentLimit bytes of
// data wait to be sent, as a socket with TCP_NOTSENT_LOWAT does.
func (c *Conn) WriteBlock(head []byte, length, unsentLimit int) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.out = append(c.out, segment{slices.Clone(head), len(head)}, segment{length: length})
	c.unsent, c.unsentLimit = c.unsent+length, unsentLimit
	c.send(c.network.now())
	for c.failure() == nil && c.unsent >= unsentLimit {
		if !c.writer.wait(c.network) {
			return os.ErrDeadlineExceeded
		}
	}
	return c.failure()
}

// failure returns why the connection has ended, or nil. The caller holds the network's lock, here and below.
func (c *Conn) failure() error {
	if c.closed {
		return net.ErrClosed
	}
	return c.broken
}

// send sends the queued messages, up to the next chunk of data.
func (c *Conn) send(now time.Duration) {
	for !c.sending && len(c.out) > 0 && c.failure() == nil {
		switch next := &c.out[0]; {
		case !c.host.reaches(c.peer.host) || c.peer.unread >= receiveBuffer:
			c.retransmit(now)
		case c.peer.failure() != nil && c.peer.host.state == Running:
			c.end(syscall.ECONNRESET)
		case next.bytes != nil:
			c.deliver(now, *next)
			c.dropSent()
		default:
			c.sendChunk(now, next)
		}
	}
}

// dropSent removes the first queued segment.
func (c *Conn) dropSent() { c.out = slices.Delete(c.out, 0, 1) }

// sendChunk sends the next chunk of a block's data, and goes on when that has passed.
func (c *Conn) sendChunk(now time.Duration, data *segment) {
	size := min(data.length, c.network.config.Chunk)
	if data.length -= size; data.length == 0 {
		c.dropSent()
	}
	c.unsent -= size
	if c.unsent < c.unsentLimit {
		c.writer.notify()
	}
	c.sending = true
	done := c.network.carry(c.host, c.peer.host, now, size)
	c.network.post(done, func() {
		c.sending = false
		c.deliver(done, segment{length: size})
		c.send(done)
	})
}

// retransmit tries again later to send, or gives the connection up.
func (c *Conn) retransmit(now time.Duration) {
	if c.blockedSince == 0 {
		c.blockedSince = now
	}
	waited := now - c.blockedSince
	if waited >= userTimeout {
		c.end(syscall.ETIMEDOUT)
		return
	}
	c.sending = true
	at := min(now+waited+minRTO, c.blockedSince+userTimeout)
	c.network.post(at, func() {
		c.sending = false
		c.send(at)
	})
}

// deliver gives the peer a segment that has left at a time.
func (c *Conn) deliver(left time.Duration, s segment) {
	c.blockedSince, c.lastArrival = 0, max(c.lastArrival, left+c.network.config.Delay)
	p := c.peer
	c.network.post(c.lastArrival, func() {
		if last := len(p.in) - 1; s.bytes == nil && last >= 0 && p.in[last].bytes == nil {
			p.in[last].length += s.length
		} else {
			p.in = append(p.in, s)
		}
		p.unread += s.length
		if p.unread >= p.wanted {
			p.reader.notify()
		}
	})
}

// end records that the peer is gone.
func (c *Conn) end(err error) {
	c.broken, c.out = err, nil
	c.reader.notify()
	c.writer.notify()
}

// longRead is the length from which a Read waits until it can be filled. The seeder makes such reads only for the rest
// of a block, and waking it for each chunk would cost real time without changing anything.
const longRead = 48 << 10

// Read returns what has arrived. Of a block's data it writes only the first byte of each call, as 0.
func (c *Conn) Read(b []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.wanted = 1
	if len(b) >= longRead {
		c.wanted = len(b)
	}
	for c.unread < c.wanted && c.failure() == nil && c.reader.wait(c.network) {
	}
	switch {
	case c.closed:
		return 0, net.ErrClosed
	case c.unread > 0:
		return c.take(b), nil
	case c.broken != nil:
		return 0, c.broken
	}
	return 0, os.ErrDeadlineExceeded
}

// take moves arrived segments into b.
func (c *Conn) take(b []byte) (n int) {
	taken := 0
	for ; n < len(b) && taken < len(c.in); taken++ {
		s := &c.in[taken]
		length := min(s.length, len(b)-n)
		if s.bytes == nil {
			b[n] = 0
		} else {
			s.bytes = s.bytes[copy(b[n:], s.bytes):]
		}
		n += length
		if s.length -= length; s.length > 0 {
			break
		}
	}
	c.in, c.unread = slices.Delete(c.in, 0, taken), c.unread-n
	return n
}

// Close ends the connection, and discards what was not sent.
func (c *Conn) Close() error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if c.closed {
		return net.ErrClosed
	}
	c.close()
	return nil
}

func (c *Conn) close() {
	c.closed = true
	c.end(net.ErrClosed)
	delete(c.host.conns, c)
	if c.host.reaches(c.peer.host) {
		c.network.post(max(c.lastArrival, c.network.now()+c.network.config.Delay), func() { c.peer.end(io.EOF) })
	}
}

func (c *Conn) LocalAddr() net.Addr  { return c.local }
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

func (c *Conn) SetDeadline(t time.Time) error      { return c.setDeadline(t, &c.reader, &c.writer) }
func (c *Conn) SetReadDeadline(t time.Time) error  { return c.setDeadline(t, &c.reader) }
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(t, &c.writer) }

func (c *Conn) setDeadline(t time.Time, of ...*waiter) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	for _, w := range of {
		w.deadline = t
		w.notify()
	}
	return nil
}

// SetLinger has no effect, since Close never lingers.
func (c *Conn) SetLinger(int) error { return nil }

// SyscallConn returns a raw connection that calls no function, since there is no file descriptor.
func (c *Conn) SyscallConn() (syscall.RawConn, error) { return noDescriptor{}, nil }

type noDescriptor struct{}

func (noDescriptor) Control(func(uintptr)) error    { return nil }
func (noDescriptor) Read(func(uintptr) bool) error  { return nil }
func (noDescriptor) Write(func(uintptr) bool) error { return nil }

// A waiter is the reader or the writer of a connection. Deadlines move with every message, so it keeps its timer for
// as long as that is not late, and checks the deadline again when it fires.
type waiter struct {
	wake     chan struct{}
	waiting  bool
	deadline time.Time
	timer    *time.Timer
	alarm    time.Time // when timer fires
}

// wait releases the network's lock until something may have changed. It returns false if the deadline has passed.
func (w *waiter) wait(n *Network) bool {
	if now := time.Now(); !w.deadline.IsZero() {
		if !now.Before(w.deadline) {
			return false
		}
		if w.timer == nil {
			w.timer = time.AfterFunc(time.Hour, func() { retry.Wake(w.wake) })
		}
		if !w.alarm.After(now) || w.alarm.After(w.deadline) {
			w.alarm = w.deadline
			w.timer.Reset(w.alarm.Sub(now))
		}
	}
	w.waiting = true
	n.mu.Unlock()
	<-w.wake
	n.mu.Lock()
	w.waiting = false
	return true
}

func (w *waiter) notify() {
	if w.waiting {
		retry.Wake(w.wake)
	}
}
