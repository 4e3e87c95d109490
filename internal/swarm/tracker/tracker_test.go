package tracker

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/seeder/origin"
	"github.com/samara-hpc/samara/seeder/peerselect"
)

var (
	theImage   = fleet.Digest{1}
	otherImage = fleet.Digest{2}
)

func report(d fleet.Digest, have int64, complete bool) fleet.Report {
	return fleet.Report{BootID: "b1", Swarm: fleet.SwarmReport{Blob: d, Have: have, Complete: complete}}
}

// oneDomain has all addresses in one part of the network.
func oneDomain(netip.Addr) string { return "" }

func oneController() int { return 1 }

func swarmPort(host byte) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, 0, host}), 7602)
}

func names(members []peerselect.Member, keep func(peerselect.Member) bool) []string {
	var out []string
	for _, m := range members {
		if keep(m) {
			out = append(out, m.Name)
		}
	}
	slices.Sort(out)
	return out
}

func aliveMember(m peerselect.Member) bool { return m.Alive }

func TestWhoIsInASwarm(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	table.Report("fetches", "r1", swarmPort(1), report(theImage, 10, false), start)
	table.Report("seeds", "r1", swarmPort(2), report(theImage, 100, true), start)
	table.Report("moved-on", "r1", swarmPort(7), report(theImage, 100, true), start)
	table.Report("moved-on", "r1", swarmPort(7), report(otherImage, 1, false), start)

	for what, c := range map[string]struct {
		after time.Duration
		want  []string
	}{
		"at once":                           {0, []string{"fetches", "seeds"}},
		"after a fetching node fell silent": {FetchTimeout, []string{"seeds"}},
		"after seeding nodes fell silent":   {SeedTimeout, nil},
	} {
		if got := names(table.Members(theImage, start.Add(c.after)), aliveMember); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", what, got, c.want)
		}
	}
	table.Report("other", "r1", swarmPort(4), report(theImage, 1, true), start.Add(2*forgetAfter))
	if len(table.nodes) != 1 {
		t.Errorf("%d nodes are remembered, want only the one that reported lately", len(table.nodes))
	}
}

func TestNobodyIsToldOfNodesThatGiveNothingOn(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	for name, ended := range map[string]bool{"a": true, "b": false, "c": true} {
		r := report(theImage, 100, true)
		r.Swarm.Paused, r.Swarm.Ended = "a job runs", ended
		table.Report(name, "r1", swarmPort(name[0]-'a'+1), r, now)
	}
	ask := report(theImage, 0, false)
	table.Report("n9", "r1", swarmPort(9), ask, now)
	if a, _ := table.Respond("n9", ask, now); len(a.Peers) != 1 || a.Peers[0] != swarmPort(2) || !a.Origin {
		t.Errorf("told of %+v, want the one that only pauses, and the origin", a)
	}
	half := report(theImage, 50, false)
	half.Swarm.Ended = true // no agent reports that: it uploads what it has until it is up
	table.Report("c", "r1", swarmPort(3), half, now.Add(time.Second))
	got := names(table.Members(theImage, now.Add(2*time.Second)), aliveMember)
	if !slices.Equal(got, []string{"b", "c", "n9"}) {
		t.Errorf("in the swarm are %v", got)
	}
}

// TestANodeThatGivesNothingOnRunsItsImage keeps what nodes run on the controllers' disks.
func TestANodeThatGivesNothingOnRunsItsImage(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	r := report(theImage, 100, true)
	r.Swarm.Ended = true
	table.Report("a", "r1", swarmPort(1), r, now)
	for what, c := range map[string]struct {
		image fleet.Digest
		after time.Duration
		want  bool
	}{
		"at once":           {theImage, 0, true},
		"another image":     {otherImage, 0, false},
		"once it is silent": {theImage, SeedTimeout, false},
	} {
		if got := table.IsRunning(c.image, now.Add(c.after)); got != c.want {
			t.Errorf("%s: %t, want %t", what, got, c.want)
		}
	}
}

