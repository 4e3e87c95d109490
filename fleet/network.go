package fleet

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// ipv6Format is the first format with IPv6 networks and controllers.
const ipv6Format = 14

// A Network is a subnet that nodes boot on. All its addresses are of the subnet's family, IPv4 or IPv6.
type Network struct {
	Name      string       `json:"name"`
	Subnet    netip.Prefix `json:"subnet" doc:"IPv4 subnet, /8 to /30, or IPv6 subnet, /32 to /126"`
	Gateway   netip.Addr   `json:"gateway,omitzero" doc:"default gateway"`
	DNS       []netip.Addr `json:"dns,omitempty" doc:"name servers"`
	Domain    string       `json:"domain,omitempty" doc:"DNS domain"`
	DHCP      DHCPMode     `json:"dhcp" doc:"DHCP service: full, proxy or off"`
	Discovery Range        `json:"discovery,omitzero" doc:"addresses for machines that are being discovered"`

	MigrateFrom netip.Addr `json:"migrate_from,omitzero" doc:"another boot server, which boots all nodes but those with netboot"`
	Revision    Revision   `json:"revision,omitempty"`

	BMCPool Range `json:"bmc_pool,omitzero" since:"8" doc:"addresses for BMCs that no node has yet"`

	NoRouter bool `json:"no_router,omitempty" since:"14" doc:"IPv6: the link has no router, so controllers advertise the subnet"` //nolint:lll // a tag cannot be folded
}

// IsIPv6 reports whether n is an IPv6 network.
func (n Network) IsIPv6() bool { return n.Subnet.Addr().Is6() }

// fieldFormat implements formattedFields. It ignores invalid networks, so that a mistake does not raise the format.
func (n Network) fieldFormat() formatUse {
	if n.IsIPv6() && n.check() == nil {
		return formatUse{ipv6Format, "subnet"}
	}
	return formatUse{}
}

// AddressOf returns the address of an interface that has the family of n. It may be unset, or outside n.
func (n Network) AddressOf(i Interface) netip.Addr {
	if n.IsIPv6() {
		return i.IP6
	}
	return i.IP
}

// AddressFlag returns the flag of samara node set that takes an address of the same family as a.
func AddressFlag(a netip.Addr) string {
	if a.Is6() {
		return "--ip6"
	}
	return "--ip"
}

// Has reports whether an interface has an address in n.
func (n Network) Has(i Interface) bool { return n.Subnet.Contains(n.AddressOf(i)) }

// A DHCPMode says what Samara answers on a network.
type DHCPMode string

// The modes: full answers addresses and boot options; proxy adds boot options to another server's answers
// (PXE 2.1, 2.2.3); off stays silent.
const (
	DHCPFull  DHCPMode = "full"
	DHCPProxy DHCPMode = "proxy"
	DHCPOff   DHCPMode = "off"
)

// MaxDNS is the number of name servers that resolv.conf(5) honours.
const MaxDNS = 3

// A Range is a run of addresses of one family, both ends included. The zero value is empty.
type Range struct {
	First, Last netip.Addr
}

// ParseRange reads "FIRST-LAST". The empty string is the zero Range.
func ParseRange(s string) (Range, error) {
	if s == "" {
		return Range{}, nil
	}
	a, b, found := strings.Cut(s, "-")
	first, err1 := netip.ParseAddr(a)
	last, err2 := netip.ParseAddr(b)
	switch {
	case !found || err1 != nil || err2 != nil || first.Is4() != last.Is4() || first.Zone()+last.Zone() != "":
		return Range{}, fmt.Errorf("%w range %q: want FIRST-LAST, two IPv4 addresses or two IPv6 addresses", ErrInvalid, s)
	case last.Less(first):
		return Range{}, fmt.Errorf("%w range %q: the last address is below the first", ErrInvalid, s)
	}
	return Range{first, last}, nil
}

// IsZero reports whether r is empty.
func (r Range) IsZero() bool { return r == Range{} }

// Contains reports whether a lies in r.
func (r Range) Contains(a netip.Addr) bool {
	return !r.IsZero() && !a.Less(r.First) && !r.Last.Less(a)
}

// String returns the form that ParseRange reads.
func (r Range) String() string {
	if r.IsZero() {
		return ""
	}
	return r.First.String() + "-" + r.Last.String()
}

// MarshalText writes the form of String.
func (r Range) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText reads what ParseRange reads.
func (r *Range) UnmarshalText(b []byte) error {
	got, err := ParseRange(string(b))
	*r = got
	return err
}

