package rollout

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// newPrefetchLab returns a lab of nodes that run from their disks.
func newPrefetchLab(t *testing.T, nodes int) *rolloutLab {
	l := newRolloutLab(t, nodes)
	l.apply(fleet.SetFormat{Format: fleet.Format})
	l.set(func(n *fleet.Node) { n.Root = fleet.RootDisk })
	for node := range l.latest {
		l.reportPrefetch(node, fleet.PrefetchReport{Store: fleet.PrefetchToCache})
	}
	return l
}

func (l *rolloutLab) reportPrefetch(node string, p fleet.PrefetchReport) {
	b := l.latest[node]
	b.Prefetch, b.LastSeen = p, l.now
	l.latest[node] = b
}

func (l *rolloutLab) observed() Cluster { return Cluster{State: l.state, Latest: l.latest, Now: l.now} }

// startPlan starts the rollout r of all nodes, with a timeout of 10 minutes.
func (l *rolloutLab) startPlan(q RolloutRequest) fleet.Rollout {
	l.t.Helper()
	q.Name, q.Image, q.Timeout = "r", l.image, 10*time.Minute
	plan, err := l.observed().Plan(q, hostlist.Expand)
	if err != nil {
		l.t.Fatal(err)
	}
	l.apply(fleet.StartRollout{Rollout: plan})
	return plan
}

func TestOnlyARolloutInTheNewFormatPrefetches(t *testing.T) {
	if newRolloutLab(t, 1).startPlan(RolloutRequest{Select: "n0000"}).Prefetch {
		t.Error("a rollout in a cluster at format 1 needs format 6")
	}
	if newPrefetchLab(t, 1).startPlan(RolloutRequest{Select: "n0000", NoPrefetch: true}).Prefetch {
		t.Error("a rollout with no_prefetch prefetches")
	}
}

func TestAWaveWaitsForTheImageWithoutSpendingItsTimeout(t *testing.T) {
	for name, end := range map[string]fleet.PrefetchReport{
		"complete": {Swarm: fleet.SwarmReport{Complete: true}},
		"stalled":  {Stalled: true},
		"no room":  {Failure: "no room"},
	} {
		l := newPrefetchLab(t, 2)
		l.startPlan(RolloutRequest{Select: "n[0000-0001]"})
		l.reportPrefetch("n0001", fleet.PrefetchReport{}) // an agent of an earlier release
		l.reportPrefetch("n0000", fleet.PrefetchReport{Store: fleet.PrefetchToCache, Image: l.image})
		r := l.pass(time.Hour)
		if got := l.observed().View(r).Awaited; len(l.reboots) > 0 || fmt.Sprint(got) != "[n0000]" {
			t.Fatalf("%s: meanwhile: reboots %v, awaited %v, failed %v", name, l.reboots, got, r.Failed)
		}
		end.Store, end.Image = fleet.PrefetchToCache, l.image
		l.reportPrefetch("n0000", end)
		if r = l.pass(7 * time.Minute); r.State != fleet.RolloutDone || len(r.Failed) > 0 {
			t.Errorf("%s: the rollout is %s, failed %v, reboots %v", name, r.State, r.Failed, l.reboots)
		}
	}
}

func TestANewLeaderAllowsForAPrefetchThatItHasNotSeen(t *testing.T) {
	l := newPrefetchLab(t, 1)
	l.startPlan(RolloutRequest{Select: "n0000"})
	report := fleet.PrefetchReport{Store: fleet.PrefetchToCache, Image: l.image}
	l.reportPrefetch("n0000", report)
	l.pass(10*time.Minute - 10*time.Second)
	report.Swarm.Complete = true
	l.reportPrefetch("n0000", report)
	l.pass(2 * time.Second)
	l.elect()
	if r := l.pass(4 * time.Minute); r.State != fleet.RolloutDone || len(r.Failed) > 0 {
		t.Errorf("the rollout is %s, failed %v", r.State, r.Failed)
	}
}

func TestJobsGetTheWholeTimeoutAfterAPrefetch(t *testing.T) {
	l := newPrefetchLab(t, 3)
	l.set(func(n *fleet.Node) { n.Drain = "drain" })
	l.startPlan(RolloutRequest{Select: "n[0000-0002]"})
	l.latest["n0000"] = l.boot("n0000", "after", 2)
	report := fleet.PrefetchReport{Store: fleet.PrefetchToCache, Image: l.image}
	l.reportPrefetch("n0001", report)
	l.pass(time.Hour)
	b := l.latest["n0001"]
	b.Draining = true
	l.latest["n0001"] = b
	if before, after := l.pass(9*time.Minute).Wave(), l.pass(2*time.Minute).Wave(); before != 2 || after != 3 {
		t.Errorf("waves 9 and 11 minutes after the drain began: %d and %d, want 2 and 3", before, after)
	}
}

