package fleet

import (
	"net/netip"
	"strings"
	"testing"
)

// withIPv6 returns the state of start with the IPv6 network six, and node s1 in it.
func withIPv6(t *testing.T) State {
	t.Helper()
	s := start(t)
	s1 := node("s1", Interface{Name: "default", MAC: mac(61), IP6: ip("fd00:1::11")})
	s1.UUID = "00112233-4455-6677-8899-aabbccddeeff"
	for _, c := range []Command{SetFormat{Format}, Put(network6(func(*Network) {})), Put(s1)} {
		var err error
		if s, err = s.Apply(Entry{Command: c}, s.Revision()+1); err != nil {
			t.Fatalf("%s: %v", c.Kind(), err)
		}
	}
	return s
}

func network6(edit func(*Network)) Network {
	n := Network{Name: "six", Subnet: subnet("fd00:1::/80"), DHCP: DHCPFull, Gateway: ip("fd00:1::1")}
	edit(&n)
	return n
}

func TestRefusalsOfIPv6(t *testing.T) {
	network := func(edit func(*Network)) Command { return Put(network6(edit)) }
	at := func(text string) Command {
		return Put(Network{Name: "other", Subnet: subnet(text), DHCP: DHCPFull})
	}
	with := func(i Interface) Command { i.Name = "default"; return Put(node("s2", i)) }
	uuid := func(text string) Command { return Put(Node{Name: "s2", UUID: text}) }
	controllers := func(addresses ...string) (c ReplaceControllers) {
		for i, a := range addresses {
			c.Controllers = append(c.Controllers, Controller{ID: "c" + string(rune('1'+i)), Address: ip(a), Ports: DefaultPorts})
		}
		return c
	}
	for name, c := range map[string]struct {
		command Command
		want    string // "" if it is accepted
	}{
		"a link-local gateway": {network(func(n *Network) { n.Gateway = ip("fe80::1") }), ""},
		"a gateway elsewhere":  {network(func(n *Network) { n.Gateway = ip("fd00:2::1") }), "outside network six"},
		"a gateway of IPv4":    {network(func(n *Network) { n.Gateway = ip("10.1.0.254") }), "want IPv6"},
		"a node as gateway":    {network(func(n *Network) { n.Gateway = ip("fd00:1::11") }), "the gateway of network six"},
		"a server of IPv4":     {network(func(n *Network) { n.DNS = []netip.Addr{ip("10.1.0.53")} }), "want an IPv6 address"},
		"a router and none":    {network(func(n *Network) { n.NoRouter = true }), "beside the gateway"},
		"a pool over a node": {network(func(n *Network) { n.BMCPool = Range{ip("fd00:1::10"), ip("fd00:1::20")} }),
			"inside the BMC pool"},
		"no router for IPv4": {Put(Network{Name: "four", Subnet: subnet("10.9.0.0/24"), DHCP: DHCPFull, NoRouter: true}),
			"only IPv6"},
		"a link-local subnet": {at("fe80::/64"), "every link has these addresses"},
		"a group":             {at("ff02::/64"), "no machine can have"},
		"IPv4 in IPv6":        {at("::ffff:10.9.0.0/120"), "no machine can have"},
		"one address":         {at("fd00:2::1/128"), "from 32 to 126"},
		"an overlap":          {at("fd00:1::/64"), "overlaps network six"},
		"a network in use":    {Delete(ObjectNetwork, "six"), "s1"},

		"the last address":       {with(Interface{IP6: ip("fd00:1::ffff:ffff:ffff")}), ""},
		"the first address":      {with(Interface{IP6: ip("fd00:1::")}), "the network address"},
		"an address elsewhere":   {with(Interface{IP6: ip("2001:db8::1")}), ""},
		"IPv6 in the wrong flag": {with(Interface{IP: ip("fd00:1::12")}), "--ip6"},
		"another prefix":         {with(Interface{IP6: ip("fd00:1::12"), Prefix6: 64}), "has 80"},
		"a gateway beyond it":    {with(Interface{IP6: ip("fd00:1::12"), Gateway6: ip("fd00:1:0:0:1::1")}), "fd00:1::/80"},

		"a UUID twice":       {uuid("00112233-4455-6677-8899-AABBCCDDEEFF"), "node s1 has it"},
		"in the other order": {uuid("33221100-5544-7766-8899-aabbccddeeff"), "node s1 has it"},
		"no UUID":            {uuid("00112233445566778899aabbccddeeff"), "want the form"},
		"the UUID of none":   {uuid("ffffffff-ffff-ffff-ffff-ffffffffffff"), "if the machine has none"},

		"controllers of IPv6":     {controllers("fd00:1::2", "fd00:1::3"), ""},
		"controllers of both":     {controllers("fd00:1::2", "10.1.0.1"), "addresses of one family"},
		"a link-local controller": {controllers("fe80::2"), "global IPv6 address"},
	} {
		s := withIPv6(t)
		_, err := s.Apply(Entry{Command: c.command}, s.Revision()+1)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestAddressOfAnInterface(t *testing.T) {
	s := withIPv6(t)
	s, err := s.Apply(Entry{Command: Put(
		Network{Name: "off4", Subnet: subnet("10.9.0.0/24"), DHCP: DHCPOff},
		Network{Name: "off6", Subnet: subnet("fd00:9::/64"), DHCP: DHCPOff},
	)}, s.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		i    Interface
		want netip.Addr
	}{
		"IPv6 alone":         {Interface{IP6: ip("fd00:1::12")}, ip("fd00:1::12")},
		"IPv6 in no network": {Interface{IP6: ip("2001:db8::1")}, netip.Addr{}},
		"both":               {Interface{IP: ip("10.1.0.12"), IP6: ip("fd00:1::12")}, ip("10.1.0.12")},
		"only IPv6 has DHCP": {Interface{IP: ip("10.9.0.12"), IP6: ip("fd00:1::12")}, ip("fd00:1::12")},
		"neither has DHCP":   {Interface{IP: ip("10.9.0.12"), IP6: ip("fd00:9::12")}, ip("10.9.0.12")},
	} {
		if got := s.AddressOf(c.i); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestControllersAreNotReachedFromTheOtherFamily(t *testing.T) {
	four, six := Controller{Address: ip("10.1.0.1")}, network6(func(*Network) {})
	if _, ok := (Addresses{}).Reach(four, six); ok {
		t.Error("an IPv6 router leads to an IPv4 address")
	}
	if c, ok := (Addresses{"six": ip("fd00:1::2")}).Reach(four, six); !ok || c.Address != ip("fd00:1::2") {
		t.Errorf("with a further address: got %s, %t", c.Address, ok)
	}
}

func TestIPv6NeedsItsFormat(t *testing.T) {
	bad := network6(func(n *Network) { n.Gateway = ip("10.1.0.254") })
	for want, c := range map[int]Command{ipv6Format: Put(network6(func(*Network) {})), 1: Put(bad)} {
		if got, feature := (Entry{Command: c}).Format(); got != want {
			t.Errorf("got format %d for %s, want %d", got, feature, want)
		}
	}
}
