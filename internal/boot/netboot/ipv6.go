package netboot

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/net/ipv6"

	"github.com/samara-hpc/samara/fleet"
)

// iPXE configures IPv6 beside DHCP, and continues only when both are done: where no router answers, it sends router
// solicitations for 16 seconds although it has its lease. An advertisement of a router that routes nothing ends that wait. It
// is sent to iPXE only: a running system must not see a router here.
const (
	solicitationWindow = 30 * time.Second // after a DHCP reply to iPXE, which solicits from its first DHCP request on
	maxAdvertisements  = 8                // for each DHCP reply; iPXE solicits six times before it gives up
)

// Numbers of neighbour discovery (RFC 4861, 4.1, 4.2, 4.6.1, 6.1.1).
const (
	typeSolicitation    = 133
	typeAdvertisement   = 134
	optionSourceAddress = 1
	discoveryHopLimit   = 255 // the highest: a packet with it comes from the same link
	solicitationHeader  = 8   // bytes before the options
	optionUnit          = 8   // bytes that an option's length counts
)

// An advertiser is the socket for router solicitations and advertisements. Its methods may be called from any goroutine.
type advertiser struct {
	conn *ipv6.PacketConn

	mu     sync.Mutex
	joined map[int]bool // by interface: whether it receives solicitations
}

// listenSolicitations opens an advertiser, which receives nothing before join.
func listenSolicitations() (*advertiser, error) {
	c, err := net.ListenPacket("ip6:ipv6-icmp", "::")
	if err != nil {
		return nil, err
	}
	p := ipv6.NewPacketConn(c)
	var only ipv6.ICMPFilter
	only.SetAll(true)
	only.Accept(ipv6.ICMPTypeRouterSolicitation)
	err = errors.Join(
		p.SetICMPFilter(&only),
		p.SetControlMessage(ipv6.FlagInterface|ipv6.FlagHopLimit, true),
		p.SetHopLimit(discoveryHopLimit),
	)
	if err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("set up the ICMPv6 socket: %w", err)
	}
	return &advertiser{conn: p, joined: map[int]bool{}}, nil
}

// allRouters is the group that solicitations are sent to (RFC 4291, 2.7.1).
func allRouters() *net.IPAddr { return &net.IPAddr{IP: net.IPv6linklocalallrouters} }

// errNoIPv6 is returned for an interface without IPv6, where joining a group succeeds all the same.
var errNoIPv6 = errors.New("no link-local address; sysctl net.ipv6.conf shows whether IPv6 is disabled there")

// join receives the solicitations on an interface, which has IPv6 or not. It returns only the first error for each interface, and
// retries at each call, since an interface may be given IPv6 later. A closed socket is no error.
func (a *advertiser) join(ifIndex int, hasIPv6 bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	joined, tried := a.joined[ifIndex]
	if joined {
		return nil
	}
	if !tried && len(a.joined) >= maxInterfaces { // most of them no longer exist
		for old := range a.joined {
			_ = a.conn.LeaveGroup(&net.Interface{Index: old}, allRouters())
		}
		clear(a.joined)
	}
	err := errNoIPv6
	if hasIPv6 {
		err = a.conn.JoinGroup(&net.Interface{Index: ifIndex}, allRouters())
	}
	a.joined[ifIndex] = err == nil
	if tried || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// logNoAdvertisements logs why router solicitations are not answered. Machines boot all the same.
func (s *Server) logNoAdvertisements(where string, err error) {
	s.cfg.Logger.Info("router solicitations are not answered"+where+": where no IPv6 router does, each iPXE waits 16 s longer", "err", err)
}

// listenForSolicitations receives solicitations on an interface from now on.
func (s *Server) listenForSolicitations(ifIndex int) {
	if s.advertiser == nil || ifIndex == 0 {
		return
	}
	ifc := s.interfaces.get(ifIndex)
	if err := s.advertiser.join(ifIndex, ifc.ipv6); err != nil {
		s.logNoAdvertisements(" on "+ifc.name, err)
	}
}

// runAdvertiser answers solicitations until ctx ends. If the socket fails, the server continues without it.
func (s *Server) runAdvertiser(ctx context.Context) error {
	if s.advertiser != nil {
		conn := s.advertiser.conn
		defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
		if err := s.receiveSolicitations(ctx); ctx.Err() == nil {
			s.logNoAdvertisements(" any more", err)
			_ = conn.Close()
		}
	}
	<-ctx.Done()
	return nil
}

// receiveSolicitations returns when the socket fails for good or ctx ends.
func (s *Server) receiveSolicitations(ctx context.Context) error {
	b := make([]byte, maxDatagram)
	for failed := 0; ; {
		n, control, from, err := s.advertiser.conn.ReadFrom(b)
		if err != nil {
			failed++
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) || failed > maxReadErrors {
				return fmt.Errorf("receive: %w", err)
			}
			continue
		}
		failed = 0
		if address, ok := from.(*net.IPAddr); ok && control != nil {
			source, _ := netip.AddrFromSlice(address.IP)
			s.advertise(source, control.HopLimit, control.IfIndex, b[:n])
		}
	}
}

