package observe

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// verdict returns the conclusion about a boot in a word.
func verdict(b fleet.Boot, now time.Time) string {
	switch {
	case b.PoweredOffBy != "":
		return "off by " + b.PoweredOffBy
	case b.Panic != "":
		return "panic: " + b.Panic
	case b.Restarting:
		return "restarting"
	case b.IsSilent(now):
		return "dead"
	case b.ShuttingDown:
		return "shutting down"
	}
	return string(b.Progress().Phase)
}

func TestControllersAgreeOnWhetherANodeLives(t *testing.T) {
	type step struct {
		after      time.Duration
		controller int
		observe    func(*Journal)
	}
	report := func(rebooting bool) func(*Journal) {
		return func(j *Journal) {
			r := running("b1", 2*time.Hour)
			r.Rebooting = rebooting
			j.RecordReport("n1", testMAC, r)
		}
	}
	rebootItself := func(j *Journal) {
		r := running("b1", 2*time.Hour)
		r.RebootsItself = true
		j.RecordReport("n1", testMAC, r)
	}
	probe := func(r ProbeResult) func(*Journal) { return func(j *Journal) { j.RecordProbe("n1", "b1", r) } }
	miss, wait := probe(ProbeMissed), func(*Journal) {}
	off := func(j *Journal) { j.RecordOff(testMAC, "mia") }
	shutdown := func(j *Journal) { j.RecordShutdown(testMAC, "mia") }
	reset := func(j *Journal) { j.RecordPower(testMAC, j.now(), "") }
	request := func(j *Journal) { j.RecordPhase(testMAC, fleet.PhaseKernel, "") }
	const s = time.Second
	for name, c := range map[string]struct {
		steps []step
		want  string
	}{
		"one controller misses it": {[]step{{24 * s, 0, miss}, {time.Minute, 0, wait}}, "ready"},
		"a report comes after its panic, and then nothing": {[]step{
			{s, 0, func(j *Journal) { j.RecordPanic("n1", "oops") }}, {5 * s, 1, report(false)},
			{24 * s, 1, miss}, {0, 2, miss}, {vetoWindow, 0, wait},
		}, "panic: oops"},
		"two do": {[]step{{24 * s, 1, miss}, {0, 2, miss}, {vetoWindow, 0, wait}}, "dead"},
		"a third reaches it": {
			[]step{{24 * s, 1, miss}, {0, 2, miss}, {s, 0, probe(ProbeAnswered)}, {time.Minute, 0, wait}}, "ready"},
		"it reports again": {[]step{{24 * s, 0, miss}, {0, 1, miss}, {time.Minute, 2, report(false)}}, "ready"},
		"it blocks probes": {
			[]step{{s, 0, probe(ProbeBlocked)}, {24 * s, 0, miss}, {0, 1, miss}, {time.Minute, 0, wait}}, "ready"},
		"nothing for five minutes":                 {[]step{{fleet.SilentAfter + s, 0, wait}}, "dead"},
		"switched off":                             {[]step{{s, 2, off}}, "off by mia"},
		"switched off, and back":                   {[]step{{s, 1, off}, {121 * s, 2, report(false)}}, "ready"},
		"switched off, and a report is late":       {[]step{{s, 1, off}, {s, 2, report(false)}}, "shutting down"},
		"switched off, and on":                     {[]step{{s, 1, off}, {s, 2, reset}}, "power"},
		"switched off while a report is under way": {[]step{{s, 1, off}, {s / 10, 2, report(false)}}, "off by mia"},
		"switched off while a request is under way": {
			[]step{{s, 0, reset}, {time.Minute, 1, off}, {20 * s, 2, request}, {time.Hour, 0, wait}}, "off by mia"},
		"switched off, and on at the machine": {[]step{{s, 1, off}, {20 * s, 2, request}}, "kernel"},
		"found off":                           {[]step{{s, 1, func(j *Journal) { j.RecordFoundOff("n1") }}}, "dead"},
		"it ignores a shutdown":               {[]step{{s, 1, shutdown}, {121 * s, 0, report(false)}}, "ready"},
		"it reports in its shutdown":          {[]step{{s, 1, shutdown}, {20 * s, 0, report(false)}}, "shutting down"},
		"it ignores a shutdown, and crashes later": {[]step{
			{s, 1, shutdown}, {130 * s, 0, report(false)}, {24 * s, 0, miss}, {0, 1, miss}, {5 * s, 0, wait},
		}, "dead"},
		"it shuts down slowly": {
			[]step{{s, 1, shutdown}, {20 * s, 0, report(false)}, {24 * s, 0, miss}, {0, 1, miss}, {5 * s, 0, wait}},
			"off by mia"},
		"reset": {[]step{{s, 2, reset}, {s, 1, report(false)}}, "power"},
		"reset by a slow BMC": {
			[]step{{s, 2, reset}, {9 * s, 0, report(false)}, {24 * s, 0, miss}, {0, 1, miss}, {5 * s, 0, wait}},
			"restarting"},
		"rebooted, with slow firmware": {[]step{{s, 0, report(true)}, {15 * time.Minute, 0, wait}}, "restarting"},
		"rebooted by a command on it": {[]step{
			{s, 0, rebootItself}, {24 * s, 1, miss}, {0, 2, miss}, {10 * time.Minute, 0, wait},
		}, "restarting"},
		"rebooted, and never back": {[]step{{s, 0, report(true)}, {restartGap, 0, wait}}, "dead"},
		"it prints a panic and answers": {
			[]step{{s, 2, func(j *Journal) { j.RecordPanic("n1", "joke") }}, {s, 0, probe(ProbeAnswered)}}, "ready"},
		"panicked": {[]step{{s, 2, func(j *Journal) { j.RecordPanic("n1", "sysrq") }}}, "panic: sysrq"},
	} {
		cluster := newTrio()
		cluster.journals[0].RecordReport("n1", testMAC, running("b1", time.Hour))
		cluster.exchange()
		for _, step := range c.steps {
			cluster.now = cluster.now.Add(step.after)
			step.observe(cluster.journals[step.controller])
			cluster.exchange()
		}
		for i, j := range cluster.journals {
			if got := verdict(j.Present("n1"), j.now()); got != c.want {
				t.Errorf("%s: controller %d concludes %q, want %q", name, i, got, c.want)
			}
		}
	}
}

