package bootline

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
)

func TestPstoreIsSwitchedOnForEnterpriseLinux(t *testing.T) {
	heads := []fleet.Controller{{Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}}
	for release, want := range map[string]bool{
		"4.18.0-553.el8_10.x86_64":          true,
		"5.14.0-570.12.1.el9_6.aarch64+64k": true,
		"6.12.0-55.9.1.el10_0.x86_64":       true,
		"6.1.0-21-amd64":                    false,
		"6.12.0-160000.5-default":           false,
	} {
		b := Boot{FileServers: heads, AgentControllers: heads, Pin: strings.Repeat("a", 64)}
		b.Plan.Version.KernelRelease = release
		line, err := b.CommandLine()
		// The node's own arguments follow BOOTIF. They take precedence, and a soft reboot compares only them.
		ours, _, _ := strings.Cut(line, "BOOTIF=")
		if got := strings.Contains(ours, " efi_pstore.pstore_disable=0 "); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want the argument for pstore: %t", release, line, err, want)
		}
	}
}

// bootOn returns a boot on a network with that subnet and gateway, whose controller has the first address.
func bootOn(subnet, gateway string) Boot {
	network := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix(subnet), Gateway: netip.MustParseAddr(gateway)}
	heads := []fleet.Controller{{Address: network.Subnet.Addr().Next(), Ports: fleet.DefaultPorts}}
	b := Boot{FileServers: heads, AgentControllers: heads, Pin: strings.Repeat("a", 64)}
	b.Plan = fleet.BootPlan{Network: network, Image: "debian", Version: fleet.ImageVersion{Number: 1}}
	b.Plan.Interface = fleet.Interface{MAC: fleet.MAC{2, 0, 0, 0, 0, 1}, MTU: 9000}
	return b
}

func TestTheFirstStageLearnsWhatDHCPDoesNotSay(t *testing.T) {
	links := []*netif.Link{
		{Kind: netif.Bond, Device: "bond0", Bond: netif.BondOptions{Mode: "802.3ad", MIIMon: 100}},
		{Kind: netif.VLAN, Device: "v7", VLAN: 7},
		{Kind: netif.Bridge, Device: "br0"},
	}
	for name, c := range map[string]struct {
		subnet, gateway string
		links           []*netif.Link
		want            string
	}{
		"IPv4": {"10.1.0.0/16", "10.1.0.9", nil, ""},
		"IPv6": {"fd00::/80", "fe80::9", nil, "samara.subnet=fd00::/80 samara.gateway=fe80::9 samara.mtu=9000 "},
		"links": {
			"10.1.0.0/16", "10.1.0.9", links,
			"samara.links=bond:bond0:mode=802.3ad:miimon=100,vlan:v7:7,bridge:br0 samara.subnet=10.1.0.0/16 ",
		},
	} {
		b := bootOn(c.subnet, c.gateway)
		b.Links, b.Now = c.links, time.Unix(1, 0)
		parts, line, err := b.Load()
		if want := " samara.time=1 " + c.want + "BOOTIF="; err != nil || !strings.Contains(line, want) {
			t.Errorf("%s: got %q, %v; want %q in it", name, line, err, want)
		}
		args, err := cmdline.Parse(line)
		if err != nil || len(args.Links) != len(c.links) || parts.Links != (c.links != nil) {
			t.Errorf("%s: the first stage reads the links %v, %v, and gets the parts %+v", name, args.Links, err, parts)
		}
	}
}

func TestTheAgentIsFetchedOverTheFamilyOfLinux(t *testing.T) {
	b := bootOn("fd00::/64", "fd00::9")
	b.AgentFileServers, b.FileServers = b.FileServers, bootOn("10.1.0.0/16", "10.1.0.9").FileServers
	b.Peers = []netip.AddrPort{netip.MustParseAddrPort("[fd00::5]:7603")}
	const want = "samara.peers=[fd00::5]:7603 samara.fallback=[fd00::1]:7601 "
	if _, line, err := b.Load(); err != nil || !strings.HasPrefix(line, want) {
		t.Errorf("got %q, %v; want it to begin with %q", line, err, want)
	}
}

func TestAnIPv6BootRefusesArgumentsThatSwitchIPv6Off(t *testing.T) {
	for args, refused := range map[string]bool{
		"ipv6.disable=1": true, "quiet ipv6.disable_ipv6=1": true, "ipv6.disable=1 ipv6.disable=0": false,
	} {
		v6, v4 := bootOn("fd00::/64", "fd00::9"), bootOn("10.1.0.0/16", "10.1.0.9")
		v6.Plan.Node.KernelArgs, v4.Plan.Node.KernelArgs = strings.Fields(args), strings.Fields(args)
		_, err6 := v6.CommandLine()
		if _, err4 := v4.CommandLine(); err4 != nil || (err6 != nil) != refused {
			t.Errorf("%s: got %v for IPv4 and %v for IPv6; want a refusal for IPv6: %t", args, err4, err6, refused)
		}
	}
}
