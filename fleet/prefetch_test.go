package fleet

import (
	"bytes"
	"testing"
	"time"
)

// withNextImage returns a state in which n1 may hold debian:2 in RAM, and has a drain command.
func withNextImage(t *testing.T) State {
	t.Helper()
	s := start(t)
	return mustApply(t, s, staged(), changedNode(s, func(n *Node) { n.PrefetchRAM, n.Drain = new(true), "drain" }))
}

func staged() AddImageVersion {
	return AddImageVersion{Image: "debian", Version: testVersion(), Stage: true, Holders: []string{"head1"}}
}

func prefetchingRollout(m Method) StartRollout {
	return StartRollout{Rollout{
		Name: "r", Target: Target{Image: ImageRef{"debian", 2}}, Method: m, Waves: [][]string{{"n1"}},
		Timeout: time.Hour, Prefetch: true,
	}}
}

func TestWhatANodePrefetchesOutlastsASnapshot(t *testing.T) {
	s := withNextImage(t)
	n1, _ := s.Node("n1")
	ask, soft := StartPrefetch{"debian", map[string]int{"n1": 2}}, prefetchingRollout(MethodSoftReboot)
	earlier, back := soft, soft
	earlier.Rollout.Prefetch, back.Rollout.Rollback.Image = false, ImageRef{"debian", 1}
	end := func(version int) Command {
		return EndPrefetch{Image: ImageRef{"debian", version}, Nodes: []string{"n1"}}
	}
	noRAM := changedNode(s, func(n *Node) { n.PrefetchRAM = nil })
	for name, c := range map[string]struct {
		do    []Command
		store PrefetchStore
		want  string
	}{
		"a request":           {[]Command{ask}, PrefetchToRAM, "debian:2"},
		"an old agent":        {[]Command{ask}, "", ""},
		"what it runs":        {[]Command{StartPrefetch{"debian", map[string]int{"n1": 1}}}, PrefetchToRAM, ""},
		"RAM is not allowed":  {[]Command{ask, noRAM}, PrefetchToRAM, ""},
		"cancelled":           {[]Command{ask, end(0)}, PrefetchToRAM, ""},
		"another one ends":    {[]Command{ask, end(1)}, PrefetchToRAM, "debian:2"},
		"the node is deleted": {[]Command{ask, Delete(ObjectNode, "n1"), Put(n1)}, PrefetchToRAM, ""},
		"the version is gone": {[]Command{ask, DeleteImage{Image: "debian", Version: 2}}, PrefetchToRAM, ""},
		"a soft rollout":      {[]Command{soft}, PrefetchToRAM, "debian:2"},
		"a paused rollout":    {[]Command{soft, SetRollout{Name: "r", State: RolloutPaused}}, PrefetchToRAM, "debian:2"},
		"an aborted rollout":  {[]Command{soft, SetRollout{Name: "r", State: RolloutAborted}}, PrefetchToRAM, ""},
		"an earlier release":  {[]Command{earlier}, PrefetchToCache, ""},
		"a reboot clears RAM": {[]Command{prefetchingRollout(MethodReboot)}, PrefetchToRAM, ""},
		"the cache lasts":     {[]Command{prefetchingRollout(MethodReboot)}, PrefetchToCache, "debian:2"},
		"a rollout goes first": {
			[]Command{staged(), StartPrefetch{"debian", map[string]int{"n1": 3}}, soft}, PrefetchToRAM, "debian:2",
		},
		"a rollback": {
			[]Command{back, StepRollout{Name: "r", Begin: 1}, StepRollout{Name: "r", State: RolloutPaused}},
			PrefetchToCache, "",
		},
	} {
		var snapshot bytes.Buffer
		after := mustApply(t, s, c.do...)
		_, _ = after.WriteTo(&snapshot)
		read, err := ReadState(&snapshot)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for _, state := range []State{after, read} {
			n, _ := state.Node("n1")
			b := Boot{Image: ImageRef{"debian", 1}, Prefetch: PrefetchReport{Store: c.store}}
			if got := state.PrefetchOf(n, b).String(); got != c.want {
				t.Errorf("%s: n1 prefetches %q, want %q", name, got, c.want)
			}
		}
	}
}

func TestANodeIsDrainedOnceItHasTheImageOrCannotGetIt(t *testing.T) {
	s := mustApply(t, withNextImage(t), prefetchingRollout(MethodSoftReboot), StepRollout{Name: "r", Begin: 1})
	n, _ := s.Node("n1")
	next, ram, complete := ImageRef{"debian", 2}, PrefetchToRAM, SwarmReport{Complete: true}
	for name, c := range map[string]struct {
		report   PrefetchReport
		draining bool
		want     string
	}{
		"it has no order yet":  {report: PrefetchReport{Store: ram}},
		"it downloads":         {report: PrefetchReport{Store: ram, Image: next}},
		"it has another image": {report: PrefetchReport{Store: ram, Image: ImageRef{"rocky", 1}, Swarm: complete}},
		"it has the image":     {report: PrefetchReport{Store: ram, Image: next, Swarm: complete}, want: "drain"},
		"it has stalled":       {report: PrefetchReport{Store: ram, Image: next, Stalled: true}, want: "drain"},
		"it has no room":       {report: PrefetchReport{Store: ram, Image: next, Failure: "no room"}, want: "drain"},
		"it can take none":     {report: PrefetchReport{Store: ram, Failure: "no seeding"}, want: "drain"},
		"its drain has begun":  {report: PrefetchReport{Store: ram, Image: next}, draining: true, want: "drain"},
		"its agent is old":     {want: "drain"},
	} {
		b := Boot{Node: "n1", Image: ImageRef{"debian", 1}, Prefetch: c.report, Draining: c.draining}
		if got := s.DrainOf(n, b); got != c.want {
			t.Errorf("%s: got the command %q, want %q", name, got, c.want)
		}
	}
}