// advertise answers one solicitation, if a node sent it while it boots.
func (s *Server) advertise(source netip.Addr, hopLimit, ifIndex int, b []byte) {
	mac, err := parseSolicitation(source, hopLimit, b)
	if err != nil || !s.shouldAdvertise(mac, ifIndex) {
		s.cfg.Logger.Debug("router solicitation is not answered", "from", source, "err", err)
		return
	}
	_, err = s.advertiser.conn.WriteTo(advertisement(), &ipv6.ControlMessage{IfIndex: ifIndex}, &net.IPAddr{IP: source.AsSlice()})
	if err != nil { // iPXE retries
		s.cfg.Logger.Debug("cannot send router advertisement", "mac", mac, "err", err)
		return
	}
	s.counters.advertisements.Add(1)
}

// shouldAdvertise reports whether to answer a solicitation: that of a node, on a network where DHCP is not off, while it boots.
func (s *Server) shouldAdvertise(mac fleet.MAC, ifIndex int) bool {
	_, _, network, err := s.cfg.State().Reservation(mac)
	return err == nil && network.DHCP != fleet.DHCPOff && s.machines.allowAdvertisement(mac, ifIndex)
}

// parseSolicitation returns the MAC of the machine that sent the Router Solicitation b. It accepts what iPXE sends and little
// more: the MAC must be in the source link-layer address option and in the link-local source address both. Systems that make up
// their addresses (RFC 7217, RFC 8981) are rejected by that.
func parseSolicitation(source netip.Addr, hopLimit int, b []byte) (fleet.MAC, error) {
	switch {
	case hopLimit != discoveryHopLimit:
		return fleet.MAC{}, fmt.Errorf("router solicitation with hop limit %d: not from this link", hopLimit)
	case len(b) < solicitationHeader || b[0] != typeSolicitation || b[1] != 0:
		return fleet.MAC{}, errors.New("no router solicitation")
	}
	var mac fleet.MAC
	for options := b[solicitationHeader:]; len(options) > 0; {
		if len(options) < optionUnit || options[1] == 0 || len(options) < int(options[1])*optionUnit {
			return fleet.MAC{}, errors.New("router solicitation with a broken option")
		}
		size := int(options[1]) * optionUnit
		if options[0] == optionSourceAddress && size == 2+len(mac) {
			mac = fleet.MAC(options[2:size])
		}
		options = options[size:]
	}
	if mac == (fleet.MAC{}) || source.WithZone("") != linkLocal(mac) {
		return fleet.MAC{}, fmt.Errorf("router solicitation from %s, which is not made of its link-layer address", source)
	}
	return mac, nil
}

// linkLocal returns the link-local address that is made of a MAC (RFC 4291, appendix A).
func linkLocal(m fleet.MAC) netip.Addr {
	return netip.AddrFrom16([16]byte{0: 0xfe, 1: 0x80, 8: m[0] ^ 2, 9: m[1], 10: m[2], 11: 0xff, 12: 0xfe, 13: m[3], 14: m[4], 15: m[5]})
}

// advertisement returns a Router Advertisement (RFC 4861, 4.2) with lifetime 0, that is, of no default router, and without
// flags, prefixes and other options: it configures nothing. The kernel fills in the checksum.
func advertisement() []byte { return append([]byte{typeAdvertisement}, make([]byte, 15)...) }
