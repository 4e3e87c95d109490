package rollout

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestWavesGrowAndKeepNodesTogether(t *testing.T) {
	var nodes []fleet.Node
	for i := range 24 {
		n := fleet.Node{Name: fmt.Sprintf("n%02d", i)}
		if i < 20 {
			n.Rack = fmt.Sprintf("r%d", i/5)
		}
		n.Tags = map[string]string{"nvlink": fmt.Sprint(i % 2)}
		nodes = append(nodes, n)
	}
	for _, c := range []struct {
		groupBy  string
		canaries []string
		largest  int
		want     string
	}{
		{"", nil, 0, "n00 | n[01-04] | n[05-10] | n[11-16] | n[17-22] | n23"},
		{"", []string{"n07", "n20"}, 9, "n[07,20] | n[00-06,08] | n[09-17] | n[18-19,21-23]"},
		{"rack", nil, 6, "n00 | n[01-04] | n[05-09] | n[10-14] | n[15-20] | n[21-23]"},
		{"nvlink", nil, 6, "n00 | n[02,04,06,08,10,12,14,16,18,20,22] | n[01,03,05,07,09,11,13,15,17,19,21,23]"},
	} {
		var got []string
		groups, err := Groups(slices.Values(nodes), c.groupBy)
		if err != nil {
			t.Fatal(err)
		}
		for _, wave := range Waves(groups, c.canaries, c.largest) {
			got = append(got, fleet.FoldNames(wave))
		}
		if strings.Join(got, " | ") != c.want {
			t.Errorf("group by %q, canaries %q, at most %d: got %s, want %s", c.groupBy, c.canaries, c.largest, strings.Join(got, " | "), c.want)
		}
	}
}

func TestNodesCannotBeGroupedByWhatNoneHas(t *testing.T) {
	if _, err := Groups(slices.Values([]fleet.Node{{Name: "n1"}, {Name: "n2"}}), "rakc"); !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("got %v", err)
	}
}

func TestVersionBefore(t *testing.T) {
	runs := map[string]fleet.ImageRef{"n1": {Name: "debian", Version: 1}, "n2": {Name: "debian", Version: 1}, "n3": {Name: "debian", Version: 2}, "n4": {Name: "rocky", Version: 1}}
	for names, want := range map[string]string{
		"n1 n2 n3 n9": "debian:1", // n9 is off
		"n1 n4":       "can return to one version only",
		"n3 n9":       "no node runs a version to return to",
	} {
		got, err := Before(strings.Fields(names), func(node string) fleet.Target { return fleet.Target{Image: runs[node]} }, fleet.Target{Image: runs["n3"]})
		if text := fmt.Sprint(got, err); !strings.Contains(text, want) {
			t.Errorf("%s: %s, want %s", names, text, want)
		}
	}
}

func TestRemainingTimeIsThatOfTheLastBoots(t *testing.T) {
	began := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	latest := map[string]fleet.Boot{}
	for node, seconds := range map[string]int{"n1": 100, "n2": 120, "n3": 300} {
		latest[node] = fleet.Boot{Node: node, LastSeen: began, Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseDHCP, At: began},
			{Phase: fleet.PhaseReady, At: began.Add(time.Duration(seconds) * time.Second)}}}
	}
	r := fleet.Rollout{Waves: [][]string{{"n1"}, {"n2", "n3"}}, Timeout: 4 * time.Minute}
	if got := Remaining(r, latest, began); got != 340*time.Second {
		t.Errorf("planned: %s, want 100 s and the timeout", got)
	}
	r.WavesBegun, r.Begun = []time.Time{began}, began
	if got := Remaining(r, latest, began.Add(30*time.Second)); got != 310*time.Second {
		t.Errorf("after 30 s: %s, want 30 s less", got)
	}
	latest["n1"] = fleet.Boot{Node: "n1", LastSeen: began}
	if got := Remaining(r, latest, began.Add(100*time.Second)); got != 440*time.Second {
		t.Errorf("while a wave boots: %s, want the rest of the longest boot, and the timeout", got)
	}
	later := began.Add(time.Hour)
	latest["n2"] = fleet.Boot{Node: "n2", LastSeen: later, Phases: latest["n2"].Phases}
	planned := fleet.Rollout{Waves: [][]string{{"n2"}, {"n1", "n3"}, {"unseen"}}, Timeout: time.Hour}
	if got := Remaining(planned, latest, later); got != 120*time.Second {
		t.Errorf("with one node that runs: %s, want its 120 s", got)
	}
	if got := Remaining(r, nil, began); got != 0 {
		t.Errorf("with nodes that have never booted: %s, want 0", got)
	}
}

