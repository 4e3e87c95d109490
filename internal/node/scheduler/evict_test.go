package scheduler

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// blockedNodes is an Evicter whose nodes keep their Blockers. test/suites/kubernetes has the real one.
type blockedNodes map[string]Blocker

func (b blockedNodes) Evict(context.Context, map[string]Node, map[string]Turn) (map[string]Blocker, error) {
	return b, nil
}

func TestNodeIsEmptiedOnlyForAnOperationThatWaitsForThat(t *testing.T) {
	refused, ending := blockedNodes{"n1": {Refused: true}}, blockedNodes{"n1": {}}
	stop := Turn{Empties: true, EmptiesAll: true}
	for name, c := range map[string]struct {
		cordoned bool
		turn     Turn
		pods     blockedNodes
		busy     bool
	}{
		"a drain without pods":             {true, Turn{Empties: true}, nil, false},
		"a drain before the cordon":        {false, Turn{Empties: true}, nil, true},
		"a drain with a budget":            {true, Turn{Empties: true}, refused, true},
		"a maintenance":                    {true, Turn{KeepsEmpty: true}, nil, false},
		"a quarantine":                     {true, Turn{}, nil, true},
		"the reboot of a rollout":          {true, Turn{Stage: fleet.StageReboot}, nil, true},
		"a stop with a budget":             {true, stop, refused, false},
		"a stop with a pod that is ending": {true, stop, ending, true},
	} {
		view := View{Nodes: map[string]Node{"n1": {Drained: c.cordoned, Busy: true}}}
		err := evict(t.Context(), c.pods, []string{"n1"}, map[string]Turn{"n1": c.turn}, &view)
		if got := view.Nodes["n1"].Busy; got != c.busy || err != nil {
			t.Errorf("%s: busy is %v (%v), want %v", name, got, err, c.busy)
		}
	}
}

func TestNodesThatWaitForOneBudgetAreNamedTogether(t *testing.T) {
	pods := blockedNodes{
		"n9":  {Pod: "shop/web-a", Cause: "budget web"},
		"n10": {Pod: "shop/web-b", Cause: "budget web"},
		"n1":  {Pod: "test/web-c", Cause: "budget web", Obstacle: "two budgets"},
	}
	view := View{Nodes: map[string]Node{"n2": {Unready: "no network"}}}
	turns := map[string]Turn{"n2": {Stage: fleet.StageReturn}}
	for name := range pods {
		view.Nodes[name], turns[name] = Node{Drained: true, Unready: "not waited for"}, Turn{Empties: true}
	}
	if err := evict(t.Context(), pods, []string{"n1", "n2", "n9", "n10"}, turns, &view); err != nil {
		t.Fatal(err)
	}
	view.explainReturns(turns)
	want := []Wait{
		{[]string{"n9", "n10"}, "draining, held up by pods: budget web", fleet.StageDrain, ""},
		{[]string{"n1"}, "draining, held up by pods: budget web", fleet.StageDrain, "two budgets"},
		{[]string{"n2"}, "no network", fleet.StageReturn, ""},
	}
	if !reflect.DeepEqual(view.Waits, want) {
		t.Errorf("got %q, want %q", view.Waits, want)
	}
}

func TestNodeIsUnreadyWhileItsDaemonIsThatOfTheLastBoot(t *testing.T) {
	l := newReconcileLab(t, Node{Daemon: "old", Unready: "not of this boot", Drained: true, Reason: "bad cable"})
	l.expect("in its reboot", time.Second, "bad cable")
	l.getReady("second")
	l.enter(fleet.StageReturn)
	for _, c := range []struct{ daemon, want string }{{"old", "not of this boot"}, {"new", ""}} {
		l.node.Daemon = c.daemon
		l.expect("after it", 2*busyInterval, "bad cable")
		if got := l.View().Nodes["n1"].Unready; got != c.want {
			t.Errorf("with the %s daemon: got %q, want %q", c.daemon, got, c.want)
		}
		if got := l.View().Waits; (len(got) == 1) != (c.want != "") {
			t.Errorf("with the %s daemon: got the waits %q", c.daemon, got)
		}
	}
}

