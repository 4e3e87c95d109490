package tracker

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A show is a cluster with nodes n1 (10.0.0.9) to n9 (10.0.0.17) that are to boot debian:1, of 4 bytes, and the time.
type show struct {
	*Swarms
	root  fleet.Digest
	now   time.Time
	boots map[string]fleet.Boot
}

func newShow(t *testing.T) *show {
	t.Helper()
	state := initialised(t)
	blobs, err := blob.Open(t.TempDir())
	must(t, err)
	for i := 2; i <= 9; i++ {
		state = changed(t, state, fleet.Put(ofRack(fmt.Sprint("n", i), fmt.Sprint("r", i%2), fmt.Sprint("10.0.0.", 8+i))))
	}
	_, v, err := state.ImageVersion(fleet.ImageRef{Name: "debian"})
	must(t, err)
	s := &show{root: v.Root.Digest, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	addresses := NewAllowlist(func() fleet.State { return state }, func() time.Time { return s.now })
	s.Swarms = &Swarms{State: addresses.state, Blobs: blobs, Tracker: New(oneDomain, oneController), Allowlist: addresses,
		Now: addresses.now,
		Observed: func(state fleet.State) nodestate.Observations {
			return nodestate.New(nodestate.NewRoster(state, state.ResolveAll()), nodestate.Source{Now: s.now, Latest: s.boots})
		},
		Origins: func(d fleet.Digest) []replication.SwarmController {
			return []replication.SwarmController{{ID: "head1", Alive: true, Seeds: d == s.root, Sent: 3, Copied: 4}, {ID: "head2", Sent: 3, Copied: 1}}
		}}
	return s
}

// tell has node i report so many bytes of the image, and adjusts what it says.
func (s *show) tell(i int, have int64, adjust ...func(*fleet.SwarmReport)) {
	r := report(s.root, have, have == 4)
	r.Swarm.Peers = 5
	for _, a := range adjust {
		a(&r.Swarm)
	}
	addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(8 + i)}), 7602)
	s.Tracker.Report(fmt.Sprint("n", i), fmt.Sprint("r", i%2), addr, r, s.now)
}

func (s *show) view(t *testing.T) SwarmView {
	t.Helper()
	v, err := s.Swarm(fleet.ImageRef{Name: "debian"})
	must(t, err)
	return v
}

func TestTheViewOfASwarmCountsNodes(t *testing.T) {
	t.Parallel()
	s := newShow(t)
	v := s.view(t)
	if v.Image.Version != 1 || v.Size != 4 || v.Nodes != (SwarmNodes{Total: 9, Silent: 9}) || v.Sent != 6 || v.Copied != 5 || v.Ratio != 1.5 || v.ETA != 0 {
		t.Errorf("before anybody reported: %+v", v)
	}
	for i := 2; i <= 4; i++ {
		s.tell(i, 0)
	}
	s.now = s.now.Add(2 * time.Second)
	s.tell(2, 2)
	s.tell(3, 2)
	s.tell(4, 4, func(r *fleet.SwarmReport) { r.Paused = "a job runs" })
	s.tell(5, 4, func(r *fleet.SwarmReport) { r.Blob = otherImage })
	s.tell(6, 4, func(r *fleet.SwarmReport) { r.Paused, r.Ended = "seed_after_boot is never", true })
	s.tell(99, 4) // the name of a node that was renamed or deleted
	v = s.view(t)
	if want := (SwarmNodes{Total: 9, Complete: 2, Fetching: 2, Silent: 4, Paused: 1, Ended: 1}); v.Nodes != want {
		t.Errorf("got %+v, want %+v", v.Nodes, want)
	}
	if v.Rate != 2 || v.ETA != 2*time.Second {
		t.Errorf("two nodes that lack 2 bytes of 4 each and gain one per second: rate %d, %s left", v.Rate, v.ETA)
	}
	want := []SwarmRack{{Name: "", Nodes: 1}, {Name: "r0", Nodes: 4, Complete: 2, Have: 2.5 / 4},
		{Name: "r1", Nodes: 4, Have: 0.5 / 4}}
	if fmt.Sprint(v.Racks) != fmt.Sprint(want) {
		t.Errorf("got racks %+v, want %+v", v.Racks, want)
	}
	if _, err := s.Swarm(fleet.ImageRef{Name: "debian", Version: 7}); err == nil {
		t.Error("a version that does not exist has a view")
	}
}

