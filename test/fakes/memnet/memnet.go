// Package memnet connects clients and servers in memory, so that both can run in the virtual time of testing/synctest.
package memnet

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
)

// A Listener is a port in memory. Its methods are safe for concurrent use.
type Listener struct {
	accepted chan net.Conn
	open     context.Context // ends with Close
	close    context.CancelFunc
	silent   atomic.Bool
}

// Listen returns a port, which is closed when the test ends.
func Listen(t testing.TB) *Listener {
	l := &Listener{accepted: make(chan net.Conn)}
	l.open, l.close = context.WithCancel(t.Context())
	return l
}

// Dial connects to l, whatever the address is.
func (l *Listener) Dial(ctx context.Context, _, _ string) (net.Conn, error) {
	// A net.Pipe has no buffer, so two ends that both say goodbye would block each other. The relay is that buffer.
	client, near := net.Pipe()
	far, server := net.Pipe()
	select {
	case l.accepted <- server:
	case <-l.open.Done():
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	context.AfterFunc(l.open, func() { _, _ = near.Close(), far.Close() })
	go l.relay(near, far)
	go l.relay(far, near)
	return client, nil
}

// relay forwards bytes, and then the end of the connection, unless l is silent.
func (l *Listener) relay(from, to net.Conn) {
	b := make([]byte, 4096)
	for {
		n, err := from.Read(b)
		silent := l.silent.Load()
		switch {
		case l.open.Err() != nil, silent && err != nil:
			return
		case silent:
		case err != nil:
			_ = to.Close()
			return
		default:
			_, _ = to.Write(b[:n]) // if that end is closed, the other relay reports it
		}
	}
}

// Silence drops all bytes from now on, as when a server loses its power. Connections are still accepted.
func (l *Listener) Silence() { l.silent.Store(true) }

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

// Close closes the port and all its connections, as when a server's process is killed.
func (l *Listener) Close() error {
	l.close()
	return nil
}

// Addr implements net.Listener. All ports have the same address.
func (l *Listener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 443} }