func TestBlockedProbesShowOnceTooFewControllersAreLeft(t *testing.T) {
	c := newTrio()
	c.journals[0].RecordReport("n1", testMAC, running("b1", time.Hour))
	for i, want := range []bool{false, true, true} {
		c.exchange()
		c.journals[i].RecordProbe("n1", "b1", ProbeBlocked)
		if got := c.journals[i].Present("n1").ProbesBlocked; got != want {
			t.Errorf("with %d of 3 controllers blocked: got %t, want %t", i+1, got, want)
		}
	}
}

func TestAControllerThatIsCutOffConcludesNothing(t *testing.T) {
	j, now := newJournal()
	j.RecordReport("n1", testMAC, running("b1", time.Hour))
	for _, step := range []struct {
		when           string
		cutOff         bool
		after          time.Duration
		unsure, silent bool
	}{
		{"cut off", true, time.Hour, true, false},
		{"just back", false, time.Second, true, false},
		{"back, and nobody has a report", false, fleet.ReportsWithin, false, true},
		{"cut off after the death", true, time.Hour, false, true},
	} {
		j.SetView("head1", 3, step.cutOff)
		*now = now.Add(step.after)
		if b := j.Present("n1"); b.Unconfirmed != step.unsure || b.IsSilent(*now) != step.silent {
			t.Errorf("%s: unconfirmed %t and silent %t, want %t and %t",
				step.when, b.Unconfirmed, b.IsSilent(*now), step.unsure, step.silent)
		}
	}
}

func TestAControllerThatIsCutOffSinceItsStartConcludesNothing(t *testing.T) {
	j, now := newJournal()
	j.RecordReport("n1", testMAC, running("b1", time.Hour))
	*now = now.Add(time.Hour)
	for _, cutOff := range []bool{true, false} {
		j.SetView("head1", 3, cutOff)
		if silent := j.Present("n1").IsSilent(*now); silent == cutOff {
			t.Errorf("cut off %t: silent %t", cutOff, silent)
		}
	}
}

func TestAControllerThatIsCutOffRecordsThePanicOfABootThatItHasMissed(t *testing.T) {
	c := newTrio()
	cut, other := c.journals[0], c.journals[1]
	other.RecordReport("n1", testMAC, running("b1", time.Hour))
	c.exchange()
	c.now = c.now.Add(time.Second)
	cut.RecordPanic("n1", "first")
	cut.SetView("head1", 3, true)
	c.now = c.now.Add(5 * time.Minute)
	other.RecordReport("n1", testMAC, running("b2", time.Minute))
	c.now = c.now.Add(time.Minute)
	cut.RecordPanic("n1", "second")
	c.exchange()
	if got := verdict(other.Present("n1"), c.now); got != "panic: second" {
		t.Errorf("got %q, want the second panic", got)
	}
}

