package controller

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Limits for connections of clients that have not shown a certificate.
const (
	maxAnonymousConns           = 4096
	maxAnonymousConnsPerAddress = 32
)

// anonymousConns count the open connections without a certificate, by the client's address: users of a node must not keep others from the
// control port. The methods are safe for concurrent use.
type anonymousConns struct {
	port   string // its name, for the log
	logger *slog.Logger

	mu         sync.Mutex
	total      int
	perAddress map[netip.Addr]int
	logged     time.Time // when a limit was last logged
}

func newAnonymousConns(port string, logger *slog.Logger) *anonymousConns {
	return &anonymousConns{port: port, logger: logger, perAddress: map[netip.Addr]int{}}
}

// admit counts conn until it is closed, or until leave is called. Over a limit it closes conn and returns false.
func (a *anonymousConns) admit(conn net.Conn, from netip.Addr) (counted net.Conn, leave func(), ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.total >= maxAnonymousConns || a.perAddress[from] >= maxAnonymousConnsPerAddress {
		if now := time.Now(); now.Sub(a.logged) >= time.Minute {
			a.logged = now
			a.logger.Warn(fmt.Sprintf("%s: closing a connection of %s: "+
				"it has %d without a certificate (limit %d), all clients %d (limit %d)",
				a.port, from, a.perAddress[from], maxAnonymousConnsPerAddress, a.total, maxAnonymousConns))
		}
		_ = conn.Close()
		return nil, nil, false
	}
	a.total++
	a.perAddress[from]++
	leave = sync.OnceFunc(func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.total--
		if a.perAddress[from]--; a.perAddress[from] == 0 {
			delete(a.perAddress, from)
		}
	})
	return &anonymousConn{conn, leave}, leave, true
}

// An anonymousConn is counted until it is closed.
type anonymousConn struct {
	net.Conn
	leave func()
}

// Close implements net.Conn.
func (c *anonymousConn) Close() error {
	c.leave()
	return c.Conn.Close()
}

// An anonymousListener is a TCP port whose clients never show a certificate.
type anonymousListener struct {
	net.Listener
	conns *anonymousConns
}

// Accept implements net.Listener.
func (l anonymousListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		client, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
		if counted, _, ok := l.conns.admit(conn, client.Addr().Unmap()); ok {
			return counted, nil
		}
	}
}
