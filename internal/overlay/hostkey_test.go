package overlay

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestHostFilesHaveTheKeysOfTheNamedNodes(t *testing.T) {
	state, err := fleet.Draft(nil, fleet.Put(fleet.Node{Name: "n1"}, fleet.Node{Name: "n2"}))
	if err != nil {
		t.Fatal(err)
	}
	for keysOf, want := range map[string]string{"": "[]", "n2 gone": "[n2 n2]", "n1 n2": "[n1 n1 n2 n2]"} {
		site := &Site{State: state, HostKeySeed: []byte("seed")}
		_, known, err := HostFiles(t.Context(), site, strings.Fields(keysOf), nil, func(int, int) {})
		var nodes []string
		for line := range strings.Lines(known) {
			nodes = append(nodes, strings.Fields(line)[0])
		}
		if got := fmt.Sprint(nodes); err != nil || got != want {
			t.Errorf("keys of %q: got %s, %v; want %s", keysOf, got, err, want)
		}
	}
}

const knownHostsPath = "/etc/ssh/ssh_known_hosts"

// rotatingSite returns a site whose nodes n0, n1 and so on have the list of known hosts, after the start of a rotation.
func rotatingSite(t testing.TB, nodes int) *Site {
	t.Helper()
	edit := statetest.Nodes(nodes)
	for i, put := range edit.Puts {
		address := netip.AddrFrom4([4]byte{10, 1, byte(1 + i>>8), byte(i)})
		put.Node.Interfaces = []fleet.Interface{{Name: "default", IP: address}}
		put.Node.RuntimeOverlays = []string{KnownHostsOverlay}
	}
	network := fleet.Network{
		Name: "all", Subnet: netip.MustParsePrefix("10.1.0.0/16"), DHCP: fleet.DHCPOff, Domain: "cluster.example",
	}
	seeds := [][]byte{[]byte("old"), []byte("new")}
	return &Site{State: statetest.Cluster(t, fleet.Put(network), edit), HostKeySeed: seeds[0], RotatingSeeds: seeds}
}

// knownHostsOf returns the list of known hosts of a node, or the zero value.
func knownHostsOf(t testing.TB, r *Renderer, node string) fleet.NodeFile {
	t.Helper()
	all, err := r.Render(node, fleet.ImageRef{})
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all.Files {
		if f.Path == knownHostsPath {
			return f
		}
	}
	return fleet.NodeFile{}
}

func TestRenamedNodesAreKnownWithTheKeysOfBothSeeds(t *testing.T) {
	renamed := map[string]string{"n0": "was"}
	_, known, err := HostFiles(t.Context(), rotatingSite(t, 1), []string{"n0"}, renamed, func(int, int) {})
	if err != nil {
		t.Fatal(err)
	}
	for _, owner := range [][2]string{{"old", "n0"}, {"new", "n0"}, {"old", "was"}, {"new", "was"}} {
		key, _ := hostPublicKey([]byte(owner[0]), owner[1], "ed25519")
		if want := "n0,10.1.1.0,n0.cluster.example " + key + "\n"; !strings.Contains(known, want) {
			t.Errorf("the key of %s from the %s seed is not in\n%s", owner[1], owner[0], known)
		}
	}
}

func TestNodesShareOneListOfKnownHosts(t *testing.T) {
	site, r := rotatingSite(t, 3), NewRenderer()
	_, want, err := HostFiles(t.Context(), site, NodeNames(site.State), nil, func(int, int) {})
	if err != nil {
		t.Fatal(err)
	}
	r.SetSite(site)
	first, second := knownHostsOf(t, r, "n0"), knownHostsOf(t, r, "n1")
	if string(first.Content) != want || first.Secret || !first.Runtime || first.Mode != 0o644 {
		t.Fatalf("got %+v, want a public runtime file with\n%s", first, want)
	}
	if &first.Content[0] != &second.Content[0] {
		t.Error("the list was rendered again for the second node")
	}

	r.publicKeys[hostKeyID{"old", "n0", "ed25519"}] = "from the cache"
	grown := rotatingSite(t, 4)
	r.SetSite(grown)
	got := string(knownHostsOf(t, r, "n0").Content)
	if !strings.Contains(got, "from the cache") || strings.Count(got, "\nn3,") != 4 {
		t.Errorf("with a new node, want its four keys, and no other key derived again:\n%s", got)
	}
}

func TestAnOverlayOfTheSiteDoesNotGetTheListOfKnownHosts(t *testing.T) {
	site, r := rotatingSite(t, 1), NewRenderer()
	own := fleet.Overlay{Name: KnownHostsOverlay, Files: []fleet.OverlayFile{{Path: "/root/.ssh/known_hosts"}}}
	site.State = statetest.Apply(t, site.State, fleet.Put(own))
	r.SetSite(site)
	if f := knownHostsOf(t, r, "n0"); f.Path != "" {
		t.Errorf("the site's overlay %s has got the file %s", own.Name, f.Path)
	}
}

func TestAListOfKnownHostsMustHaveRoomForARotation(t *testing.T) {
	site, r := rotatingSite(t, 1), NewRenderer()
	site.RotatingSeeds = nil
	r.publicKeys = publicKeyCache{{"old", "checked", "ed25519"}: strings.Repeat("k", maxOutput/2)}
	r.SetSite(site)
	failures, err := r.Check("n0", []string{KnownHostsOverlay})
	isRefusal := func(f *Failure) bool { return f.Level == Wrong && strings.Contains(f.Reason, "more than 16 MiB") }
	if err != nil || !slices.ContainsFunc(failures, isRefusal) {
		t.Errorf("a list of half the limit: got %v, %v; want it refused", failures, err)
	}
}

func BenchmarkKnownHostsOf10000Nodes(b *testing.B) {
	site := rotatingSite(b, 10_000)
	for b.Loop() {
		r := NewRenderer()
		r.SetSite(site)
		b.ReportMetric(float64(len(knownHostsOf(b, r, "n0").Content)), "bytes")
	}
}
