package coldstart

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/test/lab"
)

// A Verb is the last word of the commands "samara cluster stop" and "samara cluster start".
type Verb string

// The verbs.
const (
	Stop  Verb = "stop"
	Start Verb = "start"
)

// An Operation is one stop or start of the cluster.
type Operation struct {
	Verb         Verb
	Began, Ended time.Time // of its command
	LeaderKilled time.Time // zero if none was
}

// Operate runs a command on a controller that does not lead, and calls meanwhile beside it. It returns an error unless
// both succeed.
func (s *Site) Operate(
	ctx context.Context, verb Verb, meanwhile func(context.Context, *Operation) error,
) (*Operation, error) {
	_, follower, err := s.Roles(ctx)
	if err != nil {
		return nil, err
	}
	o := &Operation{Verb: verb, Began: time.Now()}
	ctx, cancel := s.WhileSwitching(ctx)
	defer cancel()
	beside := make(chan error, 1)
	go func() {
		err := meanwhile(ctx, o)
		if err != nil {
			cancel()
		}
		beside <- err
	}()
	out, err := follower.Run(ctx, "cluster", string(verb), "--yes")
	o.Ended = time.Now()
	if err != nil {
		err = fmt.Errorf("%w\n%s", errors.Join(err, context.Cause(ctx)), out)
		cancel()
	}
	return o, errors.Join(err, <-beside)
}

// WhileSwitching returns a context that ends once no BMC has logged anything for lab.StallTimeout.
func (s *Site) WhileSwitching(ctx context.Context) (context.Context, context.CancelFunc) {
	return lab.WithStallTimeout(ctx, lab.StallTimeout, func(context.Context) []string {
		entries := 0
		for _, m := range s.Machines {
			entries += len(m.Log(time.Time{}))
		}
		return []string{fmt.Sprintf("%d entries in the logs of the BMCs", entries)}
	})
}

// Judge returns what the machines did in an operation that has just ended, and what was wrong with that. The machines
// in off were off before the stop, and must get no command.
func (s *Site) Judge(o *Operation, off ...*Machine) (schedule Schedule, violations []string) {
	for _, m := range s.Machines {
		log := m.Log(o.Began)
		var events []Event
		for _, e := range log {
			events = append(events, e.Event)
		}
		want := []Event{PowerOn}
		switch {
		case slices.Contains(off, m):
			want = nil
		case o.Verb == Stop: // a new leader cannot know whether the last one has asked, and asks again
			events, want = slices.Compact(events), []Event{ShutDown, WentOff}
		}
		if !slices.Equal(events, want) {
			violations = append(violations, fmt.Sprintf("the BMC of %s has logged %q, want %q", m.Name, events, want))
			continue
		}
		if want == nil {
			continue
		}
		span := s.spanOf(o, m, log)
		if span.Ended < span.Began || span.Ended > o.Ended.Sub(o.Began) {
			violations = append(violations, fmt.Sprintf("the command has ended before %s was done", m.Name))
			continue
		}
		schedule = append(schedule, span)
	}
	return schedule, append(violations, schedule.Violations()...)
}

func (s *Site) spanOf(o *Operation, m *Machine, log []Entry) Span {
	span := Span{Node: m.Name, Began: log[0].At.Sub(o.Began)}
	if o.Verb == Stop {
		span.Level, span.Ended = -m.Kind.Level, log[len(log)-1].At.Sub(o.Began)
		span.Up = span.Ended
		return span
	}
	status := m.Status()
	span.Level, span.Up, span.Ended = m.Kind.Level, status.Booted.Sub(o.Began), status.Ready.Sub(o.Began)
	for _, l := range []Limit{{"the cluster", s.layout.MaxStarting}, {"rack " + m.Rack, m.Kind.RackMaxStarting}} {
		if l.Max > 0 {
			span.Limits = append(span.Limits, l)
		}
	}
	return span
}

// LeaderGap returns the time from the death of the leader in an operation to the first command of the next leader. It
// is 0 if no BMC has got one.
func (s *Site) LeaderGap(o *Operation) (gap time.Duration) {
	const inFlight = 300 * time.Millisecond // for the last requests of the dead leader; an election takes longer
	for _, m := range s.Machines {
		for _, e := range m.Log(o.LeaderKilled.Add(inFlight)) {
			if after := e.At.Sub(o.LeaderKilled); e.Event != WentOff && (gap == 0 || after < gap) {
				gap = after
			}
		}
	}
	return gap
}