func TestTheOriginIsForColdImagesAndForWhoStarves(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	ask := func(have int64) peerselect.Response {
		r := report(theImage, have, false)
		table.Report("n9", "r1", swarmPort(9), r, now)
		a, _ := table.Respond("n9", r, now)
		return a
	}
	if a := ask(0); !a.Origin || len(a.Peers) != 0 {
		t.Errorf("a cold image: %+v, want the origin alone", a)
	}
	seeds := func() {
		for i := range byte(3) {
			table.Report(string('a'+rune(i)), "r1", swarmPort(i+1), report(theImage, 100, true), now)
		}
	}
	seeds()
	if a := ask(10); a.Origin || len(a.Peers) != 3 {
		t.Errorf("a warm image: %+v, want three peers and no origin", a)
	}
	now = now.Add(starvingAfter + time.Second)
	seeds()
	if a := ask(10); !a.Origin {
		t.Errorf("a node without progress for %s: %+v, want the origin too", starvingAfter, a)
	}
	if a := ask(20); a.Origin {
		t.Errorf("the same node with progress: %+v, want no origin", a)
	}
	a, interval := table.Respond("n9", report(theImage, 100, true), now)
	if len(a.Peers) > 0 || a.Origin || interval != seedReportInterval {
		t.Errorf("a complete node: %+v every %s, want nobody and a long interval", a, interval)
	}
}

func TestWhoSendsNothingWarmsNoImage(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	for i := range byte(10) {
		r := report(theImage, 100, true)
		if i > 0 {
			r.Swarm.Paused = "a job runs"
		}
		table.Report(string('a'+rune(i)), "r1", swarmPort(i+1), r, now)
	}
	r := report(theImage, 0, false)
	table.Report("n99", "r1", swarmPort(99), r, now)
	// The tenth had its chance; a warm image would still keep the origin away.
	a, _ := table.Respond("n99", r, now.Add(receivingFor))
	if !a.Origin || len(a.Peers) != 1 || a.Peers[0] != swarmPort(1) {
		t.Errorf("of ten that hold the image nine are paused: %+v, want the origin and the tenth", a)
	}
	if n := len(names(table.Members(theImage, now), aliveMember)); n != 11 {
		t.Errorf("%d members are alive, want 11: those that are paused run the image", n)
	}
}

// TestWhoeverAsksAfterTheFirstIsToldOfThem has a cluster switched on within the time that a table stays.
func TestWhoeverAsksAfterTheFirstIsToldOfThem(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	named := map[netip.AddrPort]int{}
	for i := range 400 {
		name, r := fmt.Sprint("n", i), report(theImage, 0, false)
		table.Report(name, "", netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 2, byte(i >> 8), byte(i)}), 7602), r, now)
		a, _ := table.Respond(name, r, now)
		if len(a.Peers) < min(i/2, 6) {
			t.Errorf("node %d gets %d others", i, len(a.Peers))
		}
		for _, p := range a.Peers {
			named[p]++
		}
	}
	for p, n := range named {
		if n > 60 {
			t.Errorf("%s is named to %d of 400", p, n)
		}
	}
}

func TestAPeersRateAndProgressFollowItsReports(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	tell := func(after time.Duration, boot string, have int64) trackedNode {
		now = now.Add(after)
		r := report(theImage, have, false)
		r.BootID = boot
		table.Report("n1", "r1", swarmPort(1), r, now)
		return table.nodes["n1"]
	}
	tell(0, "b1", 0)
	if p := tell(2*time.Second, "b1", 2000); p.rate != 1000 || p.lastProgress != now {
		t.Errorf("after 2000 bytes in 2 s: %.0f bytes per second, progress at %s", p.rate, p.lastProgress)
	}
	if p := tell(2*time.Second, "b1", 2000); p.rate >= 1000 || p.rate <= 0 || !p.lastProgress.Equal(now.Add(-2*time.Second)) {
		t.Errorf("after 2 s without a byte: %.0f bytes per second, progress at %s", p.rate, p.lastProgress)
	}
	if p := tell(2*time.Second, "b2", 10); p.rate != 0 || p.lastProgress != now {
		t.Errorf("after a boot: %.0f bytes per second, progress at %s", p.rate, p.lastProgress)
	}
	late := fleet.Boot{Node: "n1", ID: "b1", Swarm: report(otherImage, 5, false).Swarm, LastSeen: now.Add(-time.Second)}
	if table.Merge(late, "r1", swarmPort(1), now); table.nodes["n1"].swarm.Blob != theImage {
		t.Error("what another controller heard earlier displaces what this one was told")
	}
	late.LastSeen = now.Add(time.Hour)
	table.Merge(late, "r1", swarmPort(1), now)
	if table.nodes["n1"].swarm.Blob != otherImage || table.nodes["n1"].lastSeen != now {
		t.Error("what another controller heard last is not taken over, as of now")
	}
	if len(table.swarms[theImage]) != 0 || len(table.swarms[otherImage]) != 1 {
		t.Errorf("the node is in the swarms %v", table.swarms)
	}
}

