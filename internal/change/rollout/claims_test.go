package rollout

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func (s *site) operation(name string) fleet.Rollout {
	one, _ := s.State.Rollout(name)
	return one
}

func (s *site) nextImage(node string) string { return s.next(node, fleet.Target{}).Image.String() }

func (s *site) startMaintenance(nodes ...string) {
	plan, err := s.plan("maintenance-start", "", nodes...)
	must(s.t, err)
	s.apply(fleet.StartRollout{Rollout: plan})
}

// twoWaves starts the rollout "op" of debian:2 with the canary c2, and lets its first wave begin.
func twoWaves(t *testing.T, change func(*site, *fleet.Rollout)) *site {
	s := siteFor(t, "rollout", fleet.StageWaiting)
	plan, _ := s.plan("rollout", "")
	plan.Name, plan.Waves = "op", [][]string{{"c2"}, {"c1"}}
	if change != nil {
		change(s, &plan)
	}
	s.apply(fleet.StartRollout{Rollout: plan})
	s.tick()
	return s
}

func TestAnOperationSaysWhichOrderHasTakenANode(t *testing.T) {
	for letter, want := range map[rune]string{
		'a': "c1: left out; switched off by mia",
		'b': "c1: left out; switched off by mia",
		'g': "c1: left out; skipped by mia",
		'h': "c1: left out; deleted or renamed",
		'u': "c1: left out; switched off by operation later",
		'v': "c1: left out; in maintenance",
	} {
		s := siteIn(t, "cluster-start", fleet.StageStart)
		must(t, deeds()[letter].do(s))
		s.settle()
		if got := s.View(s.operation("op")).WaitLines(); !slices.Equal(got, []string{want}) {
			t.Errorf("after %s: got %q, want %q", deeds()[letter].name, got, want)
		}
	}
}

func TestAnEarlierOrderTakesNoNodeFromALaterStart(t *testing.T) {
	for name, order := range map[string]func(*site){
		"a power-off":         func(s *site) { must(t, s.power(power.Off, true)) },
		"an ordered one":      func(s *site) { must(t, s.begin("earlier", "power-off", "")) },
		"a named maintenance": func(s *site) { s.startMaintenance("c1") },
	} {
		s := siteFor(t, "reboot", "")
		s.Now = s.Now.Add(time.Hour) // the clock of that controller is ahead
		order(s)
		s.settle()
		s.Now, s.orderedOff = s.Now.Add(-time.Minute), time.Time{}
		plan, _, err := s.PlanOperation(OperationRequest{Purpose: fleet.PurposeReboot, Select: "c1"},
			func(string) ([]string, error) { return []string{"c1"}, nil })
		must(t, err)
		plan.Name = "op"
		s.apply(fleet.StartRollout{Rollout: plan})
		s.Now = s.Now.Add(time.Hour)
		if s.settle(); s.operation("op").Progress["c1"].Stage != fleet.StageDone {
			t.Errorf("after %s: got %+v, want that c1 is done", name, s.operation("op").LeftOut)
		}
	}
}

func TestANodeThatSleepsBeforeItsWaveGetsTheTarget(t *testing.T) {
	for name, c := range map[string]struct {
		wakes bool
		want  fleet.Stage
	}{"it sleeps on": {false, fleet.StageSkipped}, "it is woken": {true, fleet.StageDone}} {
		s := twoWaves(t, nil)
		must(t, s.power(power.Soft, true))
		if c.wakes {
			s.obey(power.On, "c1")
		}
		s.settle()
		if got := s.operation("op").Progress["c1"].Stage; got != c.want || s.nextImage("c1") != "debian:2" {
			t.Errorf("%s: c1 is %s and boots %s, want %s and debian:2", name, got, s.nextImage("c1"), c.want)
		}
	}
}

