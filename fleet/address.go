package fleet

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/bits"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// AddressOf returns the address that an interface has when its node boots from it, and by which controllers and other
// nodes know it. That is IP6 if it is in a network, and IP is unset or only the IPv6 network has DHCP. Otherwise it is
// IP, which may be unset.
func (s State) AddressOf(i Interface) netip.Addr { return s.addressOf(&i) }

func (s *State) addressOf(i *Interface) netip.Addr {
	on6 := s.networkOf(i.IP6)
	if on6 == nil {
		return i.IP
	}
	if on4 := s.networkOf(i.IP); on4 != nil && (on4.DHCP != DHCPOff || on6.DHCP == DHCPOff) {
		return i.IP
	}
	return i.IP6
}

// NetworkOfInterface returns the network of the address that AddressOf returns.
func (s State) NetworkOfInterface(i Interface) (Network, bool) { return s.NetworkOf(s.addressOf(&i)) }

// Prefix6Of returns the IPv6 address of an interface with the length of its prefix: its own setting, that of its
// network, or 64. It is not valid if the interface has no IPv6 address.
func (s State) Prefix6Of(i Interface) netip.Prefix {
	network, _ := s.NetworkOf(i.IP6)
	return netip.PrefixFrom(i.IP6, cmp.Or(i.Prefix6, max(network.Subnet.Bits(), 0), 64))
}

// HasAddress reports whether a is the IPv4 or the IPv6 address of i.
func (i Interface) HasAddress(a netip.Addr) bool { return a.IsValid() && (a == i.IP || a == i.IP6) }

// checkNodeAddresses returns why n cannot have its addresses beside those of other nodes and of controllers, and in the
// networks. The former addresses of n must have been removed from the indexes.
func (e *editor) checkNodeAddresses(n Node) error {
	for at, i := range n.Interfaces {
		in := func(field string, err error) error { return inField("interfaces."+pathKey(i.Name)+"."+field, err) }
		if holder, taken := e.macs.get(i.MAC[:]); taken && i.MAC != (MAC{}) {
			return in("mac", fmt.Errorf("MAC %s %w: node %s has it", i.MAC, ErrExists, holder))
		}
		if i.IP.IsValid() {
			if !i.IP.Is4() {
				return in("ip", fmt.Errorf("%w address %s: want IPv4; an IPv6 address is the setting ip6 (--ip6)",
					ErrInvalid, i.IP))
			}
			if err := e.checkFree(i.IP); err != nil {
				return in("ip", err)
			}
			network, ok := e.NetworkOf(i.IP)
			if !ok {
				return in("ip", fmt.Errorf("%w address %s: in no network; samara network list shows them; "+
					"to add one that nodes do not boot on: samara network add NAME --subnet SUBNET --dhcp off",
					ErrInvalid, i.IP))
			}
			if err := e.checkInterfaceAddress(network, i.IP); err != nil {
				return in("ip", err)
			}
		}
		if i.IP6.IsValid() {
			if err := cmp.Or(e.checkFree(i.IP6), e.checkIPv6Address(i.IP6)); err != nil {
				return in("ip6", err)
			}
		}
		for _, other := range n.Interfaces[:at] {
			switch {
			case i.MAC != (MAC{}) && i.MAC == other.MAC:
				return in("mac", fmt.Errorf("%w MAC address %s: interface %s has it", ErrInvalid, i.MAC, other.Name))
			case i.IP.IsValid() && i.IP == other.IP:
				return in("ip", fmt.Errorf("%w address %s: interface %s has it", ErrInvalid, i.IP, other.Name))
			case i.IP6.IsValid() && i.IP6 == other.IP6:
				return in("ip6", fmt.Errorf("%w address %s: interface %s has it", ErrInvalid, i.IP6, other.Name))
			}
		}
	}
	a := n.BMC.Address
	if !a.IsValid() {
		return nil
	}
	for _, i := range n.Interfaces {
		if i.IP == a || i.IP6 == a {
			return inField("bmc.address", fmt.Errorf("%w address %s: interface %s has it", ErrInvalid, a, i.Name))
		}
	}
	err := e.checkFree(a)
	if network, ok := e.NetworkOf(a); ok && err == nil {
		err = e.checkHostAddress(network, a)
	}
	return inField("bmc.address", err)
}