func TestSwarmsThatAreAskedForAreKeptInBoundedNumber(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	for i := range 10 * maxSnapshots {
		r := report(fleet.Digest{1, byte(i), byte(i >> 8)}, 0, false)
		table.Report("liar", "r1", swarmPort(1), r, now)
		table.Respond("liar", r, now)
	}
	if len(table.snapshots) > maxSnapshots || len(table.swarms) != 1 {
		t.Errorf("%d tables and %d swarms are kept of one node that is about another blob each time", len(table.snapshots), len(table.swarms))
	}
}

// BenchmarkAnswer is one node's report and answer while 5,000 nodes report every two seconds; a second of the cluster is
// 2,500 of them. The time of the tables is in it.
func BenchmarkAnswer(b *testing.B) {
	const nodes = 5000
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	names, racks, addrs := make([]string, nodes), make([]string, nodes), make([]netip.AddrPort, nodes)
	for i := range nodes {
		names[i], racks[i] = fmt.Sprintf("n%04d", i), fmt.Sprintf("r%d", i/40)
		addrs[i] = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 2, byte(i >> 8), byte(i)}), 7602)
		table.Report(names[i], racks[i], addrs[i], report(theImage, 1, false), now)
	}
	var have int64
	i := 0
	for b.Loop() {
		n := i % nodes
		have++
		r := report(theImage, have, false)
		table.Report(names[n], racks[n], addrs[n], r, now)
		table.Respond(names[n], r, now)
		now = now.Add(fetchReportInterval / nodes)
		i++
	}
	perSecond := float64(nodes) / fetchReportInterval.Seconds()
	b.ReportMetric(100*perSecond*b.Elapsed().Seconds()/float64(b.N), "%core")
}

// TestPeersAreNamedWhomTheyReach has complete nodes that a node of another network cannot call.
func TestPeersAreNamedWhomTheyReach(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(func(a netip.Addr) string { return fmt.Sprint(a.As4()[3] / 100) }, oneController)
	for host := range byte(10) {
		table.Report(fmt.Sprint("whole", host), "", swarmPort(1+host), report(theImage, 100, true), now)
	}
	ask := func(host byte) peerselect.Response {
		name := fmt.Sprint("n", host)
		table.Report(name, "", swarmPort(host), report(theImage, 0, false), now)
		answer, _ := table.Respond(name, report(theImage, 0, false), now)
		return answer
	}
	if got := ask(50); got.Origin || len(got.Peers) == 0 {
		t.Errorf("where others have the image, a node is told %+v, want peers alone", got)
	}
	if got := ask(150); !got.Origin || len(got.Peers) != 0 {
		t.Errorf("the first of another network is told %+v, want the origin alone", got)
	}
}

func TestNodesSendTheAgentInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := New(oneDomain, oneController)
		var plan fleet.BootPlan
		plan.Node.Name, plan.Node.Rack, plan.Version.Root.Digest, plan.Version.Agent = "boots", "r1", theImage, fleet.Digest{7}
		want := func(when string, peers ...netip.AddrPort) {
			t.Helper()
			if got := table.AgentPeers(plan, swarmPort(1).Addr()); !slices.Equal(got, peers) {
				t.Errorf("%s: got %v, want %v", when, got, peers)
			}
		}
		want("the first machine")
		runs := func(node, rack string, host byte, image, agent fleet.Digest) {
			r := report(image, 100, true)
			r.Swarm.Agent = agent
			table.Report(node, rack, swarmPort(host), r, time.Now())
		}
		runs("paused", "r2", 2, theImage, fleet.Digest{})
		runs("outdated", "r2", 6, theImage, fleet.Digest{6})
		runs("other", "r1", 3, otherImage, plan.Version.Agent)
		want("no node of its image sends its agent")
		runs("boots", "r1", 1, theImage, plan.Version.Agent)
		runs("far", "r2", 4, theImage, plan.Version.Agent)
		runs("near", "r1", 5, theImage, plan.Version.Agent)
		want("two do", swarmPort(5), swarmPort(4))
		want("one is busy", swarmPort(4))
		want("both are")
		time.Sleep(agentInterval)
		want("later", swarmPort(5), swarmPort(4))
	})
}

