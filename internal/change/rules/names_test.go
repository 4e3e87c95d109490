package rules

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// withPorts returns a node with a boot interface, and further ones with addresses.
func withPorts(name string, number byte, further ...string) fleet.Node {
	n := fleet.Node{Name: name}
	n.Interfaces = []fleet.Interface{port("default", fmt.Sprintf("10.1.0.%d", number), number)}
	for i, name := range further {
		n.Interfaces = append(n.Interfaces, port(name, fmt.Sprintf("10.2.0.%d", int(number)+i), 0))
	}
	return n
}

func TestHostNamesBelongToOneMachine(t *testing.T) {
	before := applyAll(t, clusterWithPorts(t, 1), fleet.Put(
		withPorts("b1", 20, "ib-x", "ib0"), withPorts("b2", 30), withPorts("b2-ib0", 40), withPorts("localhost4", 50)))
	for name, c := range map[string]struct {
		node fleet.Node
		want string // in the refusal; "" is none
	}{
		"loopback":                {withPorts("localhost", 60), "loopback"},
		"loopback by interface":   {withPorts("ip6", 60, "localhost"), "loopback"},
		"a node beside a port":    {withPorts("b1-ib0", 60), "interface ib0 of node b1"},
		"a port beside a node":    {withPorts("b2", 30, "ib0"), "node b2-ib0"},
		"two ports":               {withPorts("b1-ib", 60, "e"), ""},
		"two ports with one name": {withPorts("b1-ib", 60, "x"), "interface ib-x of node b1"},
		"the primary port":        {withPorts("b1-default", 60), ""},
		"a stored name":           {withPorts("localhost4", 60), ""},
	} {
		_, err := check(t, before, fleet.Put(c.node))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
	if got := Violations(before); len(got) != 1 || got[0].Object.Name != "localhost4" {
		t.Errorf("stored violations: %v, want that of localhost4", got)
	}
	if got := Failures(before, []string{"localhost4"}); len(got) > 0 {
		t.Errorf("the files of a node fail for its name: %v", got)
	}
	withBMC := withPorts("b4", 70)
	withBMC.BMC.Address = netip.MustParseAddr("10.1.0.200")
	before = applyAll(t, before, fleet.Put(withBMC))
	for id, want := range map[string]error{
		"b1": fleet.ErrExists, "b1-ib0": fleet.ErrExists, "b4-bmc": fleet.ErrExists, "b1-bmc": nil, "b3": nil,
	} {
		if err := CheckControllerName(before, id); !errors.Is(err, want) {
			t.Errorf("controller %s: %v, want %v", id, err, want)
		}
	}
}

func TestAFullHostNameNeedsADomainAndFitsTheKernel(t *testing.T) {
	before := clusterWithPorts(t, 1)
	n := withPorts("b1", 20)
	n.FullHostname = new(true)
	network, _ := before.NetworkOf(n.Interfaces[0].IP)
	for domain, want := range map[string]string{
		"":                                   "--domain DOMAIN",
		"lab.example":                        "<nil>",
		strings.Repeat("a", 53) + ".example": "<nil>",
		strings.Repeat("a", 54) + ".example": "longer than 64",
	} {
		network.Domain = domain
		_, err := check(t, before, fleet.Edit{Puts: []fleet.Object{{Network: &network}, {Node: &n}}})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("domain %q: %v, want %q", domain, err, want)
		}
	}
}