// checkFree returns which node has an address, or whose BMC.
func (s State) checkFree(a netip.Addr) error {
	if holder, taken := s.ips.get(a.AsSlice()); taken {
		return fmt.Errorf("address %s %w: node %s has it", a, ErrExists, holder)
	}
	if holder, taken := s.bmcs.get(bmcKey(a)); taken {
		return fmt.Errorf("address %s %w: the BMC of node %s has it", a, ErrExists, holder)
	}
	return nil
}

// checkIPv6Address is checkInterfaceAddress for an address that need not be in a network.
func (e *editor) checkIPv6Address(a netip.Addr) error {
	if network, ok := e.NetworkOf(a); ok {
		return e.checkInterfaceAddress(network, a)
	}
	return nil
}

// checkSubnets returns which of the addresses that n has do not fit the networks.
func (e *editor) checkSubnets(n Node) error {
	for _, i := range n.Interfaces {
		if err := e.checkIPv6Address(i.IP6); err != nil {
			return inField("interfaces."+pathKey(i.Name)+".ip6", err)
		}
		if !i.IP.IsValid() {
			continue
		}
		network, ok := e.NetworkOf(i.IP)
		err := e.checkInterfaceAddress(network, i.IP)
		if !ok {
			err = fmt.Errorf("%w address %s: it would be in no network", ErrInvalid, i.IP)
		}
		if err != nil {
			return inField("interfaces."+pathKey(i.Name)+".ip", err)
		}
	}
	if network, ok := e.NetworkOf(n.BMC.Address); ok {
		return inField("bmc.address", e.checkHostAddress(network, n.BMC.Address))
	}
	return nil
}

// indexAddresses records the addresses of n.
func (s State) indexAddresses(n Node) State {
	for _, i := range n.Interfaces {
		if i.MAC != (MAC{}) {
			s.macs = s.macs.put(i.MAC[:], n.Name)
		}
		if i.IP.IsValid() {
			s.ips = s.ips.put(i.IP.AsSlice(), n.Name)
		}
		if i.IP6.IsValid() {
			s.ips = s.ips.put(i.IP6.AsSlice(), n.Name)
		}
	}
	if n.BMC.Address.IsValid() {
		s.bmcs = s.bmcs.put(bmcKey(n.BMC.Address), n.Name)
	}
	return s
}

// checkHostAddress reports why a node on network n cannot have the address a.
func (s State) checkHostAddress(n Network, a netip.Addr) error {
	if err := n.CheckHost(a); err != nil {
		return err
	}
	if a == n.Gateway {
		return fmt.Errorf("%w address %s: the gateway of network %s", ErrInvalid, a, n.Name)
	}
	if n.Discovery.Contains(a) {
		return fmt.Errorf("%w address %s: inside the discovery pool %s of network %s", ErrInvalid, a, n.Discovery, n.Name)
	}
	if s.cluster != nil {
		for _, ctl := range s.cluster.Controllers {
			if ctl.Address == a {
				return fmt.Errorf("%w address %s: controller %s has it", ErrInvalid, a, ctl.ID)
			}
		}
	}
	return nil
}

// unindexAddresses frees the addresses of n.
func (s State) unindexAddresses(n Node) State {
	for _, i := range n.Interfaces {
		if i.MAC != (MAC{}) {
			s.macs = s.macs.drop(i.MAC[:])
		}
		if i.IP.IsValid() {
			s.ips = s.ips.drop(i.IP.AsSlice())
		}
		if i.IP6.IsValid() {
			s.ips = s.ips.drop(i.IP6.AsSlice())
		}
	}
	if n.BMC.Address.IsValid() {
		s.bmcs = s.bmcs.drop(bmcKey(n.BMC.Address))
	}
	return s
}

func bmcKey(a netip.Addr) []byte {
	key := a.As16()
	return key[:]
}

// sameAddresses reports whether the indexes hold the same of two nodes.
func sameAddresses(a, b Node) bool {
	return a.BMC.Address == b.BMC.Address && slices.EqualFunc(a.Interfaces, b.Interfaces, func(i, j Interface) bool {
		return i.MAC == j.MAC && i.IP == j.IP && i.IP6 == j.IP6
	})
}