func TestARequestIsWithdrawnIfItsReasonCeasesWhileItWaits(t *testing.T) {
	for letter, want := range map[rune]string{
		'a': "switched off by mia", 'b': "switched off by mia", 'g': "skipped by mia", 'h': "deleted or renamed",
		'u': "switched off by operation later", 'v': "in maintenance", 'x': "the operation has changed", 'j': "",
	} {
		s := siteIn(t, "power-on", fleet.StageStart)
		asked, run := s.operation("op"), s.runs["op"]
		s.Now = s.Now.Add(time.Second)
		run.Next(asked, s.Cluster)
		must(t, deeds()[letter].do(s))
		err := run.Veto(asked, "c1", s.Cluster)
		if errors.Is(err, ErrWithdrawn) != (want != "") || err != nil && !strings.HasSuffix(err.Error(), want) {
			t.Errorf("after %s: got %v, want %q", deeds()[letter].name, err, want)
		}
	}
}

func TestOrderIsCheckedAgainBeforeAndWhileTheBMCIsAsked(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, afterStorage(), fleet.Limits{})
	l.kill("c1")
	l.hangs = true
	l.start("on", powerOn(), "c1")
	l.expect("while the storage is ready", "on c1")
	asked, _ := l.State.Rollout("on")
	l.kill("s1")
	l.pass(time.Second)
	if err := l.runs["on"].Veto(asked, "c1", l.Cluster); !errors.Is(err, ErrWithdrawn) {
		t.Fatalf("without the storage: got %v, want that the request is withdrawn", err)
	}
	l.runs["on"].Switched(power.On, power.Result{Node: "c1", Error: "withdrawn"}, l.Now)
	l.pass(time.Hour)
	l.expect("without the storage")
	l.hangs = false
	l.reach(fleet.PhaseReady, "s1")
	l.pass(time.Minute)
	l.expect("when the storage is back", "on c1")
}

func TestSilenceIsNoEvidenceOfADrain(t *testing.T) {
	byCommand, bySlurm := fleet.Settings{Drain: "wait"}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}
	report := func(state fleet.WithdrawalState) func(*stageLab) {
		return func(l *stageLab) {
			l.reach(fleet.PhaseReady, "c1")
			b := l.Latest["c1"]
			b.Health.Withdrawal = state
			l.Latest["c1"], l.Scheduled.Nodes["c1"] = b, scheduler.Node{Drained: true, Busy: true, Lost: true}
		}
	}
	var (
		nothing = func(*stageLab) {}
		dies    = func(l *stageLab) { l.kill("c1") }
		unseen  = func(l *stageLab) { delete(l.Latest, "c1") }
		isOff   = func(l *stageLab) { l.answers["status c1"] = power.Result{State: power.StateOff} }
		givesUp = func(l *stageLab) { l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true, Lost: true} }
		reboots = func(l *stageLab) { l.reach(fleet.PhaseKernel, "c1") }
		decides = func(l *stageLab) {
			l.Precedence = func(_ string, at time.Time) observe.Precedence { return observe.Precedence{At: at, OffBy: "mia"} }
		}
	)
	for name, c := range map[string]struct {
		settings       fleet.Settings
		before, during func(*stageLab)
		evidence       func(*stageLab) // nil if it needs none
	}{
		"it was dead":                 {byCommand, dies, nothing, nil},
		"it was dead, with Slurm":     {bySlurm, dies, nothing, nil},
		"it reports again":            {byCommand, nothing, dies, report(fleet.WithdrawalDrained)},
		"its BMC says that it is off": {byCommand, nothing, dies, isOff},
		"it boots again":              {byCommand, nothing, dies, reboots},
		"a person decides":            {byCommand, nothing, dies, decides},
		"it was never seen":           {byCommand, unseen, nothing, isOff},
		"it is forgotten":             {byCommand, nothing, unseen, isOff},
		"Slurm gives it up":           {bySlurm, nothing, dies, givesUp},
		"it is off, with Slurm":       {bySlurm, nothing, dies, isOff},
		"it boots again, with Slurm":  {bySlurm, nothing, dies, reboots},
		"it is forgotten, with Slurm": {bySlurm, nothing, unseen, decides},
	} {
		l := newStageLab(t, fleet.Settings{}, c.settings, fleet.Limits{})
		l.answers = map[string]power.Result{}
		report(fleet.WithdrawalDraining)(l)
		c.before(l)
		l.start("op", OperationRequest{Purpose: fleet.PurposePowerOff, Power: power.Off}, "c1")
		c.during(l)
		if l.pass(3 * time.Hour); c.evidence != nil {
			l.expect(name + ", before that")
			v := l.view("op")
			if stalled := strings.Contains(v.Stalled, "no report from c1"); stalled != (c.settings.Drain != "") ||
				!strings.HasPrefix(v.Waits[0].Reason, "silent, and draining") {
				t.Errorf("%s: it waits with %q, and is stalled by %q", name, v.Waits, v.Stalled)
			}
			c.evidence(l)
			l.pass(2 * time.Minute)
		}
		l.expect(name, "off c1")
	}
}