func TestWholeMembersAreSources(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	table.Report("whole", "", swarmPort(1), report(theImage, 100, true), now)
	table.Report("fetches", "", swarmPort(2), report(theImage, 10, false), now)
	table.Report("silent", "", swarmPort(3), report(theImage, 100, true), now.Add(-SeedTimeout))
	if got, want := table.Sources(theImage, now), []netip.AddrPort{swarmPort(1)}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// start has node i begin to fetch the image in a boot, and returns the answer to its report.
func start(table *Tracker, i int, boot string, now time.Time) (peerselect.Response, time.Duration) {
	name, r := fmt.Sprint("n", i), report(theImage, 0, false)
	r.BootID = boot
	table.Report(name, "", netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 7602), r, now)
	return table.Respond(name, r, now)
}

func TestTheFirstAnswerHasTheOriginAndAllEarlierNodes(t *testing.T) {
	const nodes = 12 // up to which everybody gets everybody
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, before := range map[string]func(*Tracker, int){
		"new nodes":                 func(*Tracker, int) {},
		"nodes that were power-cut": func(table *Tracker, i int) { start(table, i, "b0", now.Add(-time.Minute)) },
	} {
		table := New(oneDomain, oneController)
		for i := range nodes {
			before(table, i)
		}
		for i := range nodes {
			if a, _ := start(table, i, "b1", now); !a.Origin || len(a.Peers) != i {
				t.Errorf("%s: node %d gets %+v, want the origin and %d peers", name, i, a, i)
			}
		}
	}
}

func TestOfTwoNodesThatStartAtOnceOneGetsTheOther(t *testing.T) {
	table := New(oneDomain, oneController)
	var answers [4]peerselect.Response
	var all sync.WaitGroup
	for i := range answers {
		all.Go(func() { answers[i], _ = start(table, i, "b1", time.Now()) })
	}
	all.Wait()
	gets := func(i, k int) bool { return slices.Contains(answers[i].Peers, swarmPort(byte(k))) }
	for i := range answers {
		for k := range i {
			if !gets(i, k) && !gets(k, i) || !answers[i].Origin || !answers[k].Origin {
				t.Errorf("nodes %d and %d get %+v and %+v", i, k, answers[i], answers[k])
			}
		}
	}
}

func TestANodeReportsSoonerAtFirst(t *testing.T) {
	const ms = time.Millisecond
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for others, want := range map[int][]time.Duration{
		3:          {250 * ms, 1000 * ms, 2000 * ms, 2000 * ms},
		largeSwarm: {600 * ms, 2000 * ms, 2000 * ms, 2000 * ms},
	} {
		table := New(oneDomain, oneController)
		for i := range others {
			start(table, 1+i, "b1", now)
		}
		for _, boot := range []string{"b1", "b2"} {
			got := make([]time.Duration, len(want))
			for i := range got {
				_, got[i] = start(table, 0, boot, now)
			}
			if !slices.Equal(got, want) {
				t.Errorf("boot %s beside %d others: got %v, want %v", boot, others, got, want)
			}
		}
	}
}

// TestAStormBuildsFewGraphs counts the members of all graphs that are built while 10,000 nodes start.
func TestAStormBuildsFewGraphs(t *testing.T) {
	const nodes, over = 10_000, 2 * time.Second
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	var last *peerselect.Graph
	work := 0
	for i := range nodes {
		now = now.Add(over / nodes)
		start(table, i, "b1", now.Add(-time.Duration(i%3)*time.Millisecond)) // requests overtake each other
		if s := table.snapshots[theImage]; s.graphs[""] != last {
			last, work = s.graphs[""], work+len(s.members)
		}
	}
	t.Logf("%d members in all graphs", work)
	if work > 6*nodes {
		t.Errorf("the graphs had %d members, want at most %d", work, 6*nodes)
	}
}

