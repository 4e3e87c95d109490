package scheduler

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// OrdersOf is the real Reconciler.Orders. Its package imports this one, so TestMain sets it from outside.
var OrdersOf func(fleet.State) Orders

// A reconcileLab is a Reconciler, and a scheduler with the one node n1. test/suites/slurm has the real one.
type reconcileLab struct {
	Reconciler
	t     *testing.T
	state fleet.State
	now   time.Time
	boot  fleet.Boot
	node  Node
	err   error

	rounds int
	delay  time.Duration // that the scheduler takes to answer
}

func (l *reconcileLab) Nodes(context.Context) (map[string]Node, error) {
	l.rounds++
	l.now = l.now.Add(l.delay)
	return map[string]Node{"n1": l.node}, l.err
}

func (l *reconcileLab) Drain(_ context.Context, _ []string, reason string) error {
	l.node.Drained, l.node.Own, l.node.Reason = true, true, reason
	return nil
}

func (l *reconcileLab) Return(context.Context, []string) error {
	l.node.Drained, l.node.Own, l.node.Reason = false, false, ""
	return nil
}

// newReconcileLab returns a lab in which the operation "fix" is about to reboot n1.
func newReconcileLab(t *testing.T, n Node) *reconcileLab {
	l := &reconcileLab{t: t, now: time.Now(), node: n}
	l.Schedulers = map[fleet.Scheduler]Scheduler{fleet.SchedulerSlurm: l}
	l.State = func() fleet.State { return l.state }
	l.Orders = OrdersOf
	l.Present = func(string) fleet.Boot { return l.boot }
	l.Now = func() time.Time { return l.now }
	fix := fleet.Rollout{
		Name: "fix", Purpose: fleet.PurposeReboot, Waves: [][]string{{"n1"}}, Timeout: time.Hour,
		Stages: []fleet.Stage{fleet.StageDrain, fleet.StageReboot, fleet.StageReturn},
	}
	l.state = statetest.Cluster(t,
		fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{Scheduler: fleet.SchedulerSlurm}}),
		fleet.StartRollout{Rollout: fix}, fleet.StepRollout{Name: "fix", Begin: 1, Staged: true})
	l.getReady("first")
	l.enter(fleet.StageReboot)
	return l
}

func (l *reconcileLab) getReady(boot string) {
	l.boot = fleet.Boot{ID: boot, Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: l.now}}}
}

func (l *reconcileLab) enter(stage fleet.Stage) {
	step := fleet.StepRollout{Name: "fix", Stages: map[string]fleet.Stage{"n1": stage}, After: l.state.LastStep()}
	l.state = statetest.Apply(l.t, l.state, step)
}

// expect lets some time pass, and checks why n1 is drained then.
func (l *reconcileLab) expect(when string, d time.Duration, reason string) {
	l.t.Helper()
	for end := l.now.Add(d); l.now.Before(end); l.now = l.now.Add(time.Second) {
		l.boot.LastSeen = l.now
		if err := l.Step(l.t.Context()); err != nil && l.err == nil {
			l.t.Fatal(err)
		}
	}
	if l.node.Reason != reason {
		l.t.Fatalf("%s: n1 is drained for %q, want %q", when, l.node.Reason, reason)
	}
}

func TestNodeReturnsOnceItsNewDaemonHasRegistered(t *testing.T) {
	l := newReconcileLab(t, Node{Daemon: "old"})
	l.expect("in its reboot", time.Second, "operation fix")
	l.getReady("second")
	l.enter(fleet.StageReturn)
	l.expect("with the daemon of the last boot", time.Minute, "operation fix")
	l.node.Daemon = "new"
	l.expect("with the new daemon", 2*busyInterval, "")
}

func TestNodeStaysDrainedWhileItMayObeyAnAbortedOperation(t *testing.T) {
	l := newReconcileLab(t, Node{Daemon: "old"})
	l.expect("in its reboot", time.Second, "operation fix")
	l.state = statetest.Apply(t, l.state, fleet.SetRollout{Name: "fix", State: fleet.RolloutAborted})
	l.expect("right after the abort", releaseDelay/2, "operation fix")
	l.expect("later", releaseDelay+idleInterval, "")
}