func TestANodeWithAnOldAgentIsNotCycledWhenItFallsSilentInItsDrain(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{Drain: "wait"}, fleet.Limits{})
	l.answers = map[string]power.Result{}
	l.start("op", OperationRequest{Purpose: fleet.PurposeReboot}, "c1")
	l.kill("c1")
	l.pass(25 * time.Minute)
	l.expect("while nothing is known")
	l.answers["status c1"] = power.Result{State: power.StateOff}
	l.pass(2 * time.Minute)
	l.expect("when it is off", "reboot c1")
}

func TestANodeInMaintenanceGetsTheTargetOnceTheCanariesHavePassed(t *testing.T) {
	revision := func(s *site, plan *fleet.Rollout) {
		s.apply(fleet.HoldNodes{Names: []string{"c1", "c2"}, Hold: true})
		s.apply(fleet.Put(fleet.Profile{Name: "new"}))
		plan.Target = fleet.Target{Config: s.State.LastEdit()}
		s.apply(fleet.Put(fleet.Profile{Name: "newer"}))
		s.config = plan.Config
	}
	for name, change := range map[string]func(*site, *fleet.Rollout){
		"an image":   nil,
		"a revision": revision,
		"as a canary": func(s *site, plan *fleet.Rollout) {
			plan.Waves = [][]string{{"c1", "c2"}}
			s.startMaintenance("c1")
		},
	} {
		s := twoWaves(t, change)
		s.startMaintenance("c1")
		target := s.operation("op").Target
		if s.next("c1", target) == target {
			t.Errorf("%s: c1 has the target before any canary has passed", name)
		}
		s.settle()
		v := s.View(s.operation("op"))
		want := []string{"c1: in maintenance; their next boot has " + v.Describe()}
		if got := v.OffLines(fleet.FoldNames); s.next("c1", target) != target || !slices.Equal(got, want) {
			t.Errorf("%s: c1 gets %v, and the rollout says %q; want %q", name, s.next("c1", target), got, want)
		}
	}
}

func TestASkippedNodeKeepsWhatItHas(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*site, *fleet.Rollout)
		reason string
	}{
		"before its wave": {},
		"in its wave":     {change: func(_ *site, plan *fleet.Rollout) { plan.Waves = [][]string{{"c1", "c2"}} }},
		"with a promotion": {
			func(_ *site, plan *fleet.Rollout) { plan.Promote = true }, "debian:2 was not promoted, since that could give",
		},
	} {
		s := twoWaves(t, c.change)
		must(t, s.skip())
		s.startMaintenance("c1")
		s.settle()
		v := s.View(s.operation("op"))
		if s.nextImage("c1") != "debian:1" || v.State != fleet.RolloutDone || !strings.HasPrefix(v.Reason, c.reason) {
			t.Errorf("%s: c1 boots %s, and the rollout is %s: %s", name, s.nextImage("c1"), v.State, v.Reason)
		}
		if fmt.Sprint(v.Lacking, v.CountReached()) != "[c1] 1" || !strings.Contains(v.Summary(), "1 without debian:2") {
			t.Errorf("%s: it lacks %q, has reached %d, and says %q", name, v.Lacking, v.CountReached(), v.Summary())
		}
	}
}

