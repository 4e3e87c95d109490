package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/test/fakes/randomtest"
)

// A rolloutLab has nodes that reboot within some seconds, or are broken, and leaders that change.
type rolloutLab struct {
	t       *testing.T
	state   fleet.State
	now     time.Time
	latest  map[string]fleet.Boot
	back    map[string]time.Time // when nodes that reboot report again
	broken  map[string]string    // what is wrong with nodes once they have the new image
	reboots map[string]int
	faults  map[string][]fleet.Fault // that nodes have with the new image; without Since, they are new
	silent  map[string]bool          // nodes that are off or hang
	image   fleet.ImageRef           // of the rollout
	before  fleet.ImageRef           // that it returns to
	method  fleet.Method
	wave    *Run
	random  *rand.Rand
	message string // of the next entries
}

// silent is what is wrong with a node that hangs in the new image.
const silent = "silent"

func newRolloutLab(t *testing.T, nodes int) *rolloutLab {
	l := &rolloutLab{t: t, now: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), latest: map[string]fleet.Boot{}, back: map[string]time.Time{}, broken: map[string]string{}, reboots: map[string]int{}, silent: map[string]bool{}, image: fleet.ImageRef{Name: "debian", Version: 2}}
	l.random = randomtest.New(t)
	blob := func(b byte) fleet.Blob { return fleet.Blob{Digest: fleet.Digest{b}, Size: 1} }
	version := fleet.ImageVersion{Root: blob(1), Torrent: blob(2), Kernel: blob(3), Initramfs: blob(4), KernelRelease: "6.1", Arch: "amd64"}
	head := fleet.Controller{ID: "head1", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
	l.apply(fleet.InitCluster{Cluster: fleet.Cluster{Name: "c", ID: "0123", CA: []byte("ca"), CAKey: fleet.Secret("key"), MeshKey: make([]byte, 32), IDKey: make([]byte, 32), Controllers: []fleet.Controller{head}}})
	for range 2 {
		l.apply(fleet.AddImageVersion{Image: "debian", Version: version, Stage: true, Holders: []string{"head1"}})
	}
	var all []fleet.Node
	for i := range nodes {
		name := fmt.Sprintf("n%04d", i)
		all = append(all, fleet.Node{Name: name, Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}}})
		l.latest[name] = l.boot(name, "before", 1)
	}
	l.apply(fleet.Put(all...))
	l.now = l.now.Add(time.Hour)
	l.elect()
	return l
}

func (l *rolloutLab) boot(node, id string, version int) fleet.Boot {
	return fleet.Boot{Node: node, ID: id, Image: fleet.ImageRef{Name: "debian", Version: version}, LastSeen: l.now,
		Phases:        []fleet.PhaseEvent{{Phase: fleet.PhaseAgent, At: l.now}, {Phase: fleet.PhaseReady, At: l.now}},
		UserProcesses: new(false)}
}

func (l *rolloutLab) apply(c fleet.Command) {
	l.t.Helper()
	entry := fleet.Entry{Command: c, At: l.now, Author: "test", Message: l.message}
	next, err := l.state.Apply(entry, l.state.Revision()+1)
	if err != nil {
		l.t.Fatalf("%s: %v", c.Kind(), err)
	}
	l.state = next
}

// set changes the settings of some nodes, or of all.
func (l *rolloutLab) set(change func(*fleet.Node), names ...string) {
	for n := range l.state.Nodes() {
		if len(names) == 0 || slices.Contains(names, n.Name) {
			change(&n)
			l.apply(fleet.Put(n))
		}
	}
}

// elect gives the rollouts to a controller that knows nothing but the state and the reports.
func (l *rolloutLab) elect() {
	l.wave = NewRun(l.now)
	l.wave.TakeWave(false, l.now)
}

// second lets a second pass, and returns how many nodes are rebooting then.
func (l *rolloutLab) second(name string) int { return l.step(name, time.Second) }

