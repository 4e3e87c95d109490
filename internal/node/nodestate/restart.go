package nodestate

// This file keeps the problem of a dead or stuck node after a power cycle, until its machine asks to boot.

import (
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// A restart is the condition and the boot that a node had when it was switched on or reset.
type restart struct {
	Condition
	boot fleet.Boot
}

// restartOf returns what was wrong with a node that has the diagnosis d, if it has only been switched on since.
func (f nodeObservation) restartOf(d diagnosis) (_ restart, found bool) {
	for d.state == string(fleet.PhasePower) && f.boot.Before != nil { // it may have been switched on several times
		then := f.boot.Phases[0].At
		f.boot, f.warnings = *f.boot.Before, nil
		if d = f.diagnose(then); d.state == StateStuck {
			return restart{Condition{f.node.Name, Stuck, d.since, d.reason}, f.boot}, true
		}
		if all := f.livenessConditions(d, f.liveness(d, then)); len(all) > 0 && all[0].Cause != Flapping {
			return restart{all[0], f.boot}, true
		}
	}
	return restart{}, false
}

// addRestarts adds restarted nodes to a summary whose deaths are not grouped yet.
func (o Observations) addRestarts(s *Summary, restarts []restart) {
	if len(restarts) == 0 {
		return
	}
	s.Restarted, s.lasting, o.latest = map[string]bool{}, maps.Clone(s.Conditions), maps.Clone(o.latest)
	for cause, all := range s.lasting {
		s.lasting[cause] = slices.Clip(all)
	}
	for _, r := range restarts {
		s.Restarted[r.Node], o.latest[r.Node] = true, r.boot
		s.lasting[r.Cause] = append(s.lasting[r.Cause], r.Condition)
	}
	o.groupDeaths(s.lasting)
}

// MarkDiedWithOthers makes the deaths in the summary of a single node a part of a mass death.
func (s Summary) MarkDiedWithOthers() {
	for _, all := range []map[Cause][]Condition{s.Conditions, s.lasting} {
		if all != nil {
			all[LostTogether], all[Lost] = all[Lost], nil
		}
	}
}

// Lasting returns the conditions of a cause, with those that restarted nodes had before.
func (s Summary) Lasting(cause Cause) []Condition {
	if s.lasting == nil {
		return s.Conditions[cause]
	}
	const note = "; switched on or reset since, without a sign of life so far"
	all := slices.Clone(s.lasting[cause])
	for i, c := range all {
		if s.Restarted[c.Node] && slices.Contains([]Cause{Lost, LostTogether, Panicked, Stuck}, cause) {
			all[i].Reason = Reason{c.Text + note, c.Pattern + note}
		}
	}
	return all
}
