package agentreport

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestANodeGetsThePresentUndrainCommandBeforeItMayRunIt(t *testing.T) {
	n := fleet.Node{Name: "n1", Settings: fleet.Settings{Drain: "leave", Undrain: "return"}}
	state := statetest.Cluster(t, fleet.Put(n))
	booted := []fleet.PhaseEvent{{Phase: fleet.PhaseBooted}}
	ready := []fleet.PhaseEvent{{Phase: fleet.PhaseBooted}, {Phase: fleet.PhaseReady}}
	withdrawal := func(s fleet.WithdrawalState) fleet.HealthReport { return fleet.HealthReport{Withdrawal: s} }
	for name, c := range map[string]struct {
		boot fleet.Boot
		want bool
	}{
		"ready":                   {fleet.Boot{Phases: ready, Health: withdrawal(fleet.WithdrawalPossible)}, false},
		"booting":                 {fleet.Boot{Phases: booted}, false},
		"failing a step":          {fleet.Boot{Phases: booted, Failure: "undrain"}, true},
		"draining for a rollout":  {fleet.Boot{Phases: ready, Draining: true}, true},
		"draining for other work": {fleet.Boot{Phases: ready, Health: withdrawal(fleet.WithdrawalDraining)}, true},
		"drained":                 {fleet.Boot{Phases: ready, Health: withdrawal(fleet.WithdrawalDrained)}, true},
	} {
		x := &Exchange{State: state, Node: n, Boot: c.boot}
		x.Boot.Node = n.Name
		Health(x)
		if got := x.Answer.Undrain; (got != nil) != c.want || got != nil && *got != n.Undrain {
			t.Errorf("%s: got %v, want the command: %t", name, got, c.want)
		}
	}
}