func TestANodeThatTakesNoOrderHoldsUpNoWaveForLong(t *testing.T) {
	l := newPrefetchLab(t, 1)
	l.startPlan(RolloutRequest{Select: "n0000"})
	if r := l.pass(fleet.PrefetchPatience + 4*time.Minute); r.State != fleet.RolloutDone || len(r.Failed) > 0 {
		t.Errorf("the rollout is %s, failed %v", r.State, r.Failed)
	}
}

func TestAPrefetchNamesTheNodesThatCannotAndWhy(t *testing.T) {
	l := newPrefetchLab(t, 8)
	l.startPlan(RolloutRequest{Select: "n0007", NoPrefetch: true})
	_, v, _ := l.state.ImageVersion(l.image)
	l.apply(fleet.AddImageVersion{Image: "debian", Version: v, Stage: true, Holders: []string{"head1"}})
	next := fleet.ImageRef{Name: "debian", Version: 3}
	l.reportPrefetch("n0001", fleet.PrefetchReport{Store: fleet.PrefetchToRAM})
	l.reportPrefetch("n0002", fleet.PrefetchReport{})
	l.reportPrefetch("n0003", fleet.PrefetchReport{Store: fleet.PrefetchToCache, Failure: "it has stopped seeding"})
	l.latest["n0004"] = l.boot("n0004", "after", 3)
	l.latest["n0005"] = fleet.Boot{Node: "n0005", LastSeen: l.now}
	delete(l.latest, "n0006")
	nodes, _ := hostlist.Expand("n[0000-0007]")
	groups, start := l.observed().PlanPrefetch(next, nodes)
	var got []string
	for _, g := range groups {
		got = append(got, strings.TrimSpace(fmt.Sprint(g.Nodes, " ", g.State, " ", g.Reason)))
	}
	want := []string{
		"[n0004] running",
		"[n0000] planned",
		"[n0001] unable it has no cache on a disk, and prefetch_ram is not set",
		"[n0002] unable its agent is of an earlier release, until it reboots",
		"[n0003] unable it has stopped seeding",
		"[n0005] unable it is not ready",
		"[n0006] unable it does not run",
		"[n0007] unable rollout r moves it to debian:2",
	}
	if !slices.Equal(got, want) || fmt.Sprint(start.Versions) != "map[n0000:3]" {
		t.Errorf("got %q and asks %v, want %q", got, start.Versions, want)
	}
}

func TestAPrefetchEndsWhenTheNodeRunsItsVersion(t *testing.T) {
	l := newPrefetchLab(t, 2)
	l.apply(fleet.StartPrefetch{Image: "debian", Versions: map[string]int{"n0000": 2, "n0001": 2}})
	l.latest["n0000"] = l.boot("n0000", "after", 2)
	if got := OutdatedPrefetches(l.state, l.latest, l.now); fmt.Sprint(got) != "[n0001]" {
		t.Errorf("%v are asked for a report, want n0001", got)
	}
	for _, end := range BootedPrefetches(l.state, l.latest) {
		l.apply(end)
	}
	if got := slices.Collect(l.state.Prefetches()); len(got) != 1 || got[0].Node != "n0001" {
		t.Errorf("%v still prefetch, want n0001", got)
	}
}

func TestTheLeaderAndTheDrainEndTheWaitTogether(t *testing.T) {
	for limit, taken := range map[time.Duration]bool{fleet.PrefetchPatience: false, fleet.MaxPrefetchWait: true} {
		l := newPrefetchLab(t, 1)
		l.set(func(n *fleet.Node) { n.Drain = "drain" })
		l.startPlan(RolloutRequest{Select: "n0000"})
		report := fleet.PrefetchReport{Store: fleet.PrefetchToCache}
		if taken {
			report.Image = l.image
		}
		r := l.pass(10 * time.Second)
		n, _ := l.state.Node("n0000")
		for waited, want := range map[time.Duration]bool{limit - time.Second: true, limit: false} {
			b := l.latest[n.Name]
			b.Prefetch, b.LastSeen = report, r.Begun.Add(waited)
			look := turn{Cluster: Cluster{State: l.state, Now: b.LastSeen}, one: r}
			waits := look.awaitsPrefetch(subject{Node: n, attempt: &attempt{}, boot: b})
			if drain := l.state.DrainOf(n, b); waits != want || (drain == "") != want {
				t.Errorf("after %s of %s: the leader waits: %t, the command is %q", waited, limit, waits, drain)
			}
		}
	}
}

func TestANodeWithAnOpenWipeDoesNotPrefetch(t *testing.T) {
	l := newPrefetchLab(t, 1)
	l.apply(fleet.OrderWipe{ID: "w1", Nodes: []fleet.NodeWipe{{Node: "n0000", Disks: []fleet.WipeDisk{{Serial: "A"}}}}})
	groups, start := l.observed().PlanPrefetch(l.image, []string{"n0000"})
	if len(start.Versions) > 0 || !strings.Contains(groups[0].Reason, "wipe") {
		t.Errorf("got %+v, and asks %v", groups, start.Versions)
	}
}

