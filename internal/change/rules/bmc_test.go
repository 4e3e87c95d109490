package rules

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func withBMCWrite(t *testing.T, on bool, edits ...fleet.Command) fleet.State {
	t.Helper()
	cluster := &fleet.ClusterSettings{Services: fleet.Services{BMCWrite: &on}}
	first := []fleet.Command{fleet.SetFormat{Format: fleet.Format}, fleet.Edit{Puts: []fleet.Object{{Cluster: cluster}}}}
	return stateWith(t, 1, append(first, edits...)...)
}

func bmcLogin(password string) fleet.Settings {
	return fleet.Settings{BMC: fleet.BMC{User: "admin", Password: fleet.Secret(password), Write: new(true)}}
}

func bmcNode(name, password string, profiles ...string) fleet.Edit {
	return fleet.Put(fleet.Node{Name: name, Profiles: profiles, Settings: bmcLogin(password)})
}

func bmcProfile(name, password string, profiles ...string) fleet.Edit {
	p := &fleet.Profile{Name: name, Profiles: profiles, Settings: bmcLogin(password)}
	return fleet.Edit{Puts: []fleet.Object{{Profile: p}}}
}

func TestNodeGetsOnlyAPasswordThatNoOtherHas(t *testing.T) {
	type edits = []fleet.Command
	silent := fleet.Put(fleet.Node{Name: "n2", Settings: fleet.Settings{BMC: fleet.BMC{Password: fleet.Secret("a")}}})
	for name, c := range map[string]struct {
		given edits
		want  string
	}{
		"each has its own":         {edits{bmcNode("n1", "a"), bmcNode("n2", "b")}, "a"},
		"both have the same":       {edits{bmcNode("n1", "a"), bmcNode("n2", "a")}, ""},
		"the other does not write": {edits{bmcNode("n1", "a"), silent}, ""},
		"the other got a new one":  {edits{bmcNode("n1", "a"), bmcNode("n2", "a"), bmcNode("n2", "b")}, "a"},
		"a profile of its own":     {edits{bmcProfile("p", "a"), bmcNode("n1", "", "p"), bmcNode("n2", "b")}, "a"},
		"a profile of both":        {edits{bmcProfile("p", "a"), bmcNode("n1", "", "p"), bmcNode("n2", "", "p")}, ""},
		"its own over a profile":   {edits{bmcProfile("p", "a"), bmcNode("n1", "b", "p"), bmcNode("n2", "", "p")}, "b"},
		"a profile that none has":  {edits{bmcProfile("p", "a"), bmcNode("n1", "a")}, "a"},
		"a nested profile of the other": {
			edits{bmcProfile("p", "a"), bmcProfile("q", "", "p"), bmcNode("n1", "a"), bmcNode("n2", "", "q")}, ""},
	} {
		s := withBMCWrite(t, true, c.given...)
		n, _ := s.Resolve("n1")
		order, omitted := BMCOrder(s, n)
		if got := string(order.Password); got != c.want || (got == "") != (len(omitted) == 1) {
			t.Errorf("%s: got the password %q and the omissions %q, want %q", name, got, omitted, c.want)
		}
	}
}

func TestBMCOrderTakesBothSwitchesAndDefaultsOfTheNetwork(t *testing.T) {
	address, gateway := netip.MustParseAddr("10.9.0.7"), netip.MustParseAddr("10.9.0.1")
	network := &fleet.Network{Name: "bmc", Subnet: netip.PrefixFrom(gateway, 20).Masked(), Gateway: gateway}
	network.DHCP = fleet.DHCPOff
	for name, c := range map[string]struct {
		on   bool
		bmc  fleet.BMC
		want *fleet.BMCOrder
	}{
		"the cluster's switch is off": {false, fleet.BMC{Address: address, Write: new(true)}, nil},
		"the node's is unset":         {true, fleet.BMC{Address: address}, nil},
		"both are on": {true, fleet.BMC{Address: address, VLAN: 7, Write: new(true)},
			&fleet.BMCOrder{Address: address, Netmask: 20, Gateway: gateway, VLAN: 7, IPMIOverLAN: true}},
		"a gateway outside the subnet": {true, fleet.BMC{Address: address, Netmask: 30, Write: new(true)},
			&fleet.BMCOrder{Address: address, Netmask: 30, IPMIOverLAN: true}},
		"Redfish, and no address": {
			true, fleet.BMC{Driver: fleet.BMCRedfish, Gateway: gateway, Write: new(true)}, &fleet.BMCOrder{}},
		"a channel": {
			true, fleet.BMC{Channel: 8, Write: new(true)}, &fleet.BMCOrder{Channel: 8, IPMIOverLAN: true}},
	} {
		s := withBMCWrite(t, c.on, fleet.Edit{Puts: []fleet.Object{{Network: network}}})
		if got, _ := BMCOrder(s, fleet.Node{Settings: fleet.Settings{BMC: c.bmc}}); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestBMCOrderKeepsIPv6FromOlderAgents(t *testing.T) {
	address, prefix := netip.MustParseAddr, netip.MustParsePrefix
	network := fleet.Network{Name: "bmc", Subnet: prefix("fd09::/112"), Gateway: address("fe80::1"), DHCP: fleet.DHCPOff}
	s := withBMCWrite(t, true, fleet.Put(network))
	for name, c := range map[string]struct {
		bmc     fleet.BMC
		want    fleet.BMCOrder
		omitted []BMCOmission
	}{
		"in a network": {fleet.BMC{Address: address("fd09::7"), Netmask: 24},
			fleet.BMCOrder{Address6: prefix("fd09::7/112"), Gateway6: address("fe80::1")}, nil},
		"in none": {fleet.BMC{Address: address("fd08::7"), Gateway: address("fd08::1")},
			fleet.BMCOrder{}, []BMCOmission{noNetwork6}},
		"a gateway elsewhere": {fleet.BMC{Address: address("fd09::7"), Gateway: address("fd09::1:1")},
			fleet.BMCOrder{Address6: prefix("fd09::7/112")}, []BMCOmission{farGateway6}},
		"an IPv4 gateway": {fleet.BMC{Address: address("fd09::7"), Gateway: address("10.9.0.1")},
			fleet.BMCOrder{Address6: prefix("fd09::7/112")}, []BMCOmission{foreignGateway}},
		"only the gateway is IPv6": {fleet.BMC{Address: address("10.9.0.7"), Gateway: address("fe80::1")},
			fleet.BMCOrder{Address: address("10.9.0.7")}, []BMCOmission{foreignGateway}},
	} {
		c.bmc.Write, c.want.IPMIOverLAN = new(true), true
		got, omitted := BMCOrder(s, fleet.Node{Settings: fleet.Settings{BMC: c.bmc}})
		if !reflect.DeepEqual(*got, c.want) || !reflect.DeepEqual(omitted, c.omitted) {
			t.Errorf("%s: got %+v without %q, want %+v without %q", name, got, omitted, c.want, c.omitted)
		}
	}
}

func TestViewerIsNotToldThatAPasswordIsShared(t *testing.T) {
	s := withBMCWrite(t, true, bmcNode("n1", "a"))
	c, err := NewChange(s, fleet.Entry{Command: bmcNode("n2", "a")})
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(BMCWarnings(c, true), "\n"); !strings.HasPrefix(got, "nodes n[1-2]: the password is not") {
		t.Errorf("an operator got %q, want a warning about both nodes", got)
	}
	if got := BMCWarnings(c, false); got != nil {
		t.Errorf("a viewer got %q", got)
	}
}
