package controller

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Limits for connections of clients that have not shown a certificate.
const (
	maxAnonymousConns           = 4096
	maxAnonymousConnsPerAddress = 32
	maxUnknownConns             = maxHandshakes / 2 // of all unknown IPv6 addresses together, beside the others
)

// anonymousConns count the open connections without a certificate, by the client's address: users of a node must not keep others from the
// control port. The methods are safe for concurrent use.
type anonymousConns struct {
	port      string                // its name, for the log
	limit     int                   // of total
	isUnknown func(netip.Addr) bool // see api.IsUnknownIPv6
	logger    *slog.Logger

	mu         sync.Mutex
	total      int
	perAddress map[netip.Addr]int
	unknown    []*unknownConn // the oldest first; they are not in total and perAddress
	logged     time.Time      // when a limit was last logged
}

func newAnonymousConns(port string, limit int, isUnknown func(netip.Addr) bool, logger *slog.Logger) *anonymousConns {
	return &anonymousConns{port: port, limit: limit, isUnknown: isUnknown, logger: logger,
		perAddress: map[netip.Addr]int{}}
}

// admit counts conn until it is closed, or until leave is called. Over a limit it closes conn and returns false.
func (a *anonymousConns) admit(conn net.Conn, from netip.Addr) (counted net.Conn, leave func(), ok bool) {
	if a.isUnknown(from) {
		c := a.admitUnknown(conn, from)
		return c, c.MarkAuthenticated, true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.total >= a.limit || a.perAddress[from] >= maxAnonymousConnsPerAddress {
		a.warn(from, "it has %d without a certificate (limit %d), all clients %d (limit %d)",
			a.perAddress[from], maxAnonymousConnsPerAddress, a.total, a.limit)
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

// warn logs why a connection is closed, at most once a minute. The caller holds a.mu.
func (a *anonymousConns) warn(from netip.Addr, format string, args ...any) {
	if now := time.Now(); now.Sub(a.logged) >= time.Minute {
		a.logged = now
		a.logger.Warn(fmt.Sprintf("%s: closing a connection of %s: %s", a.port, from, fmt.Sprintf(format, args...)))
	}
}

// admitUnknown counts a connection from an unknown IPv6 address. Over the limit it closes an older one and not the new
// one, since the addresses of users are unknown too, and idle connections must not keep them out.
func (a *anonymousConns) admitUnknown(conn net.Conn, from netip.Addr) *unknownConn {
	c := &unknownConn{Conn: conn, from: from, counter: a}
	c.subnet, _ = from.Prefix(64) // an IPv6 address has that many bits
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unknown = append(a.unknown, c)
	if len(a.unknown) > maxUnknownConns {
		at := toEvict(a.unknown)
		a.warn(a.unknown[at].from, "unknown IPv6 addresses have %d that are not authenticated", maxUnknownConns)
		_ = a.unknown[at].Conn.Close()
		a.unknown = slices.Delete(a.unknown, at, at+1)
	}
	return c
}

// toEvict returns the index of the first connection of the busiest address in the busiest subnet.
func toEvict(conns []*unknownConn) int {
	bySubnet, byAddress := map[netip.Prefix]int{}, map[netip.Addr]int{}
	for _, c := range conns {
		bySubnet[c.subnet]++
		byAddress[c.from]++
	}
	return slices.Index(conns, slices.MaxFunc(conns, func(a, b *unknownConn) int {
		return cmp.Or(bySubnet[a.subnet]-bySubnet[b.subnet], byAddress[a.from]-byAddress[b.from])
	}))
}

// An unknownConn comes from an unknown IPv6 address, and is counted until it is closed or authenticated.
type unknownConn struct {
	net.Conn
	from    netip.Addr
	subnet  netip.Prefix
	counter *anonymousConns
}

// MarkAuthenticated implements api.LimitedConn.
func (c *unknownConn) MarkAuthenticated() {
	c.counter.mu.Lock()
	defer c.counter.mu.Unlock()
	c.counter.unknown = slices.DeleteFunc(c.counter.unknown, func(other *unknownConn) bool { return other == c })
}

// Close implements net.Conn.
func (c *unknownConn) Close() error {
	c.MarkAuthenticated()
	return c.Conn.Close()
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
