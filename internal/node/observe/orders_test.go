package observe

import (
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestStampsDecideWhetherAnOrderIsLaterThanAnOperation(t *testing.T) {
	for story, want := range map[string]Precedence{
		"start":                 {},
		"order start":           {},
		"start order":           {OffBy: "mia"},
		"order start order":     {OffBy: "mia"},
		"start order start":     {OffBy: "mia"}, // another controller sees the same start later
		"boot start order":      {OffBy: "mia"},
		"start order wait boot": {OffBy: "mia", BootedSince: true},
		"order":                 {}, // by the clocks, since nobody has seen the start
	} {
		now, mac := time.Now(), fleet.MAC{2}
		logged := now.Add(time.Hour) // the leader's clock is ahead
		j := New(func(fleet.MAC) (string, bool) { return "n1", true }, func() time.Time { return now })
		for word := range strings.FieldsSeq(story) {
			map[string]func(){
				"start": func() { j.RecordOperation("n1", mac, logged) },
				"order": func() { j.RecordOrder("n1", mac, "mia") },
				"boot":  func() { j.RecordPhase(mac, fleet.PhaseDHCP, "") },
				"wait":  func() { now = now.Add(time.Minute) },
			}[word]()
		}
		got := j.PrecedenceOf("n1", logged)
		if want.At = got.At; got != want || got.At.Equal(logged) == strings.Contains(story, "start") {
			t.Errorf("%s: got %+v, want %+v", story, got, want)
		}
	}
}

func TestAShutdownThatTheAgentConfirmsMayTakeLong(t *testing.T) {
	now, mac := time.Now(), fleet.MAC{2}
	j := New(func(fleet.MAC) (string, bool) { return "n1", true }, func() time.Time { return now })
	report := fleet.Report{BootID: "b1", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady}}}
	j.RecordReport("n1", mac, report)
	now = now.Add(time.Second)
	j.RecordShutdown(mac, "mia")
	now, report.Health.PoweringOff = now.Add(2*orderWindow), true
	if j.RecordReport("n1", mac, report); !j.Present("n1").ShuttingDown {
		t.Error("it does not count as shutting down")
	}
	now = now.Add(2 * fleet.SilentAfter)
	if b := j.Present("n1"); b.PoweredOffBy != "mia" || b.ShuttingDown {
		t.Errorf("once it is silent: it is off by %q, and shutting down: %t", b.PoweredOffBy, b.ShuttingDown)
	}
}
