package overlay

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// renderInterfaces returns the files of a node that has these fields besides the interface default, by path.
func renderInterfaces(t *testing.T, version int, fields map[string]string) (fleet.Node, map[string]string, error) {
	t.Helper()
	boot := fleet.Interface{Name: "default", MAC: fleet.MAC{0x52, 0x54, 0, 0, 0, 1}, IP: netip.MustParseAddr("10.1.0.11")}
	n := fleet.Node{Name: "n1", Settings: fleet.Settings{Interfaces: []fleet.Interface{boot}}}
	for path, value := range fields {
		if err := n.Set(path, value); err != nil {
			t.Fatal(err)
		}
	}
	state, err := fleet.Draft(nil, fleet.Put(
		fleet.Network{
			Name:    "boot",
			Subnet:  netip.MustParsePrefix("10.1.0.0/24"),
			Gateway: netip.MustParseAddr("10.1.0.254"),
			DHCP:    fleet.DHCPFull,
		},
		fleet.Network{Name: "data", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: fleet.DHCPOff},
	))
	for _, c := range []fleet.Command{fleet.SetOverlayVersion{Version: version}, fleet.Put(n)} {
		if err == nil {
			state, err = state.Apply(fleet.Entry{Command: c}, state.Revision()+1)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	r := NewRenderer()
	r.SetSite(&Site{State: state, HostKeySeed: []byte("seed")})
	all, err := r.Render("n1", fleet.ImageRef{})
	files := map[string]string{}
	for _, f := range all.Files {
		files[f.Path] = string(f.Content)
	}
	return n, files, err
}

// interfaceOfName returns the interface whose address /etc/hosts gives for the name of a node.
func interfaceOfName(n fleet.Node, files map[string]string) string {
	for _, i := range n.Interfaces {
		if strings.Contains(files["/etc/hosts"], i.IP.String()+"\t"+n.Name+"\n") {
			return i.Name
		}
	}
	return ""
}

func TestPrimaryNetworkGivesTheNameItsAddress(t *testing.T) {
	for version := 1; version <= fleet.OverlayVersion; version++ {
		for _, primary := range []string{"data", "default"} {
			fields := map[string]string{"interfaces.data.ip": "10.2.0.11", "primary_network": primary}
			n, files, err := renderInterfaces(t, version, fields)
			if err != nil {
				t.Fatal(err)
			}
			settings.Observe(t, n, "primary_network", interfaceOfName(n, files))
		}
	}
}

func TestOnlyVersionTwoTakesTheBootInterfaceAsPrimary(t *testing.T) {
	for version, want := range map[int]string{1: "data", 2: "default"} {
		n, files, err := renderInterfaces(t, version, map[string]string{"interfaces.data.ip": "10.2.0.11"})
		routed := strings.Contains(files["/etc/systemd/network/10-samara-default.network"], "Gateway=10.1.0.254")
		if got := interfaceOfName(n, files); got != want || routed != (want == "default") || err != nil {
			t.Errorf("version %d: primary %q, a gateway for default: %t, %v; want %s", version, got, routed, err, want)
		}
	}
}

func TestStoredFaultOfAnInterfaceFailsOnlyAtVersionTwo(t *testing.T) {
	fields := map[string]string{"interfaces.v.type": "vlan", "interfaces.v.tags.parent_device": "eth0"}
	_, files, err := renderInterfaces(t, 1, fields)
	if got := files["/etc/systemd/network/10-samara-v.netdev"]; err != nil || !strings.Contains(got, "Id=\n") {
		t.Errorf("version 1: %q, %v; want the file that the first release wrote", got, err)
	}
	const want = `interfaces.v.tags.vlan_id: VLAN "v" has no ID`
	if _, _, err := renderInterfaces(t, 2, fields); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("version 2: %v, want %q", err, want)
	}
}

func TestATokenIsGivenOnlyWhereNoOtherNodeHasIt(t *testing.T) {
	for address, want := range map[string]string{
		"fd00:1::11/64":       "::11",
		"fd00:1::a:b:c:d/112": "::a:b:c:d",
		"fd00:1:0:2::11/60":   "",
		"fd00:1::/64":         "",
		"10.1.0.11/24":        "",
	} {
		if got := (&Link{Addresses: []string{address}}).Token(); got != want {
			t.Errorf("%s: got %q, want %q", address, got, want)
		}
	}
}