// step is second for any time between two turns.
func (l *rolloutLab) step(name string, d time.Duration) int {
	l.now = l.now.Add(d)
	for node, b := range l.latest {
		at, away := l.back[node]
		switch {
		case away && l.now.Before(at), !away && l.silent[node]:
			continue
		case away:
			delete(l.back, node)
			delete(l.silent, node)
			n, _ := l.state.Node(node)
			if n.Image.Version == 2 && l.broken[node] == silent {
				l.latest[node] = fleet.Boot{Node: node, Image: n.Image, LastSeen: l.now, Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseSwitched, At: l.now}}}
				l.silent[node] = true
				continue
			}
			b = l.boot(node, fmt.Sprint("boot", l.reboots[node]), max(n.Image.Version, 1))
			if n.Image.Version == 2 || l.image.IsZero() {
				b.Health.Failure = l.broken[node]
				for _, f := range l.faults[node] {
					f.Since = cmp.Or(f.Since, l.now)
					b.Faults = append(b.Faults, f)
				}
			}
		}
		b.LastSeen = l.now
		l.latest[node] = b
	}
	r, _ := l.state.Rollout(name)
	if r.State != fleet.RolloutRunning {
		return len(l.back)
	}
	due := l.wave.Next(r, Cluster{State: l.state, Latest: l.latest, Now: l.now})
	for _, node := range slices.Concat(due.Switch[powerplan.Reboot], due.Switch[power.Cycle]) {
		l.reboots[node]++
		l.back[node] = l.now.Add(time.Duration(60+l.random.IntN(120)) * time.Second)
		l.wave.Switched(powerplan.Reboot, power.Result{Node: node}, l.now)
	}
	if due.Step != nil {
		l.apply(*due.Step)
		l.wave = NewRun(l.now)
		l.wave.TakeWave(due.Step.Begin > 0, l.now)
	}
	return len(l.back)
}

func (l *rolloutLab) start(largest, maxFailures int) {
	var waves [][]string
	nodes := []string{}
	for n := range l.state.Nodes() {
		nodes = append(nodes, n.Name)
	}
	for wave := range slices.Chunk(nodes[1:], largest) {
		waves = append(waves, wave)
	}
	waves = append([][]string{nodes[:1]}, waves...)
	l.apply(fleet.StartRollout{Rollout: fleet.Rollout{Name: "r", Target: fleet.Target{Image: l.image}, Method: l.method, Rollback: fleet.Target{Image: l.before}, Waves: waves, MaxFailures: maxFailures, Timeout: time.Hour}})
}

func TestARolloutOutlivesItsLeaders(t *testing.T) {
	const nodes, largest = 200, 40
	l := newRolloutLab(t, nodes)
	for i := range nodes / 100 {
		l.broken[fmt.Sprintf("n%04d", 100*i+50)] = "7 GPUs instead of 8"
	}
	l.start(largest, nodes/100)
	for seconds := 0; ; seconds++ {
		if seconds%97 == 96 {
			l.elect()
		}
		if rebooting := l.second("r"); rebooting > largest {
			t.Fatalf("%d nodes reboot at once, at most %d may", rebooting, largest)
		}
		r, _ := l.state.Rollout("r")
		if r.State != fleet.RolloutRunning {
			if r.State != fleet.RolloutDone || len(r.Failed) != nodes/100 {
				t.Errorf("the rollout is %s with %d failed nodes: %s", r.State, len(r.Failed), r.Reason)
			}
			break
		}
		if seconds > 24*3600 {
			t.Fatalf("no end after a day: wave %d of %d", r.Wave(), len(r.Waves))
		}
	}
	for node, b := range l.latest {
		if b.Image.Version != 2 || l.reboots[node] != 1 {
			t.Errorf("%s runs %s after %d reboots", node, b.Image, l.reboots[node])
		}
	}
}

