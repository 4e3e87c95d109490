package rollout

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// planOutage plans an outage of a kind an hour ahead.
func (s *scenario) planOutage(kind string, args []string) {
	s.planKind(kind, args)
	s.current.At = s.Now.Add(time.Hour)
	s.apply(fleet.StartRollout{Rollout: s.current})
}

// clocksOf returns clocks that are off by some durations. A dash is a controller that does not answer.
func (s *scenario) clocksOf(offsets []string) (clocks Clocks) {
	for _, offset := range offsets {
		clock := time.Time{}
		if d, err := time.ParseDuration(offset); err == nil {
			clock = s.Now.Add(d)
		}
		clocks = append(clocks, clock)
	}
	return clocks
}

func TestAnOutageBeginsWhenAMajorityFindsItDue(t *testing.T) {
	play(t, func(s *scenario) []string {
		one, _ := Find(s.State, s.current.Name)
		if next := s.NextOfOutage(one, s.clocksOf(s.request)); next != nil && one.State == fleet.RolloutScheduled {
			s.apply(*next)
		}
		one, _ = Find(s.State, one.Name)
		return []string{fmt.Sprint(one.State, " ", one.Waves[0]), one.Reason, s.View(one).Stalled}
	}, `
		plan-outage maintenance-start c[1-2]:
			+59m, ask 0s 0s 0s => scheduled [c1 c2]
			+60m, ask 0s 0s 0s => running [c1 c2]
			+74m, ask 0s 0s - => running [c1 c2]
			+76m, ask 0s 0s - => paused [c1 c2] | it was to begin at * UTC, and is more than 15 minutes late
			+76m, paused, running, ask 0s 0s 0s => running [c1 c2]
			paused, running, ask 0s 0s 0s => scheduled [c1 c2]
			paused, +60m, ask 0s 0s 0s => paused [c1 c2] | paused by mia
			restore, +60m, ask 0s 0s 0s => paused [c1 c2] | paused by restore
			aborted, +60m, ask 0s 0s 0s => aborted [c1 c2]

			# A minority of wrong clocks has no effect, unless controllers are missing.
			ask 1h 0s 0s => scheduled [c1 c2]
			ask 48h 0s 0s => scheduled [c1 c2]
			ask 1h 1h 0s 0s 0s => scheduled [c1 c2]
			+60m, ask 48h 0s -1s => scheduled [c1 c2]
			+60m, ask 48h 0s 0s => running [c1 c2]
			+60m, ask -48h 0s 0s => running [c1 c2]
			+60m, ask 48h 0s - => scheduled [c1 c2]
			+76m, ask 48h 0s - => paused [c1 c2] | it was to begin *
			ask 1h => running [c1 c2]
			ask 48h => paused [c1 c2] | it was to begin *

			# It is planned again at its time.
			deleted, +60m, ask 0s => running [c2]
			skipped, +60m, ask 0s => running [c2]
			c[1-2] deleted, +60m, ask 0s => scheduled [c1 c2] | it cannot begin: * it would have no nodes*
			compute max_down=1, +60m, ask 0s => scheduled [c1 c2] | it cannot begin: * may have 1 node down at once*
			compute max_down=1, +76m, ask 0s => paused [c1 c2] | * minutes late: * may have 1 node down at once*
		plan-outage cluster-stop c1:
			c2 skipped, +60m, ask 0s => running [c1 c3 s1 s2]
			firmware, in flash, see cluster-stop, +60m, ask 0s => scheduled [c1] | it cannot begin: *firmware*
	`)
}

func TestAStopAtASetTimeRemembersTheNodesThatRunThen(t *testing.T) {
	s := newScenario(t)
	s.do("c2 off, plan-outage cluster-stop, +30m, c2 boots, c3 off, outage, +30m")
	one, _ := s.State.Outage("cluster-stop")
	if _, stopped := s.State.Stopped(); stopped || s.State.Withholds("c1") != "" {
		t.Error("the cluster is stopped before its time")
	}
	s.apply(*s.NextOfOutage(one, Clocks{s.Now}))
	if one = s.one(); strings.Join(one.Ran, " ") != "c1 c2 s1 s2" || one.Epoch != s.Epoch || one.Author != "mia" {
		t.Errorf("got the nodes %s, the epoch %q and the author %q", one.Ran, one.Epoch, one.Author)
	}
}

