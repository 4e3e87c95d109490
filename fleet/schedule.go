package fleet

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"
)

// This file has the outages: operations that are to begin at a set time. Until then an outage is kept apart from the
// operations, so it has no effect on any node, budget or other operation.

// A Schedule is when an operation is to begin, and how long it waits for jobs.
type Schedule struct {
	At time.Time `json:"at,omitzero" since:"18"` // zero: at once

	// Deadline counts from its begin, and again from each resume. After it, the operation pauses if jobs still run.
	Deadline time.Duration `json:"deadline_ns,omitempty" since:"18"`
	EndJobs  bool          `json:"end_jobs,omitempty" since:"18"` // at the deadline it ends them instead
}

// MaxOutages bounds the outages that have not begun. The state also keeps so many that were aborted.
const MaxOutages = 100

// Outages yields the operations that have a time and have not begun, by name. They are scheduled, paused or aborted.
func (s State) Outages() iter.Seq[Rollout] { return values(s.outages) }

// Outage returns the one of Outages with that name.
func (s State) Outage(name string) (Rollout, bool) { return found(s.outages, name) }

// scheduleOutage adds an outage. Whether other operations are in its way shows only at its time.
func (s State) scheduleOutage(r Rollout, a entryContext) (State, error) {
	if err := s.checkOperation(r); err != nil {
		return s, err
	}
	if r.Purpose == PurposeMaintenanceStart {
		if err := checkMaintenance(r, r.At); err != nil {
			return s, err
		}
	}
	var aborted []Rollout
	for other := range s.Outages() {
		if other.State.Ended() {
			aborted = append(aborted, other)
		}
	}
	switch {
	case !r.At.After(a.at) || r.At.After(a.at.AddDate(1, 0, 0)):
		return s, fmt.Errorf("%w time %s UTC: want one within the next year; to begin now, leave out --at",
			ErrInvalid, r.At.UTC().Format(time.DateTime))
	case s.outages.len()-len(aborted) >= MaxOutages:
		return s, fmt.Errorf("%w outage: %d are planned already; samara operation list shows them", ErrInvalid, MaxOutages)
	case len(aborted) >= MaxOutages:
		oldest := slices.MinFunc(aborted, func(a, b Rollout) int { return cmp.Compare(a.Revision, b.Revision) })
		s.outages = s.outages.drop([]byte(oldest.Name))
	}
	r = s.newRollout(r, a)
	r.State, r.Ran = RolloutScheduled, nil
	return s.storeOutage(r, a.rev, "schedule"), nil
}

func (s State) storeOutage(r Rollout, rev Revision, action string) State {
	r.Revision = rev
	s.outages = s.outages.put([]byte(r.Name), &r)
	s.operation = &Operation{Kind: ObjectOperation, Name: r.Name, Action: action}
	return s
}

// setOutage is SetRollout for an outage.
func (s State) setOutage(r Rollout, to RolloutState, action string, a entryContext) State {
	switch {
	case to == RolloutAborted:
		r.State, r.Reason, r.Ended = to, "", a.at.UTC()
	case to == RolloutPaused:
		r.State, r.Reason = to, "paused by "+a.author
	case r.State == RolloutScheduled:
		return s
	default:
		r.State, r.Reason, r.Begun = RolloutScheduled, "", a.at.UTC()
	}
	return s.storeOutage(r, a.rev, action)
}

// skipInOutage is SkipNodes for an outage, which then begins without those nodes.
func (s State) skipInOutage(r Rollout, nodes []string, reason string, a entryContext) State {
	leftOut := map[string]Omission{}
	for _, node := range nodes {
		leftOut[node] = Omission{Reason: reason, Keeps: true}
	}
	maps.Copy(leftOut, r.LeftOut)
	r.LeftOut = leftOut
	return s.storeOutage(r, a.rev, "skip")
}

// BeginOutage turns an outage that is due into an operation of its author, or pauses it.
type BeginOutage struct {
	Name  string   `json:"name"`
	After Revision `json:"after"` // that of the outage when the leader found it due

	// The leader plans it again, since nodes may have come and gone. These fields are as in Rollout.
	Waves [][]string `json:"waves,omitempty"`
	Ran   []string   `json:"ran,omitempty"`
	Epoch string     `json:"epoch,omitempty"`

	Reason string `json:"reason,omitempty"` // why it pauses instead
}

// Kind implements Command.
func (BeginOutage) Kind() string { return "outage.begin" }

func (c BeginOutage) apply(s State, a entryContext) (State, error) {
	r, _ := s.Outage(c.Name)
	if r.State != RolloutScheduled || r.Revision != c.After {
		return s, fmt.Errorf("operation %s: %w: it has changed since revision %d", c.Name, ErrConflict, c.After)
	}
	if c.Reason != "" {
		r.State, r.Reason = RolloutPaused, c.Reason
		return s.storeOutage(r, a.rev, "pause"), checkText("reason", c.Reason, MaxReportText)
	}
	s.outages = s.outages.drop([]byte(r.Name))
	r.Waves, r.Ran, r.Epoch, r.MaxFailures = c.Waves, c.Ran, c.Epoch, len(slices.Concat(c.Waves...))
	a.author = r.Author
	return s.startOperation(r, a)
}