func TestARolloutStopsAtABadImage(t *testing.T) {
	l := newRolloutLab(t, 40)
	for node := range l.latest {
		l.broken[node] = "no network"
	}
	l.start(10, 2)
	l.pass(time.Hour)
	r, _ := l.state.Rollout("r")
	if r.State != fleet.RolloutPaused || r.Wave() != 1 || !strings.Contains(r.Reason, "failed, n0000 in wave 1") {
		t.Errorf("the rollout is %s in wave %d: %s", r.State, r.Wave(), r.Reason)
	}
	if len(l.reboots) != 1 {
		t.Errorf("%d nodes got the bad image, want the canary alone", len(l.reboots))
	}
	l.apply(fleet.SetRollout{Name: "r", State: fleet.RolloutRunning})
	l.pass(time.Hour)
	if r, _ = l.state.Rollout("r"); len(l.reboots) != 1 {
		t.Errorf("resumed, the rollout is %s after %d nodes got the bad image, want one", r.State, len(l.reboots))
	}
	if r = l.pass(time.Minute); r.State != fleet.RolloutPaused || !strings.Contains(r.Reason, "(n0000 failed)") {
		t.Errorf("after its timeout, the rollout is %s: %s", r.State, r.Reason)
	}
	clear(l.broken)
	l.report("n0000", func(b *fleet.Boot) { b.Health.Failure = "" })
	l.resume()
	if r = l.pass(time.Hour); r.State != fleet.RolloutDone {
		t.Errorf("with a repaired canary, the rollout is %s: %s", r.State, r.Reason)
	}
}

func TestARolloutReturnsFromABadImage(t *testing.T) {
	l := newRolloutLab(t, 40)
	l.before = fleet.ImageRef{Name: "debian", Version: 1}
	l.broken["n0004"], l.broken["n0005"], l.broken["n0006"] = silent, "no network", "no network"
	l.silent["n0003"] = true // off
	off := l.latest["n0003"]
	off.LastSeen = l.now.Add(-time.Hour)
	l.latest["n0003"] = off
	l.start(10, 2)
	for range 3 * 180 { // a node that hangs has an hour
		if r, _ := l.state.Rollout("r"); r.State.Ended() {
			l.step("r-rollback", 20*time.Second)
		} else {
			l.step("r", 20*time.Second)
		}
	}
	r, _ := l.state.Rollout("r")
	if r.State != fleet.RolloutAborted || !strings.Contains(r.Reason, "returns its nodes to debian:1") {
		t.Errorf("the rollout is %s: %s", r.State, r.Reason)
	}
	if back, _ := l.state.Rollout("r-rollback"); back.State != fleet.RolloutDone || len(back.Waves) != 2 {
		t.Errorf("the way back is %s with %d waves, want 2 that are done", back.State, len(back.Waves))
	}
	for node, b := range l.latest {
		if n, _ := l.state.Node(node); b.Image.Version != 1 || n.Image.Version == 2 {
			t.Errorf("%s runs %s, and boots %s next", node, b.Image, n.Image)
		}
	}
	if len(l.reboots) != 10 || l.reboots["n0004"] != 2 || l.reboots["n0005"] != 2 {
		t.Errorf("%d nodes rebooted, n0004, which hung, and n0005 %d and %d times: want 10, and both twice", len(l.reboots), l.reboots["n0004"], l.reboots["n0005"])
	}
}

func TestARolloutOnlyReboots(t *testing.T) {
	l := newRolloutLab(t, 40)
	l.image = fleet.ImageRef{}
	l.start(10, 0)
	for seconds := range 3600 {
		if seconds%97 == 96 {
			l.elect()
		}
		l.second("r")
	}
	if r, _ := l.state.Rollout("r"); r.State != fleet.RolloutDone {
		t.Errorf("the rollout is %s in wave %d: %s", r.State, r.Wave(), r.Reason)
	}
	for node, b := range l.latest {
		if l.reboots[node] != 1 || b.Image.Version != 1 {
			t.Errorf("%s rebooted %d times and runs %s, want once and the same version", node, l.reboots[node], b.Image)
		}
	}
}

