package virtualnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// A Rack is a group of hosts behind one uplink.
type Rack struct {
	Uplink float64 // bytes per second in each direction; 0 for no limit

	up, down line
	cutOff   bool
}

// A Machine describes a host. Its rates are in bytes per second, and 0 is no limit.
type Machine struct {
	Addr        netip.Addr
	Rack        *Rack
	Link        float64 // in each direction
	SendRate    float64 // that its processors allow
	ReceiveRate float64 // likewise
}

// A State is how a host takes part in the network.
type State int

const (
	Running    State = iota
	Frozen           // its kernel accepts connections and data, but its programs send and read nothing
	PoweredOff       // it answers nothing
)

// Stats count what a host has done.
type Stats struct {
	Sent      int64 // bytes of blocks and of answers to Request
	LeftRack  int64 // those of them that went to another rack
	MostConns int   // at one time
}

// A Host is a machine in a Network. It listens on at most one port.
type Host struct {
	Machine
	network *Network

	state                        State
	up, down, sending, receiving line
	listener                     *listener // nil if no port is open
	conns                        map[*Conn]struct{}
	lastPort                     uint16
	stats                        Stats
}

// Add returns a new host, which is running.
func (n *Network) Add(m Machine) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := &Host{Machine: m, network: n, conns: map[*Conn]struct{}{}, lastPort: 32767}
	n.hosts[m.Addr] = h
	return h
}

// SetCutOff cuts a rack's uplink, or connects it again.
func (n *Network) SetCutOff(r *Rack, cutOff bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r.cutOff = cutOff
}

// Stop freezes a host or takes its power, for good. Its peers do not notice when its programs then close their
// connections.
func (h *Host) Stop(s State) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	h.state = s
}

// Stats returns what h has done so far.
func (h *Host) Stats() Stats {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	return h.stats
}

// Receivers returns the hosts to which h is sending a block now.
func (h *Host) Receivers() (receivers []*Host) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	for c := range h.conns {
		if c.sending {
			receivers = append(receivers, c.peer.host)
		}
	}
	return receivers
}

// reaches reports whether the kernel of another host gets the packets of h. The caller holds the network's lock.
func (h *Host) reaches(to *Host) bool {
	return h.state == Running && to.state != PoweredOff && (h.Rack == to.Rack || !h.Rack.cutOff && !to.Rack.cutOff)
}

// synInterval is the time between two attempts to reach a host that does not answer.
const synInterval = time.Second

// Dial connects to the port of another host. It tries until ctx ends if that host does not answer.
func (h *Host) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	for wait := 2 * h.network.config.Delay; ; wait = synInterval {
		if err := retry.Sleep(ctx, wait); err != nil {
			return nil, err
		}
		if c, err := h.connect(to); c != nil || err != nil {
			return c, err
		}
	}
}

// connect is one attempt of Dial. It returns neither a connection nor an error if there is no answer.
func (h *Host) connect(to netip.AddrPort) (net.Conn, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	other := h.network.hosts[to.Addr()]
	switch {
	case other == nil || !h.reaches(other):
		return nil, nil
	case other.state == Running && (other.listener == nil || other.listener.addr != to):
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	case other.state == Running && len(other.listener.backlog) == cap(other.listener.backlog):
		return nil, nil
	}
	h.lastPort++
	from := netip.AddrPortFrom(h.Addr, h.lastPort)
	near, far := h.newConn(from, to), other.newConn(to, from)
	near.peer, far.peer = far, near
	if other.state == Running {
		other.listener.backlog <- far
	}
	return near, nil
}

// requestTimeout is how long Request waits for a host that does not answer.
const requestTimeout = 5 * time.Second

// Request stands for a request by HTTPS to a program that listens on another host. It calls serve there, and waits
// until as many bytes of data have come back as that returns.
func (h *Host) Request(ctx context.Context, to *Host, serve func() (bytes int)) error {
	n := h.network
	if err := h.await(ctx, to, n.config.Delay); err != nil {
		return err
	}
	for left := serve(); left > 0; left -= n.config.Chunk {
		n.mu.Lock()
		now := n.now()
		took := n.carry(to, h, now, min(left, n.config.Chunk)) - now
		n.mu.Unlock()
		if err := h.await(ctx, to, took); err != nil {
			return err
		}
	}
	return h.await(ctx, to, n.config.Delay)
}

// await waits for a step of a request, and returns an error if the other host does not serve it.
func (h *Host) await(ctx context.Context, to *Host, d time.Duration) error {
	if err := retry.Sleep(ctx, d); err != nil {
		return err
	}
	h.network.mu.Lock()
	answers, listens := h.reaches(to) && to.state == Running, to.listener != nil
	h.network.mu.Unlock()
	switch {
	case !answers:
		_ = retry.Sleep(ctx, requestTimeout)
		return fmt.Errorf("request to %s: %w", to.Addr, os.ErrDeadlineExceeded)
	case !listens:
		return fmt.Errorf("request to %s: %w", to.Addr, syscall.ECONNREFUSED)
	}
	return nil
}

// backlog is how many connections may wait for Accept.
const backlog = 128

type listener struct {
	host    *Host
	addr    netip.AddrPort
	backlog chan *Conn
	closed  chan struct{}
	once    sync.Once
}

// Listen opens the host's port.
func (h *Host) Listen(at netip.AddrPort) (net.Listener, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	if h.listener != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: syscall.EADDRINUSE}
	}
	h.listener = &listener{host: h, addr: at, backlog: make(chan *Conn, backlog), closed: make(chan struct{})}
	return h.listener, nil
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.backlog:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		l.host.network.mu.Lock()
		defer l.host.network.mu.Unlock()
		l.host.listener = nil
		close(l.closed)
		for {
			select {
			case c := <-l.backlog:
				c.close()
			default:
				return
			}
		}
	})
	return nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }
