package overlay

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// withDNS returns a site after a change of the cluster's settings for DNS.
func withDNS(t *testing.T, s *Site, dns fleet.DNS) *Site {
	t.Helper()
	return after(t, s, fleet.Put(fleet.ClusterSettings{Services: fleet.Services{DNS: dns}}))
}

// One renderer serves all steps, so that a result that it keeps for too long shows.
func TestHostsFileFollowsItsSettings(t *testing.T) {
	const (
		head = "127.0.0.1\tlocalhost localhost.localdomain localhost4 localhost4.localdomain4\n" +
			"::1\tlocalhost ip6-localhost ip6-loopback localhost.localdomain localhost6 localhost6.localdomain6\n10.1.0.1\tc1\n"
		n1   = "10.1.0.11\tn1.cluster.example n1\n"
		n2   = "10.1.0.12\tn2.cluster.example n2"
		n3   = "10.1.0.13\tn3.cluster.example n3\n"
		site = "10.1.0.9\tnfs.cluster.example nfs\nfd00::9\tldap.example.org\n"
	)
	r, s := NewRenderer(), newSite(t, nil)
	hosts := func(node, want string) string {
		t.Helper()
		r.SetSite(s)
		got := string(contentOf(t, r, node, "/etc/hosts"))
		if got != head+want {
			t.Errorf("/etc/hosts of %s:\n%s\nwant\n%s", node, got, head+want)
		}
		return got
	}
	s = withNode(t, s, "n3", func(n *fleet.Node) {
		n.BMC.Address = netip.MustParseAddr("10.1.0.113")
		n.Interfaces = []fleet.Interface{{Name: "default", IP: n.Interfaces[0].IP, IP6: netip.MustParseAddr("fd00::13")}}
	})
	hosts("n2", n1+n2+"\n"+n3) // as in earlier releases, without BMCs and IPv6

	s = withDNS(t, s, fleet.DNS{Records: []string{"nfs A 10.1.0.9", "nfs TXT x", "ldap.example.org AAAA fd00::9"}})
	hosts("n2", n1+n2+"\n"+n3+site)

	s = withNode(t, s, "n2", func(n *fleet.Node) { n.HostsFile = fleet.HostsOwn })
	hosts("n1", n1+n2+"\n"+n3+site)
	hosts("n2", n2+"\n"+site)

	s = withNode(t, s, "n2", func(n *fleet.Node) {
		n.Interfaces = []fleet.Interface{{Name: "default", IP: n.Interfaces[0].IP, Aliases: []string{"login"}}}
	})
	hosts("n1", n1+n2+" login.cluster.example login\n"+n3+site)
	got := hosts("n2", n2+" login.cluster.example login\n"+site)

	node, _ := s.State.Node("n2")
	line, _, _ := strings.Cut(strings.TrimPrefix(got, head), "\n")
	settings.Observe(t, node, "interfaces.default.aliases", line[strings.LastIndex(line, " ")+1:])
	settings.Observe(t, node, "hosts_file", map[bool]string{true: "all", false: "own"}[strings.Contains(got, n1)])
}

func TestHostNameHasItsDomainBySetting(t *testing.T) {
	r, s := NewRenderer(), newSite(t, nil)
	expect := func(want string) string {
		t.Helper()
		r.SetSite(s)
		got := string(contentOf(t, r, "n2", "/etc/hostname"))
		if got != want+"\n" {
			t.Errorf("/etc/hostname: %q, want %s", got, want)
		}
		return got
	}
	expect("n2")
	s = withNode(t, s, "n2", func(n *fleet.Node) { n.FullHostname = new(true) })
	got := expect("n2.cluster.example")
	node, _ := s.State.Node("n2")
	settings.Observe(t, node, "full_hostname", strconv.FormatBool(strings.Contains(got, ".")))

	network, _ := s.State.NetworkOf(node.Interfaces[0].IP)
	network.Domain = "lab.example"
	s = after(t, s, fleet.Put(network))
	expect("n2.lab.example")

	s = withNode(t, s, "n2", func(n *fleet.Node) {
		n.Interfaces = []fleet.Interface{{Name: "default", IP: n.Interfaces[0].IP, Aliases: []string{"n2.ipa.example"}}}
	})
	expect("n2.ipa.example")
	const line = "10.1.0.12\tn2.ipa.example n2.lab.example n2\n"
	if got := string(contentOf(t, r, "n2", "/etc/hosts")); !strings.Contains(got, line) {
		t.Errorf("/etc/hosts lacks %q:\n%s", line, got)
	}
}

