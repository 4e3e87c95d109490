package tracker

import (
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// Routed networks of both families.
var (
	routed4 = fleet.Network{Name: "four", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPProxy}
	routed6 = fleet.Network{Name: "six", Subnet: netip.MustParsePrefix("fd00::/64"), DHCP: fleet.DHCPFull}
)

func allowlistOf(state fleet.State) *Allowlist {
	return NewAllowlist(func() fleet.State { return state }, time.Now)
}

func TestANodeGetsTheAllowlistOfItsFamily(t *testing.T) {
	t.Parallel()
	four, six := netip.MustParseAddr("10.0.0.9"), netip.MustParseAddr("fd00::9")
	further := netip.MustParseAddr("fd00::1")
	before := initialised(t)
	node := fleet.Node{Name: "n6", Settings: fleet.Settings{Interfaces: []fleet.Interface{{Name: "default", IP6: six}}}}
	after := allowlistOf(changed(t, before, fleet.Put(routed6), fleet.Put(node)))

	got, want := after.List(four, []netip.Addr{further}), allowlistOf(before).List(four, nil)
	if !reflect.DeepEqual(got, want) || got.Packed != nil {
		t.Errorf("with an IPv6 network an IPv4 node gets %+v, want %+v as without one", got, want)
	}
	list := after.List(six, []netip.Addr{further})
	for a, want := range map[netip.Addr]bool{six: true, further: true, four: false, six.Next(): false} {
		if got := list.Contains(a); got != want {
			t.Errorf("the list of an IPv6 node contains %s: got %t, want %t", a, got, want)
		}
	}
}

func TestANodeGetsOnlySeedsOfItsFamily(t *testing.T) {
	t.Parallel()
	table := New(allowlistOf(changed(t, initialised(t), fleet.Put(routed4, routed6))).DomainOf, oneController)
	now, agent := time.Now(), fleet.Digest{7}
	seed, seeding := netip.MustParseAddrPort("[fd00::2]:7602"), report(theImage, 4, true)
	seeding.Swarm.Agent = agent
	for host := range byte(10) {
		table.Report(string('a'+rune(host)), "r1", swarmPort(1+host), seeding, now)
	}
	at, fetching := netip.MustParseAddrPort("[fd00::3]:7602"), report(theImage, 0, false)
	table.Report("first", "r1", at, fetching, now)
	if got, _ := table.Respond("first", fetching, now); len(got.Peers) > 0 || !got.Origin {
		t.Errorf("the first IPv6 node gets %+v, want the origin alone", got)
	}

	table.Report("seed", "r1", seed, seeding, now)
	if got, _ := table.Respond("first", fetching, now); !slices.Equal(got.Peers, []netip.AddrPort{seed}) {
		t.Errorf("it gets the peers %v, want %s", got.Peers, seed)
	}
	plan := fleet.BootPlan{
		Node:    fleet.Node{Name: "second", Settings: fleet.Settings{Rack: "r1"}},
		Version: fleet.ImageVersion{Root: fleet.Blob{Digest: theImage}, Agent: agent},
	}
	if got := table.AgentPeers(plan, at.Addr().Next()); !slices.Equal(got, []netip.AddrPort{seed}) {
		t.Errorf("another one fetches the agent from %v, want %s", got, seed)
	}
	for want, network := range map[int]fleet.Network{10: routed4, 1: routed6} {
		plan.Network = network
		if got := table.Seeds(plan); got != want {
			t.Errorf("network %s: the rack has %d seeds, want %d", network.Name, got, want)
		}
	}
}

func TestAControllerServesTheOtherFamilyOnlyWithAFurtherAddress(t *testing.T) {
	t.Parallel()
	list := allowlistOf(changed(t, initialised(t), fleet.Put(routed4, routed6)))
	head, further := fleet.Controller{Address: netip.MustParseAddr("127.0.0.1")}, netip.MustParseAddr("fd00::1")
	domain := list.DomainOf(further)
	if !list.Serves(head, nil, list.DomainOf(swarmPort(1).Addr())) || list.Serves(head, nil, domain) {
		t.Error("a controller with only an IPv4 address does not serve exactly the routed IPv4 networks")
	}
	if !list.Serves(head, fleet.Addresses{routed6.Name: further}, domain) {
		t.Error("a controller with an IPv6 address does not serve IPv6")
	}
}
