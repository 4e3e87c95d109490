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

func reportOf(s *scenario) RolloutReport { return s.Report(s.one(), s.boots) }

func TestAReportHasTheFirstBootOfEachNodeWithTheTarget(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		report := reportOf(s)
		for _, b := range report.Boots {
			lines = append(lines, fmt.Sprintf("%s in wave %d, %d bytes", b.Node, b.Wave, b.FromControllers))
		}
		return append(lines, labelled("were off:", report.WereOff))
	}, `
		rollout, boots, reports swarm.from_origin=3 swarm.from_https=4, +1m, boots => c1 in wave 1, 7 bytes
		rollout, boots, reports image=debian:1 => -
		reports image=debian:2, rollout => -
		power-off, boots => -
		dies, rollout => -
		dies, power-on, boots => c1 in wave 1*
		dies, +1m, boots, +1m, rollout => -
		unseen, rollout c1 c2:
			boots => c1 in wave 1*
			boots, wave => c1 in wave 1*
			wave, +1m, boots => c1 in wave 1* | were off: c1
			aborted, +1m, boots => -
			boots, wave, +1m, boots => c1 in wave 1*
	`)
}

func TestAReportHasOnlyThePausesOfItsOperation(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		for _, p := range reportOf(s).Pauses {
			lines = append(lines, fmt.Sprint(p.Wave, " ", p.Reason))
		}
		return lines
	}, `
		rollout, halt no canary => 1 no canary
		rollout, paused, aborted, +1m, rollout => -
		rollout, restart c2, paused, see rollout => -
		rollout, paused, aborted, reboot name=rollout => -
	`)
}

func TestAPauseOfAnEarlierReleaseGetsAReason(t *testing.T) {
	l := newRolloutLab(t, 2)
	l.start(1, 0)
	l.message = "rollout r"
	l.apply(fleet.StepRollout{Name: "r", State: fleet.RolloutPaused})
	if got := l.cluster().Report(l.pass(0), nil).Pauses; len(got) != 1 || got[0].Reason != "too many nodes failed" {
		t.Errorf("got %+v", got)
	}
}