// ConsecutiveAddresses returns n addresses from first on, for machines of one network. It leaves out the network's own address, its
// broadcast address and those in without, such as routers. If within is not known (the zero Prefix) it leaves out all
// IPv4 addresses that end in 0 or 255, which are the network's own or its broadcast address if it is one of the usual
// size. The error wraps ErrInvalid: first is no address of a machine, or there are not n.
func ConsecutiveAddresses(first netip.Addr, n int, within netip.Prefix, without ...netip.Addr) ([]netip.Addr, error) {
	out := []netip.Addr{first}
	switch {
	case within.IsValid() && !within.Contains(first):
		return nil, fmt.Errorf("%w address %s: outside %s", ErrInvalid, first, within)
	case within.IsValid() && isEdge(first, within):
		return nil, fmt.Errorf("%w address %s: no machine of %s can have it", ErrInvalid, first, within)
	}
	for a := first.Next(); len(out) < n; a = a.Next() {
		switch {
		case !a.IsValid():
			return nil, fmt.Errorf("%w address %s: there are not %d addresses from there on", ErrInvalid, first, n)
		case within.IsValid() && !within.Contains(a):
			return nil, fmt.Errorf("%w address %s: %d addresses from there on leave %s", ErrInvalid, first, n, within.Masked())
		case isEdge(a, within), slices.Contains(without, a):
		default:
			out = append(out, a)
		}
	}
	return out, nil
}

// isEdge reports whether a is the address of the network, or its broadcast address.
func isEdge(a netip.Addr, within netip.Prefix) bool {
	if !a.Is4() {
		return false
	}
	b := a.As4()
	if !within.IsValid() {
		return b[3] == 0 || b[3] == 255
	}
	if within.Bits() > 30 {
		return false // RFC 3021
	}
	next := a.Next()
	return a == within.Masked().Addr() || !next.IsValid() || !within.Contains(next)
}

// ParseAddress reads an IP address for the field with that path. The error shows what to write in its place.
func ParseAddress(path, s string) (netip.Addr, error) {
	a, err := netip.ParseAddr(s)
	if err == nil && a.Zone() == "" {
		return a, nil
	}
	prefix, notPrefix := netip.ParsePrefix(s)
	endpoint, notEndpoint := netip.ParseAddrPort(s)
	want := "one such as 10.1.0.11"
	switch isIPv6 := strings.HasSuffix(path, "6"); {
	case notPrefix == nil && prefix.Addr().Is6() && strings.HasSuffix(path, "ip6"):
		want = fmt.Sprintf("%s alone; if no network has it, set %d as the interface's prefix6", prefix.Addr(), prefix.Bits())
	case isIPv6 && strings.Count(s, ":") < 2:
		want = "one such as fd00::11"
	case notPrefix == nil:
		want = fmt.Sprintf("%s alone, without the length of a prefix", prefix.Addr())
	case notEndpoint == nil:
		want = fmt.Sprintf("%s alone, without a port", endpoint.Addr())
	case err == nil:
		want = fmt.Sprintf("%s alone, without a zone", a.WithZone(""))
	case isIPv6, !strings.HasPrefix(path, "interfaces.") && strings.Count(s, ":") > 1:
		want = "one such as fd00::11"
	case slices.ContainsFunc(strings.Split(s, "."), func(n string) bool { return len(n) > 1 && n[0] == '0' }):
		want += ", without leading zeros"
	}
	return netip.Addr{}, fmt.Errorf("%w address %.60q: want %s", ErrInvalid, s, want)
}

// A MAC is an Ethernet hardware address. The zero value means "none".
type MAC [6]byte