func TestNodesLikeOneThatKexecLosesUseTheirFirmware(t *testing.T) {
	l := newRolloutLab(t, 4)
	var nodes []fleet.Node
	for i, gpus := range []int{8, 8, 4, 8} {
		name := fmt.Sprintf("n%04d", i)
		n, _ := l.state.Node(name)
		n.Kexec = new(i < 3)
		nodes = append(nodes, n)
		b := l.latest[name]
		b.Health.Hardware.GPUs, b.Rebooting = gpus, i == 0
		l.latest[name] = b
	}
	l.apply(fleet.Put(nodes...))
	if unfit := LostByKexec("", l.state, l.latest, []string{"n0001", "n0002"}); len(unfit) > 0 {
		t.Errorf("nodes that were not asked before make hardware unfit: %+v", unfit)
	}
	l.apply(DisableKexec(l.state, l.latest, LostByKexec("", l.state, l.latest, []string{"n0000"})))
	var got []bool
	for n := range l.state.Nodes() {
		got = append(got, *n.Kexec)
	}
	if want := []bool{false, false, true, false}; !slices.Equal(got, want) {
		t.Errorf("kexec of nodes with 8, 8, 4 and 8 GPUs: %v, want %v", got, want)
	}
}

func TestNoJobIsKilled(t *testing.T) {
	for name, c := range map[string]struct {
		method  fleet.Method
		reports fleet.Boot
		reboots int
		failure string
	}{
		"jobs outlast the wave":         {fleet.MethodReboot, fleet.Boot{Draining: true}, 0, ""},
		"jobs outlast a wave by power":  {fleet.MethodPower, fleet.Boot{Draining: true}, 0, ""},
		"jobs have ended":               {fleet.MethodPower, fleet.Boot{Rebooting: true}, 1, ""},
		"the scheduler does not answer": {fleet.MethodPower, fleet.Boot{Draining: true, Failure: "drain: no slurmctld"}, 0, "drain: no slurmctld"},
		"the node does not drain":       {fleet.MethodPower, fleet.Boot{}, 0, "not ready within 1h0m0s"},
	} {
		l := newRolloutLab(t, 4)
		l.method = c.method
		l.set(func(n *fleet.Node) { n.BMC.Template = "pdu" })
		l.set(func(n *fleet.Node) { n.Drain = "wait" }, "n0002")
		b := l.latest["n0002"]
		b.Draining, b.Rebooting, b.Failure = c.reports.Draining, c.reports.Rebooting, c.reports.Failure
		l.latest["n0002"] = b
		l.start(2, 1)
		l.pass(3 * time.Hour)
		r, _ := l.state.Rollout("r")
		busy := c.reports.Draining && c.failure == ""
		if (r.State == fleet.RolloutDone) == busy || l.reboots["n0003"] != 1 || l.reboots["n0002"] != c.reboots || r.Failed["n0002"] != c.failure {
			t.Errorf("%s: the rollout is %s with the reboots %v and the failures %q; want %d and %q for n0002", name, r.State, l.reboots, r.Failed, c.reboots, c.failure)
		}
	}
}

// pass lets time pass, and returns the rollout.
func (l *rolloutLab) pass(d time.Duration) fleet.Rollout {
	interval := time.Second
	if d >= 20*time.Minute {
		interval = 20 * time.Second
	}
	for range d / interval {
		l.step("r", interval)
	}
	r, _ := l.state.Rollout("r")
	return r
}

// report changes what a node reports.
func (l *rolloutLab) report(node string, change func(*fleet.Boot)) {
	b := l.latest[node]
	change(&b)
	l.latest[node] = b
}