func TestAnImageMustFitTheMemoryOfNodes(t *testing.T) {
	latest := map[string]fleet.Boot{}
	for node, gib := range map[string]int{"n1": 4, "n2": 64, "n3": 4} {
		latest[node] = fleet.Boot{Health: fleet.HealthReport{Hardware: fleet.Hardware{MemoryGiB: gib}}}
	}
	for size, want := range map[int64]string{3 << 30: "<nil>", 3840 << 20: "<nil>", 4 << 30: "n[1,3];"} {
		got := CheckMemory([]string{"n1", "n2", "n3", "unseen"}, latest, fleet.ImageRef{Name: "cuda", Version: 1}, size)
		if !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%d bytes: got %v, want %s", size, got, want)
		}
	}
}

func TestPeakLoadHasTheImageOnceForEachAddressFamily(t *testing.T) {
	l := newRolloutLab(t, 3)
	l.apply(fleet.Put(fleet.Network{Name: "six", Subnet: netip.MustParsePrefix("fd00::/64"), DHCP: fleet.DHCPFull}))
	port := fleet.Interface{Name: "default", IP6: netip.MustParseAddr("fd00::9")}
	l.set(func(n *fleet.Node) { n.Interfaces = []fleet.Interface{port} }, "n0002")
	r := fleet.Rollout{Method: fleet.MethodSoftReboot, Waves: [][]string{{"n0000", "n0001", "n0002"}}}
	if got := PeakLoad(r, l.state).Egress; got != 2 {
		t.Errorf("controllers send %d images, want 2", got)
	}
}

func TestPeakLoadOfAMoveHasTheNewImage(t *testing.T) {
	l := newRolloutLab(t, 1)
	_, version, _ := l.state.ImageVersion(l.image)
	version.Root = fleet.Blob{Digest: fleet.Digest{9}, Size: 900}
	l.apply(fleet.AddImageVersion{Image: "worker", Version: version, Holders: []string{"head1"}})
	l.apply(fleet.HoldNodes{Names: []string{"n0000"}, Hold: true})
	l.set(func(n *fleet.Node) { n.Image.Name, n.Scheduler = "worker", fleet.SchedulerKubernetes }, "n0000")
	r := fleet.Rollout{Target: fleet.Target{Config: l.state.Revision()}, Waves: [][]string{{"n0000"}}}
	if got := PeakLoad(r, l.state).Egress; got != 902 {
		t.Errorf("controllers send %d bytes, want 902", got)
	}
}

func TestPeakLoadIsThatOfTheHeaviestWave(t *testing.T) {
	l := newRolloutLab(t, 4)
	l.set(func(n *fleet.Node) { n.Rack, n.Tags = "cpu", map[string]string{"watts": "500"} })
	l.set(func(n *fleet.Node) { n.Rack, n.Tags = "gpu", map[string]string{"watts": "9000"} }, "n0003")
	for method, want := range map[fleet.Method]Load{ // each blob has one byte
		fleet.MethodReboot:     {Egress: 6, Rack: "gpu", RackNodes: 1, RackWatts: 9000},
		fleet.MethodSoftReboot: {Egress: 1, Rack: "gpu", RackNodes: 1, RackWatts: 9000},
		fleet.MethodRefresh:    {},
	} {
		if got := PeakLoad(fleet.Rollout{Method: method, Waves: [][]string{{"n0000"}, {"n0001", "n0002", "n0003"}}}, l.state); got != want {
			t.Errorf("%s: got %+v, want %+v", method, got, want)
		}
	}
}

func TestOnlyNodesThatStillRebootTakeTime(t *testing.T) {
	play(t, func(s *scenario) []string {
		for node, b := range s.Latest { // each has spent two minutes in its firmware, and one with its agent
			b.Phases[0].At = b.Phases[0].At.Add(-time.Minute)
			dhcp := fleet.PhaseEvent{Phase: fleet.PhaseDHCP, At: b.Phases[0].At.Add(-2 * time.Minute)}
			b.Phases = slices.Insert(b.Phases, 0, dhcp)
			s.Latest[node] = b
		}
		return printed(s.view().Remaining)
	}, `
		plan rollout c1 c2 => 6m0s
		plan rollout method=kexec => 1m0s
		plan rollout method=soft-reboot => 1m0s
		plan rollout, at booted => 0s
		plan rollout c[1-2], c2 reports image=debian:2 => 3m0s
		plan restart, reports image= => 3m0s
		plan refresh => 0s
		rollout c1 c2:
			boots => 3m0s
			boots, at booted => 5m59s
			failed => 3m0s
			wave => 3m0s
			aborted => 0s
	`)
}

func TestThePeakLoadIsInTheFirstOfTheHeaviestRacks(t *testing.T) {
	play(t, func(s *scenario) []string {
		peak := PeakLoad(s.one(), s.State)
		return printed(peak.Egress, peak.Rack, peak.RackNodes)
	}, `
		import root.size=100, plan rollout image=debian:3 => 102 | 0
		compute rack=r1, storage rack=r2:
			plan rollout c1,s1 => 5 | r1 | 1
			plan rollout c1,s[1-2] => 7 | r2 | 2
			plan rollout c1,s[1-2], set tags.watts=500 => 7 | r1 | 1
	`)
}