func TestAReservationLastsFromThePlanToTheEndOfTheOutage(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		for _, r := range s.SchedulerOrders().Reservations {
			lines = append(lines, labelled(r.End.Sub(r.Start).String(), r.Nodes))
		}
		return lines
	}, `
		maintenance-start deadline_ns=1h => -
		plan-outage maintenance-start deadline_ns=1h => 25h0m0s c1
		plan-outage maintenance-start c[1-2]:
			=> 24h0m0s c1 c2
			skipped => 24h0m0s c2
			restore => 24h0m0s c1 c2
			aborted => -
			comes => 24h0m0s c1 c2
			comes, c[1-2] in drain, in done, aborted => -
			comes, c[1-2] in drain, c[1-2] in done, finish => 24h0m0s c1 c2
			comes, c[1-2] in drain, c[1-2] in done, finish, maintenance-end c1 => 24h0m0s c2
		plan-outage cluster-stop c1:
			=> 24h0m0s c1 c2 c3 s1 s2
			comes, finish => 24h0m0s c1 c2 c3 s1 s2
			comes, finish, cluster-start => -
	`)
}

func TestADeadlinePausesOrEndsJobs(t *testing.T) {
	play(t, func(s *scenario) []string {
		s.Clocks = func() Clocks { return s.clocksOf(append(s.request, "0s")) }
		lines := nextTurn(s)
		turn := s.SchedulerOrders().Turns["c1"]
		return append(lines, reasonIf(turn.EndsJobs, "cancel"), reasonIf(turn.Watched, "watch"))
	}, `
		slurm, maintenance-start deadline_ns=5m, in drain, turn, seen Drained Busy:
			+4m => -
			+5m => paused: c1 had not drained at the deadline; a resume waits for another 5m0s | watch
			+5m, seen Drained => c1 to done | done

			# A new leader counts the time before it, if a majority of the clocks agrees.
			+3m, elect, turn, +2m => paused: * | watch
			+3m, elect, turn, +2m, ask -1h -1h => -
			+1m, elect, turn, +1m, ask 1h 1h => -
		slurm, maintenance-start deadline_ns=5m, +5m, in drain, turn, +1s => -
		slurm, maintenance-start deadline_ns=5m, in drain, turn, scheduler-fails, +5m => paused: c1 had not * | watch
		slurm, maintenance-start deadline_ns=5m end_jobs, in drain, turn, seen Drained Busy:
			+4m => -
			+5m => cancel
			after 5m 1s 1h => cancel
			after 5m 1s, paused => watch
		slurm, cluster-stop deadline_ns=5m end_jobs, in drain, turn, seen Drained Busy:
			after 5m 1s 1m => cancel
			after 5m 1s 2m => c1 to shutdown | cancel
		set drain=wait, health withdrawal=draining, cluster-stop deadline_ns=5m end_jobs, in drain:
			after 4m => -
			after 5m 1s => c1 to shutdown | cancel
			after 5m 1s 1s => soft c1 | cancel
	`)
}

func TestANodeKeepsItsNameForAnOutage(t *testing.T) {
	play(t, func(s *scenario) []string {
		return printed(CheckNames(s.State, s.State, func() map[string]bool { return map[string]bool{"c1": true} }))
	}, `
		plan-outage maintenance-start => node c1: in use by operation maintenance-start, which is to begin at *
		plan-outage maintenance-start, aborted => <nil>
		plan-outage maintenance-start c[1-2], skipped => <nil>
		plan-outage cluster-stop => <nil>
		plan-outage cluster-stop, skipped => node c1: in use by *
	`)
}

func TestAnAbortedMaintenanceNamesTheNodesThatItGivesUp(t *testing.T) {
	play(t, func(s *scenario) []string {
		one, _ := Find(s.State, s.current.Name)
		abort, _ := s.Abort(one)
		return RolloutView{Abort: &abort}.AbortLines(fleet.FoldNames)
	}, `
		maintenance-start c[1-2], c[1-2] in drain:
			aborted => c[1-2]: not drained by the time of the abort, and no longer in maintenance
			in done, aborted => c2: not drained *
		maintenance-start, aborted => c1: not drained *
		plan-outage maintenance-start, aborted => -
		maintenance-start name=first, in drain, plan-outage maintenance-start, comes, aborted => -
	`)
}

func TestAnOutageThatOnlyDrainsLetsAnEarlierMaintenanceFinish(t *testing.T) {
	for outage, want := range map[string]string{
		"":                "",
		" deadline_ns=5m": "a later command has changed the maintenance",
	} {
		s := newScenario(t)
		s.do("slurm, maintenance-start name=first deadline_ns=2h end_jobs, in drain")
		first := s.one()
		s.do("plan-outage maintenance-start" + outage + ", comes")
		n, _ := s.State.Resolve("c1")
		if got := s.takenFrom(first, n, 0, nil); got != want {
			t.Errorf("an outage with %q: got %q, want %q", outage, got, want)
		}
		s.do("aborted")
		if m, _ := s.State.Maintenance("c1"); m.Operation != "first" || m.Stage != fleet.StageDrain {
			t.Errorf("after the abort of an outage with %q: got %+v, want the first maintenance", outage, m)
		}
	}
}