func TestABusyCanaryKeepsTheGateClosed(t *testing.T) {
	l := newRolloutLab(t, 4)
	l.set(func(n *fleet.Node) { n.Drain = "wait" }, "n0000")
	l.report("n0000", func(b *fleet.Boot) { b.Draining = true })
	l.start(2, 0)
	if r := l.pass(3 * time.Hour); r.Wave() != 1 {
		t.Fatalf("wave %d has begun before any node had the image", r.Wave())
	}
	l.report("n0000", func(b *fleet.Boot) { b.Draining, b.Rebooting = false, true })
	l.back["n0000"] = l.now.Add(5 * time.Minute)
	l.elect()
	if r := l.pass(time.Hour); r.State != fleet.RolloutDone || len(r.Failed) > 0 {
		t.Errorf("after the jobs and a new leader, the rollout is %s: %v", r.State, r.Failed)
	}
}

func TestANodeThatFailsAfterItsWaveCounts(t *testing.T) {
	l := newRolloutLab(t, 4)
	l.broken["n0001"] = "no GPU"
	l.report("n0001", func(b *fleet.Boot) { b.Draining = true })
	l.start(2, 0)
	l.pass(3 * time.Hour)
	l.back["n0001"] = l.now
	if r := l.pass(time.Minute); r.State != fleet.RolloutPaused || r.Failed["n0001"] != "no GPU" {
		t.Errorf("the rollout is %s: %v", r.State, r.Failed)
	}
}

func TestACanaryThatHangsDuringAPauseIsNotTakenForOff(t *testing.T) {
	l := newRolloutLab(t, 4)
	l.broken["n0000"] = silent
	l.start(2, 0)
	l.pass(10 * time.Minute)
	l.apply(fleet.SetRollout{Name: "r", State: fleet.RolloutPaused})
	l.pass(time.Hour)
	l.apply(fleet.SetRollout{Name: "r", State: fleet.RolloutRunning})
	l.elect()
	if r := l.pass(2 * time.Hour); r.State != fleet.RolloutPaused || r.Wave() != 1 {
		t.Errorf("the rollout is %s in wave %d", r.State, r.Wave())
	}
}

func TestAHealthyNodeThatIsNotReadyIsDrained(t *testing.T) {
	l := newRolloutLab(t, 2)
	l.set(func(n *fleet.Node) { n.Drain = "wait" })
	l.report("n0000", func(b *fleet.Boot) { b.Phases[1].Phase, b.Health.Checks = fleet.PhaseBooted, "passed" })
	l.start(2, 0)
	if l.pass(time.Minute); len(l.reboots) > 0 {
		t.Errorf("rebooted without a drain: %v", l.reboots)
	}
}

func TestARestartFailsNoNode(t *testing.T) {
	for _, away := range []time.Duration{time.Hour - 10*time.Second, 2 * time.Hour} {
		l := newRolloutLab(t, 2)
		l.start(1, 0)
		l.apply(fleet.StepRollout{Name: "r", Begin: 1})
		l.now = l.now.Add(away)
		l.elect()
		remembered := l.latest
		l.latest = map[string]fleet.Boot{} // none is confirmed
		if r := l.pass(30 * time.Second); r.State != fleet.RolloutRunning {
			t.Fatalf("%s into its wave, the rollout is %s: %v", away, r.State, r.Failed)
		}
		if l.latest = remembered; away < time.Hour {
			l.latest["n0000"] = l.boot("n0000", "after", 2)
		}
		if r := l.pass(time.Hour); r.State != fleet.RolloutDone {
			t.Errorf("%s into its wave, with reports, the rollout is %s: %v", away, r.State, r.Failed)
		}
	}
}

func TestTheClockOfAnEarlierLeaderDecidesNothing(t *testing.T) {
	for _, skew := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		l := newRolloutLab(t, 2)
		l.start(1, 0)
		l.second("none") // all nodes report
		began := l.now
		l.now = began.Add(skew)
		l.apply(fleet.StepRollout{Name: "r", Begin: 1})
		l.report("n0000", func(b *fleet.Boot) { b.Waves = []fleet.WaveStart{{Logged: l.now, At: began}} })
		l.now = began
		l.elect()
		if r := l.pass(time.Hour); r.State != fleet.RolloutDone || len(r.Failed) > 0 || l.reboots["n0000"] != 1 {
			t.Errorf("a wave began by a clock that is off by %s: the rollout is %s after the reboots %v: %s",
				skew, r.State, l.reboots, r.Reason)
		}
	}
}

