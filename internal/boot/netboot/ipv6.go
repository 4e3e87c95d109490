package netboot

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"golang.org/x/net/ipv6"

	"github.com/samara-hpc/samara/fleet"
)

// ipv6Ports are the sockets for DHCPv6. They are opened with the first IPv6 address at which this controller serves
// nodes, so that a cluster without IPv6 networks leaves those ports to other programs.
type ipv6Ports struct {
	opened chan struct{} // closed once listeners is set

	mu        sync.Mutex
	listeners []*listener // of port 547, and of port 4011
	closed    bool
}

// open opens the ports, unless they are open.
func (p *ipv6Ports) open(ports Ports) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listeners != nil || p.closed {
		return nil
	}
	server, err := listenDHCP(listener{ipv6: true}, ports.DHCPv6)
	if err != nil {
		return fmt.Errorf("DHCPv6: %w", err)
	}
	proxy, err := listenDHCP(listener{ipv6: true, proxy: true}, ports.ProxyDHCP)
	if err != nil {
		return errors.Join(fmt.Errorf("ProxyDHCP for IPv6: %w", err), server.conn.Close())
	}
	p.listeners = []*listener{server, proxy}
	close(p.opened)
	return nil
}

func (p *ipv6Ports) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, l := range p.listeners {
		_ = l.conn.Close()
	}
}

// joinGroups keeps the sockets in the multicast groups that machines and relay agents send to (RFC 8415, 7.1), on the
// interfaces that have an address in an IPv6 network, until ctx ends.
func (s *Server) joinGroups(ctx context.Context, server *listener) {
	conn := ipv6.NewPacketConn(server.conn)
	groups := []*group{newGroup(conn, dhcpv6.AllDHCPRelayAgentsAndServers), newGroup(conn, dhcpv6.AllDHCPServers)}
	tick := time.NewTicker(addressInterval)
	defer tick.Stop()
	for {
		state := s.cfg.State()
		for index, prefixes := range s.interfaces.addresses() {
			networks := ipv6Networks(state, netInterface{prefixes: prefixes})
			if len(networks) == 0 {
				continue
			}
			if !slices.ContainsFunc(networks, fleet.Network.Routed) {
				s.listenForSolicitations(index)
			}
			for _, g := range groups {
				if err := g.join(index, true); err != nil {
					s.cfg.Logger.Warn("DHCPv6 requests are not received, trying again",
						"interface", s.interfaces.get(index).name, "err", err)
				}
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// A group is the membership of a socket in a multicast group. Its methods may be called from any goroutine.
type group struct {
	conn    *ipv6.PacketConn
	address net.Addr

	mu     sync.Mutex
	joined map[int]bool // by interface
}

func newGroup(conn *ipv6.PacketConn, address net.IP) *group {
	return &group{conn: conn, address: &net.IPAddr{IP: address}, joined: map[int]bool{}}
}

// errNoIPv6 is returned for an interface without IPv6, where joining a group succeeds all the same.
var errNoIPv6 = errors.New("no link-local address; sysctl net.ipv6.conf shows whether IPv6 is disabled there")

// join joins the group on an interface, which has IPv6 or not. It returns only the first error for each interface, and
// retries at each call, since an interface may be given IPv6 later. A closed socket is no error.
func (g *group) join(ifIndex int, hasIPv6 bool) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	joined, tried := g.joined[ifIndex]
	if joined {
		return nil
	}
	if !tried && len(g.joined) >= maxInterfaces { // most of them no longer exist
		for old := range g.joined {
			_ = g.conn.LeaveGroup(&net.Interface{Index: old}, g.address)
		}
		clear(g.joined)
	}
	err := errNoIPv6
	if hasIPv6 {
		err = g.conn.JoinGroup(&net.Interface{Index: ifIndex}, g.address)
	}
	g.joined[ifIndex] = err == nil
	if tried || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