func TestNodesGetControllersOnceTheyServeDNS(t *testing.T) {
	const search, options = "search cluster.example\n", "options timeout:1 attempts:3\n"
	for _, version := range []int{1, fleet.OverlayVersion} {
		r, s := NewRenderer(), newSite(t, nil)
		if version > 1 {
			s = after(t, s, fleet.SetOverlayVersion{Version: version})
		}
		s = withNode(t, s, "n2", func(n *fleet.Node) { n.SystemOverlays = []string{"systemd.networkd"} })
		want := func(resolv, networkd string) {
			t.Helper()
			r.SetSite(s)
			if version == 1 { // its templates never change
				resolv = strings.TrimSuffix(resolv, options)
			}
			if got := string(contentOf(t, r, "n2", "/etc/resolv.conf")); got != search+resolv {
				t.Errorf("version %d: resolv.conf:\n%s\nwant\n%s", version, got, search+resolv)
			}
			got := string(contentOf(t, r, "n2", "/etc/systemd/network/10-samara-default.network"))
			if !strings.Contains(got, networkd+"Domains=") {
				t.Errorf("version %d: want %q in\n%s", version, networkd, got)
			}
		}
		want("nameserver 10.1.0.2\n", "DNS=10.1.0.2\n")
		s = withDNS(t, s, fleet.DNS{Serve: new(true)})
		want("nameserver 10.1.0.1\nnameserver 10.1.0.2\n"+options, "DNS=10.1.0.1\nDNS=10.1.0.2\n")
		s = withNode(t, s, "n2", func(n *fleet.Node) { n.HostsFile = fleet.HostsOwn })
		want("nameserver 10.1.0.1\n"+options, "DNS=10.1.0.1\n")
		s = withNode(t, s, "n2", func(n *fleet.Node) {
			i := n.Interfaces[0]
			i.Tags = map[string]string{"DNS1": "10.1.0.3"}
			n.Interfaces = []fleet.Interface{i}
		})
		want("nameserver 10.1.0.3\n"+options, "DNS=10.1.0.3\n")
	}
}

func TestEachAddressOfANameIsFirstOnItsShareOfNodes(t *testing.T) {
	const nodes = 30
	for _, stores := range [][]string{{"21", "22"}, {"21", "22", "23"}} {
		records := []string{"store.cluster.example. A 10.1.0." + stores[0], "nfs A 10.1.0.9"}
		for _, store := range stores[1:] {
			records = append(records, "store A 10.1.0."+store)
		}
		r, s := NewRenderer(), withDNS(t, newSite(t, nil), fleet.DNS{Records: records})
		for step := 1; step <= 4; step++ {
			first := map[string]int{}
			for i := range nodes {
				r.SetSite(withNode(t, s, "n1", func(n *fleet.Node) {
					n.Interfaces = []fleet.Interface{{Name: "default", IP: netip.AddrFrom4([4]byte{10, 1, 0, byte(40 + i*step)})}}
				}))
				var got []string
				for line := range strings.Lines(string(contentOf(t, r, "n1", "/etc/hosts"))) {
					if strings.Contains(line, "\tstore") {
						got = append(got, strings.TrimPrefix(strings.Fields(line)[0], "10.1.0."))
					}
				}
				if first[got[0]]++; !slices.Equal(slices.Sorted(slices.Values(got)), stores) {
					t.Fatalf("the name has the addresses %v, want %v", got, stores)
				}
			}
			for _, store := range stores {
				if share := nodes / len(stores); first[store] < share-3 || first[store] > share+3 {
					t.Errorf("with a step of %d, nodes have these first: %v; want about %d each", step, first, share)
				}
			}
		}
	}
}

func TestResolvedAsksForShortNamesOnlyIfNothingElseHasThem(t *testing.T) {
	const path = "/etc/systemd/resolved.conf.d/samara.conf"
	r := NewRenderer()
	s := after(t, newSite(t, nil), fleet.SetOverlayVersion{Version: fleet.OverlayVersion})
	s = withDNS(t, s, fleet.DNS{Serve: new(true)})
	s = withNode(t, s, "n2", func(n *fleet.Node) { n.HostsFile = fleet.HostsOwn })
	content := func(node string) string {
		t.Helper()
		r.SetSite(s)
		rendered, err := r.Render(node, fleet.ImageRef{})
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range rendered.Files {
			if f.Path == path {
				return f.Path + "\n" + string(f.Content)
			}
		}
		return ""
	}
	if got := content("n2"); got != "" {
		t.Errorf("a node with a search domain has %s", got)
	}
	for n := range s.State.Networks() {
		n.Domain = ""
		s = after(t, s, fleet.Put(n))
	}
	if got := content("n1"); got != "" {
		t.Errorf("a node with all names in its hosts file has %s", got)
	}
	if got, want := content("n2"), path+"\n[Resolve]\nResolveUnicastSingleLabel=yes\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
