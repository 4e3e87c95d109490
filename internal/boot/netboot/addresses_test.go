package netboot

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// TestNodesAreSentToTheAddressThatTheyReach has a controller at 10.0.0.1 that sends to each network from one of its addresses.
func TestNodesAreSentToTheAddressThatTheyReach(t *testing.T) {
	t.Parallel()
	begin := statetest.Cluster(t)
	for name, c := range map[string]struct {
		gateway string // of network gpu, 10.2.0.0/24
		dhcp    fleet.DHCPMode
		self    string // the controller's address in the state
		source  string // from which it sends to gpu
		want    string // where nodes on gpu reach it; "" for nowhere
	}{
		"an interface in the network":                    {"", fleet.DHCPFull, "10.0.0.1", "10.2.0.1", "10.2.0.1"},
		"the same, and a gateway":                        {"10.2.0.254", fleet.DHCPFull, "10.0.0.1", "10.2.0.1", "10.2.0.1"},
		"the same, beside another DHCP server":           {"", fleet.DHCPProxy, "10.0.0.1", "10.2.0.1", "10.2.0.1"},
		"a route from the controller's own network":      {"10.2.0.254", fleet.DHCPFull, "10.0.0.1", "10.0.0.7", "10.0.0.1"},
		"a route by an interface in another network":     {"10.2.0.254", fleet.DHCPFull, "10.0.0.1", "10.3.0.1", "10.3.0.1"},
		"a route by an interface in no network":          {"10.2.0.254", fleet.DHCPFull, "10.0.0.1", "192.168.0.1", "10.0.0.1"},
		"no way there":                                   {"", fleet.DHCPFull, "10.0.0.1", "", ""},
		"a route, but the nodes know no gateway":         {"", fleet.DHCPFull, "10.0.0.1", "10.3.0.1", ""},
		"a route, and the other server tells of gateway": {"", fleet.DHCPProxy, "10.0.0.1", "10.0.0.1", "10.0.0.1"},
		"a controller for this machine alone":            {"10.2.0.254", fleet.DHCPFull, "127.0.0.1", "10.2.0.1", "127.0.0.1"},
		"the address is another controller's":            {"", fleet.DHCPFull, "10.0.0.1", "10.2.0.9", ""},
	} {
		t.Run(name, func(t *testing.T) {
			self := fleet.Controller{ID: "head1", Address: netip.MustParseAddr(c.self), Ports: fleet.DefaultPorts}
			other := fleet.Controller{ID: "head2", Address: netip.MustParseAddr("10.2.0.9"), Ports: fleet.DefaultPorts}
			gpu := fleet.Network{Name: "gpu", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: c.dhcp}
			if c.gateway != "" {
				gpu.Gateway = netip.MustParseAddr(c.gateway)
			}
			state := statetest.Apply(t, begin, &fleet.ReplaceControllers{Controllers: []fleet.Controller{self, other}},
				fleet.Put(gpu),
				fleet.Put(fleet.Network{Name: "rack3", Subnet: netip.MustParsePrefix("10.3.0.0/24"), DHCP: fleet.DHCPOff}))
			r := NewAddressTable(self, func() fleet.State { return state }, nil, nil, serveNothing,
				slog.New(slog.DiscardHandler))
			r.source = func(to netip.Addr) netip.Addr {
				if !gpu.Subnet.Contains(to) || c.source == "" {
					return netip.Addr{}
				}
				return netip.MustParseAddr(c.source)
			}
			ctx, end := context.WithCancel(t.Context())
			var serving sync.WaitGroup
			defer serving.Wait()
			defer end()
			r.update(ctx, &serving)
			got, ok := r.To(self, gpu)
			if !ok && c.want == "" {
				return
			}
			if got.Address.String() != c.want || !ok {
				t.Errorf("got %s, %t; want %q", got.Address, ok, c.want)
			}
		})
	}
}

func serveNothing(netip.Addr) (func(context.Context) error, error) {
	return func(ctx context.Context) error { <-ctx.Done(); return nil }, nil
}

// TestAddressesComeAndGo follows an interface, and a port that another program holds at first.
func TestAddressesComeAndGo(t *testing.T) {
	t.Parallel()
	gpu := fleet.Network{Name: "gpu", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: fleet.DHCPFull}
	g1 := fleet.Node{Name: "g1", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"},
		Interfaces: []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 1}, IP: netip.MustParseAddr("10.2.0.1")}}}}
	state := statetest.Cluster(t, fleet.Put(gpu), fleet.Put(g1))
	cluster, _ := state.Cluster()
	self := cluster.Controllers[0]
	self.Address = netip.MustParseAddr("10.0.0.1")
	var busy error
	var at netip.Addr
	served := make(chan string, 9)
	listen := func(a netip.Addr) (func(context.Context) error, error) {
		return func(ctx context.Context) error {
			served <- "begin " + a.String()
			<-ctx.Done()
			served <- "end " + a.String()
			return nil
		}, busy
	}
	r := NewAddressTable(self, func() fleet.State { return state }, nil, nil, listen, slog.New(slog.DiscardHandler))
	r.source = func(netip.Addr) netip.Addr { return at }
	ctx, end := context.WithCancel(t.Context())
	var serving sync.WaitGroup
	defer serving.Wait()
	defer end()
	step := func(what string, reaches bool, problems ...string) {
		t.Helper()
		r.update(ctx, &serving)
		if _, ok := r.To(self, gpu); ok != reaches {
			t.Errorf("%s: nodes reach the controller: %t, want %t", what, ok, reaches)
		}
		var got []string
		facts := problem.Facts{State: r.state(), Self: problem.Self{ID: self.ID, Leader: self.ID}}
		facts.Self.Unreachable = r.Unreachable([]fleet.Controller{self})
		facts.Self.Addresses, facts.Self.Ports = r.Own()
		for _, p := range problem.Check(facts).Problems(problem.Query{}) {
			got = append(got, p.What)
		}
		if fmt.Sprint(got) != fmt.Sprint(problems) {
			t.Errorf("%s: problems %q, want %q", what, got, problems)
		}
	}
	const cutOff = "nodes on network gpu (10.2.0.0/24) reach no controller"
	step("no interface", false, cutOff)
	at, busy = netip.MustParseAddr("10.2.0.1"), errors.New("TFTP: UDP port 69 is in use")
	step("a port in use", false, "nodes are not served at 10.2.0.1: TFTP: UDP port 69 is in use", cutOff)
	busy = nil
	step("a free port", true, "node g1 has the address 10.2.0.1 of controller "+self.ID)
	if got := <-served; got != "begin 10.2.0.1" {
		t.Errorf("got %s", got)
	}
	at = netip.Addr{}
	step("the interface has gone", false, cutOff)
	if got := <-served; got != "end 10.2.0.1" {
		t.Errorf("got %s", got)
	}
}

func TestInterfacesWithoutDHCPServeNoNodes(t *testing.T) {
	here := netip.MustParseAddr("127.0.0.1")
	for want, interfaces := range map[netip.Addr][]string{here: {"none", "lo"}, {}: {"none"}} {
		if got := sourceOn(interfaces)(here); got != want {
			t.Errorf("on %q: got %s, want %s", interfaces, got, want)
		}
	}
	if got := sourceOn(nil)(here); got != here {
		t.Errorf("on all interfaces: got %s, want %s", got, here)
	}
}