func TestAViewOfASwarmNamesWhatIncompleteNodesDo(t *testing.T) {
	t.Parallel()
	s := newShow(t)
	s.tell(2, 0)
	s.tell(3, 1)
	s.now = s.now.Add(time.Second)
	s.tell(2, 1)
	s.now = s.now.Add(time.Minute)
	s.tell(2, 1)
	boot := func(phase fleet.Phase, ago time.Duration, failure string) fleet.Boot {
		at := s.now.Add(-ago)
		return fleet.Boot{Phases: []fleet.PhaseEvent{{Phase: phase, At: at}}, LastSeen: at, Failure: failure}
	}
	s.boots = map[string]fleet.Boot{
		"n2": boot(fleet.PhaseFirstByte, 0, ""),
		"n3": boot(fleet.PhaseFirstByte, time.Minute, "no space left on device"),
		"n4": boot(fleet.PhaseKernel, 0, ""),
		"n5": boot(fleet.PhaseReady, time.Hour, ""),
		"n6": boot(fleet.PhaseReady, 100*time.Second, ""),
	}
	v := s.view(t)
	want := "map[booting:1 failing:1 ready:1 silent:1 stalled:1 unseen:4]"
	if fmt.Sprint(v.Incomplete) != want || v.Nodes.Silent != 8 || v.Nodes.Fetching != 1 || v.Rate != 0 || v.ETA != 0 {
		t.Errorf("got %+v, want %s, 8 silent and 1 fetching in Nodes, and neither a rate nor a time", v, want)
	}
	if got := v.Stragglers[1]; got.Reason != "failing: no space left on device" {
		t.Errorf("got %+v, want the failure of n3", got)
	}
}

func TestAViewOfASwarmNamesStragglers(t *testing.T) {
	t.Parallel()
	s := newShow(t)
	for i := 2; i <= 9; i++ {
		s.tell(i, 0)
	}
	s.now = s.now.Add(5 * time.Second)
	for i := 2; i <= 7; i++ {
		s.tell(i, 1)
	}
	s.now = s.now.Add(5 * time.Second)
	s.tell(2, 3)
	s.tell(3, 3)
	s.tell(4, 3)
	s.tell(5, 3)
	s.tell(6, 1)
	s.tell(7, 1, func(r *fleet.SwarmReport) { r.Peers = 0 })
	s.tell(8, 0)
	why := map[string]string{}
	for _, g := range s.view(t).Stragglers {
		why[g.Node] = g.Reason
	}
	want := map[string]string{"n7": "no peers", "n9": "no report for 10s", "n8": "slower than half of the others"}
	if fmt.Sprint(why) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", why, want)
	}
	s.now = s.now.Add(2 * time.Second)
	s.tell(8, 0)
	if g := s.view(t).Stragglers; g[0].Node != "n8" || g[0].Reason != "no verified byte for 12s" || g[0].Rack != "r0" {
		t.Errorf("got %+v, want n8 first, without a byte for 12 s", g[0])
	}
}

func TestAViewOfASwarmNamesBannedPeers(t *testing.T) {
	t.Parallel()
	s := newShow(t)
	n4, stranger := netip.MustParseAddr("10.0.0.12"), netip.MustParseAddr("10.9.9.9")
	s.tell(2, 1, func(r *fleet.SwarmReport) { r.BannedPeers = []netip.Addr{n4, stranger} })
	s.tell(3, 1, func(r *fleet.SwarmReport) { r.Blob, r.BannedPeers = otherImage, []netip.Addr{n4} })
	want := []problem.BannedPeer{{Address: stranger, BannedBy: 1}, {Node: "n4", Address: n4, BannedBy: 1}}
	if got := s.view(t).BannedPeers; !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	want[1].BannedBy = 2
	s.Bans = func() map[netip.Addr]int { return map[netip.Addr]int{n4: 2, stranger: 1} }
	if got := s.BannedPeers(); !slices.Equal(got, want) {
		t.Errorf("of all images: got %+v, want %+v", got, want)
	}
}
