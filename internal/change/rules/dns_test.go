package rules

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func withAliases(name string, number byte, aliases ...string) fleet.Edit {
	n := withPorts(name, number)
	n.Interfaces[0].Aliases = aliases
	return fleet.Put(n)
}

func withRecords(records ...string) fleet.Edit {
	dns := fleet.DNS{Serve: new(true), Records: append(records, "nfs A 10.1.0.9")}
	return fleet.Put(fleet.ClusterSettings{Services: fleet.Services{DNS: dns}})
}

func withForward(server string) fleet.Edit {
	edit := withRecords()
	edit.Puts[0].Cluster.DNS.Forward = []string{server}
	return edit
}

func namedCluster(t *testing.T) fleet.State {
	t.Helper()
	s, err := fleet.Draft([]fleet.Controller{{ID: "head1", Address: netip.MustParseAddr("10.1.0.1")}},
		fleet.Put(fleet.Network{
			Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/8"), DHCP: fleet.DHCPFull, Domain: "hall.example",
		}))
	if err != nil {
		t.Fatal(err)
	}
	return applyAll(t, s, fleet.Put(withPorts("b1", 20, "ib0")), withAliases("b2", 30, "login"), withRecords())
}

func TestAliasesAndRecordsAreChecked(t *testing.T) {
	before := namedCluster(t)
	for name, c := range map[string]struct {
		edit fleet.Edit
		want string // in the refusal; "" is none
	}{
		"a free alias":              {withAliases("b3", 40, "viz", "b3-eth0"), ""},
		"the node's own name":       {withAliases("b3", 40, "b3", "b3.hall.example"), ""},
		"alias of a node's name":    {withAliases("b3", 40, "B1.hall.example"), `"b1" is also that of node b1`},
		"alias of an interface":     {withAliases("b3", 40, "b1-ib0"), "interface ib0 of node b1"},
		"alias of a controller":     {withAliases("b3", 40, "head1"), "controller head1"},
		"one alias twice":           {withAliases("a3", 40, "login"), `"login" is also that of node`},
		"alias of a record":         {withAliases("b3", 40, "nfs"), "remove its A record"},
		"node named like an alias":  {withAliases("login", 40), "node b2; remove that alias"},
		"node named like a record":  {withAliases("nfs", 40), "remove its A record"},
		"no record":                 {withRecords("web A ten"), `record "web A ten"`},
		"record of a node":          {withRecords("b1 A 10.1.0.8"), "that of node b1"},
		"record of an alias":        {withRecords("login.hall.example. CNAME b1"), "that of node b2"},
		"the same addresses again":  {withRecords("head1 A 10.1.0.1", "b1 A 10.1.0.20"), ""},
		"other types for a machine": {withRecords("head1 AAAA fd00::1", "b1 TXT spare"), ""},
		"several addresses":         {withRecords("nfs A 10.1.0.8"), ""},
		"CNAME beside a record":     {withRecords("nfs CNAME b1"), "which a CNAME excludes"},
		"CNAME to itself":           {withRecords("web CNAME web.hall.example."), "points to itself"},
		"forwarding in a circle":    {withForward("10.1.0.1"), "is controller head1"},
		"forwarding to a neighbour": {withForward("10.1.0.1:5353"), ""},
	} {
		_, err := check(t, before, c.edit)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
	if err := CheckControllerName(before, "login"); !errors.Is(err, fleet.ErrExists) {
		t.Errorf("a controller named like an alias: %v", err)
	}
}

func TestImportedNameConflictsWarnAndStay(t *testing.T) {
	before, edit := namedCluster(t), withRecords("head1 A 10.1.0.8")
	edit.Import = true
	if warnings, err := check(t, before, edit); err != nil || len(warnings) != 1 {
		t.Fatalf("the import: %q, %v, want one warning", warnings, err)
	}
	if _, err := check(t, applyAll(t, before, edit), withAliases("b3", 40)); err != nil {
		t.Errorf("a later change: %v", err)
	}
}
