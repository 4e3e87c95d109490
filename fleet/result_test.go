package fleet

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// endWithResult starts and aborts an operation, and returns the command that records a result with a reason.
func (l *operationLab) endWithResult(name string, p Purpose, reason string) RecordResult {
	l.now = l.now.Add(resultsKept)
	l.must(operation(name, p, "x"), SetRollout{Name: name, State: RolloutAborted})
	waves := []WaveResult{{Nodes: []NodesResult{{Nodes: "x", Outcome: "failed", At: l.now, Reason: reason}}}}
	return RecordResult{Name: name, Ended: l.Revision(), Result: Result{Waves: waves}}
}

func TestAResultIsRecordedOnceForTheOperationThatHasEnded(t *testing.T) {
	l := newOperationLab(t)
	stale := l.endWithResult("op", PurposeReboot, "earlier")
	c := l.endWithResult("op", PurposeReboot, "first")
	l.must(operation("runs", PurposeReboot, "y"))
	for name, refused := range map[string]struct {
		RecordResult
		want error
	}{
		"its name was reused": {stale, ErrConflict},
		"it runs":             {RecordResult{"runs", l.Revision(), c.Result}, ErrConflict},
		"it does not exist":   {RecordResult{"none", 0, c.Result}, ErrConflict},
		"a wave is missing":   {RecordResult{"op", c.Ended, Result{}}, ErrInvalid},
	} {
		if _, err := l.Apply(Entry{Command: refused.RecordResult}, l.Revision()+1); !errors.Is(err, refused.want) {
			t.Errorf("%s: got %v, want %v", name, err, refused.want)
		}
	}
	step, edit, records := l.LastStep(), l.LastEdit(), len(slices.Collect(l.History()))
	l.must(c, RecordResult{"op", c.Ended, stale.Result})
	r, _ := l.Rollout("op")
	if got, _ := l.ResultOf(r); !reflect.DeepEqual(got.Waves, c.Result.Waves) || got.Operation.Why != "fan" {
		t.Errorf("got %+v, want the first result with its operation", got)
	}
	if l.LastStep() != step || l.LastEdit() != edit || len(slices.Collect(l.History())) != records {
		t.Error("the result counts as a step, an edit or a record of the history")
	}
}

func TestResultsAreBoundedForEachPurposeAlsoAfterASnapshot(t *testing.T) {
	for name, c := range map[string]struct{ reasonBytes, operations, want int }{
		"by their number":             {0, MaxResults + 3, MaxResults},
		"by their bytes":              {MaxOperationResultBytes / 25, 30, 24},
		"not while the state has one": {MaxOperationResultBytes / 10, 30, maxRollouts},
	} {
		l := newOperationLab(t)
		l.must(l.endWithResult("other", PurposePowerOff, ""))
		for i := range c.operations {
			record := l.endWithResult(fmt.Sprintf("op%03d", i), PurposeReboot, strings.Repeat("x", c.reasonBytes))
			if i == c.operations-1 {
				l.State = l.withRestart()
			}
			l.must(record)
		}
		all, oldest := slices.Collect(l.Results()), fmt.Sprintf("op%03d", c.operations-c.want)
		if len(all) != c.want+1 || all[0].Operation.Name != oldest {
			t.Errorf("%s: got %d results from %s, want %d from %s", name, len(all), all[0].Operation.Name, c.want+1, oldest)
		}
		if got := slices.Collect(l.withRestart().Results()); !reflect.DeepEqual(got, all) {
			t.Errorf("%s: a snapshot changes the results", name)
		}
	}
}

// withRestart returns the state that a controller reads from the snapshot of l.
func (l *operationLab) withRestart() State {
	var snapshot bytes.Buffer
	_, _ = l.WriteTo(&snapshot) // ReadState refuses one that is cut off
	read, err := ReadState(&snapshot)
	if err != nil {
		l.t.Fatal(err)
	}
	return read
}