func TestNodeIsDrainedDuringItsQuarantine(t *testing.T) {
	l := newReconcileLab(t, Node{Daemon: "old"})
	l.enter(fleet.StageDone)
	l.expect("while it is healthy", time.Minute, "")
	l.boot.Health.Failure = "no GPU; repair it"
	l.expect("in its quarantine", idleInterval, "quarantined: no GPU")
	l.boot.Health.Failure = ""
	l.expect("after it", releaseDelay+2*idleInterval, "")
}

func TestDrainOfSomebodyElseStays(t *testing.T) {
	l := newReconcileLab(t, Node{Daemon: "old", Drained: true, Reason: "bad cable"})
	l.expect("in its reboot", time.Minute, "bad cable")
	l.enter(fleet.StageReturn)
	l.expect("after it", time.Hour, "bad cable")
}

func TestViewHasNoNodesOfASchedulerThatDoesNotAnswer(t *testing.T) {
	l := newReconcileLab(t, Node{Daemon: "old"})
	l.expect("in its reboot", time.Minute, "operation fix")
	l.err = errors.New("no answer")
	l.expect("in the outage", 2*busyInterval, "operation fix")
	if v := l.View(); len(v.Nodes) > 0 || v.Failures[fleet.SchedulerSlurm] != "no answer" {
		t.Errorf("the view is %+v, want only the failure", v)
	}
}

func TestWakingNodeIsDrainedOnlyIfItsMachineIsStillOff(t *testing.T) {
	l := newReconcileLab(t, Node{Busy: true, Waking: true})
	l.expect("while it boots", time.Minute, "")
	l.boot.PoweredOff = l.now
	l.expect("while it is off", idleInterval, "operation fix")
}

func TestHowOftenTheSchedulerIsAsked(t *testing.T) {
	drained := Node{Daemon: "old", Drained: true, Reason: "bad cable"}
	abort := func(l *reconcileLab) {
		l.state = statetest.Apply(t, l.state, fleet.SetRollout{Name: "fix", State: fleet.RolloutAborted})
	}
	for name, c := range map[string]struct {
		node   Node
		given  func(*reconcileLab)
		rounds []int // the seconds of the first 12 at which a round begins
	}{
		"during an operation":  {drained, func(*reconcileLab) {}, []int{0, 5, 10}},
		"without one":          {drained, abort, []int{0}},
		"after a drain":        {Node{}, func(*reconcileLab) {}, []int{0, 1, 6, 11}},
		"after a slow drain":   {Node{}, func(l *reconcileLab) { l.delay = 2 * time.Second }, []int{0, 6}},
		"after a slower drain": {Node{}, func(l *reconcileLab) { l.delay = 4 * time.Second }, []int{0, 9}},
		"after a return": {
			Node{Daemon: "new", Own: true}, func(l *reconcileLab) { l.enter(fleet.StageReturn) }, []int{0, 1, 6, 11},
		},
	} {
		l := newReconcileLab(t, c.node)
		c.given(l)
		var got []int
		for start := l.now; l.now.Sub(start) < 12*time.Second; l.now = l.now.Add(time.Second) {
			l.boot.LastSeen = l.now
			before := l.rounds
			if err := l.Step(t.Context()); err != nil {
				t.Fatal(err)
			}
			if l.rounds > before {
				got = append(got, int(l.View().At.Sub(start).Seconds()))
			}
		}
		if !slices.Equal(got, c.rounds) {
			t.Errorf("%s: got rounds at %v, want %v", name, got, c.rounds)
		}
	}
}