func groupLines(groups []PrefetchGroup) (lines []string) {
	for _, g := range groups {
		lines = append(lines, strings.TrimSpace(fmt.Sprint(g.Nodes, " ", g.State, " ", g.Detail())))
	}
	return lines
}

func TestARolloutShowsHowFarItsNodesAreWithTheImage(t *testing.T) {
	play(t, func(s *scenario) []string {
		v := s.view()
		return append(groupLines(v.Prefetching), labelled("awaited", v.Awaited))
	}, `
		rollout prefetch=true => -
		prefetch store=ram, set prefetch_ram, rollout prefetch=true
			=> [c1] unable *only a soft reboot keeps an image in RAM
		prefetch store=cache image=debian:2:
			rollout => -
			plan rollout prefetch=true => [c1] planned in the cache
			rollout c[1-2] prefetch=true
				=> [c1] fetching * | [c2] unable its agent is of an earlier release* | awaited c1
			c2 prefetch store=cache, prefetch swarm.have=1 swarm.from_peers=1, rollout c2 c1 prefetch=true
				=> [c1 c2] fetching in the cache, 50% | awaited c2
		prefetch store=cache image=debian:2, rollout prefetch=true:
			at booted => [c1] fetching in the cache, 0% | awaited c1
			prefetch swarm.have=1 swarm.from_peers=1 => [c1] fetching in the cache, 100% | awaited c1
			prefetch swarm.have=1 => [c1] fetching in the cache | awaited c1
			prefetch swarm.paused=jobs => [c1] fetching in the cache, 0%, paused: jobs | awaited c1
			prefetch swarm.paused=jobs swarm.complete => [c1] complete in the cache
			prefetch stalled failure=slow => [c1] stalled in the cache, 0%, slow
			prefetch failure=full => [c1] failed full
			aborted => -
			deleted => -
			dies => -
			failed => -
			reports rebooting => -
			reports image=debian:2 => -
	`)
}

func TestAPrefetchIsPlannedUnlessARolloutHasAnotherImage(t *testing.T) {
	play(t, func(s *scenario) []string {
		groups, start := s.PlanPrefetch(fleet.ImageRef{Name: "debian", Version: 3}, []string{"c1"})
		return append(groupLines(groups), fmt.Sprint(start.Versions))
	}, `
		import arch=arm64 => [c1] unable its architecture is amd64 | map[]
		import, prefetch store=cache:
			fetches 3 => [c1] fetching in the cache, 0% | map[c1:3]
			rollout image=debian:3 => [c1] planned * | map[c1:3]
			rollout image=debian:1 => [c1] planned * | map[c1:3]
			rollout, aborted, restart => [c1] planned * | map[c1:3]
	`)
}

func TestACancellationEndsThePrefetchesOfOneVersion(t *testing.T) {
	play(t, func(s *scenario) []string {
		groups, end := s.CancelPrefetch(fleet.ImageRef{Name: "debian", Version: 2}, s.request)
		return append(groupLines(groups), labelled(end.Image.String(), end.Nodes))
	}, `
		import, prefetch store=cache, c[1-2] fetches 2, c3 fetches 3:
			=> [c1 c2] canceled | debian:2 c1 c2
			ask c1, rollout => [c1] canceled | debian:2 c1
			ask c1, rollout prefetch=true image=debian:3 => [c1] canceled | *
			ask c1, rollout prefetch=true => [c1] canceled rollout rollout goes on prefetching it | *
	`)
}

func TestPrefetchesFollowTheReportsOfNodes(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		for _, end := range BootedPrefetches(s.State, s.Latest) {
			lines = append(lines, labelled("end", end.Nodes))
		}
		return append(lines, labelled("wake", OutdatedPrefetches(s.State, s.Latest, s.Now)))
	}, `
		c[1-3] fetches 2, c[1-3] reports image=debian:2, at image => end c2 c3
		prefetch image=debian:2:
			=> wake c1
			dies => -
			deleted => -
	`)
}

func TestOnlyANodeThatMayPrefetchGetsTimeForThat(t *testing.T) {
	play(t, nextTurn, `
		prefetch store=cache, rollout prefetch=true:
			=> wake c1
			prefetch image=debian:2 => -
			prefetch image=debian:2, mute, +2m => wake c1
		rollout prefetch=true, turn, prefetch store=cache => -
		set root=disk, rollout, elect, +11m => c1 fails: * | paused: *
		set root=disk, rollout prefetch=true, +11m => c1 fails: * | paused: *
		rollout prefetch=true, elect, +11m:
			set root=disk => reboot c1
			set prefetch_ram => reboot c1
			set prefetch_ram, after 11m => c1 fails: * | paused: *
			set prefetch_ram=false => c1 fails: * | paused: *
	`)
}