// Broadcast returns the highest address of the subnet. IPv6 has no broadcast, so there a machine may have it.
func (n Network) Broadcast() netip.Addr {
	a := n.Subnet.Addr().AsSlice()
	for bit := n.Subnet.Bits(); bit < 8*len(a); bit++ {
		a[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(a)
	return last
}

// Routed reports whether machines on n may reach others: it has a gateway, or another DHCP server or the
// advertisements of an IPv6 router may tell them of one.
func (n Network) Routed() bool {
	if n.IsIPv6() {
		return !n.NoRouter
	}
	return n.Gateway.IsValid() || n.DHCP != DHCPFull
}

// FamilyName returns "IPv6" for an IPv6 address, and "IPv4" for any other.
func FamilyName(a netip.Addr) string {
	if a.Is6() {
		return "IPv6"
	}
	return "IPv4"
}

// family names the address family of n.
func (n Network) family() string { return FamilyName(n.Subnet.Addr()) }

// canReach reports whether a is the address of one machine, and of the family of n.
func (n Network) canReach(a netip.Addr) bool {
	if n.IsIPv6() {
		return isGlobal6(a)
	}
	return a.Is4() && !a.IsUnspecified() && !a.IsMulticast()
}

// isGlobal6 reports whether a is an IPv6 address that means the same machine on every link.
func isGlobal6(a netip.Addr) bool { return isHost6(a) && !a.IsLinkLocalUnicast() }

// CheckHost reports why a cannot be the address of a machine on n.
func (n Network) CheckHost(a netip.Addr) error {
	switch {
	case a.BitLen() != n.Subnet.Addr().BitLen():
		return fmt.Errorf("%w address %s: want %s", ErrInvalid, a, n.family())
	case !n.Subnet.Contains(a):
		return fmt.Errorf("%w address %s: outside network %s (%s)", ErrInvalid, a, n.Name, n.Subnet)
	case a == n.Subnet.Addr():
		return fmt.Errorf("%w address %s: the network address of %s (%s)", ErrInvalid, a, n.Name, n.Subnet)
	case a.Is4() && a == n.Broadcast():
		return fmt.Errorf("%w address %s: the broadcast address of %s (%s)", ErrInvalid, a, n.Name, n.Subnet)
	}
	return nil
}

// check validates what can be said of n alone.
func (n Network) check() error {
	if err := CheckName("network", n.Name); err != nil {
		return err
	}
	if err := n.checkSubnet(); err != nil {
		return inField("subnet", err)
	}
	switch {
	case !slices.Contains([]DHCPMode{DHCPFull, DHCPProxy, DHCPOff}, n.DHCP):
		return inField("dhcp", fmt.Errorf("%w DHCP mode %q: want full, proxy or off", ErrInvalid, n.DHCP))
	case len(n.DNS) > MaxDNS:
		return inField("dns", fmt.Errorf("%w DNS servers: %d, at most %d", ErrInvalid, len(n.DNS), MaxDNS))
	}
	if err := n.checkRouter(); err != nil {
		return err
	}
	for _, a := range n.DNS {
		if n.IsIPv6() && a.Is6() && a.IsLinkLocalUnicast() {
			return inField("dns", fmt.Errorf("%w DNS server %s: want an address that is not link-local", ErrInvalid, a))
		}
		if !n.canReach(a) {
			return inField("dns", fmt.Errorf("%w DNS server %s: want an %s address", ErrInvalid, a, n.family()))
		}
	}
	if !n.Discovery.IsZero() {
		for _, a := range []netip.Addr{n.Discovery.First, n.Discovery.Last} {
			if err := n.CheckHost(a); err != nil {
				return inField("discovery", err)
			}
		}
		if n.Gateway.IsValid() && n.Discovery.Contains(n.Gateway) {
			return inField("discovery", fmt.Errorf("%w pool %s: contains the gateway %s", ErrInvalid, n.Discovery, n.Gateway))
		}
	}
	if a := n.MigrateFrom; a.IsValid() && !n.canReach(a) {
		return inField("migrate_from", fmt.Errorf("%w address %s of the other boot server: want %s",
			ErrInvalid, a, n.family()))
	}
	if err := n.checkBMCPool(); err != nil {
		return inField("bmc_pool", err)
	}
	return inField("domain", CheckDomain(n.Domain))
}

func (n Network) checkSubnet() error {
	first, shortest, longest := n.Subnet.Addr(), 8, 30
	if n.IsIPv6() {
		shortest, longest = 32, 126
	}
	switch {
	case !n.Subnet.IsValid():
		return fmt.Errorf("%w subnet: want the form 10.1.0.0/16 or fd00:1::/64", ErrInvalid)
	case n.Subnet.Bits() < shortest || n.Subnet.Bits() > longest:
		return fmt.Errorf("%w subnet %s: want a prefix length from %d to %d", ErrInvalid, n.Subnet, shortest, longest)
	case n.Subnet.Masked() != n.Subnet:
		return fmt.Errorf("%w subnet %s: host bits are set; did you mean %s?", ErrInvalid, n.Subnet, n.Subnet.Masked())
	case first.Is6() && first.IsLinkLocalUnicast():
		return fmt.Errorf("%w subnet %s: every link has these addresses; want a global prefix, "+
			"or a private one such as fd00:1::/64", ErrInvalid, n.Subnet)
	case first.IsMulticast() || first.IsLoopback() || first.Is6() && !isHost6(first):
		return fmt.Errorf("%w subnet %s: no machine can have such an address", ErrInvalid, n.Subnet)
	}
	return nil
}

// checkRouter validates Gateway and NoRouter. An IPv6 router is often known by its link-local address.
func (n Network) checkRouter() error {
	switch {
	case n.NoRouter && !n.IsIPv6():
		return inField("no_router", fmt.Errorf("%w value for the IPv4 subnet %s: only IPv6 has router advertisements",
			ErrInvalid, n.Subnet))
	case n.NoRouter && n.Gateway.Is6():
		return inField("no_router", fmt.Errorf("%w value beside the gateway %s: that router must advertise the subnet; "+
			"remove the gateway, or add --no-router=false", ErrInvalid, n.Gateway))
	case !n.Gateway.IsValid(), n.IsIPv6() && isHost6(n.Gateway) && n.Gateway.IsLinkLocalUnicast():
		return nil
	}
	return inField("gateway", n.CheckHost(n.Gateway))
}

// same reports whether two networks say the same, whenever they were written.
func (n Network) same(other Network) bool {
	return n.Name == other.Name && n.Subnet == other.Subnet && n.Gateway == other.Gateway && slices.Equal(n.DNS, other.DNS) &&
		n.Domain == other.Domain && n.DHCP == other.DHCP && n.Discovery == other.Discovery &&
		n.MigrateFrom == other.MigrateFrom && n.BMCPool == other.BMCPool && n.NoRouter == other.NoRouter
}

// checkNetwork validates n against the rest of the state. overlapping is the result of overlappingSubnets.
func (s State) checkNetwork(n Network, overlapping map[netip.Prefix]bool) error {
	for other := range s.Networks() {
		if !overlapping[n.Subnet] {
			break
		}
		if other.Name != n.Name && other.Subnet.Overlaps(n.Subnet) {
			return inField("subnet", fmt.Errorf("%w subnet %s: overlaps network %s (%s)", ErrInvalid, n.Subnet, other.Name, other.Subnet))
		}
	}
	if s.cluster != nil {
		for _, ctl := range s.cluster.Controllers {
			if err := n.checkOutsideBMCPool(ctl.Address); err != nil {
				return inField("bmc_pool", fmt.Errorf("controller %s: %w", ctl.ID, err))
			}
			if n.Discovery.Contains(ctl.Address) {
				return inField("discovery", fmt.Errorf("%w pool %s: contains controller %s (%s)", ErrInvalid, n.Discovery, ctl.ID, ctl.Address))
			}
		}
	}
	return nil
}

// overlappingSubnets returns the subnets that overlap that of another network, without comparing all pairs.
func (s State) overlappingSubnets() map[netip.Prefix]bool {
	found, outer := map[netip.Prefix]bool{}, netip.Prefix{}
	for _, n := range slices.SortedFunc(s.Networks(), func(a, b Network) int { return a.Subnet.Compare(b.Subnet) }) {
		if outer.Overlaps(n.Subnet) { // a subnet comes before those that it contains
			found[outer], found[n.Subnet] = true, true
		} else {
			outer = n.Subnet
		}
	}
	return found
}

func (s State) storeNetwork(n Network, rev Revision) State {
	n.DNS = slices.Clone(n.DNS)
	n.Revision = rev
	s = s.recordBefore(Ref{ObjectNetwork, n.Name})
	s.networks = s.networks.put([]byte(n.Name), &n)
	return s
}

func (s State) deleteNetwork(name string) State {
	s = s.recordBefore(Ref{ObjectNetwork, name})
	s.networks = s.networks.drop([]byte(name))
	return s
}
