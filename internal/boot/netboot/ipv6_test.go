package netboot

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/mdlayher/ndp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
)

var (
	sixMAC  = fleet.MAC{0x52, 0x54, 0, 0, 6, 1} // s1, fd00:1::11
	bothMAC = fleet.MAC{0x52, 0x54, 0, 0, 6, 2} // s2, 10.1.0.62 and fd00:1::12
)

// Indexes of the interfaces of server6.
const (
	withoutRouter = 1001 + iota
	withRouter
)

// server6 returns a controller of IPv4 that serves two IPv6 networks at further addresses.
func server6(t *testing.T) *Server {
	t.Helper()
	state, addr := testState(t, 1), netip.MustParseAddr
	node := func(name string, i fleet.Interface) fleet.Node {
		i.Name = "default"
		return fleet.Node{Name: name, Settings: fleet.Settings{
			Image: fleet.ImageRef{Name: "debian"}, Interfaces: []fleet.Interface{i},
		}}
	}
	for _, c := range []fleet.Command{
		fleet.Put(fleet.Network{Name: "six", Subnet: netip.MustParsePrefix("fd00:1::/64"),
			DHCP: fleet.DHCPFull, NoRouter: true},
			fleet.Network{Name: "routed", Subnet: netip.MustParsePrefix("fd00:2::/64"), DHCP: fleet.DHCPFull}),
		fleet.Put(node("s1", fleet.Interface{MAC: sixMAC, IP6: addr("fd00:1::11")}),
			node("s2", fleet.Interface{MAC: bothMAC, IP: addr("10.1.0.62"), IP6: addr("fd00:1::12")})),
	} {
		var err error
		if state, err = state.Apply(fleet.Entry{Command: c}, state.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	config := testConfig(t, newRecorder())
	config.State = func() fleet.State { return state }
	config.Reach = fleet.Addresses{"six": addr("fd00:1::1"), "boot": addr("10.1.0.1")}.Reach
	s := open(t, config)
	for index, own := range map[int]string{withoutRouter: "fd00:1::1/64", withRouter: "fd00:2::1/64"} {
		s.interfaces.byIndex[index] = netInterface{
			prefixes: []netip.Prefix{netip.MustParsePrefix(own)}, expires: time.Now().Add(time.Hour),
		}
	}
	return s
}

// requests records a machine's request for an address.
func (s *Server) requests(c dhcp.Client, address string) {
	a := netip.MustParseAddr(address)
	c.IPv6 = a.Is6()
	s.machines.admit(c.MAC, requestKey{}, true)
	s.machines.addressRequested(c, a)
}

func TestSubnetIsAdvertisedOnlyWithoutARouter(t *testing.T) {
	const subnet = "lifetime 0s, managed true, fd00:1::/64 on-link true, autonomous false"
	for name, c := range map[string]struct {
		mac     fleet.MAC
		ifIndex int
		want    string
	}{
		"a node":             {sixMAC, withoutRouter, subnet},
		"an unknown machine": {unknownMAC, withoutRouter, subnet},
		"a node of IPv4":     {nodeMAC, withoutRouter, ""},
		"beside a router":    {sixMAC, withRouter, ""},
		"on another link":    {sixMAC, 1, ""},
	} {
		got := ""
		if ra := server6(t).advertisementFor(neighbour{address: madeUp, mac: c.mac}, c.ifIndex); ra != nil {
			p := ra.Options[0].(*ndp.PrefixInformation)
			got = fmt.Sprintf("lifetime %s, managed %t, %s/%d on-link %t, autonomous %t", ra.RouterLifetime,
				ra.ManagedConfiguration, p.Prefix, p.PrefixLength, p.OnLink, p.AutonomousAddressConfiguration)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestFirmwareAndLinuxMayUseDifferentFamilies(t *testing.T) {
	script, _ := server6(t).script(t.Context(), bothMAC, netip.MustParseAddr("fd00:1::12"), "amd64")
	for _, want := range []string{"vmlinuz http://[fd00:1::1]:", " samara.ctl=10.1.0.1:7600 "} {
		if !strings.Contains(string(script), want) {
			t.Errorf("the script lacks %q:\n%s", want, script)
		}
	}
}

func TestAddressesOfABootingMachine(t *testing.T) {
	s, addr := server6(t), netip.MustParseAddr
	firmware := dhcp.Client{MAC: bothMAC, Kind: dhcp.PXE, DUID: "its DUID", IPv6: true}
	s.requests(firmware, "fd00:1::1000") // of the site's pool
	s.requests(firmware, "10.1.0.62")
	s.requests(dhcp.Client{MAC: bothMAC, DUID: firmware.DUID}, "fd00:1::1001") // the IP stack of EDK II
	addresses := map[string]bool{
		"fd00:1::1000": true, "10.1.0.62": true, "fd00:1::5054:ff:fe00:602": true, "fd00:1::5054:ff:fe00:601": false,
		"fd00:1::1001": false,
	}
	for a, want := range addresses {
		if boots, isNode := s.machines.bootsAt(bothMAC, addr(a)), s.isNodeAt(addr(a)); boots != want || isNode != want {
			t.Errorf("%s: boots there: %t, is a node: %t; want %t", a, boots, isNode, want)
		}
	}
	if !s.isFirmwareAt(firmware, addr("fd00:1::1001")) {
		t.Error("the firmware cannot ask port 4011 from the address of its IP stack")
	}
	s.requests(dhcp.Client{MAC: bothMAC}, "fd00:1::12") // the first stage
	for _, a := range []string{"fd00:1::1000", "fd00:1::5054:ff:fe00:602"} {
		if s.isNodeAt(addr(a)) {
			t.Errorf("%s still counts as the node's while it runs", a)
		}
	}
	if s.isFirmwareAt(firmware, addr("fd00:1::12")) {
		t.Error("any user can make a running node seem to boot, from port 4011")
	}
}

func TestUnknownAddressesShareOneLimit(t *testing.T) {
	s := server6(t)
	granted, from := 0, netip.MustParseAddr("fd00:1::1:0")
	for range 2 * maxConnectionsPerClient {
		from = from.Next()
		s.httpListener.slots <- struct{}{}
		if _, ok := s.httpListener.acquire(netip.AddrPortFrom(from, 40000)); ok {
			granted++
		}
	}
	_, ok := s.httpListener.acquire(netip.MustParseAddrPort("[fd00:1::11]:40000"))
	if !ok || granted != maxConnectionsPerClient {
		t.Errorf("unknown addresses got %d connections, want %d; a node got one: %t", granted, maxConnectionsPerClient, ok)
	}

	s.unknownLimit.SetLimit(0) // time stands still
	granted = 0
	for i := range 2 * unknownRate {
		if s.admit(fleet.MAC{2, 1, 0, 0, byte(i >> 8), byte(i)}, requestKey{ipv6: true}, false) == admitted {
			granted++
		}
	}
	if node := s.admit(sixMAC, requestKey{ipv6: true}, true); granted != unknownRate || node != admitted {
		t.Errorf("%d requests of unknown machines were admitted, want %d; a node got %v", granted, unknownRate, node)
	}
}

func TestUserAtAnotherAddressReportsForNobody(t *testing.T) {
	s := server6(t)
	for from, want := range map[string]int{
		"[fd00:1::11]:40000": http.StatusOK, "[fd00:1::12]:600": http.StatusForbidden,
		"[fd00:1::99]:40000": http.StatusForbidden, "[fd00:1::99]:600": http.StatusOK,
	} {
		r := httptest.NewRequest(http.MethodPost, "/boot/"+sixMAC.String(), strings.NewReader("no"))
		w := httptest.NewRecorder()
		r.RemoteAddr = from
		if s.handler().ServeHTTP(w, r); w.Code != want {
			t.Errorf("from %s: got %d, want %d", from, w.Code, want)
		}
	}
}

func TestPortsOfDHCPv6WaitForAnIPv6Address(t *testing.T) {
	s := server6(t)
	if s.ipv6.listeners != nil {
		t.Fatal("a controller of IPv4 has taken the ports")
	}
	run, err := s.Listen(netip.IPv6Loopback())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := run(ctx); err != nil || len(s.ipv6.listeners) != 2 {
		t.Errorf("got %d ports, %v; want two", len(s.ipv6.listeners), err)
	}
}