func TestWhichDrainedNodeIsReturned(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*reconcileLab)
		want   string
	}{
		"a ready one":            {func(*reconcileLab) {}, ""},
		"one that is lost":       {func(l *reconcileLab) { l.node.Lost = true }, "operation fix"},
		"one without a daemon":   {func(l *reconcileLab) { l.node.Daemon = "" }, "operation fix"},
		"one that reboots again": {func(l *reconcileLab) { l.boot.Rebooting = true }, "operation fix"},
		"one that has long been ready with the daemon that was seen before": {
			func(l *reconcileLab) { l.node.Daemon, l.boot.Phases[0].At = "old", l.now.Add(-registeredAfter) }, "",
		},
		"one in quarantine": {func(l *reconcileLab) { l.boot.Health.Failure = "no GPU" }, "quarantined: no GPU"},
		"one that fails before it is ready": {
			func(l *reconcileLab) { l.boot.Health.Failure, l.boot.Phases = "no GPU", nil }, "operation fix",
		},
		"one that the scheduler waits for meanwhile": {
			func(l *reconcileLab) {
				l.boot.Health.Failure, l.boot.Phases, l.node.Unready = "no GPU", nil, "not Ready"
			},
			"quarantined: no GPU",
		},
	} {
		l := newReconcileLab(t, Node{Daemon: "old"})
		l.expect("in its reboot", time.Second, "operation fix")
		l.getReady("second")
		l.enter(fleet.StageReturn)
		l.node.Daemon = "new"
		c.change(l)
		l.expect(name, 2*busyInterval, c.want)
	}
}

func TestEachReleaseOfANodeWaitsAnew(t *testing.T) {
	l := newReconcileLab(t, Node{Daemon: "old"})
	l.enter(fleet.StageDone)
	for range 2 {
		l.boot.Health.Failure = "no GPU"
		l.expect("in its quarantine", 2*busyInterval, "quarantined: no GPU")
		l.boot.Health.Failure = ""
		l.expect("soon after it", releaseDelay-busyInterval, "quarantined: no GPU")
	}
	l.expect("later", 3*busyInterval, "")
}

func TestSleepingNodeIsReturnedOnceTheStopOfTheClusterIsOver(t *testing.T) {
	stopped := "operation " + fleet.PurposeClusterStop.NameAt(1)
	run := func(purpose fleet.Purpose, stage fleet.Stage, end fleet.RolloutState) []fleet.Command {
		r := fleet.Rollout{
			Name: "c", Purpose: purpose, Stages: []fleet.Stage{stage}, Waves: [][]string{{"n2"}}, Timeout: time.Hour,
		}
		last := map[fleet.RolloutState]fleet.Command{fleet.RolloutAborted: fleet.SetRollout{Name: "c", State: end}}[end]
		return []fleet.Command{
			fleet.SetRollout{Name: "fix", State: fleet.RolloutAborted}, fleet.Put(fleet.Node{Name: "n2"}),
			fleet.StartRollout{Rollout: r}, cmp.Or[fleet.Command](last, fleet.StepRollout{Name: "c", State: end}),
		}
	}
	started := run(fleet.PurposeClusterStart, fleet.StageStart, fleet.RolloutDone)
	for name, c := range map[string]struct {
		commands     []fleet.Command
		asleep       bool
		reason, want string
	}{
		"after the start": {started, true, stopped, ""},
		"after an aborted stop": {
			run(fleet.PurposeClusterStop, fleet.StageOff, fleet.RolloutAborted), true, stopped, "",
		},
		"after the stop": {
			run(fleet.PurposeClusterStop, fleet.StageOff, fleet.RolloutDone), true, stopped, stopped,
		},
		"during the start": {
			run(fleet.PurposeClusterStart, fleet.StageStart, fleet.RolloutPaused), true, stopped, stopped,
		},
		"if it is awake":      {started, false, stopped, stopped},
		"with another reason": {started, true, "operation fix", "operation fix"},
	} {
		l := newReconcileLab(t, Node{Drained: true, Own: true, Asleep: c.asleep, Reason: c.reason})
		l.state = statetest.Apply(t, l.state, c.commands...)
		l.expect(name, time.Second, c.want)
	}
}

func TestViewNamesOnlyTheNodesThatTheirSchedulerLacks(t *testing.T) {
	l := newReconcileLab(t, Node{})
	l.state = statetest.Apply(t, l.state,
		fleet.Put(fleet.Node{Name: "n2", Settings: fleet.Settings{Scheduler: fleet.SchedulerSlurm}},
			fleet.Node{Name: "n3"}))
	if v := l.View(); !v.At.IsZero() {
		t.Errorf("before the first round, the view is %+v", v)
	}
	l.expect("at first", time.Second, "operation fix")
	if v := l.View(); len(v.Nodes) != 1 || !maps.Equal(v.Unknown, map[string]bool{"n2": true}) {
		t.Errorf("the view is %+v, want n1, and n2 as unknown", v)
	}
}