func TestANodeThatPrefetchesIsInTwoSwarms(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	prefetching := func(next fleet.SwarmReport) fleet.Report {
		r := report(theImage, 100, true)
		r.Prefetch.Swarm = next
		return r
	}
	members := func(d fleet.Digest) string { return fmt.Sprint(names(table.Members(d, now), aliveMember)) }
	table.Report("has", "r1", swarmPort(1), prefetching(fleet.SwarmReport{Blob: otherImage, Complete: true}), now)
	table.Report("gets", "r1", swarmPort(2), prefetching(fleet.SwarmReport{Blob: otherImage}), now)
	if old, next := members(theImage), members(otherImage); old != "[gets has]" || next != "[gets has]" {
		t.Errorf("the swarms have %s and %s, want both nodes in each", old, next)
	}
	got, interval := table.RespondToPrefetch("gets", now)
	if !slices.Equal(got.Peers, []netip.AddrPort{swarmPort(1)}) || got.Origin || interval > fetchReportInterval {
		t.Errorf("a node that prefetches gets %+v and %s, want only the node that has the image", got, interval)
	}
	boots := report(otherImage, 0, false)
	table.Report("boots", "r1", swarmPort(3), boots, now)
	if got, _ := table.Respond("boots", boots, now); !slices.Contains(got.Peers, swarmPort(1)) || got.Origin {
		t.Errorf("a node that boots the image gets %+v, want the node that has prefetched it", got)
	}
	table.Report("has", "r1", swarmPort(1), report(otherImage, 100, true), now) // it has rebooted
	table.Report("gets", "r1", swarmPort(2), prefetching(fleet.SwarmReport{}), now)
	if old, next := members(theImage), members(otherImage); old != "[gets]" || next != "[boots has]" {
		t.Errorf("after a reboot and a cancellation the swarms have %s and %s", old, next)
	}
}

func TestRequestsAreLongOnlyWhileAllAgentsServeThem(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	check := func(when string, after time.Duration, want int64) {
		t.Helper()
		if got := table.MaxRequest(now.Add(after)); got != want {
			t.Errorf("%s: got %d bytes, want %d", when, got, want)
		}
	}
	current := report(theImage, 0, false)
	current.Swarm.MaxRequest = origin.MaxLongBlock
	table.Report("current", "r1", swarmPort(1), current, now)
	check("with a current agent", 0, origin.MaxLongBlock)
	old := fleet.Boot{Node: "old", LastSeen: now, Swarm: report(otherImage, 100, true).Swarm}
	table.Merge(old, "r1", swarmPort(2), now)
	table.Report("current", "r1", swarmPort(1), current, now.Add(time.Second))
	check("while an old agent runs another image", SeedTimeout-1, origin.MaxBlock)
	check("after it has fallen silent", SeedTimeout, origin.MaxLongBlock)
}

// TestAWaveIsFedByTheWaveBeforeAsSoonAsThatReports has all reports arrive within the lifetime of one graph.
func TestAWaveIsFedByTheWaveBeforeAsSoonAsThatReports(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, oneController)
	ask := func(host byte, complete bool) peerselect.Response {
		name, r := fmt.Sprint("n", host), report(theImage, 0, complete)
		table.Report(name, "r1", swarmPort(host), r, now)
		answer, _ := table.Respond(name, r, now)
		return answer
	}
	first := byte(1)
	for wave, size := range []byte{1, 3, 12, 32} {
		for host := first; host < first+size; host++ {
			if got := ask(host, false).Origin; got != (wave == 0) {
				t.Errorf("node %d of wave %d gets the origin: %t", host, wave, got)
			}
		}
		for host := first; host < first+size; host++ {
			ask(host, true)
		}
		first += size
	}
}

func TestANodeOfALargeSwarmReportsLessOftenWhileItProgresses(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	const second = time.Second
	for members, want := range map[int]time.Duration{1: 2 * second, 4000: 4 * second, 10_000: 6 * second} {
		table, at := New(oneDomain, oneController), now
		for i := range 10_000 { // seeds do not count
			table.Report(fmt.Sprint("n", i), "", swarmPort(1), report(theImage, 0, false), now)
			table.Report(fmt.Sprint("n", i), "", swarmPort(1), report(theImage, 0, i >= members), now)
		}
		ask := func(have int64) time.Duration {
			at = at.Add(time.Second)
			table.Report("n0", "", swarmPort(2), report(theImage, have, false), at)
			_, interval := table.Respond("n0", report(theImage, have, false), at)
			return interval
		}
		ask(0)
		if got := []time.Duration{ask(1), ask(1), ask(2)}; !slices.Equal(got, []time.Duration{want, 2 * time.Second, want}) {
			t.Errorf("%d members: intervals %v with, without and with progress; want %s with it", members, got, want)
		}
		if !table.nodes["n0"].alive(at.Add(3*want)) || table.nodes["n0"].alive(at.Add(4*want)) {
			t.Errorf("%d members: the node is not overdue after three missed reports", members)
		}
		if table.sweep(at.Add(2 * forgetAfter)); len(table.fetching) > 0 {
			t.Errorf("%d members: the tracker still counts %v", members, table.fetching)
		}
	}
}
