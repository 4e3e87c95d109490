package raftstore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/internal/lib/hostaddr"
)

// ALPN is the protocol (RFC 7301) by which controllers select Raft on the control port.
const ALPN = "samara-raft/1"

const (
	maxAccepted  = 64               // accepted connections at once; a controller keeps three or four to each other
	writeTimeout = 10 * time.Second // for a peer to read what is written to a connection that it opened
)

// A Stream carries Raft between controllers over mutual TLS.
type Stream struct {
	listener  net.Listener
	advertise net.Addr
	dialTLS   *tls.Config
	authorize func(tls.ConnectionState) error
	logger    *slog.Logger
	limiter   *logLimiter

	connect func(ctx context.Context, address string) (net.Conn, error) // tests replace the network

	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
	mu       sync.Mutex
	conns    map[*streamConn]bool // all that are open
	accepted int                  // how many of them were accepted
}

var _ raft.StreamLayer = (*Stream)(nil)

// NewStream returns a Stream that accepts the connections of listener, which must be *tls.Conn that have completed the
// handshake and negotiated ALPN. Other controllers reach it at advertise. authorize returns why a peer that connects is not
// a controller, nil if it is one. dialTLS must present this controller's certificate and accept other controllers only; its
// NextProtos are not used.
func NewStream(listener net.Listener, advertise net.Addr, dialTLS *tls.Config, authorize func(tls.ConnectionState) error) *Stream {
	dialTLS = dialTLS.Clone()
	dialTLS.NextProtos = []string{ALPN}
	ctx, cancel := context.WithCancel(context.Background())
	s := &Stream{
		listener: listener, advertise: advertise, dialTLS: dialTLS, authorize: authorize, logger: slog.New(slog.DiscardHandler), limiter: newLogLimiter(),
		ctx: ctx, cancel: cancel, conns: map[*streamConn]bool{},
	}
	s.connect = s.connectTCP
	return s
}

// Accept implements net.Listener. It closes connections that it refuses, and waits for the next.
func (s *Stream) Accept() (net.Conn, error) {
	for {
		c, err := s.listener.Accept()
		if err != nil {
			return nil, err
		}
		if err = s.check(c); err == nil {
			var conn net.Conn
			if conn, err = s.track(c, ""); err == nil {
				return conn, nil
			}
		}
		host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
		if s.limiter.allow(err.Error(), []any{"peer", host}, time.Now()) { // a removed controller connects several times a second
			s.logger.Warn("refused a raft connection", "from", c.RemoteAddr().String(), "err", err)
		}
		_ = c.Close() // nothing was sent on it
	}
}

// check returns an error if c has another protocol, or its peer is not a controller.
func (s *Stream) check(c net.Conn) error {
	t, ok := c.(*tls.Conn)
	if !ok {
		return fmt.Errorf("not TLS but %T", c)
	}
	state := t.ConnectionState()
	if !state.HandshakeComplete || state.NegotiatedProtocol != ALPN {
		return fmt.Errorf("negotiated protocol %q, want %q", state.NegotiatedProtocol, ALPN)
	}
	return s.authorize(state)
}

// Dial implements raft.StreamLayer. The timeout includes the handshake.
func (s *Stream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	conn, err := s.dial(address, timeout)
	if err != nil {
		return nil, fmt.Errorf("raft connection to %s: %w", address, err)
	}
	return conn, nil
}

func (s *Stream) dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	c, err := s.connect(ctx, string(address))
	if err != nil {
		return nil, err
	}
	if got := c.(*tls.Conn).ConnectionState().NegotiatedProtocol; got != ALPN {
		_ = c.Close()
		return nil, fmt.Errorf("negotiated protocol %q, want %q", got, ALPN)
	}
	conn, err := s.track(c, address)
	if err != nil {
		_ = c.Close()
	}
	return conn, err
}

// connectTCP returns a *tls.Conn that has completed the handshake.
func (s *Stream) connectTCP(ctx context.Context, address string) (net.Conn, error) {
	own, _ := netip.ParseAddrPort(s.advertise.String())
	d := tls.Dialer{NetDialer: &net.Dialer{LocalAddr: hostaddr.Source(own.Addr())}, Config: s.dialTLS}
	return d.DialContext(ctx, "tcp", address)
}

// Addr implements net.Listener: the address that other controllers use.
func (s *Stream) Addr() net.Addr { return s.advertise }

// Close closes the listener and all connections, and ends the dials in progress.
func (s *Stream) Close() error {
	s.cancel()
	err := s.listener.Close()
	s.closeConns(func(*streamConn) bool { return true })
	return err
}

// disconnect closes the connections that were dialed to that address. Raft makes new ones.
func (s *Stream) disconnect(address raft.ServerAddress) {
	s.closeConns(func(c *streamConn) bool { return c.dialed == address })
}

// closeConns closes connections. Data in flight is lost, as in a crash.
func (s *Stream) closeConns(which func(*streamConn) bool) {
	s.mu.Lock()
	var closing []*streamConn
	for c := range s.conns {
		if which(c) {
			closing = append(closing, c)
		}
	}
	s.mu.Unlock()
	for _, c := range closing {
		// The TCP connection first: TLS would wait for the peer to read its close_notify.
		if t, ok := c.Conn.(*tls.Conn); ok {
			_ = t.NetConn().Close()
		}
		_ = c.Close()
	}
}

// track registers a connection, so that Close finds it. dialed is its address, "" if it was accepted.
func (s *Stream) track(c net.Conn, dialed raft.ServerAddress) (net.Conn, error) {
	conn := &streamConn{Conn: c, stream: s, dialed: dialed}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return nil, net.ErrClosed
	}
	if dialed == "" {
		if s.accepted == maxAccepted {
			return nil, errors.New("too many connections")
		}
		s.accepted++
	}
	s.conns[conn] = true
	return conn, nil
}

// A streamConn is one connection of a Stream.
type streamConn struct {
	net.Conn
	stream *Stream
	dialed raft.ServerAddress // "" if it was accepted
}

// Write sets a deadline on accepted connections; Raft does so on those that it dials.
func (c *streamConn) Write(b []byte) (int, error) {
	if c.dialed == "" {
		if err := c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
			return 0, err
		}
	}
	return c.Conn.Write(b)
}

// Close closes the connection; again, it does nothing.
func (c *streamConn) Close() error {
	s := c.stream
	s.mu.Lock()
	open := s.conns[c]
	delete(s.conns, c)
	if open && c.dialed == "" {
		s.accepted--
	}
	s.mu.Unlock()
	if !open {
		return nil
	}
	return c.Conn.Close()
}
