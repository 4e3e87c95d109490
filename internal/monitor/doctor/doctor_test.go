package doctor

import (
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/internal/monitor/problem"
)

func TestClockIsJudged(t *testing.T) {
	now := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		created      time.Time
		synchronised bool
		want         Result
	}{
		"synchronised":              {now.Add(-time.Hour), true, OK},
		"running free before init":  {time.Time{}, false, Warning},
		"before the certificates":   {now.AddDate(1, 0, 0), false, Problem},
		"corrected by some minutes": {now.Add(10 * time.Minute), true, OK},
	} {
		if got := judgeClock(now, c.created, c.synchronised); got.Result != c.want {
			t.Errorf("%s: got %+v, want %s", name, got, c.want)
		}
	}
}

func TestOffersAreJudgedByTheModeOfTheNetwork(t *testing.T) {
	server := netip.MustParseAddr("10.1.0.2")
	lease := dhcp.Offer{Server: server, Address: netip.MustParseAddr("10.1.0.100")}
	boot := dhcp.Offer{Server: server, Boots: true}
	in := func(mode fleet.DHCPMode) fleet.Network { return fleet.Network{Name: "boot", DHCP: mode} }
	for name, c := range map[string]struct {
		network fleet.Network
		offer   dhcp.Offer
		want    []Result
	}{
		"an address before init":      {fleet.Network{}, lease, []Result{Warning}},
		"an address in full mode":     {in(fleet.DHCPFull), lease, []Result{Problem}},
		"an address in proxy mode":    {in(fleet.DHCPProxy), lease, []Result{OK}},
		"only a boot in proxy mode":   {in(fleet.DHCPProxy), boot, []Result{Problem, Warning}},
		"a boot where DHCP is off":    {in(fleet.DHCPOff), boot, []Result{OK}},
		"the server that is replaced": {fleet.Network{DHCP: fleet.DHCPFull, MigrateFrom: server}, boot, []Result{OK}},
	} {
		var got []Result
		for _, f := range judgeOffers(link{network: c.network}, []dhcp.Offer{c.offer}) {
			got = append(got, f.Result)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestNoProbeIsSentToOlderControllers(t *testing.T) {
	h := Head{Cluster: &Cluster{Controllers: make([]fleet.Controller, 3), Format: dhcp.ProbeFormat - 1}}
	got := checkDHCP(t.Context(), h, []link{{}})
	if len(got) != 1 || got[0].Result != Unchecked || got[0].Fix != "upgrade and start all controllers" {
		t.Errorf("got %+v, want that it waits for the upgrade", got)
	}
}

func TestSocketOfIPv6BlocksAPortUnlessItIsForIPv6Only(t *testing.T) {
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 254)})
	if err != nil {
		t.Fatal(err)
	}
	p := port{protocol: "tcp", number: l.Addr().(*net.TCPAddr).AddrPort().Port()}
	s := socket{protocol: "tcp", at: netip.AddrPortFrom(netip.IPv6Unspecified(), p.number)}
	if !s.blocks(p, netip.Addr{}, nil) {
		t.Error("a port that is taken for IPv4 counts as free")
	}
	if err := l.Close(); err != nil || s.blocks(p, netip.Addr{}, nil) {
		t.Errorf("a port that is free for IPv4 counts as taken; closing it: %v", err)
	}
}

func TestNeighboursAreOnlyNodesOnOwnNetworks(t *testing.T) {
	own := []link{{network: fleet.Network{Subnet: netip.MustParsePrefix("10.1.0.0/16")}}}
	near, far := []netip.Addr{netip.MustParseAddr("10.1.0.11")}, []netip.Addr{netip.MustParseAddr("10.2.0.11")}
	table := problem.NeighbourTable{Limit: 1024}
	if got := judgeNeighbours(slices.Concat(slices.Repeat(near, 768), far), own, table); got.Result != OK {
		t.Errorf("768 nodes: %+v", got)
	}
	const want = "sysctl -w net.ipv4.neigh.default.gc_thresh2=1024 net.ipv4.neigh.default.gc_thresh3=2048"
	if got := judgeNeighbours(slices.Repeat(near, 769), own, table); got.Result != Warning || got.Command != want {
		t.Errorf("769 nodes: %+v, want the command %s", got, want)
	}
}