// An evictingLab is a reconcileLab whose scheduler must be asked to empty its node.
type evictingLab struct {
	*reconcileLab
	evicted bool
	failure error
}

func (l *evictingLab) Evict(_ context.Context, nodes map[string]Node, _ map[string]Turn) (map[string]Blocker, error) {
	_, l.evicted = nodes["n1"]
	return map[string]Blocker{"n1": {Cause: "volumes"}}, l.failure
}

func TestJobsAreEvictedOnlyInTheTurnOfTheirNode(t *testing.T) {
	abort := fleet.SetRollout{Name: "fix", State: fleet.RolloutAborted}
	maintenance := func(stages ...fleet.Stage) func(*reconcileLab) {
		return func(l *reconcileLab) {
			l.state = statetest.Apply(t, l.state, abort, fleet.StartRollout{Rollout: fleet.Rollout{
				Name: "fix", Purpose: fleet.PurposeMaintenanceStart, Why: "fan",
				Stages: []fleet.Stage{fleet.StageDrain},
				Waves:  [][]string{{"n1"}}, Timeout: time.Hour,
			}}, fleet.StepRollout{Name: "fix", Begin: 1, Staged: true})
			for _, stage := range stages {
				l.enter(stage)
			}
		}
	}
	for name, c := range map[string]struct {
		given      func(*reconcileLab)
		lost, want bool
	}{
		"in its drain":  {func(l *reconcileLab) { l.enter(fleet.StageDrain) }, false, true},
		"in its reboot": {func(*reconcileLab) {}, false, false},
		"after an abort": {
			func(l *reconcileLab) { l.enter(fleet.StageDrain); l.state = statetest.Apply(t, l.state, abort) }, false,
			false,
		},
		"before its maintenance": {maintenance(), false, false},
		"in its maintenance":     {maintenance(fleet.StageDrain, fleet.StageDone), false, true},
		"off in its maintenance": {maintenance(fleet.StageDrain, fleet.StageDone), true, false},
	} {
		l := &evictingLab{reconcileLab: newReconcileLab(t, Node{Drained: true, Lost: c.lost})}
		l.Schedulers[fleet.SchedulerSlurm] = l
		c.given(l.reconcileLab)
		if err := l.Step(t.Context()); err != nil || l.evicted != c.want {
			t.Errorf("%s: got %v, and evictions: %t, want %t", name, err, l.evicted, c.want)
		}
	}
}

func TestNodeStaysBusyIfItsEvictionFails(t *testing.T) {
	for failure, waits := range map[error]string{nil: "[{[n1] draining, held up by volumes drain }]", io.EOF: "[]"} {
		l := &evictingLab{reconcileLab: newReconcileLab(t, Node{Drained: true, Busy: true}), failure: failure}
		l.Schedulers[fleet.SchedulerSlurm] = l
		l.enter(fleet.StageDrain)
		err := l.Step(t.Context())
		if v := l.View(); !errors.Is(err, failure) || !v.Nodes["n1"].Busy || fmt.Sprint(v.Waits) != waits {
			t.Errorf("with the failure %v: got %+v, %v, want the waits %s", failure, v, err, waits)
		}
	}
}

func TestViewKeepsTheLargestWaits(t *testing.T) {
	view, turns := View{Nodes: map[string]Node{"ready": {}}}, map[string]Turn{"ready": {Stage: fleet.StageReturn}}
	for i := range maxWaits + 10 {
		name := fmt.Sprint("n", i)
		view.Nodes[name], turns[name] = Node{Unready: fmt.Sprint(min(i, maxWaits))}, Turn{Stage: fleet.StageReturn}
	}
	view.explainReturns(turns)
	if len(view.Waits) != maxWaits || len(view.Waits[0].Nodes) != 10 || !slices.IsSorted(view.Waits[0].Nodes) {
		t.Errorf("got %q, want %d waits, and first the ten nodes in order", view.Waits, maxWaits)
	}
}
