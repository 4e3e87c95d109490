package rules

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func networkOf(name, subnet string, mode fleet.DHCPMode) fleet.Network {
	return fleet.Network{Name: name, Subnet: netip.MustParsePrefix(subnet), DHCP: mode}
}

func changeOf(t *testing.T, s fleet.State, edit fleet.Edit) Change {
	t.Helper()
	c, err := NewChange(s, fleet.Entry{Command: edit})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestRunningNodesThatChangeTheirFamilyNeedAReboot(t *testing.T) {
	node := func(name string, number byte) fleet.Node {
		ip, ip6 := netip.AddrFrom4([4]byte{10, 6, 0, number}), netip.AddrFrom16([16]byte{0xfd, 0x77, 15: number})
		n := fleet.Node{Name: name}
		n.Interfaces = []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 5: number}, IP: ip, IP6: ip6}}
		return n
	}
	s := stateWith(t, fleet.OverlayVersion, fleet.SetFormat{Format: fleet.Format},
		fleet.Put(networkOf("four", "10.6.0.0/24", fleet.DHCPOff)), fleet.Put(node("n1", 1), node("n2", 2)))
	for mode, want := range map[fleet.DHCPMode][]string{
		fleet.DHCPFull: {"nodes n[1-2] will boot over IPv6 from now on; reboot required: samara reboot n2 --drain"},
		fleet.DHCPOff:  nil,
	} {
		c := changeOf(t, s, fleet.Put(networkOf("six", "fd77::/64", mode)))
		if got := FamilyWarnings(c, func(node string) bool { return node == "n2" }); !slices.Equal(got, want) {
			t.Errorf("an IPv6 network with DHCP %s: got %q, want %q", mode, got, want)
		}
	}
}

func TestNetworkNeedsAControllerOfItsFamily(t *testing.T) {
	for name, c := range map[string]struct {
		noRouter bool
		further  string // the controller's address for the network
		warnings int
	}{
		"none":                          {false, "", 1},
		"behind a router":               {false, "fd78::1", 0},
		"on a link without a router":    {true, "fd77::1", 0},
		"off the link without a router": {true, "fd78::1", 1},
	} {
		six := networkOf("six", "fd77::/64", fleet.DHCPFull)
		six.NoRouter = c.noRouter
		head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.6.0.1"), Ports: fleet.DefaultPorts}
		s, err := fleet.Draft([]fleet.Controller{head}, fleet.Put(six))
		if err != nil {
			t.Fatal(err)
		}
		further := map[string]fleet.Addresses{}
		if a, err := netip.ParseAddr(c.further); err == nil {
			further["head"] = fleet.Addresses{"six": a}
		}
		n := fleet.Node{Name: "n1"}
		n.Interfaces = []fleet.Interface{{Name: "default", IP6: netip.MustParseAddr("fd77::11")}}
		got := NetworkWarnings(changeOf(t, s, fleet.Put(n)), func() map[string]fleet.Addresses { return further })
		if len(got) != c.warnings {
			t.Errorf("%s: got %q, want %d warnings", name, got, c.warnings)
		}
	}
}

func TestNoRouterWithoutDHCPIsMentionedOnce(t *testing.T) {
	six := networkOf("six", "fd77::/64", fleet.DHCPOff)
	six.NoRouter = true
	c := changeOf(t, stateWith(t, fleet.OverlayVersion, fleet.SetFormat{Format: fleet.Format}), fleet.Put(six))
	const want = "network six has no_router, but DHCP is off: "
	if got := NetworkWarnings(c, nil); len(got) != 1 || !strings.HasPrefix(got[0], want) {
		t.Errorf("got %q, want %s", got, want)
	}
	six.Domain = "example"
	if got := NetworkWarnings(changeOf(t, c.After, fleet.Put(six)), nil); got != nil {
		t.Errorf("at the next change: got %q", got)
	}
}
