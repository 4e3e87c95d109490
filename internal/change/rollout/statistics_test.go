package rollout

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestStatisticsHaveTheMedianAndTheSlowestBoots(t *testing.T) {
	began := time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)
	at := func(seconds int) time.Time { return began.Add(time.Duration(seconds) * time.Second) }
	boot := func(node string, wave, end int, last fleet.Phase) RolloutBoot {
		return RolloutBoot{Node: node, Wave: wave, FromControllers: 1, FromNodes: 2, Phases: []fleet.PhaseEvent{
			{Phase: fleet.PhaseDHCP, At: at(0)}, {Phase: fleet.PhaseScript, At: at(1)},
			{Phase: fleet.PhaseAgent, At: at(3)}, {Phase: fleet.PhaseVerified, At: at(6)},
			{Phase: fleet.PhaseBooted, At: at(10)}, {Phase: last, At: at(end)},
		}}
	}
	const ready = fleet.PhaseReady
	r := RolloutReport{Boots: []RolloutBoot{
		boot("a", 1, 20, ready), boot("b", 1, 30, ready), boot("c", 1, 15, ready),
		boot("d", 2, 25, ready), boot("e", 2, 40, ready), boot("f", 2, 50, ready), boot("g", 3, 59, fleet.PhaseBooted),
	}}
	r.Waves, r.WavesBegun = [][]string{{"a", "b", "c"}, {"d", "e", "f"}, {"g"}}, []time.Time{began, began, began}
	r.Ready, r.Failed = []int{3, 3, 0}, map[string]string{"g": "broken"}
	s := r.Summarize()
	got := printed(s.Parts, s.FromControllers, s.FromNodes)
	for _, w := range s.Waves {
		got = append(got, fmt.Sprint(w.Number, w.Took, w.Ready, w.Failed, w.Parts))
	}
	for _, b := range s.Slowest {
		got = append(got, fmt.Sprint(b.Node, " ", b.Took))
	}
	want := []string{
		"[firmware kernel image system checks]", "7", "14",
		"1 30s 3 0 [1s 2s 3s 4s 10s]", "2 50s 3 0 [1s 2s 3s 4s 30s]", "3 0s 0 1 [0s 0s 0s 0s 0s]",
		"f 50s", "e 40s", "b 30s", "d 25s", "a 20s",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if want := []time.Time{at(15), at(20), at(25), at(30), at(40), at(50)}; !slices.Equal(s.ReadyAt, want) {
		t.Errorf("nodes were ready at %v, want %v", s.ReadyAt, want)
	}
}

func TestAWaveOfAnOperationLastsUntilItsLastNodeIsDone(t *testing.T) {
	play(t, func(s *scenario) []string {
		return printed(reportOf(s).Statistics.Waves[0].Took)
	}, `
		power-off c[1-3], c2 in done, +1m, in done, +1m, c3 in drain => 1m1s
		staged, rollout, boots, +1m, in done => 1s
	`)
}
