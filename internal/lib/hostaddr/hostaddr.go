// Package hostaddr reads the IP addresses of this machine. An IPv6 interface often has several, and the kernel prefers
// those that change (RFC 6724, section 5, rule 7), while a server must be known by one that stays.
package hostaddr

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// An Address is an address of an interface of this machine.
type Address struct {
	netip.Prefix
	Link  int // the interface's index
	flags int // IFA_F_*
}

// IsTentative reports whether duplicate address detection (RFC 4862, section 5.4) has yet to end. Until then no socket
// can bind a. It takes a second or two, and starts when the link has a carrier.
func (a Address) IsTentative() bool {
	return a.flags&(unix.IFA_F_TENTATIVE|unix.IFA_F_OPTIMISTIC|unix.IFA_F_DADFAILED) == unix.IFA_F_TENTATIVE
}

// IsDuplicate reports whether the kernel does not use a, because another machine on the link has it.
func (a Address) IsDuplicate() bool { return a.flags&unix.IFA_F_DADFAILED != 0 }

// IsTemporary reports whether a is a privacy address (RFC 8981). In IPv4 the same flag marks a secondary address.
func (a Address) IsTemporary() bool { return a.Addr().Is6() && a.flags&unix.IFA_F_TEMPORARY != 0 }

func (a Address) isStatic() bool { return a.flags&unix.IFA_F_PERMANENT != 0 }

// All returns all addresses of this machine.
func All() ([]Address, error) {
	list, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // an address has changed in the meantime
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	var all []Address
	for _, a := range list {
		if p, err := netip.ParsePrefix(a.IPNet.String()); err == nil {
			all = append(all, Address{p, a.LinkIndex, a.Flags})
		}
	}
	return all, nil
}

// Find returns an address of this machine, or false if it has no such address or cannot list them.
func Find(a netip.Addr) (Address, bool) {
	all, _ := All()
	at := slices.IndexFunc(all, func(own Address) bool { return own.Addr() == a })
	if at < 0 {
		return Address{}, false
	}
	return all[at], true
}

// Stable returns those of all at which other machines can know this one: no loopback, link-local, temporary or
// duplicate address, and no automatic IPv6 address in the subnet of a static one.
func Stable(all []Address) []Address {
	return slices.DeleteFunc(slices.Clone(all), func(a Address) bool {
		isBetter := func(b Address) bool { return b.isStatic() && !b.IsDuplicate() && b.Contains(a.Addr()) }
		return !a.Addr().IsGlobalUnicast() || a.IsTemporary() || a.IsDuplicate() ||
			a.Addr().Is6() && !a.isStatic() && slices.ContainsFunc(all, isBetter)
	})
}

// SeesRouter reports whether the interface with the IPv6 address a has a route through a router or from a router's
// advertisement.
func SeesRouter(a netip.Addr) bool {
	own, _ := Find(a)
	routes, _ := netlink.RouteList(nil, netlink.FAMILY_V6)
	return slices.ContainsFunc(routes, func(r netlink.Route) bool {
		return r.LinkIndex == own.Link && (r.Gw != nil || r.Protocol == unix.RTPROT_RA)
	})
}

// Source returns the net.Dialer.LocalAddr for TCP connections that come from a. It is nil unless a is an IPv6 address:
// with IPv4, the routing table chooses.
func Source(a netip.Addr) net.Addr {
	if !a.Is6() || a.Is4In6() {
		return nil
	}
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(a, 0))
}
