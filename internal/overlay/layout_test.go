package overlay

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// interfaceKinds has fields of interfaces, as PATH=VALUE. N stands for the number of a node.
var interfaceKinds = map[string]string{
	"one port":    "",
	"other MTU":   "default.mtu=9000",
	"second port": "data.device=eth1 data.mac=52:54:00:00:01:N data.ip=10.2.0.N",
	"IPv6":        "data.device=eth1 data.ip6=fd00::N",
	"both":        "default.ip6=fd00::N",
	"InfiniBand": "ib.type=infiniband ib.device=ib0 ib.ip=10.2.0.N " +
		"ib.tags.hwaddr=80:00:00:48:fe:80:00:00:00:00:00:00:00:02:c9:03:00:00:0f:N",
	"VLAN":               "v.type=vlan v.device=eth0.7 v.tags.vlan_id=7 v.tags.parent_device=eth0 v.ip=10.2.0.N",
	"VLAN without an ID": "v.type=vlan v.tags.parent_device=eth0",
	"fault of its own":   "data.device=eth1 data.ip=10.2.0.N data.tags.route1=wrongN",
	"idle gateway":       "data.device=eth1 data.ip=10.2.0.N data.gateway6=fd00::1",
}

// siteOfKinds returns a site with two nodes of each of interfaceKinds, which have all overlays for interfaces.
func siteOfKinds(t *testing.T, version int) (s *Site, pairs map[string][]string) {
	t.Helper()
	s = after(t, newSite(t, nil), fleet.SetOverlayVersion{Version: version})
	s = after(t, s, fleet.Put(
		fleet.Network{Name: "data", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: fleet.DHCPOff},
		fleet.Network{Name: "six", Subnet: netip.MustParsePrefix("fd00::/64"), DHCP: fleet.DHCPOff},
	))
	pairs = map[string][]string{}
	var nodes []fleet.Node
	for _, kind := range sortedKeys(interfaceKinds) {
		for range 2 {
			number := fmt.Sprint(20 + len(nodes))
			n := fleet.Node{Name: "k" + number, Settings: fleet.Settings{SystemOverlays: linkOverlays[:]}}
			fields := "default.device=eth0 default.mac=52:54:00:00:00:N default.ip=10.1.0.N " + interfaceKinds[kind]
			for field := range strings.FieldsSeq(strings.ReplaceAll(fields, "N", number)) {
				path, value, _ := strings.Cut(field, "=")
				if err := n.Set("interfaces."+path, value); err != nil {
					t.Fatal(err)
				}
			}
			nodes, pairs[kind] = append(nodes, n), append(pairs[kind], n.Name)
		}
	}
	return after(t, s, fleet.Put(nodes...)), pairs
}

// rendererOf returns a Renderer that has no results yet.
func rendererOf(s *Site) *Renderer {
	r := NewRenderer()
	r.SetSite(s)
	return r
}

// Renderer.Check shares results between nodes. Each node must still get the verdict and the files that it gets alone.
func TestACheckOfOtherNodesChangesNothingForANode(t *testing.T) {
	for version := 1; version <= fleet.OverlayVersion; version++ {
		s, _ := siteOfKinds(t, version)
		shared, alone := rendererOf(s), rendererOf(s)
		faults := 0
		for _, node := range NodeNames(s.State) {
			clear(alone.shapes)
			for _, template := range alone.templates {
				clear(template.results)
			}
			wantFiles, wantErr := alone.Render(node, fleet.ImageRef{})
			want, _ := alone.Check(node, nil) // with the results of Render
			got, err := shared.Check(node, nil)
			if faults += len(want); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("version %d, %s: %v\n%swant\n%s", version, node, err, summary(got), summary(want))
			}
			files, err := shared.Render(node, fleet.ImageRef{})
			if !reflect.DeepEqual(files, wantFiles) || !reflect.DeepEqual(err, wantErr) {
				t.Errorf("version %d: after a check %s gets other files; %v, want %v", version, node, err, wantErr)
			}
		}
		if faults == 0 {
			t.Errorf("version %d: no node has a fault, so no verdicts were compared", version)
		}
	}
}

func TestACheckRunsTheTemplatesForInterfacesOnceForLikeNodes(t *testing.T) {
	s, pairs := siteOfKinds(t, fleet.OverlayVersion)
	s = after(t, s, controllerTime(true))
	delete(pairs, "fault of its own")
	r := rendererOf(s)
	var ran []string
	r.announce = func(_, overlay, _ string) {
		if overlay != "" {
			ran = append(ran, overlay)
		}
	}
	for kind, nodes := range pairs {
		for _, node := range nodes {
			ran = nil
			if _, err := r.Check(node, nil); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(ran, " "); got != "hostname" {
			t.Errorf("%s: the second node runs templates of %q, want hostname alone", kind, got)
		}
	}
}

// A template of a site may fail for one address, so it runs for each node.
func TestACheckGivesTemplatesOfTheSiteTheRealAddresses(t *testing.T) {
	const template = `{{ range .Links }}{{ if has "10.1.0.13/24" .Addresses }}{{ fail "unlucky" }}{{ end }}{{ end }}`
	s := newSite(t, map[string]string{"/etc/links.ww": template})
	r := rendererOf(after(t, s, fleet.SetOverlayVersion{Version: fleet.OverlayVersion}))
	for _, node := range []string{"n2", "n3"} {
		failures, err := r.Check(node, nil)
		if got, want := strings.Contains(summary(failures), "unlucky"), node == "n3"; err != nil || got != want {
			t.Errorf("%s: %v, failures %q; want a failure: %t", node, err, summary(failures), want)
		}
	}
}
