package rollout

import (
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestAReportKeepsPausesAndNodesThatWereOff(t *testing.T) {
	l := newRolloutLab(t, 2)
	l.switchOff("n0000")
	earlier := map[string]fleet.Boot{"n0000": l.latest["n0000"], "n0001": l.boot("n0001", "before", 1)}
	earlier["n0001"].Phases[0].At = l.now.Add(-time.Hour)
	l.start(1, 0)
	l.message = "the canary is off"
	l.pass(time.Minute)
	l.message = ""
	l.resume()
	l.switchOn("n0000")
	l.pass(90 * time.Second)
	l.apply(fleet.SetRollout{Name: "r", State: fleet.RolloutPaused})
	r := l.pass(10 * time.Minute)
	boots := func(node string) []fleet.Boot { return []fleet.Boot{l.latest[node], earlier[node]} }
	report := l.cluster().Report(r, boots)
	got := fmt.Sprint(report.WereOff)
	for _, p := range report.Pauses {
		got += fmt.Sprintf(" %d: %s (%s)", p.Wave, p.Reason, p.ResumedBy)
	}
	if want := "[n0000] 1: the canary is off (test) 2: paused by test ()"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
