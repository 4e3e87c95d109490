package scheduler

import (
	"context"
	"reflect"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// blockedNodes is an Evicter whose nodes keep their Blockers. test/suites/kubernetes has the real one.
type blockedNodes map[string]Blocker

func (b blockedNodes) Evict(context.Context, map[string]Node) (map[string]Blocker, error) {
	return b, nil
}

func TestNodeIsEmptiedOnlyForAnOperationThatWaitsForThat(t *testing.T) {
	refused, ending := blockedNodes{"n1": {Refused: true}}, blockedNodes{"n1": {}}
	stop := turn{fleet.PurposeClusterStop, fleet.StageDrain}
	for name, c := range map[string]struct {
		cordoned bool
		turn     turn
		pods     blockedNodes
		busy     bool
	}{
		"a drain without pods":             {true, turn{"", fleet.StageDrain}, nil, false},
		"a drain before the cordon":        {false, turn{"", fleet.StageDrain}, nil, true},
		"a drain with a budget":            {true, turn{"", fleet.StageDrain}, refused, true},
		"a maintenance":                    {true, turn{fleet.PurposeMaintenanceStart, fleet.StageDone}, nil, false},
		"a quarantine":                     {true, turn{}, nil, true},
		"the reboot of a rollout":          {true, turn{"", fleet.StageReboot}, nil, true},
		"the reset of a repair":            {true, turn{fleet.PurposeRepair, fleet.StageReset}, nil, false},
		"a stop with a budget":             {true, stop, refused, false},
		"a stop with a pod that is ending": {true, stop, ending, true},
	} {
		view := View{Nodes: map[string]Node{"n1": {Drained: c.cordoned, Busy: true}}}
		err := evict(t.Context(), c.pods, []string{"n1"}, map[string]turn{"n1": c.turn}, &view)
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
	turns := map[string]turn{"n2": {stage: fleet.StageReturn}}
	for name := range pods {
		view.Nodes[name], turns[name] = Node{Drained: true, Unready: "not waited for"}, turn{stage: fleet.StageDrain}
	}
	if err := evict(t.Context(), pods, []string{"n1", "n2", "n9", "n10"}, turns, &view); err != nil {
		t.Fatal(err)
	}
	view.explainReturns(turns)
	want := []Wait{
		{[]string{"n9", "n10"}, "draining, held up by pods such as shop/web-a: budget web", fleet.StageDrain, ""},
		{[]string{"n1"}, "draining, held up by the pod test/web-c: budget web", fleet.StageDrain, "two budgets"},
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
	}
}
