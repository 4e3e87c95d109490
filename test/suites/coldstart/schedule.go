package coldstart

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A Limit is how many machines of a rack or of the cluster may start at a time.
type Limit struct {
	Of  string
	Max int
}

// A Span is the start or the shutdown of one machine. Its times count from the beginning of the operation.
type Span struct {
	Node   string
	Level  int     // it may begin when all spans of lower levels have ended
	Limits []Limit // that it counts against from Began until Up

	Began time.Duration // its BMC has got the command
	Up    time.Duration // its init is up; in a shutdown, the same as Ended
	Ended time.Duration // it is ready, or off
}

// A Schedule is the spans of one operation.
type Schedule []Span

// End returns when the last span has ended.
func (s Schedule) End() (end time.Duration) {
	for _, span := range s {
		end = max(end, span.Ended)
	}
	return end
}

// levels returns the spans of each level, the lowest first.
func (s Schedule) levels() (levels []Schedule) {
	sorted := slices.SortedFunc(slices.Values(s), func(a, b Span) int { return cmp.Compare(a.Level, b.Level) })
	for i, span := range sorted {
		if i == 0 || span.Level != sorted[i-1].Level {
			levels = append(levels, nil)
		}
		levels[len(levels)-1] = append(levels[len(levels)-1], span)
	}
	return levels
}

// byLimit returns the spans that count against each limit.
func (s Schedule) byLimit() map[Limit]Schedule {
	limited := map[Limit]Schedule{}
	for _, span := range s {
		for _, l := range span.Limits {
			limited[l] = append(limited[l], span)
		}
	}
	return limited
}

func (s Schedule) sortedTimes(of func(Span) time.Duration) []time.Duration {
	var times []time.Duration
	for _, span := range s {
		times = append(times, of(span))
	}
	slices.Sort(times)
	return times
}

// A permission is the time from which a span could have begun, and the rule that allowed it no sooner.
type permission struct {
	at   time.Duration
	rule string
}

// permissions returns the permission of each node. Under a limit of m, the kth machine may begin when k-m are up.
func (s Schedule) permissions() map[string]permission {
	all := map[string]permission{}
	require := func(node string, p permission) {
		if p.at > all[node].at {
			all[node] = p
		}
	}
	var lowerEnded time.Duration
	for _, level := range s.levels() {
		for _, span := range level {
			require(span.Node, permission{lowerEnded, "the order"})
		}
		lowerEnded = max(lowerEnded, level.End())
	}
	for limit, spans := range s.byLimit() {
		up := spans.sortedTimes(func(s Span) time.Duration { return s.Up })
		slices.SortFunc(spans, func(a, b Span) int { return cmp.Compare(a.Began, b.Began) })
		for k := limit.Max; k < len(spans); k++ {
			require(spans[k].Node, permission{up[k-limit.Max], "the pace of " + limit.Of})
		}
	}
	return all
}

// Violations describes each span that began before order or pace allowed it.
func (s Schedule) Violations() (violations []string) {
	permissions := s.permissions()
	for _, span := range s {
		if p := permissions[span.Node]; span.Began < p.at {
			violations = append(violations, fmt.Sprintf("%s began %s too early for %s", span.Node, p.at-span.Began, p.rule))
		}
	}
	return violations
}

// Delays returns how long after its permission each span began, sorted.
func (s Schedule) Delays() []time.Duration {
	permissions := s.permissions()
	return s.sortedTimes(func(span Span) time.Duration { return span.Began - permissions[span.Node].at })
}

// Peak returns the most machines that were starting at a time, among those that count against a limit.
func (s Schedule) Peak(l Limit) (peak int) {
	spans := s.byLimit()[l]
	for _, span := range spans {
		starting := 0
		for _, other := range spans {
			if other.Began <= span.Began && span.Began < other.Up {
				starting++
			}
		}
		peak = max(peak, starting)
	}
	return peak
}

// LowerBound returns a time that no schedule of spans with these durations can beat without a violation, even if it
// knows all durations in advance. Levels cannot overlap, so it is the sum of their bounds.
func (s Schedule) LowerBound() (sum time.Duration) {
	for _, level := range s.levels() {
		bound := slices.Max(level.sortedTimes(func(s Span) time.Duration { return s.Ended - s.Began }))
		for limit, spans := range level.byLimit() {
			toReady := spans.sortedTimes(func(s Span) time.Duration { return s.Ended - s.Up })
			bound = max(bound, spans.allUpBound(limit.Max)+toReady[0])
		}
		sum += bound
	}
	return sum
}

// allUpBound returns a lower bound of the time until all machines are up, if each needs one of some slots. However the
// machines are assigned, the j slots with the most machines have at least as many as with an even assignment. These
// take at least as long as that many of the fastest machines, and one of the j slots has a jth of that time or more.
func (s Schedule) allUpBound(slots int) (bound time.Duration) {
	durations := s.sortedTimes(func(s Span) time.Duration { return s.Up - s.Began })
	for j := 1; j <= slots; j++ {
		var work time.Duration
		for _, d := range durations[:j*(len(s)/slots)+min(j, len(s)%slots)] {
			work += d
		}
		bound = max(bound, work/time.Duration(j))
	}
	return bound
}

// WithoutDelays returns the schedule of an ideal controller that does not know durations in advance. At each moment it
// begins all spans that order and pace allow, and prefers those that began earlier in s.
func (s Schedule) WithoutDelays() (ideal Schedule) {
	for _, waiting := range s.levels() {
		slices.SortFunc(waiting, func(a, b Span) int { return cmp.Compare(a.Began, b.Began) })
		for now := ideal.End(); len(waiting) > 0; {
			starting := map[Limit]int{}
			count := func(span Span) {
				for _, l := range span.Limits {
					starting[l]++
				}
			}
			for _, span := range ideal {
				if span.Up > now {
					count(span)
				}
			}
			waiting = slices.DeleteFunc(waiting, func(span Span) bool {
				if slices.ContainsFunc(span.Limits, func(l Limit) bool { return starting[l] >= l.Max }) {
					return false
				}
				span.Began, span.Up, span.Ended = now, now+span.Up-span.Began, now+span.Ended-span.Began
				ideal = append(ideal, span)
				count(span)
				return true
			})
			up := ideal.sortedTimes(func(s Span) time.Duration { return s.Up })
			if next := slices.IndexFunc(up, func(at time.Duration) bool { return at > now }); next >= 0 {
				now = up[next]
			}
		}
	}
	return ideal
}
