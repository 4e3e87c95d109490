package controller

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// Limits for handshakes in progress. When thousands of nodes connect at once, the others wait.
const (
	maxHandshakes         = 512
	maxReservedHandshakes = 256 // of controllers and enrolling nodes, beside the others
	handshakeTimeout      = 10 * time.Second
)

// A portMux serves several protocols on one TLS port. It completes each handshake and passes the connection to the listener of the
// negotiated protocol (ALPN, RFC 7301). Clients that name no protocol get the first one.
//
// The TLSNextProto of one http.Server would not do: Raft is served before the API, which waits for the replicated state, and
// after it, to transfer leadership. Nor does net/http limit handshakes.
type portMux struct {
	l      net.Listener
	config *tls.Config // NextProtos[0] is the default protocol
	logger *slog.Logger

	isReserved      func(client netip.AddrPort) bool // reports whether places are reserved for a client; users of nodes cannot use such an address
	slots, reserved chan struct{}                    // one entry for each handshake
	anonymous       *anonymousConns
	enrolling       *anonymousConns // IPv6 nodes in the reserved places, of which none may take all

	mu     sync.Mutex
	routes map[string]*muxListener
	ended  bool
}

// newPortMux serves the protocols of config.NextProtos on l, which accepts plain TCP.
func newPortMux(
	l net.Listener, config *tls.Config, isReserved func(netip.AddrPort) bool, isUnknown func(netip.Addr) bool,
	logger *slog.Logger,
) *portMux {
	m := &portMux{l: l, config: config, logger: logger, routes: map[string]*muxListener{}, isReserved: isReserved,
		slots: make(chan struct{}, maxHandshakes), reserved: make(chan struct{}, maxReservedHandshakes),
		anonymous: newAnonymousConns("control port", maxAnonymousConns, isUnknown, logger),
		enrolling: newAnonymousConns("control port", math.MaxInt, isUnknown, logger)}
	for _, p := range config.NextProtos {
		m.routes[p] = newMuxListener(l.Addr())
	}
	return m
}

// listener returns a listener for the TLS connections of one protocol. If the last one was closed, it returns a new one, unless the port is
// closed.
func (m *portMux) listener(protocol string) net.Listener {
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.routes[protocol].closed:
		if !m.ended {
			m.routes[protocol] = newMuxListener(m.l.Addr())
		}
	default:
	}
	return m.routes[protocol]
}

// route returns the listener of a protocol. It may be closed.
func (m *portMux) route(protocol string) *muxListener {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.routes[cmp.Or(protocol, m.config.NextProtos[0])]
}

// run accepts connections until ctx ends or the listener fails. Then it closes the port and all listeners.
func (m *portMux) run(ctx context.Context) error {
	defer m.close()
	return m.accept(ctx, m.l)
}

// accept accepts connections of l, the port at one address, until ctx ends or l fails. Then it closes l.
func (m *portMux) accept(ctx context.Context, l net.Listener) error {
	var handshakes sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer func() {
		stop()
		cancel()
		_ = l.Close()
		handshakes.Wait()
	}()
	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			if temporary(err) {
				m.logger.Warn("cannot accept a connection", "err", err)
				_ = retry.Sleep(ctx, 100*time.Millisecond) // out of file descriptors: wait for some to be closed
				continue
			}
			return fmt.Errorf("accept on %s: %w", l.Addr(), err)
		}
		client, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
		slots, leave, ok := m.reserved, func() {}, true
		switch {
		case !m.isReserved(client) || m.anonymous.isUnknown(client.Addr()):
			slots = m.slots
			conn, leave, ok = m.anonymous.admit(conn, client.Addr())
		case client.Addr().Is6() && client.Port() < fleet.FirstUserPort:
			conn, leave, ok = m.enrolling.admit(conn, client.Addr())
		}
		if ok {
			handshakes.Go(func() { m.handshake(ctx, conn, slots, leave) })
		}
	}
}

// close closes all listeners for good.
func (m *portMux) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ended = true
	for _, r := range m.routes {
		_ = r.Close()
	}
}

// temporary reports whether accepting may work again soon, as after running out of file descriptors.
func temporary(err error) bool { return !errors.Is(err, net.ErrClosed) }

// handshake completes a handshake within one of slots, and passes the connection on. It calls leave once the client has shown a
// certificate.
func (m *portMux) handshake(ctx context.Context, conn net.Conn, slots chan struct{}, leave func()) {
	t := tls.Server(conn, m.config)
	limit, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	var err error
	select {
	case slots <- struct{}{}:
		err = t.HandshakeContext(limit)
		<-slots
	case <-limit.Done():
		err = limit.Err()
	}
	if err != nil {
		m.logger.Debug("TLS handshake failed", "from", conn.RemoteAddr(), "err", err)
		_ = conn.Close()
		return
	}
	if len(t.ConnectionState().PeerCertificates) > 0 {
		leave()
	}
	route := m.route(t.ConnectionState().NegotiatedProtocol)
	select {
	case route.conns <- t:
	case <-route.closed:
		_ = t.Close()
	case <-ctx.Done():
		_ = t.Close()
	}
}

// A muxListener is a net.Listener for one protocol of a portMux.
type muxListener struct {
	addr   net.Addr
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func newMuxListener(addr net.Addr) *muxListener {
	return &muxListener{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *muxListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. The port stays open for the other protocols.
func (l *muxListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *muxListener) Addr() net.Addr { return l.addr }
