package bootnet

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// The kernel's duplicate address detection would delay a boot by one or two seconds for each address. So addresses are
// added without it, and findDuplicate waits only as long as a neighbour needs to answer.
const duplicateWait = 50 * time.Millisecond

// minMTU6 is the smallest MTU with which an interface keeps IPv6 (RFC 8200, 5).
const minMTU6 = 1280

var errNoIPv6 = errors.New("the boot network is IPv6, which this kernel lacks or has switched off: " +
	"remove the option disable or disable_ipv6 of the module ipv6 from the image and the kernel arguments")

// useLinkLocal returns a link-local address of an interface that can be used at once, and the interface's index.
func useLinkLocal(name string, mac fleet.MAC) (net.IP, int, error) {
	l, err := netlink.LinkByName(name)
	if err != nil {
		return nil, 0, err
	}
	// The address that the kernel chooses too (RFC 4291, appendix A). Behind a relay, controllers find the MAC in it.
	ip := net.IP{0xfe, 0x80, 8: mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]}
	address := &netlink.Addr{IPNet: &net.IPNet{IP: ip, Mask: net.CIDRMask(64, 128)}, Flags: unix.IFA_F_NODAD}
	if err = netlink.AddrAdd(l, address); errors.Is(err, unix.EEXIST) {
		all, _ := netlink.AddrList(l, netlink.FAMILY_V6) // without the list, the address is replaced
		isUsable := func(a netlink.Addr) bool { return a.IP.Equal(ip) && a.Flags&unix.IFA_F_TENTATIVE == 0 }
		if slices.ContainsFunc(all, isUsable) {
			return ip, l.Attrs().Index, nil
		}
		err = errors.Join(netlink.AddrDel(l, address), netlink.AddrAdd(l, address))
	}
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EACCES) {
		return nil, 0, errNoIPv6
	} else if err != nil {
		return nil, 0, fmt.Errorf("add the address %s: %w", ip, err)
	}
	return ip, l.Attrs().Index, nil
}

// complete adds what DHCPv6 lacks to a lease. Without a gateway, the kernel takes that of router advertisements.
func (p Port) complete(l Lease) Lease {
	if p.Subnet.Contains(l.Prefix.Addr()) {
		l.Prefix = netip.PrefixFrom(l.Prefix.Addr(), p.Subnet.Bits())
	} else {
		l.Routes = append(l.Routes, Route{To: p.Subnet})
	}
	if p.Gateway.IsValid() {
		l.Routes = append(l.Routes, Route{netip.PrefixFrom(netip.IPv6Unspecified(), 0), p.Gateway})
	}
	if p.MTU >= minMTU6 {
		l.MTU = p.MTU
	}
	return l
}

// stopAutoconfiguration keeps the kernel from making addresses out of the prefixes that routers advertise. It would
// prefer them as the source of packets, and file servers and firewalls know the node only by its own address.
func stopAutoconfiguration(device string) {
	// The node boots without this setting, because Samara's own connections name their source.
	_ = os.WriteFile(path.Join("/proc/sys/net/ipv6/conf", device, "autoconf"), []byte("0"), 0)
}

// keepAdvertisedRoute lets the kernel keep and renew a default route from router advertisements after forwarding is
// switched on, as Kubernetes and Docker do. By default it would delete that route (ip-sysctl.rst, accept_ra).
func keepAdvertisedRoute(device string) {
	// The node boots without this setting, because nothing forwards packets yet.
	_ = os.WriteFile(path.Join("/proc/sys/net/ipv6/conf", device, "accept_ra"), []byte("2"), 0)
}

// findDuplicate returns the MAC address of a neighbour that has an IPv6 address, or "". The interface must not have the
// address yet: the kernel then ignores the answer.
func findDuplicate(l netlink.Link, a netip.Addr) string {
	probe := &netlink.Neigh{LinkIndex: l.Attrs().Index, IP: a.AsSlice(), Flags: netlink.NTF_USE}
	if netlink.NeighSet(probe) != nil {
		return ""
	}
	defer func() { _ = netlink.NeighDel(probe) }() // the entry would expire
	time.Sleep(duplicateWait)
	neighbours, _ := netlink.NeighList(probe.LinkIndex, netlink.FAMILY_V6) // the node boots without this check
	for _, n := range neighbours {
		if n.IP.Equal(probe.IP) && n.State == netlink.NUD_REACHABLE {
			return n.HardwareAddr.String()
		}
	}
	return ""
}