// ParseMAC reads six pairs of hexadecimal digits separated throughout by ":" or "-", or by nothing, or three groups of four
// with dots between, as switches print them. It refuses the zero address and group addresses (IEEE 802-2014, 8.2.2), which no
// interface can have as its own.
func ParseMAC(s string) (MAC, error) {
	const useTag = "give the address of an InfiniBand port as the interface's tag hwaddr: --interface-tag hwaddr=%s"
	digits := make([]byte, 0, 12)
	switch octets := strings.Count(s, ":") + 1; {
	case (octets == 8 || octets == 20) && len(s) == 3*octets-1:
		return MAC{}, fmt.Errorf("%w MAC address %q: it has %d octets, not 6; "+useTag, ErrInvalid, s, octets, s)
	case len(s) == 12:
		digits = append(digits, s...)
	case len(s) == 14 && s[4] == '.' && s[9] == '.':
		digits = append(digits, s[:4]+s[5:9]+s[10:]...)
	case len(s) == 17 && (s[2] == ':' || s[2] == '-'):
		for i := 0; i < len(s); i += 3 {
			if i > 0 && s[i-1] != s[2] {
				return MAC{}, fmt.Errorf("%w MAC address %q: want the form 52:54:00:12:34:56", ErrInvalid, s)
			}
			digits = append(digits, s[i], s[i+1])
		}
	}
	var m MAC
	if n, err := hex.Decode(m[:], digits); err != nil || n != len(m) {
		return MAC{}, fmt.Errorf("%w MAC address %q: want the form 52:54:00:12:34:56", ErrInvalid, s)
	}
	if m == (MAC{}) {
		return MAC{}, fmt.Errorf("%w MAC address %q: all zero", ErrInvalid, s)
	}
	if m[0]&1 != 0 {
		return MAC{}, fmt.Errorf("%w MAC address %q: a group address cannot belong to one Ethernet port; "+useTag,
			ErrInvalid, s, m)
	}
	return m, nil
}

// anyOctetsFormat is the first format in which the tag hwaddr may have any last six octets of an InfiniBand address.
// Earlier releases store those that would be a group address in Ethernet, but then cannot make the node's files.
const anyOctetsFormat = 11

// fieldFormat implements formattedFields.
func (i Interface) fieldFormat() formatUse {
	digits := strings.Join(strings.FieldsFunc(i.Tags["hwaddr"], unicode.IsPunct), "")
	if octets, err := hex.DecodeString(digits); err == nil && len(octets) == len(MAC{}) && octets[0]&1 != 0 {
		return formatUse{anyOctetsFormat, "tags.hwaddr"}
	}
	return formatUse{}
}

// String returns the address in lower case with colons, or "" for the zero value.
func (m MAC) String() string {
	if m == (MAC{}) {
		return ""
	}
	text := []byte("xx:xx:xx:xx:xx:xx")
	for i := range m {
		hex.Encode(text[3*i:], m[i:i+1])
	}
	return string(text)
}

// MarshalText writes the form of String.
func (m MAC) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// UnmarshalText reads what ParseMAC reads, and "" as the zero value.
func (m *MAC) UnmarshalText(b []byte) error {
	if len(b) == 0 {
		*m = MAC{}
		return nil
	}
	got, err := ParseMAC(string(b))
	*m = got
	return err
}

// A Netmask is the mask of an IPv4 network, as the length of its prefix. 0 is not set.
type Netmask int

// ParseNetmask reads the form of String, or the length of the prefix. The empty string is 0.
func ParseNetmask(s string) (Netmask, error) {
	if s == "" {
		return 0, nil
	}
	if a, err := netip.ParseAddr(s); err == nil && a.Is4() {
		b := a.As4()
		mask := binary.BigEndian.Uint32(b[:])
		if n := bits.LeadingZeros32(^mask); n > 0 && mask == ^uint32(0)<<(32-n) {
			return Netmask(n), nil
		}
	} else if n, err := strconv.Atoi(s); err == nil && n >= 1 && n <= 32 && strconv.Itoa(n) == s {
		return Netmask(n), nil
	}
	return 0, fmt.Errorf("%w netmask %.40q: want the form 255.255.255.0, or the length of a prefix from 1 to 32", ErrInvalid, s)
}

// String returns four numbers with dots between, or "" for 0.
func (n Netmask) String() string {
	if n < 1 || n > 32 {
		return ""
	}
	m := ^uint32(0) << (32 - n)
	return netip.AddrFrom4([4]byte{byte(m >> 24), byte(m >> 16), byte(m >> 8), byte(m)}).String()
}
