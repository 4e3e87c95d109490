package bootnet

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/nclient4"

	"github.com/samara-hpc/samara/fleet"
)

// A request is sent again after dhcpTimeout and after twice that, in turn, until dhcpPatience is over. Standby
// controllers answer within half a second.
const (
	dhcpTimeout  = 2 * time.Second
	dhcpPatience = ForwardDelay * 3 / 2
)

// RequestLease runs DHCPv4 on one interface, and does not configure it.
func RequestLease(ctx context.Context, name string, mac fleet.MAC) (Interface, error) {
	return Port{MAC: mac}.RequestLease(ctx, name)
}

// RequestLease runs DHCP for the port's family of addresses on an interface with its MAC, and does not configure it.
func (p Port) RequestLease(ctx context.Context, name string) (Interface, error) {
	request := requestLease4
	if p.IsIPv6() {
		request = p.requestLease6
	}
	l, err := request(ctx, name)
	if err != nil {
		return Interface{}, fmt.Errorf("%s (%s): %w", name, p.MAC, err)
	}
	return Interface{Name: name, MAC: p.MAC, Lease: l}, nil
}

func requestLease4(ctx context.Context, name string) (Lease, error) {
	client, err := nclient4.New(name, dhcpOptions()...)
	if err != nil {
		return Lease{}, fmt.Errorf("open a DHCP socket: %w", err)
	}
	defer func() { _ = client.Close() }() // the lease is valid all the same
	response, err := exchange(ctx, client)
	if errors.Is(err, nclient4.ErrNoResponse) {
		return Lease{}, errors.New("no DHCP server answers")
	}
	if err != nil {
		return Lease{}, fmt.Errorf("DHCP: %w", err)
	}
	return parseLease(response.ACK)
}

func dhcpOptions() []nclient4.ClientOpt {
	return []nclient4.ClientOpt{nclient4.WithTimeout(dhcpTimeout), nclient4.WithRetry(2)}
}

// exchange asks for a lease until a server answers or dhcpPatience is over. All requests have one transaction ID, so a
// late answer counts.
func exchange(ctx context.Context, client *nclient4.Client) (*nclient4.Lease, error) {
	var id dhcpv4.TransactionID
	binary.BigEndian.PutUint32(id[:], rand.Uint32())
	for began := time.Now(); ; {
		lease, err := client.Request(ctx, dhcpv4.WithTransactionID(id), dhcpv4.WithRequestedOptions(
			dhcpv4.OptionSubnetMask, dhcpv4.OptionRouter, dhcpv4.OptionDomainNameServer, dhcpv4.OptionDomainName,
			dhcpv4.OptionInterfaceMTU, dhcpv4.OptionClasslessStaticRoute))
		if !errors.Is(err, nclient4.ErrNoResponse) || time.Since(began) >= dhcpPatience {
			return lease, err
		}
	}
}

// A Lease is the network configuration that a DHCP server sent.
type Lease struct {
	Prefix netip.Prefix // the address with its prefix length
	Routes []Route
	DNS    []netip.Addr
	Domain string
	MTU    int // 0: unchanged
	Server netip.Addr
}

// Source returns the address from which the node connects, or zero if the kernel may choose. Controllers know a node by
// its address, and with IPv6 the kernel would prefer those that it makes from router advertisements.
func (l Lease) Source() netip.Addr {
	if a := l.Prefix.Addr(); a.Is6() {
		return a
	}
	return netip.Addr{}
}

// A Route without a gateway is on-link.
type Route struct {
	To      netip.Prefix
	Gateway netip.Addr
}

var defaultRoute = netip.PrefixFrom(netip.IPv4Unspecified(), 0)

// parseLease reads a DHCPACK (RFC 2131). Classless routes (option 121) replace routers (option 3), as RFC 3442
// requires.
func parseLease(ack *dhcpv4.DHCPv4) (Lease, error) {
	ip, ok := netip.AddrFromSlice(ack.YourIPAddr.To4())
	if !ok || ip.IsUnspecified() || ip.IsMulticast() || ip.IsLoopback() {
		return Lease{}, fmt.Errorf("DHCP server sent the address %s, which no machine can have", ack.YourIPAddr)
	}
	mask := ack.SubnetMask()
	if mask == nil {
		mask = net.IP(ip.AsSlice()).DefaultMask()
	}
	bits, size := mask.Size()
	if size != 32 || bits == 0 {
		return Lease{}, fmt.Errorf("DHCP server sent the invalid subnet mask %s", net.IP(mask))
	}
	l := Lease{Prefix: netip.PrefixFrom(ip, bits), Domain: ack.DomainName(), DNS: addrs(ack.DNS())}
	if server, ok := netip.AddrFromSlice(ack.ServerIdentifier().To4()); ok {
		l.Server = server
	}
	if routes := ack.ClasslessStaticRoute(); len(routes) > 0 {
		for _, r := range routes {
			if r.Dest == nil {
				continue
			}
			to, ok := netip.AddrFromSlice(r.Dest.IP.To4())
			ones, size := r.Dest.Mask.Size()
			if !ok || size != 32 {
				continue
			}
			gateway, _ := netip.AddrFromSlice(r.Router.To4())
			if gateway.IsValid() && gateway.IsUnspecified() {
				gateway = netip.Addr{}
			}
			l.Routes = append(l.Routes, Route{netip.PrefixFrom(to, ones).Masked(), gateway})
		}
	} else if routers := addrs(ack.Router()); len(routers) > 0 {
		l.Routes = []Route{{defaultRoute, routers[0]}}
	}
	if mtu, err := dhcpv4.GetUint16(dhcpv4.OptionInterfaceMTU, ack.Options); err == nil && mtu >= 576 {
		l.MTU = int(mtu)
	}
	return l, nil
}

func addrs(ips []net.IP) (list []netip.Addr) {
	for _, ip := range ips {
		if a, ok := netip.AddrFromSlice(ip.To4()); ok && !a.IsUnspecified() {
			list = append(list, a)
		}
	}
	return list
}
