package tracker

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// changed returns state after commands.
func changed(t testing.TB, state fleet.State, commands ...fleet.Command) fleet.State {
	t.Helper()
	for _, c := range commands {
		var err error
		if state, err = state.Apply(fleet.Entry{Command: c, At: time.Now()}, state.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	return state
}

func ofRack(name, rack, ip string) fleet.Node {
	return fleet.Node{Name: name, Settings: fleet.Settings{Rack: rack, Image: fleet.ImageRef{Name: "debian"},
		Interfaces: []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 9, netip.MustParseAddr(ip).As4()[3]}, IP: netip.MustParseAddr(ip)}}}}
}

// initialised returns a state with a controller at 127.0.0.1, and n1 at 10.0.0.9, which boots debian:1 of 4 bytes.
func initialised(t *testing.T) fleet.State {
	key := make([]byte, 32)
	head := fleet.Controller{ID: "head1", Address: netip.MustParseAddr("127.0.0.1"), Ports: fleet.DefaultPorts}
	cluster := fleet.Cluster{Name: "c1", ID: "0123", CA: []byte("ca"), CAKey: []byte("key"), MeshKey: key, IDKey: key,
		Controllers: []fleet.Controller{head}}
	boot := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/24"), DHCP: fleet.DHCPFull}
	other := fleet.Blob{Digest: fleet.Digest{9}, Size: 1}
	v := fleet.ImageVersion{Root: fleet.Blob{Digest: theImage, Size: 4}, Torrent: other, Kernel: other,
		Initramfs: other, Arch: "amd64", KernelRelease: "6.1"}
	return changed(t, fleet.State{}, &fleet.InitCluster{Cluster: cluster, Networks: []fleet.Network{boot}},
		&fleet.AddImageVersion{Image: "debian", Holders: []string{head.ID}, Version: v},
		fleet.Put(ofRack("n1", "", "10.0.0.9")))
}

func TestTheRosterIsNodesAndControllers(t *testing.T) {
	t.Parallel()
	state := initialised(t)
	state = changed(t, state, fleet.Put(ofRack("n2", "r7", "10.0.0.10"), ofRack("n3", "", "10.0.0.20"), fleet.Node{Name: "bare"}))
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	r := NewAllowlist(func() fleet.State { return state }, func() time.Time { return now })

	list := r.List(swarmPort(1).Addr(), nil)
	for a, want := range map[string]bool{
		"10.0.0.9": true, "10.0.0.10": true, "10.0.0.20": true, "127.0.0.1": true, "::ffff:10.0.0.9": true,
		"10.0.0.11": false, "10.0.0.8": false, "0.0.0.0": false, "127.0.0.2": false, "::1": false,
	} {
		addr := netip.MustParseAddr(a)
		if r.Allows(addr) != want || list.Contains(addr) != want {
			t.Errorf("%s: held %t, on the list %t, want %t", a, r.Allows(addr), list.Contains(addr), want)
		}
	}
	for a, want := range map[string]bool{"127.0.0.1": true, "::ffff:127.0.0.1": true, "10.0.0.9": false, "10.0.0.11": false} {
		if got := r.IsController(netip.MustParseAddr(a)); got != want {
			t.Errorf("%s is a controller's: got %t, want %t", a, got, want)
		}
	}
	if r.Allows(netip.Addr{}) {
		t.Error("the roster holds no address at all")
	}
	at := netip.MustParseAddr("::ffff:10.0.0.10")
	if r.nodeOf(at) != "n2" || r.RackOf(at) != "r7" || r.nodeOf(netip.MustParseAddr("127.0.0.1")) != "" {
		t.Errorf("10.0.0.10 is of node %q in rack %q", r.nodeOf(at), r.RackOf(at))
	}
}

func TestTheRosterIsMadeAnewAFewTimesPerSecond(t *testing.T) {
	t.Parallel()
	state := initialised(t)
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	r := NewAllowlist(func() fleet.State { return state }, func() time.Time { return now })
	first := r.List(swarmPort(1).Addr(), nil)
	state = changed(t, state, fleet.Put(ofRack("n2", "", "10.0.0.30")))
	if r.List(swarmPort(1).Addr(), nil).ID != first.ID {
		t.Error("the allowlist was rebuilt at once")
	}
	if now = now.Add(allowlistInterval); r.List(swarmPort(1).Addr(), nil).ID == first.ID {
		t.Error("the allowlist was not rebuilt after a while")
	}
	later := r.List(swarmPort(1).Addr(), nil)
	now = now.Add(-time.Hour) // the clock was set
	state = changed(t, state, fleet.Delete(fleet.ObjectNode, "n2"))
	if got := r.List(swarmPort(1).Addr(), nil); got.ID != first.ID || got.ID == later.ID {
		t.Error("the roster does not follow once the clock was set back")
	}
}

// siteOf returns a state with one controller and that many nodes, every second address of which is missing.
func siteOf(t testing.TB, count int) fleet.State {
	key := make([]byte, 32)
	cluster := fleet.Cluster{Name: "c1", ID: "0123", CA: []byte("ca"), CAKey: []byte("key"), MeshKey: key, IDKey: key,
		Controllers: []fleet.Controller{{ID: "head1", Address: netip.MustParseAddr("10.0.0.1"), Ports: fleet.DefaultPorts}}}
	nodes := make([]fleet.Node, count)
	for i := range nodes {
		nodes[i] = fleet.Node{Name: fmt.Sprintf("n%05d", i), Settings: fleet.Settings{Interfaces: []fleet.Interface{{Name: "default",
			MAC: fleet.MAC{2, 0, 0, 0, byte(i >> 8), byte(i)}, IP: netip.AddrFrom4([4]byte{10, 1, byte(1 + i/127), byte(2*(i%127) + 1)})}}}}
	}
	return changed(t, fleet.State{}, &fleet.InitCluster{Cluster: cluster, Networks: []fleet.Network{{Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/8"), DHCP: fleet.DHCPFull}}},
		fleet.Put(nodes...))
}

// BenchmarkRoster makes the roster of 10,000 nodes, and says what it adds to a manifest.
func BenchmarkRoster(b *testing.B) {
	state := siteOf(b, 10_000)
	for b.Loop() {
		buildAllowlist(state, nil, netip.Addr.Is4)
	}
	raw, err := json.Marshal(buildAllowlist(state, nil, netip.Addr.Is4))
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(len(raw)), "bytes")
}