func TestARollbackRemovesItsPinsAndSparesSkippedNodes(t *testing.T) {
	s := twoWaves(t, func(_ *site, plan *fleet.Rollout) {
		plan.Waves, plan.Rollback.Image = [][]string{{"c1", "c2"}}, fleet.ImageRef{Name: "debian", Version: 1}
	})
	must(t, s.skip())
	s.boot("c2")
	s.apply(fleet.StepRollout{Name: "op", State: fleet.RolloutPaused, Reason: "c2 failed"})
	s.settle()
	n, _ := s.State.Node("c2")
	back := s.View(s.operation("op-rollback"))
	if back.State != fleet.RolloutDone || fmt.Sprint(back.Waves) != "[[c2]]" || len(back.Pinned) > 0 ||
		n.Image.String() != "debian" || n.Managed != nil {
		t.Errorf("the rollback of %q is %s, and c2 has the image %s of %v", back.Waves, back.State, n.Image, n.Managed)
	}
}

func TestAStoppedClusterTakesNoJobsUntilItsStart(t *testing.T) {
	slurm := fleet.Settings{Scheduler: fleet.SchedulerSlurm}
	compute := slurm
	compute.After = []string{"storage"}
	l := newStageLab(t, slurm, compute, fleet.Limits{})
	l.answers = map[string]power.Result{"soft c1": {Error: "no answer"}, "soft c2": {Error: "refused"}}
	l.start("stop", OperationRequest{Purpose: fleet.PurposeClusterStop, NoDrain: true})
	l.pass(time.Second)
	l.pass(5 * time.Minute)
	l.kill("c1", "c2", "c3")
	l.pass(time.Minute)
	l.kill("s1", "s2", "s3")
	l.reach(fleet.PhaseReady, "c1", "c3") // the one has stayed on, and the other switches itself on
	withheld := func(when, want string) {
		t.Helper()
		got := slices.DeleteFunc([]string{"c1", "c3", "s1"}, func(node string) bool { return l.State.Withholds(node) == "" })
		if strings.Join(got, " ") != want {
			t.Fatalf("%s: %q get no jobs, want %q", when, got, want)
		}
	}
	if stop, stopped := l.State.Stopped(); !stopped || stop.State != fleet.RolloutDone {
		t.Fatalf("the stop is %s, and lasts: %t", stop.State, stopped)
	}
	withheld("after the stop", "c1 c3 s1")
	l.start("start", OperationRequest{Purpose: fleet.PurposeClusterStart})
	withheld("while the storage boots", "c1 c3")
	if _, stopped := l.State.Stopped(); stopped || l.SchedulerOrders().MayReturn("c1") {
		t.Error("the cluster still counts as stopped, or c1 may return without its storage")
	}
	l.reach(fleet.PhaseReady, "s1", "s2", "s3")
	l.pass(time.Minute)
	withheld("when the storage is ready", "")
}

func TestWhatEndsAStopOfTheCluster(t *testing.T) {
	startWith := func(q OperationRequest, nodes ...string) func(*site) {
		return func(s *site) {
			plan, _, err := s.PlanOperation(q, func(string) ([]string, error) { return nodes, nil })
			must(t, err)
			end, ends := s.EndOfStop(plan)
			if s.apply(fleet.StartRollout{Rollout: plan}); ends {
				s.apply(fleet.StartRollout{Rollout: end})
			}
		}
	}
	for name, c := range map[string]struct {
		do      func(*site)
		stopped bool
		on      int
	}{
		"a start":           {startWith(OperationRequest{Purpose: fleet.PurposeClusterStart}), false, 2},
		"one without power": {startWith(OperationRequest{Purpose: fleet.PurposeClusterStart, NoPower: true}), false, 0},
		"a power-on of all": {startWith(powerOn(), "c1", "c2"), false, 2},
		"a power-on of one": {startWith(powerOn(), "c1"), true, 1},
		"a maintenance":     {func(s *site) { s.startMaintenance("c1", "c2") }, true, 0},
	} {
		s := siteFor(t, "cluster-start", "")
		c.do(s)
		s.settle()
		_, stopped := s.State.Stopped()
		on := slices.DeleteFunc([]string{"c1", "c2"}, func(node string) bool { return !s.Latest[node].IsReady(s.Now) })
		if stopped != c.stopped || len(on) != c.on || (s.State.Withholds("c1") != "") != stopped {
			t.Errorf("after %s: stopped is %t, and %q are on; want %t and %d", name, stopped, on, c.stopped, c.on)
		}
	}
}

