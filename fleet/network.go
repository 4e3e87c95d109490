package fleet

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// A Network is an IPv4 subnet that nodes boot on.
type Network struct {
	Name      string       `json:"name"`
	Subnet    netip.Prefix `json:"subnet" doc:"IPv4 subnet, /8 to /30"`
	Gateway   netip.Addr   `json:"gateway,omitzero" doc:"default gateway"`
	DNS       []netip.Addr `json:"dns,omitempty" doc:"name servers"`
	Domain    string       `json:"domain,omitempty" doc:"DNS domain"`
	DHCP      DHCPMode     `json:"dhcp" doc:"DHCP service: full, proxy or off"`
	Discovery Range        `json:"discovery,omitzero" doc:"addresses for machines that are being discovered"`

	MigrateFrom netip.Addr `json:"migrate_from,omitzero" doc:"another boot server, which boots all nodes but those with netboot"`
	Revision    Revision   `json:"revision,omitempty"`

	BMCPool Range `json:"bmc_pool,omitzero" since:"8" doc:"addresses for BMCs that no node has yet"`
}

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

// A Range is a run of IPv4 addresses, both ends included. The zero value is empty.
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
	case !found || err1 != nil || err2 != nil || !first.Is4() || !last.Is4():
		return Range{}, fmt.Errorf("%w range %q: want FIRST-LAST, two IPv4 addresses", ErrInvalid, s)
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

// Broadcast returns the highest address of the subnet.
func (n Network) Broadcast() netip.Addr {
	a := n.Subnet.Addr().As4()
	host := uint32(1)<<(32-n.Subnet.Bits()) - 1
	binary.BigEndian.PutUint32(a[:], binary.BigEndian.Uint32(a[:])|host)
	return netip.AddrFrom4(a)
}

// Routed reports whether machines on n may reach others: it has a gateway, or another DHCP server may tell them of one.
func (n Network) Routed() bool { return n.Gateway.IsValid() || n.DHCP != DHCPFull }

// CheckHost reports why a cannot be the address of a machine on n.
func (n Network) CheckHost(a netip.Addr) error {
	switch {
	case !a.Is4():
		return fmt.Errorf("%w address %s: want IPv4", ErrInvalid, a)
	case !n.Subnet.Contains(a):
		return fmt.Errorf("%w address %s: outside network %s (%s)", ErrInvalid, a, n.Name, n.Subnet)
	case a == n.Subnet.Addr():
		return fmt.Errorf("%w address %s: the network address of %s (%s)", ErrInvalid, a, n.Name, n.Subnet)
	case a == n.Broadcast():
		return fmt.Errorf("%w address %s: the broadcast address of %s (%s)", ErrInvalid, a, n.Name, n.Subnet)
	}
	return nil
}

// check validates what can be said of n alone.
func (n Network) check() error {
	if err := CheckName("network", n.Name); err != nil {
		return err
	}
	switch {
	case !n.Subnet.IsValid() || !n.Subnet.Addr().Is4():
		return inField("subnet", fmt.Errorf("%w subnet: want IPv4 in the form 10.1.0.0/16", ErrInvalid))
	case n.Subnet.Bits() < 8 || n.Subnet.Bits() > 30:
		return inField("subnet", fmt.Errorf("%w subnet %s: want a prefix length from 8 to 30", ErrInvalid, n.Subnet))
	case n.Subnet.Masked() != n.Subnet:
		return inField("subnet", fmt.Errorf("%w subnet %s: host bits are set; did you mean %s?", ErrInvalid, n.Subnet, n.Subnet.Masked()))
	case n.Subnet.Addr().IsMulticast() || n.Subnet.Addr().IsLoopback():
		return inField("subnet", fmt.Errorf("%w subnet %s: no machine can have such an address", ErrInvalid, n.Subnet))
	case !slices.Contains([]DHCPMode{DHCPFull, DHCPProxy, DHCPOff}, n.DHCP):
		return inField("dhcp", fmt.Errorf("%w DHCP mode %q: want full, proxy or off", ErrInvalid, n.DHCP))
	case len(n.DNS) > MaxDNS:
		return inField("dns", fmt.Errorf("%w DNS servers: %d, at most %d", ErrInvalid, len(n.DNS), MaxDNS))
	}
	if n.Gateway.IsValid() {
		if err := n.CheckHost(n.Gateway); err != nil {
			return inField("gateway", err)
		}
	}
	for _, a := range n.DNS {
		if !a.Is4() || a.IsUnspecified() || a.IsMulticast() {
			return inField("dns", fmt.Errorf("%w DNS server %s: want an IPv4 address", ErrInvalid, a))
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
	if a := n.MigrateFrom; a.IsValid() && (!a.Is4() || a.IsUnspecified() || a.IsMulticast()) {
		return inField("migrate_from", fmt.Errorf("%w address %s of the other boot server: want IPv4", ErrInvalid, a))
	}
	if err := n.checkBMCPool(); err != nil {
		return inField("bmc_pool", err)
	}
	return inField("domain", CheckDomain(n.Domain))
}

// same reports whether two networks say the same, whenever they were written.
func (n Network) same(other Network) bool {
	return n.Name == other.Name && n.Subnet == other.Subnet && n.Gateway == other.Gateway && slices.Equal(n.DNS, other.DNS) &&
		n.Domain == other.Domain && n.DHCP == other.DHCP && n.Discovery == other.Discovery &&
		n.MigrateFrom == other.MigrateFrom && n.BMCPool == other.BMCPool
}

// checkNetwork validates n against the rest of the state.
func (s State) checkNetwork(n Network) error {
	for other := range s.Networks() {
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