func TestDrainThatAnEarlierLeaderHasLeftEndsAfterTheDelay(t *testing.T) {
	l := newReconcileLab(t, Node{Daemon: "old"})
	l.enter(fleet.StageDone)
	l.expect("in service", 2*releaseDelay, "")
	l.node.Drained, l.node.Own, l.node.Reason = true, true, "left"
	l.expect("during the delay", releaseDelay, "left")
	l.expect("at its end", time.Second, "")
}

func TestOldDaemonCountsOnlyAfterTheNodeHasLongBeenReady(t *testing.T) {
	l := newReconcileLab(t, Node{Daemon: "old", Drained: true, Own: true, Reason: "operation fix"})
	l.expect("in its reboot", busyInterval, "operation fix")
	l.getReady("second")
	l.enter(fleet.StageReturn)
	l.expect("up to the limit", registeredAfter+time.Second, "operation fix")
	l.expect("after it", busyInterval, "")
}

// A refusingLab is a reconcileLab whose scheduler refuses every change.
type refusingLab struct{ *reconcileLab }

func (refusingLab) Drain(context.Context, []string, string) error { return io.EOF }
func (refusingLab) Return(context.Context, []string) error        { return io.EOF }

func TestRefusedChangeIsAFailureAndIsNotRepeatedAtOnce(t *testing.T) {
	for stage, own := range map[fleet.Stage]bool{fleet.StageDrain: false, fleet.StageReturn: true} {
		l := newReconcileLab(t, Node{Daemon: "new", Own: own})
		l.Schedulers[fleet.SchedulerSlurm], l.boot.LastSeen = refusingLab{l}, l.now
		l.enter(stage)
		err := l.Step(t.Context())
		l.now = l.now.Add(busyInterval - 1)
		if again := l.Step(t.Context()); !errors.Is(err, io.EOF) || again != nil || len(l.View().Failures) != 1 {
			t.Errorf("%s: got %v and then %v, with the view %+v", stage, err, again, l.View())
		}
	}
}

func TestStatusSaysWhatKeepsNodesFromBeingDrained(t *testing.T) {
	l := newReconcileLab(t, Node{Drained: true, Reason: "fan"})
	l.state = statetest.Apply(t, l.state, fleet.SetRollout{Name: "fix", State: fleet.RolloutAborted})
	after := func(when string, d time.Duration, want Statuses) {
		t.Helper()
		if l.expect(when, d, "fan"); !maps.Equal(l.View().Statuses, want) {
			t.Errorf("%s: got %+v, want %+v", when, l.View().Statuses, want)
		}
	}
	slurm := func(s Status) Statuses { return Statuses{fleet.SchedulerSlurm: s} }
	l.err = io.EOF
	after("a first round that fails", time.Second, nil)
	after("a second one", busyInterval, slurm(Status{Failure: "EOF"}))
	l.err = nil
	after("an answer", idleInterval, slurm(Status{}))
	n2 := fleet.Node{Name: "n2", Settings: fleet.Settings{Scheduler: fleet.SchedulerSlurm}}
	l.state = statetest.Apply(t, l.state, fleet.Put(n2))
	after("a new node", time.Second, slurm(Status{Unknown: "n2"}))
	l.err = io.EOF
	after("one failure", idleInterval, slurm(Status{Unknown: "n2"}))
	after("two failures", busyInterval, slurm(Status{Unknown: "n2", Failure: "EOF", Drained: "n1"}))
}

func TestDrainCountsAlthoughTheSchedulerFailsRightAfterIt(t *testing.T) {
	l := newReconcileLab(t, Node{})
	l.expect("in its first round", time.Second, "operation fix")
	l.err = io.EOF
	l.expect("without an answer", time.Minute, "operation fix")
	if got, want := l.View().Statuses[fleet.SchedulerSlurm], (Status{Failure: "EOF", Drained: "n1"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
