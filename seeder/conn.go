package seeder

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ackTimeout closes a connection whose peer does not acknowledge data (TCP_USER_TIMEOUT). The library sets no write
// deadline, so a node that lost power would otherwise keep its pending requests for a quarter of an hour. A keep-alive
// every two seconds ensures that there is data to acknowledge.
const ackTimeout = 10 * time.Second

// maxUnsent limits the unsent data in a socket (TCP_NOTSENT_LOWAT). The kernel would buffer megabytes, and on a slow
// link HAVE messages would wait behind them for seconds. See also blockWriter.adaptUnsent.
const maxUnsent = 16 << 10

// socketOptions sets both options on a socket before it connects or listens. Accepted connections inherit them.
func socketOptions(_, _ string, c syscall.RawConn) error {
	var set error
	err := c.Control(func(fd uintptr) {
		set = errors.Join(unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(ackTimeout.Milliseconds())),
			unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent))
	})
	return errors.Join(err, set)
}

// A listener accepts connections of allowed peers. After an error Accept waits, because the library calls it again at
// once.
type listener struct {
	net.Listener
	client  *Client
	limiter *connLimiter
	closed  chan struct{}
	once    sync.Once
}

func listen(addr netip.AddrPort, c *Client) (*listener, error) {
	l, err := c.machine.listen(addr)
	if err != nil {
		return nil, err
	}
	return &listener{Listener: l, client: c, limiter: newConnLimiter(c.allow, c.logger), closed: make(chan struct{})}, nil
}

// Accept returns the next connection of an allowed peer. After an error it waits for a second, unless the listener is
// closed.
func (l *listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, l.failed(err)
		}
		from, _ := netip.ParseAddrPort(conn.RemoteAddr().String()) // a TCP address always parses
		if addr := from.Addr().Unmap(); !l.client.ignores(addr) {
			if p := l.limiter.admit(addr, time.Now()); p != nil {
				return newPeerConn(l.client, conn.(socket), nil, p), nil
			}
		}
		resetOnClose(conn)
		_ = conn.Close()
	}
}

func (l *listener) failed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return err
	}
	l.client.logger.Warn("cannot accept swarm connections, retrying in 1 s", "err", err)
	select {
	case <-l.closed:
	case <-time.After(time.Second):
	}
	return err
}

// resetOnClose makes Close discard unsent data and skip TIME_WAIT.
func resetOnClose(conn net.Conn) {
	if c, ok := conn.(socket); ok {
		_ = c.SetLinger(0) // fails only if the connection is closed
	}
}

// Close frees the port and ends Accept. It may be called again.
func (l *listener) Close() error {
	err := net.ErrClosed
	l.once.Do(func() {
		close(l.closed)
		err = l.Listener.Close()
	})
	return err
}

// sourceFor returns the address from which the client connects to a peer. It is not valid if there is none.
func (c *Client) sourceFor(peer netip.Addr) netip.Addr {
	from := c.own
	if from.BitLen() != peer.BitLen() && c.otherFamily != nil {
		from = c.otherFamily(peer)
	}
	if from.BitLen() != peer.BitLen() {
		return netip.Addr{}
	}
	return from
}

// A dialer connects from the client's own address, by which peers identify it. The kernel might choose another one,
// such as a temporary IPv6 address.
type dialer struct{ client *Client }

// netDialer returns a dialer whose connections come from an address.
func netDialer(from netip.Addr) *net.Dialer {
	d := &net.Dialer{Control: socketOptions, KeepAlive: -1}
	if from.IsValid() && !from.IsUnspecified() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))
	}
	return d
}

// Dial connects to an allowed peer.
func (d dialer) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, err := parsePeerAddr(addr)
	if err != nil {
		return nil, fmt.Errorf("connecting to peer: %w", err)
	}
	if a := to.Addr().Unmap(); !d.client.allow(a) || d.client.ignores(a) {
		return nil, fmt.Errorf("connecting to peer %s: address is not allowed, banned, or ignored after a stall", to)
	}
	conn, err := d.client.machine.dial(ctx, d.client.sourceFor(to.Addr()), to)
	if err != nil {
		return nil, err
	}
	return newPeerConn(d.client, conn.(socket), nil, nil), nil
}

func (d dialer) DialerNetwork() string { return "tcp" }

// checkListen returns why an address cannot be that of a client or a server.
func checkListen(addr netip.AddrPort) error {
	if a := addr.Addr(); !a.IsValid() || a.Is4In6() || a.Zone() != "" {
		return fmt.Errorf("swarm address %s: choose an IPv4 address, or an IPv6 address without a zone", addr)
	}
	return nil
}

