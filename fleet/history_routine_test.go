package fleet

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// routineWork returns commands that leave two records each and no change of the configuration, by their subjects.
func routineWork(round int) map[string][]Command {
	n2 := []string{"n2"}
	return map[string][]Command{
		"maintenances": {operation("m", PurposeMaintenanceStart, "n2"), SetRollout{Name: "m", State: RolloutAborted}},
		"silences": {
			SilenceProblem{Code: "node-silent", Nodes: n2, Until: noon.Add(time.Hour), Reason: "r"},
			UnsilenceProblem{Code: "node-silent", Nodes: n2},
		},
		"prefetches": {
			StartPrefetch{Image: "debian", Versions: map[string]int{"n2": 1}},
			EndPrefetch{Image: ImageRef{Name: "debian"}, Nodes: n2},
		},
		"wipes": {
			OrderWipe{ID: fmt.Sprint("w", round), Nodes: []NodeWipe{{Node: "n2", Disks: []WipeDisk{{Serial: "s", Size: 1}}}}},
			CancelWipe{Nodes: n2},
		},
		"holds": {HoldNodes{n2, true}, HoldNodes{n2, false}},
	}
}

// inFormat returns s in another format.
func (s State) inFormat(format int) State {
	cluster := *s.cluster
	cluster.Format = format
	s.cluster = &cluster
	return s
}

func TestRoutineRecordsDoNotPushOutRevisions(t *testing.T) {
	for name := range routineWork(0) {
		for _, format := range []int{routineFormat - 1, routineFormat} {
			t.Run(fmt.Sprint(name, "/format ", format), func(t *testing.T) {
				s := mustApply(t, start4(t).inFormat(format), EnableDisks{Enabled: true})
				early, others := s.LastEdit()-1, s.history.records.count
				for round := range MaxHistory/2 + 1 {
					s = mustApply(t, s, routineWork(round)[name]...)
				}
				keeps, want := format >= routineFormat, MaxHistory
				if keeps {
					want += others
				}
				records := slices.Collect(s.Records())
				if _, err := s.Rollback(early); (err == nil) != keeps || len(records) != want {
					t.Errorf("got %d records and %v, want %d and a rollback: %t", len(records), err, want, keeps)
				}
				if records[0].Revision != s.Revision() {
					t.Errorf("the latest record is of revision %d, want %d", records[0].Revision, s.Revision())
				}
				work := routineWork(MaxHistory)[name]
				if mustApply(t, reread(t, s), work...).Hash() != mustApply(t, s, work...).Hash() {
					t.Error("a replica that has read a snapshot drops other records")
				}
			})
		}
	}
}

func TestRoutineRecordsDoNotFillTheHistoryOfAHold(t *testing.T) {
	s := start4(t).inFormat(routineFormat)
	s = mustApply(t, s, setArg(s, "old"), HoldNodes{[]string{"n1"}, true})
	for range heldHistory*MaxHistory/2 + 1 {
		s = mustApply(t, s, routineWork(0)["silences"]...)
	}
	if s = mustApply(t, s, setArg(s, "new")); bootArgs(t, s) != "old" || s.history.routine != MaxHistory {
		t.Errorf("n1 boots with %q beside %d routine records, want old and %d", bootArgs(t, s), s.history.routine, MaxHistory)
	}
}

func TestTheAbortOfARevisionsRolloutStillFindsTheHoldsBeforeIt(t *testing.T) {
	s := start4(t).inFormat(routineFormat)
	s = mustApply(t, s, setArg(s, "old"), HoldNodes{[]string{"n1"}, true})
	held := s.Revision()
	s = mustApply(t, s, setArg(s, "new"))
	s = mustApply(t, s, StartRollout{Rollout{
		Name: "long", Target: Target{Config: s.LastEdit()}, Waves: [][]string{{"n1"}}, Timeout: time.Hour,
	}})
	for range MaxHistory/2 + 1 {
		s = mustApply(t, s, routineWork(0)["silences"]...)
	}
	s = mustApply(t, s, SetRollout{Name: "long", State: RolloutAborted})
	if !slices.ContainsFunc(slices.Collect(s.Records()), func(r Record) bool { return r.Revision == held }) {
		t.Errorf("the history lacks the hold of revision %d", held)
	}
	if s = mustApply(t, s, routineWork(0)["silences"]...); s.history.routine != MaxHistory {
		t.Errorf("got %d routine records after the rollout, want %d", s.history.routine, MaxHistory)
	}
}