func TestAStopOfAnEarlierReleaseEndsWithItsOperation(t *testing.T) {
	s := siteFor(t, "cluster-stop", "")
	plan, err := s.plan("cluster-stop", "")
	must(t, err)
	plan.Why = ""
	s.apply(fleet.StartRollout{Rollout: plan})
	s.settle()
	if _, stopped := s.State.Stopped(); stopped || s.State.Withholds("c1") != "" {
		t.Error("the stop lasts")
	}
}

func TestANodeThatWasBeingWokenStartsWithTheCluster(t *testing.T) {
	s := siteIn(t, "power-on", fleet.StageWaiting)
	must(t, s.begin("stop", "cluster-stop", ""))
	if got := s.operation("stop").Ran; len(got) != 2 || s.operation("op").State != fleet.RolloutAborted {
		t.Errorf("the stop remembers %q, and the power-on is %s", got, s.operation("op").State)
	}
}

func TestAReturnWaitsForWhatTheNodeNeeds(t *testing.T) {
	compute := afterStorage()
	compute.Scheduler = fleet.SchedulerSlurm
	l := newStageLab(t, fleet.Settings{}, compute, fleet.Limits{})
	l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true, Own: true}
	l.start("op", cycle(), "c1")
	l.reach(fleet.PhaseReady, "c1")
	l.kill("s1")
	l.pass(2 * time.Hour)
	if v := l.view("op"); len(v.Failed) > 0 || v.Stalled != "profile storage must be ready first, and lacks s1" {
		t.Errorf("it has the failures %q, and is stalled by %q", v.Failed, v.Stalled)
	}
}

func TestARepairCyclesNoRunningNodeBeyondABudget(t *testing.T) {
	l := newStageLab(t, fleet.Settings{MaxDown: "1"}, fleet.Settings{}, fleet.Limits{})
	l.kill("s1")
	l.repair("op", "s1")
	l.expect("at first", "reset s1")
	l.kill("s2")
	l.reach(fleet.PhaseReady, "s1")
	b := l.Latest["s1"]
	b.Health.Failure = "7 GPUs"
	l.Latest["s1"] = b
	l.pass(time.Hour)
	l.expect("while s2 is dead")
}

func TestAMachineThatAppliesBIOSSettingsKeepsItsPower(t *testing.T) {
	for name, newLeader := range map[string]bool{"with one leader": false, "with a new leader": true} {
		l := newUpdateLab(t, fleet.Settings{})
		l.update(RolloutRequest{BIOS: true, Select: "c1", Timeout: 2 * time.Hour})
		l.expect(name, "write-bios c1", "reboot c1")
		if l.late = "c1"; newLeader {
			clear(l.runs)
		}
		l.pass(90 * time.Minute)
		l.expectState("u", fleet.RolloutRunning, "")
		l.pass(time.Hour)
		l.expect(name)
		l.expectState("u", fleet.RolloutPaused, "not ready within 2h")
	}
}

func TestTheStatusNamesEveryBMCThatFails(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{})
	l.answers = map[string]power.Result{"soft c1": {Error: "no answer"}, "soft c3": {Error: "refused"}}
	plan, _, err := l.PlanOperation(OperationRequest{Purpose: fleet.PurposeClusterStop}, nil)
	must(t, err)
	plan.Name = "stop"
	l.apply(fleet.StartRollout{Rollout: plan})
	l.pass(5 * time.Second)
	const want = "c[1,3] cannot be switched off so far, for example c1: no answer"
	if got := l.view("stop").Stalled; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
