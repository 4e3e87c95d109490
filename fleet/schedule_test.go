package fleet

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"
)

func (l *operationLab) outage(name string, p Purpose, ahead time.Duration) StartRollout {
	c := operation(name, p, "x")
	c.Rollout.At = l.now.Add(ahead)
	return c
}

func TestOutagesAreChecked(t *testing.T) {
	for name, change := range map[string]func(*Rollout){
		"a time in the past":          func(r *Rollout) { r.At = r.At.Add(-2 * time.Hour) },
		"a time in two years":         func(r *Rollout) { r.At = r.At.AddDate(2, 0, 0) },
		"an end before the start":     func(r *Rollout) { r.Until = r.At.Add(-time.Minute) },
		"no reason":                   func(r *Rollout) { r.Why = "" },
		"another purpose":             func(r *Rollout) { r.Purpose = PurposeReboot },
		"a negative deadline":         func(r *Rollout) { r.Deadline = -time.Second },
		"the end of jobs at any time": func(r *Rollout) { r.EndJobs = true },
	} {
		l := newOperationLab(t)
		c := l.outage("fan", PurposeMaintenanceStart, time.Hour)
		change(&c.Rollout)
		if err := l.try(c); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %v, want ErrInvalid", name, err)
		}
	}
}

func TestAnOutageBeginsOnlyAsTheLeaderHasSeenIt(t *testing.T) {
	l := newOperationLab(t)
	l.must(l.outage("fan", PurposeMaintenanceStart, time.Hour))
	begin := BeginOutage{Name: "fan", After: l.Revision(), Waves: [][]string{{"x"}}}
	l.must(SetRollout{Name: "fan", State: RolloutPaused}, SetRollout{Name: "fan", State: RolloutRunning})
	if err := l.try(begin); !errors.Is(err, ErrConflict) || l.InMaintenance("x") {
		t.Errorf("after a pause: got %v, want ErrConflict", err)
	}
	if err := l.try(operation("fan", PurposeReboot, "y")); !errors.Is(err, ErrExists) {
		t.Errorf("an operation with its name: got %v, want ErrExists", err)
	}

	var snapshot bytes.Buffer
	_, err := l.WriteTo(&snapshot)
	if err == nil {
		l.State, err = ReadState(&snapshot)
	}
	r, _ := l.Outage("fan")
	begin.After = r.Revision
	after, refusal := l.Apply(Entry{Command: begin, At: r.At, Author: "controller/head1"}, l.Revision()+1)
	m, _ := after.Maintenance("x")
	if _, stays := after.Outage("fan"); stays || m.Author != "mia" || err != nil || refusal != nil {
		t.Errorf("got %+v, %v and %v, want a maintenance of mia", m, err, refusal)
	}
}

func TestOutagesAreBounded(t *testing.T) {
	l := newOperationLab(t)
	for i := range 3 * MaxOutages {
		name := fmt.Sprint("o", i)
		if l.must(l.outage(name, PurposeClusterStop, time.Hour)); i < 2*MaxOutages {
			l.must(SetRollout{Name: name, State: RolloutAborted})
		}
	}
	if err := l.try(l.outage("more", PurposeClusterStop, time.Hour)); err == nil || l.outages.len() > 2*MaxOutages {
		t.Errorf("got %v with %d outages, want a refusal", err, l.outages.len())
	}
}
