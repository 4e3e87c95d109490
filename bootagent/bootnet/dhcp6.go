package bootnet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"strconv"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
)

// This file is a client of DHCPv6 (RFC 8415) that asks for one address, and never renews it.

const (
	// dhcp6Timeout is the first timeout of a Solicit and of a Request (RFC 8415, 7.6). It doubles up to that of DHCPv4.
	dhcp6Timeout    = time.Second
	maxDHCP6Timeout = 2 * dhcpTimeout

	maxRequests   = 3   // before the client solicits again, since the server may be dead
	maxPreference = 255 // an Advertise with it is taken at once
	maxDHCP6Size  = 1500

	// userClass tells controllers that the first stage asks, and not a firmware.
	userClass = "samara"
)

// requestLease6 runs DHCPv6 on an interface.
func (p Port) requestLease6(ctx context.Context, name string) (Lease, error) {
	local, index, err := useLinkLocal(name, p.MAC)
	if err != nil {
		return Lease{}, err
	}
	zone := strconv.Itoa(index) // package net caches the names of interfaces, and the boot port is renamed
	conn, err := net.ListenUDP("udp6", &net.UDPAddr{IP: local, Port: dhcpv6.DefaultClientPort, Zone: zone})
	if err != nil {
		return Lease{}, fmt.Errorf("open a DHCPv6 socket: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	servers := &net.UDPAddr{IP: dhcpv6.AllDHCPRelayAgentsAndServers, Port: dhcpv6.DefaultServerPort, Zone: zone}
	l, err := dhcp6Client{conn, servers, p.MAC}.exchange()
	return p.complete(l), err
}

type dhcp6Client struct {
	conn    net.PacketConn
	servers net.Addr
	mac     fleet.MAC
}

// An offer is an Advertise or a Reply with an address.
type offer struct {
	lease      Lease
	server     dhcpv6.DUID
	preference uint8
}

var errNoAnswer6 = errors.New("no DHCPv6 server offers an address")

// exchange asks for a lease until a server gives one or dhcpPatience is over.
func (c dhcp6Client) exchange() (Lease, error) {
	for end := time.Now().Add(dhcpPatience); time.Now().Before(end); {
		advertised, err := c.ask(c.newMessage(dhcpv6.MessageTypeSolicit), func(int) bool { return time.Now().Before(end) })
		if err != nil {
			return Lease{}, err
		}
		request := c.newMessage(dhcpv6.MessageTypeRequest)
		request.AddOption(dhcpv6.OptServerID(advertised.server))
		request.Options.OneIANA().Options.Add(&dhcpv6.OptIAAddress{IPv6Addr: advertised.lease.Prefix.Addr().AsSlice()})
		reply, err := c.ask(request, func(sent int) bool { return sent < maxRequests })
		if !errors.Is(err, errNoAnswer6) {
			return reply.lease, err
		}
	}
	return Lease{}, errors.New("a DHCPv6 server offers an address, but does not grant it")
}

func (c dhcp6Client) newMessage(kind dhcpv6.MessageType) *dhcpv6.Message {
	m := &dhcpv6.Message{MessageType: kind}
	id := rand.Uint32() // crypto/rand may block this early
	m.TransactionID = dhcpv6.TransactionID{byte(id), byte(id >> 8), byte(id >> 16)}
	m.AddOption(dhcpv6.OptClientID(&dhcpv6.DUIDLL{HWType: iana.HWTypeEthernet, LinkLayerAddr: c.mac[:]}))
	m.AddOption(&dhcpv6.OptIANA{IaId: [4]byte(c.mac[2:])})
	m.AddOption(&dhcpv6.OptUserClass{UserClasses: [][]byte{[]byte(userClass)}})
	m.AddOption(dhcpv6.OptRequestedOption(dhcpv6.OptionDNSRecursiveNameServer, dhcpv6.OptionDomainSearchList))
	return m
}

// ask sends a message until it is answered, while again is true of the number of times that it was sent. Of the
// Advertises within the first timeout it returns the best (RFC 8415, 18.2.1).
func (c dhcp6Client) ask(m *dhcpv6.Message, again func(sent int) bool) (offer, error) {
	began, timeout, failure := time.Now(), dhcp6Timeout, errNoAnswer6
	for sent := 0; again(sent); sent++ {
		m.UpdateOption(dhcpv6.OptElapsedTime(time.Since(began)))
		failure = errNoAnswer6
		if _, err := c.conn.WriteTo(m.ToBytes(), c.servers); err != nil { // the link may be back for the next attempt
			failure = fmt.Errorf("%w: %w", errNoAnswer6, err)
		}
		// The jitter keeps machines that were switched on together from repeating together.
		best, err := c.receive(m, timeout+rand.N(timeout/10), sent == 0 && m.MessageType == dhcpv6.MessageTypeSolicit)
		if err != nil || best.server != nil {
			return best, err
		}
		timeout = min(2*timeout, maxDHCP6Timeout)
	}
	return offer{}, failure
}

// receive returns the first answer to m, or with collect the best. It is zero if none comes within the timeout.
func (c dhcp6Client) receive(m *dhcpv6.Message, timeout time.Duration, collect bool) (best offer, err error) {
	if err := c.conn.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return offer{}, err
	}
	for {
		packet := make([]byte, maxDHCP6Size) // an offer refers to its bytes
		n, from, err := c.conn.ReadFrom(packet)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return best, nil
		} else if err != nil {
			return offer{}, err
		}
		o, ok := parseOffer(packet[:n], m)
		if !ok {
			continue
		}
		if sender, ok := from.(*net.UDPAddr); ok {
			o.lease.Server = sender.AddrPort().Addr().WithZone("")
		}
		if !collect || o.preference == maxPreference {
			return o, nil
		}
		if best.server == nil || o.preference > best.preference {
			best = o
		}
	}
}

// parseOffer reads a packet, and reports whether it answers a message with an address. The Reply may come from another
// server than the Request names.
func parseOffer(packet []byte, asked *dhcpv6.Message) (offer, bool) {
	want := dhcpv6.MessageTypeReply
	if asked.MessageType == dhcpv6.MessageTypeSolicit {
		want = dhcpv6.MessageTypeAdvertise
	}
	m, err := dhcpv6.MessageFromBytes(packet)
	if err != nil || m.MessageType != want || m.TransactionID != asked.TransactionID {
		return offer{}, false
	}
	client, association := m.Options.ClientID(), m.Options.OneIANA()
	if client == nil || !client.Equal(asked.Options.ClientID()) || association == nil {
		return offer{}, false
	}
	o := offer{server: m.Options.ServerID(), preference: m.Options.Preference()}
	for _, given := range association.Options.Addresses() { // a server withdraws an address by the lifetime 0
		if a, ok := globalAddress(given.IPv6Addr); ok && given.ValidLifetime > 0 && !o.lease.Prefix.IsValid() {
			o.lease.Prefix = netip.PrefixFrom(a, a.BitLen())
		}
	}
	for _, server := range m.Options.DNS() {
		if a, ok := globalAddress(server); ok {
			o.lease.DNS = append(o.lease.DNS, a)
		}
	}
	if search := m.Options.DomainSearchList(); search != nil && len(search.Labels) > 0 {
		o.lease.Domain = search.Labels[0]
	}
	return o, o.server != nil && o.lease.Prefix.IsValid()
}

// globalAddress reports whether ip is an IPv6 address that a machine can have, and that needs no zone.
func globalAddress(ip net.IP) (netip.Addr, bool) {
	a, _ := netip.AddrFromSlice(ip)
	return a, a.Is6() && !a.Is4In6() && a.IsGlobalUnicast()
}
