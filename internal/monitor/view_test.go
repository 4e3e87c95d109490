package monitor

import (
	"fmt"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// newTestView returns the view of a cluster whose nodes were never seen, and boot debian by a profile.
func newTestView(t testing.TB, nodes int) (*View, *statetest.Store) {
	t.Helper()
	store := new(statetest.Store)
	edit := fleet.Put(fleet.Profile{Name: "compute", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}}})
	for i := range nodes {
		n, high, low := fleet.Node{Name: fmt.Sprint("n", i+1)}, byte(1+i/250), byte(1+i%250)
		n.Profiles = []string{"compute"}
		n.Interfaces = []fleet.Interface{
			{Name: "default", MAC: fleet.MAC{2, high, low}, IP: netip.AddrFrom4([4]byte{10, 1, high, low})},
		}
		edit.Puts = append(edit.Puts, fleet.Object{Node: &n})
	}
	large := fleet.Network{Name: "large", Subnet: netip.MustParsePrefix("10.1.0.0/16"), DHCP: fleet.DHCPFull}
	store.Reset(statetest.Cluster(t, fleet.Put(large), edit))
	journal := observe.New(func(m fleet.MAC) (string, bool) {
		n, ok := store.State().NodeByMAC(m)
		return n.Name, ok
	}, time.Now)
	return NewView(Sources{State: store.State, Now: time.Now, Journal: journal}), store
}

func propose(t testing.TB, store *statetest.Store, commands ...fleet.Command) {
	t.Helper()
	for _, c := range commands {
		if _, err := store.Propose(t.Context(), fleet.Entry{Command: c, At: time.Now()}); err != nil {
			t.Fatalf("%s: %v", c.Kind(), err)
		}
	}
}

func TestNodesFollowChangesAndObservations(t *testing.T) {
	view, store := newTestView(t, 2)
	ran := map[string]fleet.ImageRef{}
	view.Journal = lastImages{view.Journal, ran}
	wantNext := func(after, want string) {
		t.Helper()
		var next []fleet.ImageRef
		for n := range store.State().Nodes() {
			next = append(next, view.Nodes(store.State()).View(n).Next)
		}
		if got := fmt.Sprint(next); got != want {
			t.Errorf("next images after %s: got %s, want %s", after, got, want)
		}
	}
	add := func(arch string) {
		blob := fleet.Blob{Digest: fleet.Digest{arch[1]}, Size: 1}
		version := fleet.ImageVersion{Root: blob, Torrent: blob, Kernel: blob, Initramfs: blob, Arch: arch}
		propose(t, store, fleet.AddImageVersion{Image: "debian", Version: version, Holders: []string{"head1"}})
	}
	wantNext("the start", "[debian:1 debian:1]")
	add("amd64")
	wantNext("an import", "[debian:2 debian:2]")
	add("arm64")
	wantNext("an import for arm64", "[debian:2 debian:2]")
	ran["n2"] = fleet.ImageRef{Name: "debian", Version: 3}
	wantNext("a boot as arm64, at the same revision", "[debian:2 debian:3]")
	n1, _ := store.State().Node("n1")
	n1.Image = fleet.ImageRef{Name: "debian", Version: 1}
	propose(t, store, fleet.Put(n1))
	wantNext("a change of n1", "[debian:1 debian:3]")
}

// lastImages is a journal in which nodes have run some images.
type lastImages struct {
	Journal
	ran map[string]fleet.ImageRef
}

func (j lastImages) LastImage(node string) fleet.ImageRef { return j.ran[node] }

// BenchmarkStep checks 5,000 nodes in a state that was checked before, and as its baseline in a new one.
func BenchmarkStep(b *testing.B) {
	view, _ := newTestView(b, 5000)
	log := events.Open(events.Config{Dir: b.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	b.Run("known state", func(b *testing.B) {
		for b.Loop() {
			view.Step(b.Context(), log)
		}
	})
	b.Run("new state", func(b *testing.B) {
		for b.Loop() {
			NewView(view.from).Step(b.Context(), log)
		}
	})
}
