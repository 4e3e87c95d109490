package observe

import (
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// probed returns a journal of head1, one of three controllers, in which n1 runs its boot b1.
func probed() (*Journal, *time.Time) {
	j, now := newJournal()
	j.SetView("head1", 3, false)
	j.RecordReport("n1", testMAC, running("b1", time.Hour))
	return j, now
}

func TestOnlyNewsOfThePresentBootFromAConnectedControllerIsRecorded(t *testing.T) {
	for name, c := range map[string]struct {
		cutOff  bool
		boot    string
		results []ProbeResult
		want    uint64 // how many are recorded
	}{
		"a miss":                     {false, "b1", []ProbeResult{ProbeMissed, ProbeMissed}, 1},
		"a miss of an earlier boot":  {false, "b0", []ProbeResult{ProbeMissed, ProbeBlocked}, 0},
		"a miss while it is cut off": {true, "b1", []ProbeResult{ProbeMissed}, 0},
		"an answer":                  {false, "b1", []ProbeResult{ProbeAnswered}, 0},
		"an answer after a miss":     {false, "b1", []ProbeResult{ProbeMissed, ProbeAnswered, ProbeAnswered}, 2},
		"a firewall":                 {false, "b1", []ProbeResult{ProbeBlocked, ProbeBlocked, ProbeMissed}, 1},
		"its end":                    {false, "b1", []ProbeResult{ProbeBlocked, ProbeAnswered, ProbeMissed}, 3},
	} {
		j, _ := probed()
		j.SetView("head1", 3, c.cutOff)
		before := j.changes
		for _, result := range c.results {
			j.RecordProbe("n1", c.boot, result)
			j.RecordProbe("unseen", "", result)
		}
		if got := j.changes - before; got != c.want {
			t.Errorf("%s: %d results are recorded, want %d", name, got, c.want)
		}
	}
}

func TestOnlyARunningNodeThatAnswersProbesIsProbed(t *testing.T) {
	report := func(change func(*fleet.Report)) func(*Journal, *time.Time) {
		return func(j *Journal, now *time.Time) {
			*now = now.Add(time.Hour)
			r := running("b2", time.Second)
			change(&r)
			j.RecordReport("n1", testMAC, r)
		}
	}
	wait := func(d time.Duration) func(*Journal, *time.Time) {
		return func(_ *Journal, now *time.Time) { *now = now.Add(d) }
	}
	for name, c := range map[string]struct {
		then func(*Journal, *time.Time)
		want int
	}{
		"almost silent": {wait(fleet.SilentAfter), 1},
		"silent":        {wait(fleet.SilentAfter + 1), 0},
		"off":           {func(j *Journal, _ *time.Time) { j.RecordOff(testMAC, "mia") }, 0},
		"rebooting":     {report(func(r *fleet.Report) { r.Rebooting = true }), 0},
		"an old agent":  {report(func(r *fleet.Report) { r.AnswersProbes = false }), 0},
		"booting":       {report(func(r *fleet.Report) { r.Phases = r.Phases[:1] }), 0},
	} {
		j, now := probed()
		c.then(j, now)
		if got := slices.Collect(j.Targets()); len(got) != c.want {
			t.Errorf("%s: got %+v, want %d targets", name, got, c.want)
		}
	}
}

func TestLoopOverTargetsMayEndEarly(t *testing.T) {
	j, now := probed()
	j.RecordReport("n2", testMAC, running("b2", time.Hour))
	for got := range j.Targets() {
		if got.EnrolledAs != got.Node || !got.Heard.Equal(*now) || got.Doubted {
			t.Errorf("got %+v", got)
		}
		break
	}
	if got := j.Latest(); len(got) != 2 {
		t.Errorf("got %v, want both nodes", got)
	}
}

func TestSoleControllerFindsADeathAloneAfterTheVeto(t *testing.T) {
	j, now := probed()
	j.SetView("head1", 1, false)
	j.RecordProbe("n1", "b1", ProbeMissed)
	want := now.Add(vetoWindow)
	*now = want.Add(-1)
	early := j.Present("n1")
	*now = want
	if got := j.Present("n1").Lost; !early.Lost.IsZero() || !got.Equal(want) || early.ProbesBlocked {
		t.Errorf("it is lost at %s, and before that at %s; want only %s", got, early.Lost, want)
	}
}

func TestControllerThatIsCutOffDoubtsOnlyAnUnexplainedSilence(t *testing.T) {
	for name, c := range map[string]struct {
		first func(*Journal)
		after time.Duration
		want  bool
	}{
		"a recent report": {func(*Journal) {}, fleet.ReportsWithin, false},
		"a late report":   {func(*Journal) {}, fleet.ReportsWithin + 1, true},
		"a power-off":     {func(j *Journal) { j.RecordOff(testMAC, "mia") }, time.Hour, false},
		"a panic":         {func(j *Journal) { j.RecordPanic("n1", "oops") }, time.Hour, false},
	} {
		j, now := probed()
		c.first(j)
		j.SetView("head1", 3, true)
		*now = now.Add(c.after)
		j.SetView("head1", 3, true)
		if got := j.Present("n1").Unconfirmed; got != c.want {
			t.Errorf("after %s: unconfirmed is %t, want %t", name, got, c.want)
		}
	}
}

func TestPartitionBeginsAnewOnlyAfterTheControllerHasCaughtUp(t *testing.T) {
	for connected, want := range map[time.Duration]bool{fleet.ReportsWithin - 1: true, fleet.ReportsWithin: false} {
		j, now := probed()
		j.SetView("head1", 3, true)
		*now = now.Add(time.Hour)
		j.SetView("head1", 3, false)
		*now = now.Add(connected)
		if j.SetView("head1", 3, true); j.Present("n1").Unconfirmed != want {
			t.Errorf("connected for %s in between: want the node unconfirmed: %t", connected, want)
		}
	}
}