func openPort(addr netip.AddrPort) (net.Listener, error) {
	lc := net.ListenConfig{Control: socketOptions, KeepAlive: -1}
	network := "tcp4" // with "tcp", 0.0.0.0 and :: would each accept both families
	if addr.Addr().Is6() {
		network = "tcp6"
	}
	l, err := lc.Listen(context.Background(), network, addr.String())
	switch {
	case err == nil:
		return l, nil
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("swarm port %s is in use: stop the program that holds it (ss -ltnp names it) or choose another swarm port: %w", addr, err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return nil, fmt.Errorf("swarm address %s is not an address of this machine: %w", addr.Addr(), err)
	case errors.Is(err, syscall.EACCES):
		return nil, fmt.Errorf("swarm port %s may not be opened: run as root or choose a port above 1023: %w", addr, err)
	default:
		return nil, fmt.Errorf("opening swarm port %s: %w", addr, err)
	}
}

// Limits of incoming connections. A node has one connection for its image, retries every two seconds, and opens several
// at once at most when its agent has just started.
const (
	maxHandshaking        = 1024 // connections without a complete handshake
	maxHandshakingPerAddr = 4    // of one address
	maxEstablished        = 4096 // connections of all torrents
	maxEstablishedPerAddr = 16   // of one address
	maxConnsPerSecond     = 10   // of one address
	floodTimeout          = 10 * time.Second
	maxAddrs              = 16384 // addresses that are remembered
	addrMemory            = floodTimeout
	maxStrangers          = 64 // refused addresses that are logged
)

// A connLimiter limits incoming connections, so that no address can exclude others. Its methods are safe for concurrent
// use.
type connLimiter struct {
	allow  func(netip.Addr) bool // nil allows all
	logger *slog.Logger

	mu          sync.Mutex
	addrs       map[netip.Addr]*addrConns
	handshaking int
	established int
	strangers   map[netip.Addr]struct{} // already logged
}

// addrConns counts the connections of one address.
type addrConns struct {
	handshaking, established int
	counted                  time.Time // start of the second that conns counts
	conns                    int
	refusedUntil             time.Time // after too many connections
}

func newConnLimiter(allow func(netip.Addr) bool, logger *slog.Logger) *connLimiter {
	return &connLimiter{allow: allow, logger: logger, addrs: map[netip.Addr]*addrConns{}, strangers: map[netip.Addr]struct{}{}}
}

// A connSlot is one accepted connection. Its owner must call release once.
type connSlot struct {
	limiter     *connLimiter
	addr        netip.Addr
	established bool
}

// admit returns a slot for a new connection, or nil if it must be refused.
func (d *connLimiter) admit(addr netip.Addr, now time.Time) *connSlot {
	if d.allow != nil && !d.allow(addr) {
		d.logDenied(addr)
		return nil
	}
	p, flood := d.reserve(addr, now)
	if flood {
		d.logger.Debug("peer connects too often, refusing its connections", "peer", addr, "for", floodTimeout)
	}
	return p
}

// logDenied logs an address outside the cluster once.
func (d *connLimiter) logDenied(addr netip.Addr) {
	d.mu.Lock()
	_, known := d.strangers[addr]
	log := !known && len(d.strangers) < maxStrangers
	if log {
		d.strangers[addr] = struct{}{}
	}
	d.mu.Unlock()
	if log {
		d.logger.Info("refused a swarm connection: the address belongs to no node and no controller", "peer", addr)
	}
}

func (d *connLimiter) reserve(addr netip.Addr, now time.Time) (p *connSlot, flood bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.addrState(addr, now)
	if c == nil || now.Before(c.refusedUntil) {
		return nil, false
	}
	if now.Sub(c.counted) >= time.Second {
		c.counted, c.conns = now, 0
	}
	if c.conns++; c.conns > maxConnsPerSecond {
		c.refusedUntil = now.Add(floodTimeout)
		return nil, true
	}
	if d.handshaking >= maxHandshaking || c.handshaking >= maxHandshakingPerAddr {
		return nil, false
	}
	d.handshaking++
	c.handshaking++
	return &connSlot{limiter: d, addr: addr}, false
}

// addrState returns the counts of an address, or nil if too many addresses are remembered. The caller holds d.mu.
func (d *connLimiter) addrState(addr netip.Addr, now time.Time) *addrConns {
	c := d.addrs[addr]
	if c != nil {
		return c
	}
	if len(d.addrs) >= maxAddrs {
		for a, old := range d.addrs {
			if old.handshaking == 0 && old.established == 0 && now.Sub(old.counted) > addrMemory && now.After(old.refusedUntil) {
				delete(d.addrs, a)
			}
		}
	}
	if len(d.addrs) >= maxAddrs {
		return nil
	}
	c = &addrConns{counted: now}
	d.addrs[addr] = c
	return c
}

// establish records that the handshake is complete. It returns false if there are too many connections. It may be
// called again.
func (p *connSlot) establish() bool {
	if p.established {
		return true
	}
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	c := p.limiter.addrs[p.addr]
	if p.limiter.established >= maxEstablished || c.established >= maxEstablishedPerAddr {
		return false
	}
	p.limiter.handshaking--
	c.handshaking--
	p.limiter.established++
	c.established++
	p.established = true
	return true
}

// release frees the slot.
func (p *connSlot) release() {
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	c := p.limiter.addrs[p.addr]
	if p.established {
		p.limiter.established--
		c.established--
	} else {
		p.limiter.handshaking--
		c.handshaking--
	}
}
