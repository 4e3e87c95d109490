package nodestate

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func hardwareFault(class fleet.FaultClass, port int) fleet.Fault {
	details := fleet.HardwareError{ID: "a.1", Class: class, Port: port}
	return fleet.Fault{Kind: fleet.FaultHardware, Name: "the part", Reason: "is broken", Hardware: details}
}

func reported(f fleet.Fault) func(*scene) {
	return func(s *scene) { s.boot.Notices = []fleet.Fault{f} }
}

func stored(f fleet.Fault) func(*scene) {
	change := fleet.FaultChange{MAC: n1MAC, Found: []fleet.Fault{f}}
	return func(s *scene) {
		s.commands = append(s.commands, fleet.RecordFaults{Machines: []fleet.FaultChange{change}})
	}
}

func TestConditionsOfHardware(t *testing.T) {
	link := hardwareFault(fleet.ClassPerson, 1)
	for name, c := range map[string]struct {
		change func(*scene)
		want   Cause
	}{
		"an application's error": {reported(hardwareFault(fleet.ClassApplication, 0)), 0},
		"a curable fault":        {reported(hardwareFault(fleet.ClassReboot, 0)), NeedsReboot},
		"a lasting one":          {reported(hardwareFault(fleet.ClassPerson, 0)), NeedsPerson},
		"a new one of a link":    {reported(link), 0},
		"a stored one of a link": {allOf(reported(link), stored(link)), NeedsPerson},
	} {
		checkConditions(t, name, c.change, c.want, "the part is broken")
	}
}

func TestANodeIsDefectiveOnlyIfItsFaultQuarantinesIt(t *testing.T) {
	lasting := hardwareFault(fleet.ClassPerson, 0)
	actionable := lasting
	actionable.Actionable = true
	switchOn := func(s *scene) { s.services.HardwareFaults = new(true) }
	quarantines := func(s *scene) { s.node.OnFault = fleet.FaultsQuarantine }
	counts := func(s *scene) { s.boot.Faults = []fleet.Fault{lasting} }
	for name, c := range map[string]struct {
		change func(*scene)
		want   bool
	}{
		"reported":          {allOf(switchOn, quarantines, counts), true},
		"stored":            {allOf(switchOn, quarantines, stored(lasting), dead), true},
		"curable":           {allOf(switchOn, quarantines, stored(hardwareFault(fleet.ClassReboot, 0))), false},
		"never counted":     {allOf(quarantines, stored(lasting), dead), false},
		"since the upgrade": {allOf(quarantines, stored(actionable), dead), true},
		"without on_fault":  {allOf(switchOn, stored(lasting), dead), false},
	} {
		if o, _ := observeScene(t, c.change); o.Sum(o.state.ResolveAll()).Defective["n1"] != c.want {
			t.Errorf("%s: want it defective: %t", name, c.want)
		}
	}
}