func TestRebootsWithoutAnOrderAreCounted(t *testing.T) {
	const boots = 25
	for name, c := range map[string]struct {
		end  func(j *Journal, r fleet.Report)
		want int
	}{
		"resets at the machine": {func(*Journal, fleet.Report) {}, kindStarted.limit() - 1},
		"power cycles":          {func(j *Journal, _ fleet.Report) { j.RecordPower(testMAC, j.now(), "") }, 0},
		"reboots": {func(j *Journal, r fleet.Report) {
			r.Rebooting = true
			j.RecordReport("n1", testMAC, r)
		}, 0},
	} {
		j, now := newJournal()
		for i := range boots {
			*now = now.Add(time.Minute)
			r := running(fmt.Sprint("b", i), time.Second)
			j.RecordReport("n1", testMAC, r)
			c.end(j, r)
		}
		if got := j.Present("n1").UnorderedReboots; got != c.want {
			t.Errorf("%s: counted %d, want %d", name, got, c.want)
		}
		*now = now.Add(flapWindow)
		if got := j.Present("n1").UnorderedReboots; got != 0 {
			t.Errorf("%s: counted %d an hour later, want 0", name, got)
		}
	}
}

func TestARestartWithAClockThatWasSetBackMovesNoBootBeforeItsPowerOn(t *testing.T) {
	c := newTrio()
	c.step(time.Second, 0, func(j *Journal) { j.RecordPower(testMAC, j.now(), "") })
	c.step(10*time.Second, 0, func(j *Journal) { j.RecordReport("n1", testMAC, running("b1", time.Second)) })
	var file bytes.Buffer
	if err := c.journals[0].SaveAll(&file, Source{}); err != nil {
		t.Fatal(err)
	}
	c.now = c.now.Add(time.Minute)
	j := c.newJournal(-time.Hour)
	if _, err := j.Load(&file, ""); err != nil {
		t.Fatal(err)
	}
	j.RecordReport("n1", testMAC, running("b1", time.Minute+time.Second))
	if boots := j.Boots("n1"); len(boots) != 1 || boots[0].Phases[0].Phase != fleet.PhasePower {
		t.Errorf("got %+v, want one boot that begins with its power-on", boots)
	}
}

func TestARequestWithAWrongAgeStaysInItsBoot(t *testing.T) {
	c := newTrio()
	c.step(time.Second, 0, func(j *Journal) { j.RecordPhase(testMAC, fleet.PhaseScript, "") })
	c.step(10*time.Second, 1, func(j *Journal) { j.RecordReport("n1", testMAC, running("b1", time.Second)) })
	j := c.journals[1]
	for _, u := range c.updates {
		j.Merge(u.WithTimes(ToLocalClock(c.now.Add(48*time.Hour), j.now(), 0))) // as from a file, by a clock that is ahead
	}
	if boots := j.Boots("n1"); len(boots) != 1 {
		t.Errorf("got %+v, want one boot", boots)
	}
}

func TestOnlyABootThatEndsUnannouncedOrWithAPanicHasCrashed(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(j *Journal, last, next *fleet.Report)
		want int
	}{
		"a reset":           {func(*Journal, *fleet.Report, *fleet.Report) {}, 1},
		"a power cycle":     {func(j *Journal, _, _ *fleet.Report) { j.RecordPower(testMAC, j.now(), "") }, 0},
		"an ordered reboot": {func(_ *Journal, last, _ *fleet.Report) { last.Rebooting = true }, 0},
		"a typed reboot":    {func(_ *Journal, last, _ *fleet.Report) { last.RebootsItself = true }, 0},
		"a failed boot":     {func(_ *Journal, last, _ *fleet.Report) { last.Failure = "no memory" }, 0},
		"a panic in a shutdown": {func(_ *Journal, last, next *fleet.Report) {
			last.Rebooting, next.Crash = true, "Kernel panic"
		}, 1},
	} {
		j, now := newJournal()
		j.RecordReport("n1", testMAC, running("b1", time.Hour))
		*now = now.Add(time.Minute)
		last, next := running("b1", time.Hour+time.Minute), running("b2", time.Second)
		c.end(j, &last, &next)
		j.RecordReport("n1", testMAC, last)
		*now = now.Add(time.Minute)
		j.RecordReport("n1", testMAC, next)
		if got := j.Crashes(); len(got) != c.want {
			t.Errorf("%s: got the crashes %v, want %d", name, got, c.want)
		}
		*now = now.Add(flapWindow)
		if got := j.Crashes(); len(got) != 0 {
			t.Errorf("%s: got the crashes %v an hour later, want none", name, got)
		}
	}
}
