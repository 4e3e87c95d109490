package rollout

import (
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// switchOff makes nodes silent since an hour.
func (l *rolloutLab) switchOff(nodes ...string) {
	for _, node := range nodes {
		l.silent[node] = true
		l.report(node, func(b *fleet.Boot) { b.LastSeen = l.now.Add(-time.Hour) })
	}
}

// switchOn boots a node within a minute.
func (l *rolloutLab) switchOn(node string) {
	b := l.latest[node] // a node that was never seen gets an entry
	l.latest[node], l.back[node] = b, l.now.Add(time.Minute)
}

func (l *rolloutLab) resume() {
	l.apply(fleet.SetRollout{Name: "r", State: fleet.RolloutRunning})
	l.elect()
}

func TestACanaryThatIsOffProvesNothing(t *testing.T) {
	for want, given := range map[string]func(*rolloutLab){
		"no node has proved debian:2 (n0000 silent): switch one on": func(l *rolloutLab) { l.switchOff("n0000") },
		"no node has proved debian:2 (n0000 unseen): switch one on": func(l *rolloutLab) { delete(l.latest, "n0000") },
		"no node has come back from its reboot": func(l *rolloutLab) {
			l.image = fleet.ImageRef{}
			l.switchOff("n0000", "n0001", "n0002")
		},
	} {
		l := newRolloutLab(t, 3)
		given(l)
		l.start(2, 3)
		if r := l.pass(time.Minute); r.State != fleet.RolloutPaused || !strings.Contains(r.Reason, want) {
			t.Errorf("the rollout is %s: %q, want a pause: %q", r.State, r.Reason, want)
		}
		l.resume()
		if r := l.pass(10 * time.Minute); r.Wave() != 1 || len(l.reboots) > 0 {
			t.Errorf("%s: a resume began wave %d, with the reboots %v", want, r.Wave(), l.reboots)
		}
		l.switchOn("n0000")
		if r := l.pass(10 * time.Minute); r.State != fleet.RolloutDone {
			t.Errorf("%s: with the canary on, the rollout is %s: %s", want, r.State, r.Reason)
		}
	}
}

func TestACanaryThatIsOffIsAwaitedBeforeARollback(t *testing.T) {
	l := newRolloutLab(t, 3)
	l.before = fleet.ImageRef{Name: "debian", Version: 1}
	l.switchOff("n0000")
	l.start(2, 0)
	if r := l.pass(59 * time.Minute); r.State != fleet.RolloutRunning || r.Wave() != 1 {
		t.Fatalf("before its timeout, the rollout is %s in wave %d", r.State, r.Wave())
	}
	l.pass(2 * time.Minute)
	for range 60 {
		l.second("r-rollback")
	}
	back, _ := l.state.Rollout("r-rollback")
	if n, _ := l.state.Node("n0000"); back.State != fleet.RolloutDone || n.Image != l.before {
		t.Errorf("the rollback is %q, and the canary boots %s", back.State, n.Image)
	}
}

func TestAWaveThatAnEarlierReleaseBeganWithoutProofIsTheLast(t *testing.T) {
	l := newRolloutLab(t, 3)
	l.switchOff("n0000", "n0001")
	l.start(1, 0)
	l.apply(fleet.StepRollout{Name: "r", Begin: 1})
	l.apply(fleet.StepRollout{Name: "r", Begin: 2})
	if r := l.pass(time.Hour); r.State != fleet.RolloutPaused || len(l.reboots) > 0 {
		t.Errorf("the rollout is %s after the reboots %v", r.State, l.reboots)
	}
}

func TestANodeThatWasMadeWorseFails(t *testing.T) {
	home := fleet.Fault{Kind: fleet.FaultMount, Name: "/home", Reason: "not mounted"}
	old := home
	old.Since = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	const degraded = "degraded: mount /home: not mounted"
	for name, c := range map[string]struct {
		fault   fleet.Fault
		state   fleet.RolloutState
		failure string
	}{
		"a new fault":         {home, fleet.RolloutPaused, degraded},
		"a fault that it had": {old, fleet.RolloutDone, ""},
	} {
		l := newRolloutLab(t, 3)
		l.faults = map[string][]fleet.Fault{"n0000": {c.fault}}
		l.start(2, 1)
		if r := l.pass(time.Hour); r.State != c.state || r.Failed["n0000"] != c.failure {
			t.Errorf("%s: the rollout is %s with the failures %q", name, r.State, r.Failed)
		}
	}

	l := newRolloutLab(t, 3)
	l.start(1, 0)
	for l.pass(time.Second).Wave() < 2 {
		home.Since = l.now
	}
	l.report("n0000", func(b *fleet.Boot) { b.Faults = []fleet.Fault{home} })
	if r := l.pass(time.Hour); r.Wave() != 2 || r.Failed["n0000"] != degraded {
		t.Errorf("a fault after its wave: the rollout is %s in wave %d: %q", r.State, r.Wave(), r.Failed)
	}
}

func TestACanaryThatAnEarlierRolloutBrokeProvesNothing(t *testing.T) {
	l := newRolloutLab(t, 3)
	l.faults = map[string][]fleet.Fault{"n0000": {{Kind: fleet.FaultMount, Name: "/home"}}}
	l.start(2, 0)
	l.pass(10 * time.Minute)
	l.abort("r")
	earlier, _ := l.state.Rollout("r")
	l.faults["n0000"] = l.latest["n0000"].Faults // as the journal carries them over
	l.pass(time.Minute)
	named := func(text string) ([]string, error) { return []string{text}, nil }
	_, err := l.cluster().Plan(RolloutRequest{Name: "r", Select: "n0000"}, named)
	if err == nil || !strings.Contains(err.Error(), "another --name") {
		t.Errorf("a plan that would replace the earlier rollout: %v, want it refused", err)
	}
	l.apply(fleet.StartRollout{Rollout: fleet.Rollout{Name: "again", Waves: earlier.Waves, Timeout: time.Hour}})
	again, _ := l.state.Rollout("again")
	if w := l.cluster().View(again).Warnings; len(w) != 1 || !strings.HasPrefix(w[0], "n0000: a canary that is degr") {
		t.Errorf("got the warnings %q", w)
	}
	for range 600 {
		l.second("again")
	}
	again, _ = l.state.Rollout("again")
	if again.Wave() != 1 || !strings.Contains(again.Reason, "(n0000 degraded since an earlier rollout): repair") {
		t.Errorf("the rollout is %s in wave %d: %s", again.State, again.Wave(), again.Reason)
	}
	l.report("n0000", func(b *fleet.Boot) { b.Faults = nil })
	if !proved(again, l.state, l.latest, l.now) {
		t.Error("the repaired canary proves nothing")
	}
}

func TestThePlanOfARefreshWarnsOfCanariesThatDoNotCompare(t *testing.T) {
	l := newRolloutLab(t, 2)
	l.pass(time.Second)
	l.report("n0001", func(b *fleet.Boot) { b.Health.Compared = true })
	plan := fleet.Rollout{Method: fleet.MethodRefresh, Waves: [][]string{{"n0000", "n0001"}}}
	if w := l.cluster().View(plan).Warnings; len(w) != 1 || !strings.HasPrefix(w[0], "n0000: a canary with an agent") {
		t.Errorf("got the warnings %q", w)
	}
}

func TestANodeOutsideProvesAnImageOnlyForNodesThatAreOff(t *testing.T) {
	for name, c := range map[string]struct {
		off     []string
		version int // that the node outside runs
		faults  []fleet.Fault
		want    fleet.RolloutState
	}{
		"all are off":           {[]string{"n0000", "n0001"}, 2, nil, fleet.RolloutDone},
		"one runs":              {[]string{"n0000"}, 2, nil, fleet.RolloutPaused},
		"nobody runs the image": {[]string{"n0000", "n0001"}, 1, nil, fleet.RolloutPaused},
		"a degraded node does":  {[]string{"n0000", "n0001"}, 2, []fleet.Fault{{Name: "a"}}, fleet.RolloutPaused},
	} {
		l := newRolloutLab(t, 3)
		l.pass(time.Second)
		l.switchOff(c.off...)
		l.report("n0002", func(b *fleet.Boot) { b.Image.Version, b.Faults = c.version, c.faults })
		plan := fleet.Rollout{Name: "r", Target: fleet.Target{Image: l.image}, Timeout: time.Hour}
		plan.Waves = [][]string{{"n0000"}, {"n0001"}}
		blocked := l.cluster().View(plan).Blocked
		l.apply(fleet.StartRollout{Rollout: plan})
		r := l.pass(5 * time.Minute)
		if r.State != c.want || len(l.reboots) > 0 || (blocked == "") != (c.want == fleet.RolloutDone) {
			t.Errorf("%s: the rollout is %s after the reboots %v; its plan had %q", name, r.State, l.reboots, blocked)
		}
	}
}

func TestNodesThatDrainOrRefreshActByThemselves(t *testing.T) {
	l := newRolloutLab(t, 3)
	for _, name := range []string{"n0000", "n0001"} {
		n, _ := l.state.Node(name)
		n.Drain = "true"
		l.apply(fleet.Put(n))
	}
	l.pass(time.Second)
	delete(l.latest, "n0001")
	one := fleet.Rollout{Waves: [][]string{{"n0000", "n0001", "n0002"}}, WavesBegun: []time.Time{l.now}}
	for method, want := range map[fleet.Method]string{"": "n0000", fleet.MethodRefresh: "n0000 n0002"} {
		one.Method = method
		if got := strings.Join(l.cluster().ByThemselves(one, fleet.StepRollout{Begin: 1}), " "); got != want {
			t.Errorf("method %q: got %q, want %q", method, got, want)
		}
	}
}

func TestAFaultBelongsToARolloutWhateverTheClockOfItsLeader(t *testing.T) {
	began := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, off := range []time.Duration{0, 48 * time.Hour, -48 * time.Hour} {
		logged := began.Add(off)
		r := fleet.Rollout{Started: logged, WavesBegun: []time.Time{logged}, Ended: logged.Add(time.Hour)}
		r.Failed = map[string]string{"n1": "degraded"}
		for after, want := range map[time.Duration]bool{-time.Minute: false, time.Minute: true, 2 * time.Hour: false} {
			b := fleet.Boot{Node: "n1", Faults: []fleet.Fault{{Since: began.Add(after)}}}
			b.Waves = []fleet.WaveStart{{Logged: logged, At: began}}
			if got := brokenBy(r, b); got != want {
				t.Errorf("a fault %s after the start, with a clock that is off by %s: got %t", after, off, got)
			}
		}
	}
}

func TestFailuresOfAllWavesAddUpUntilAResume(t *testing.T) {
	l := newRolloutLab(t, 6)
	broken := []fleet.Fault{{Kind: fleet.FaultMount, Name: "/home"}}
	l.faults = map[string][]fleet.Fault{"n0001": broken, "n0003": broken, "n0005": broken}
	l.apply(fleet.StartRollout{Rollout: fleet.Rollout{
		Name: "r", Target: fleet.Target{Image: l.image}, Timeout: time.Hour, MaxFailures: 1,
		Waves: [][]string{{"n0000", "n0001"}, {"n0002", "n0003"}, {"n0004", "n0005"}},
	}})
	if r := l.pass(20 * time.Minute); r.State != fleet.RolloutPaused || r.Wave() != 2 {
		t.Fatalf("with one failure in each wave, the rollout is %s in wave %d, want a pause in wave 2", r.State,
			r.Wave())
	}
	l.resume()
	if r := l.pass(20 * time.Minute); r.State != fleet.RolloutDone || len(r.Failed) != 3 {
		t.Errorf("after the resume, the rollout is %s with the failures %q", r.State, r.Failed)
	}
}

func TestTheGateCountsTheNodesOfAllWavesThatHaveBegun(t *testing.T) {
	play(t, nextTurn, `
		rollout c1 c2 c3, boots, wave, c2 boots:
			=> wave 3
			quarantined => c1 fails: no GPU | paused: 1 of its nodes failed, c1 in wave 2
			quarantined, dies => wave 3
			quarantined, maintenance => wave 3
			quarantined, reports image=debian:1 => wave 3
			degraded, at booted => wave 3
			degraded, degraded, degraded => c1 fails: degraded: *; *; mount /home: gone | paused: *
			degraded, degraded, degraded, degraded => c1 fails: degraded: *; *; *; 1 more | paused: *
		rollout c1 c[2-3] max_failures=3, boots, wave, c2 boots, c2 quarantined:
			=> reboot c3
			c3 boots => c2 fails: no GPU | done
			c3 boots, c3 quarantined => c2 fails: * | c3 fails: * | paused: 2 of its nodes failed, c[2-3] in wave 2
		staged, rollout, boots, in done, reports draining => done
		rollback max_failures=1, boots, quarantined => c1 fails: no GPU | done
		reboot, boots, in done, quarantined => done
		reboot c1 c2, in reboot, boots, quarantined => c1 fails: no GPU | paused: *
		reboot c1 c2 c3, in reboot, wave, c2 in done => wave 3
		reboot c1 c2 c3, in reboot, wave, c2 in skipped, boots, quarantined => c1 fails: no GPU | wave 3
		reboot c1 c2 c3, in done, wave, c2 in reboot, c2 boots, c2 quarantined => c2 fails: no GPU | paused: *
		reboot c[1-2] c3, in reboot, boots, quarantined:
			c2 in done => c1 fails: no GPU | wave 2
			c2 in skipped => c1 fails: no GPU | paused: *
		reboot c[1-3] s1, in reboot, boots, quarantined, c2 in done => c1 fails: no GPU | c3 to reboot
	`)
}

func TestOnlyTheEndOfAReturnNamesForeignDrains(t *testing.T) {
	play(t, nextTurn, `
		reboot, in done, seen reason=cable => done: the scheduler keeps c1 out of service*"cable"
		reboot, in done, seen own reason=cable => done
		reboot c1 c2, in done, seen reason=cable => wave 2
		power-off, in done, seen reason=cable => done
	`)
}