func TestNodesAreWokenAtMostEveryThreeSeconds(t *testing.T) {
	play(t, nextTurn, `
		refresh, after 2s => -
		refresh, after 2s 1s => wake c1
		refresh, reports draining, after 1s, reports draining=false => wake c1
	`)
}

func TestANodeKeepsItsPowerUnlessItSurelyIgnoredAReboot(t *testing.T) {
	play(t, func(s *scenario) []string {
		due := s.runs[s.current.Name].Next(s.one(), s.Cluster)
		return printed(due.Spares("c1", false), due.Spares("c1", true))
	}, `
		rollout => false | true
		rollout, after 4m => false | false
		dies, repair => true | true
	`)
}

func TestTheLeaderFollowsWhatAHaltedOperationHasBegun(t *testing.T) {
	play(t, func(s *scenario) []string {
		one := s.one()
		return []string{reasonIf(IsActive(one), "active"), reasonIf(LastInterruption(one) == one.Revision, "interrupted")}
	}, `
		reboot, paused => -
		reboot, aborted => -
		reboot, skipped => active
		reboot, in reboot, paused => active
		reboot, in reboot, aborted => interrupted
		reboot, in reboot, skipped => active | interrupted
		cluster-stop => active
		cluster-stop, paused => interrupted
	`)
}

func TestAnOperationLeavesOutOnlyNodesThatItStillNeeds(t *testing.T) {
	play(t, nextTurn, `
		rollout c[1-2], c2 reports draining:
			ordered-off => c1 left out: switched off by mia
			stopping => c1 left out: being shut down
			boots, ordered-off => -
			paused => -
		reboot, stopping => c1 to reboot
		cluster-stop, finish, cluster-start, stopping => c1 to start
		reboot c2 c1, c2 in done, ordered-off, +1m:
			wave => c1 left out: switched off by mia | done
			boots, +1m, wave => c1 to reboot
			boots, off, wave => c1 left out: * | done
			wave, +1s, ordered-off, boots => c1 left out: * | done
		reboot, power-off:
			in done, finish, see reboot => c1 to reboot
			in done, finish, dies, see reboot => c1 left out: switched off by operation power-off | done
			in shutdown, aborted, see reboot => c1 to reboot
			in shutdown, paused, see reboot => c1 left out: * | done
			aborted, dies, see reboot => c1 to reboot
			skipped, see reboot => c1 to reboot
		old-format:
			reboot, ordered-off => c1 to skipped | done
			reboot, maintenance => c1 to skipped | done
			maintenance, reboot => c1 to reboot
			rollout c[1-2], ordered-off => reboot c2
	`)
}

func TestAWithdrawnRequestCountsAsNoTry(t *testing.T) {
	for failure, want := range map[string]string{"withdrawn": "soft c1", "": "c1 to done"} {
		s := newScenario(t)
		s.do("power-off, in shutdown, hang, turn")
		run := s.runs["power-off"]
		if err := run.Veto(s.current, "c1", s.Cluster); !errors.Is(err, ErrWithdrawn) || errors.Is(err, power.ErrStayOff) {
			t.Fatalf("a request from another stage: got %v", err)
		}
		for _, r := range []power.Result{{Node: "c1", Error: failure}, {Node: "c1", Error: "unasked"}, {Node: "c2"}} {
			run.Switched(power.Soft, r, s.Now)
		}
		if got := nextTurn(s); !slices.Contains(got, want) {
			t.Errorf("after the result %q: got %q, want %q", failure, got, want)
		}
		if s.do("c2 ordered-off"); !errors.Is(run.Veto(s.one(), "c2", s.Cluster), power.ErrStayOff) {
			t.Error("a machine that a person has switched off need not stay off")
		}
	}
}
