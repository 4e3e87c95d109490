package rules

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// port returns an interface. The addresses 10.1.0.x are in the boot network, and 10.2.0.x in one without DHCP.
func port(name, ip string, mac byte) fleet.Interface {
	i := fleet.Interface{Name: name}
	if ip != "" {
		i.IP = netip.MustParseAddr(ip)
	}
	if mac != 0 {
		i.MAC = fleet.MAC{0x52, 0x54, 0, 0, 0, mac}
	}
	return i
}

func putPorts(all ...fleet.Interface) fleet.Edit {
	all = slices.SortedFunc(slices.Values(all), func(a, b fleet.Interface) int { return strings.Compare(a.Name, b.Name) })
	return fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{Interfaces: all}})
}

func putNetworks(boot, data fleet.DHCPMode) fleet.Edit {
	return fleet.Put(
		fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: boot},
		fleet.Network{Name: "data", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: data},
	)
}

func applyAll(t *testing.T, s fleet.State, commands ...fleet.Command) fleet.State {
	t.Helper()
	for _, c := range commands {
		var err error
		if s, err = s.Apply(fleet.Entry{Command: c}, s.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func clusterWithPorts(t *testing.T, version int, all ...fleet.Interface) fleet.State {
	t.Helper()
	s, err := fleet.Draft(nil, putNetworks(fleet.DHCPFull, fleet.DHCPOff))
	if err != nil {
		t.Fatal(err)
	}
	return applyAll(t, s, fleet.SetOverlayVersion{Version: version}, putPorts(all...))
}

// primaryOf returns the name of the primary interface of n1, and the value of its primary_network.
func primaryOf(s fleet.State) (name, field string) {
	n, _ := s.Resolve("n1")
	i, _ := s.Primary(n.Settings)
	return i.Name, n.PrimaryNetwork
}

func TestPrimaryInterfaceIsDerived(t *testing.T) {
	for name, c := range map[string]struct {
		a, b   fleet.Interface
		v1, v2 string
	}{
		"the one that boots":      {port("data", "10.2.0.11", 2), port("eno1", "10.1.0.11", 1), "data", "eno1"},
		"before discovery":        {port("data", "10.2.0.11", 2), port("eno1", "10.1.0.11", 0), "data", "eno1"},
		"not default":             {port("default", "10.2.0.11", 2), port("eno1", "10.1.0.11", 1), "default", "eno1"},
		"default among equals":    {port("a", "10.1.0.12", 2), port("default", "10.1.0.11", 1), "a", "default"},
		"the one with a MAC":      {port("a", "10.1.0.12", 0), port("b", "10.1.0.11", 1), "a", "b"},
		"one with an address":     {port("a", "", 1), port("b", "10.2.0.11", 0), "b", "b"},
		"the first of equal ones": {port("a", "10.1.0.12", 2), port("b", "10.1.0.11", 1), "a", "a"},
	} {
		v1, _ := primaryOf(clusterWithPorts(t, 1, c.a, c.b))
		v2, _ := primaryOf(clusterWithPorts(t, 2, c.a, c.b))
		if v1 != c.v1 || v2 != c.v2 {
			t.Errorf("%s: %s at version 1 and %s at version 2, want %s and %s", name, v1, v2, c.v1, c.v2)
		}
	}
}

func TestAnAdditionKeepsThePrimaryAndTheBootInterface(t *testing.T) {
	for _, own := range []fleet.Interface{
		port("default", "10.1.0.11", 1), port("eno1", "10.1.0.11", 1), port("eno1", "10.1.0.11", 0),
	} {
		for _, added := range []fleet.Interface{
			port("data", "10.2.0.11", 0), port("a", "10.1.0.12", 0), port("a", "", 0), port("z", "10.2.0.11", 0),
		} {
			for version := 1; version <= fleet.OverlayVersion; version++ {
				s := clusterWithPorts(t, version, own)
				var fields []string
				for range 2 { // the same files are applied again
					edit, warnings, err := KeepPrimary(s, putPorts(own, added))
					if err != nil {
						t.Fatal(err)
					}
					s = applyAll(t, s, edit)
					n, _ := s.Resolve("n1")
					name, field := primaryOf(s)
					boot := s.BootInterfaces(n.Settings)
					if name != own.Name || len(boot) != 1 || boot[0].Name != own.Name || (field == "") != (warnings == nil) {
						t.Errorf("version %d, %v beside %v: primary %s, boots from %v, primary_network %q, warnings %q",
							version, added, own, name, boot, field, warnings)
					}
					fields = append(fields, field)
				}
				if fields[0] != fields[1] {
					t.Errorf("version %d, %v beside %v: primary_network was %q in turn", version, added, own, fields)
				}
			}
		}
	}
}

func TestPrimaryNetworkIsSetOnlyWhereNeeded(t *testing.T) {
	type ports []fleet.Interface
	own, data := port("default", "10.1.0.11", 1), port("data", "10.2.0.11", 0)
	for name, c := range map[string]struct {
		version       int
		before, after ports
		want          string
	}{
		"version 1":           {1, ports{own}, ports{own, data}, "default"},
		"version 2":           {2, ports{own}, ports{own, data}, ""},
		"data has the name":   {1, ports{own, data}, ports{own, data, port("a", "10.2.0.12", 0)}, "data"},
		"the address moves":   {1, ports{own}, ports{data, port("x", "10.1.0.11", 1)}, "x"},
		"the primary is gone": {1, ports{own, data}, ports{own, port("x", "10.2.0.12", 0)}, ""},
	} {
		s := clusterWithPorts(t, c.version, c.before...)
		edit, _, err := KeepPrimary(s, putPorts(c.after...))
		if _, got := primaryOf(applyAll(t, s, edit)); got != c.want || err != nil {
			t.Errorf("%s: primary_network %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestANetworkDoesNotMoveNames(t *testing.T) {
	s := clusterWithPorts(t, 2, port("data", "10.2.0.11", 2), port("eno1", "10.1.0.11", 1))
	_, _, err := KeepPrimary(s, putNetworks(fleet.DHCPFull, fleet.DHCPFull))
	if err == nil || !strings.Contains(err.Error(), "node n1 away from interface eno1") {
		t.Errorf("got %v, want a refusal that names n1 and eno1", err)
	}
}
