package migrate

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func newEditor(t *testing.T, edited Edited, nodes []string, has ...fleet.Object) (*Editor, fleet.State) {
	t.Helper()
	boot := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/24"), DHCP: fleet.DHCPFull}
	now, err := fleet.Draft(nil, fleet.Edit{Puts: append(has, fleet.Object{Network: &boot})})
	if err != nil {
		t.Fatal(err)
	}
	system := System{Name: "Other", Has: func(fleet.Field) bool { return true }}
	return NewEditor(system, &Report{}, now, edited, nodes), now
}

// finish returns the state after an import, and its findings.
func finish(t *testing.T, e *Editor, now fleet.State) (fleet.State, string) {
	t.Helper()
	edit, findings := e.Finish()
	if len(edit.Puts) > 0 {
		var err error
		if now, err = now.Apply(fleet.Entry{Command: edit}, now.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	return now, fmt.Sprint(findings)
}

func nodeAt(name, address string) *fleet.Node {
	interfaces := []fleet.Interface{{Name: "default", IP: netip.MustParseAddr(address)}}
	return &fleet.Node{Name: name, Settings: fleet.Settings{Interfaces: interfaces}}
}

func TestNodeThatIsLeftOutKeepsItsAddress(t *testing.T) {
	e, now := newEditor(t, nil, []string{"n1", "n2", "n3"}, fleet.Object{Node: nodeAt("n1", "10.0.0.1")})
	e.Nodes["n2"], e.Nodes["n3"] = nodeAt("n2", "10.0.0.1"), nodeAt("n3", "10.0.0.3")
	after, findings := finish(t, e, now)
	if _, ok := after.Node("n3"); !ok || !strings.Contains(findings, "node n2: the node is not imported") {
		t.Errorf("n3 is imported: %v; findings: %s", ok, findings)
	}
}

func TestSplitKeepsAPassword(t *testing.T) {
	e, _ := newEditor(t, nil, nil)
	e.Profiles["p"] = &fleet.Profile{Name: "p", Settings: fleet.Settings{BMC: fleet.BMC{Password: []byte("canary")}}}
	part := e.Split(FieldRef{fleet.Ref{Kind: fleet.ObjectProfile, Name: "p"}, "bmc.password"})
	if got := string(e.Profiles[part].BMC.Password); got != "canary" {
		t.Errorf("profile %s has the password %q", part, got)
	}
}

func TestRecords(t *testing.T) {
	const present, moved, other = "nfs A 10.0.0.8", "nfs A 10.0.0.9", "ldap A 10.0.0.9"
	for name, c := range map[string]struct {
		given   string
		edited  Edited
		want    []string
		finding string
	}{
		"a new one is added":       {other, Edited{}, []string{present, other}, "[]"},
		"a present one stays":      {present, Edited{}, []string{present}, "[]"},
		"another value is kept":    {moved, Edited{}, []string{present}, "Other has " + moved},
		"or is overwritten":        {moved, nil, []string{moved}, "[]"},
		"a deleted one stays away": {other, Edited{{Kind: "cluster"}: {other: true}}, []string{present}, "Other has"},
		"a wrong one is left out":  {"n/a A 10.0.0.9", nil, []string{present}, "no host name"},
	} {
		var settings fleet.ClusterSettings
		settings.DNS.Records = []string{present}
		e, now := newEditor(t, c.edited, nil, fleet.Object{Cluster: &settings})
		e.AddRecord(Position{}, c.given)
		after, findings := finish(t, e, now)
		if got := after.Services().DNS.Records; !slices.Equal(got, c.want) || !strings.Contains(findings, c.finding) {
			t.Errorf("%s: got %q and %s, want %q and %s", name, got, findings, c.want, c.finding)
		}
	}
}
