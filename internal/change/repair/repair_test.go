package repair

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// cluster returns the nodes n1 to n20 with the setting repair, and n21 without it.
func cluster(t *testing.T) fleet.State {
	var nodes []fleet.Node
	for i := 1; i <= 21; i++ {
		nodes = append(nodes, fleet.Node{Name: fmt.Sprint("n", i), Settings: fleet.Settings{Repair: new(i <= 20)}})
	}
	return statetest.Cluster(t, fleet.Put(nodes...))
}

// summary returns one in which the nodes with some numbers have a cause.
func summary(cause nodestate.Cause, numbers ...int) nodestate.Summary {
	var all []nodestate.Condition
	for _, i := range numbers {
		all = append(all, nodestate.Condition{Node: fmt.Sprint("n", i), Reason: nodestate.Reason{Text: "broken"}})
	}
	return nodestate.Summary{Conditions: map[nodestate.Cause][]nodestate.Condition{cause: all}}
}

func TestRepairsStopWhenManyNodesFail(t *testing.T) {
	for name, c := range map[string]struct {
		nodes  nodestate.Summary
		broken int
		stops  bool
	}{
		"one is dead":           {summary(nodestate.Lost, 1), 1, false},
		"one without repair":    {summary(nodestate.Lost, 21), 0, false},
		"one is only degraded":  {summary(nodestate.Degraded, 1), 0, false},
		"seven are quarantined": {summary(nodestate.Quarantined, 1, 2, 3, 4, 5, 6, 7), 7, false},
		"eight are stuck":       {summary(nodestate.Stuck, 1, 2, 3, 4, 5, 6, 7, 8), 8, true},
		"two died together":     {summary(nodestate.LostTogether, 1, 21), 1, true},
	} {
		if a := Assess(cluster(t), c.nodes); len(a.Broken) != c.broken || (a.Outbreak != "") != c.stops {
			t.Errorf("%s: got %+v, want %d broken and an outbreak: %t", name, a, c.broken, c.stops)
		}
	}
}

func TestRepairIsDueOnlyAfterItsDelayWithoutAnOutbreak(t *testing.T) {
	var w Watcher
	state, start := cluster(t), time.Now()
	for minute, c := range []struct {
		outbreak string
		due      bool
	}{{}, {}, {due: true}, {outbreak: "many"}, {}, {due: true}} {
		a := Assessment{Broken: map[string]string{"n1": "dead"}, Outbreak: c.outbreak}
		got := w.Due(state, a, nil, start.Add(time.Duration(minute)*time.Minute))
		if slices.Contains(got, "n1") != c.due {
			t.Errorf("minute %d: %q are due, want n1: %t", minute, got, c.due)
		}
	}
}

func TestNodeGetsOneRepairAtATimeAndTwoADay(t *testing.T) {
	var w Watcher
	state, a := cluster(t), Assessment{Broken: map[string]string{"n1": "dead"}}
	expect := func(when string, later time.Duration, want ...string) {
		t.Helper()
		if got := w.Due(state, a, nil, time.Now().Add(later)); !slices.Equal(got, want) {
			t.Fatalf("%s: %q are due, want %q", when, got, want)
		}
	}
	expect("at first", 0)
	for range 2 {
		expect("within the limit", time.Hour, "n1")
		plan := Plan(state, "n1", "dead", "", false)
		state = statetest.Apply(t, state, fleet.StartRollout{Rollout: plan})
		expect("during a repair", time.Hour)
		state = statetest.Apply(t, state, fleet.SetRollout{Name: plan.Name, State: fleet.RolloutAborted})
	}
	expect("after two repairs", time.Hour)
	expect("on the next day", 25*time.Hour, "n1")
}
