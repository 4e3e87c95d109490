package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// The parts of a boot in which nodes spend their time, and the phases with which they begin.
var bootParts = []struct {
	name  string
	first fleet.Phase
}{
	{"firmware", fleet.PhasePower}, {"kernel", fleet.PhaseScript}, {"image", fleet.PhaseAgent},
	{"system", fleet.PhaseVerified}, {"checks", fleet.PhaseBooted},
}

// maxSlowest is how many slow boots a report lists.
const maxSlowest = 5

// Statistics are where the time of a rollout went, and who sent the image.
type Statistics struct {
	Parts   []string      `json:"parts"`    // the names of the parts of a boot
	Waves   []WaveSummary `json:"waves"`    // that have begun
	Slowest []BootSummary `json:"slowest"`  // the longest boots
	ReadyAt []time.Time   `json:"ready_at"` // when nodes were ready, in order

	FromControllers int64 `json:"from_controllers"` // bytes of the image
	FromNodes       int64 `json:"from_nodes"`
}

// A WaveSummary is a row of a report.
type WaveSummary struct {
	Number int             `json:"number"`
	Began  time.Time       `json:"began"`
	Took   time.Duration   `json:"took_ns"` // until its last node was ready, or had its last stage
	Ready  int             `json:"ready"`
	Failed int             `json:"failed"`
	Parts  []time.Duration `json:"parts_ns"` // of the median boot, as in Statistics.Parts
}

// A BootSummary is how long a node took to boot.
type BootSummary struct {
	Node  string          `json:"node"`
	Wave  int             `json:"wave"`
	Took  time.Duration   `json:"took_ns"`
	Parts []time.Duration `json:"parts_ns"` // as in Statistics.Parts
}

func summarizeBoot(b RolloutBoot) BootSummary {
	s := BootSummary{Node: b.Node, Wave: b.Wave, Parts: make([]time.Duration, len(bootParts))}
	for i, p := range b.Phases[1:] {
		before := b.Phases[i]
		part := 0
		for part+1 < len(bootParts) && before.Phase.Order() >= bootParts[part+1].first.Order() {
			part++
		}
		s.Parts[part] += p.At.Sub(before.At)
		s.Took += p.At.Sub(before.At)
	}
	return s
}

// Summarize computes the statistics of a report from its boots.
func (r RolloutReport) Summarize() *Statistics {
	s := &Statistics{Waves: []WaveSummary{}, Slowest: []BootSummary{}, ReadyAt: []time.Time{}}
	for _, p := range bootParts {
		s.Parts = append(s.Parts, p.name)
	}
	boots := map[int][]BootSummary{}
	last := map[int]time.Time{}
	for _, b := range r.Boots {
		s.FromControllers, s.FromNodes = s.FromControllers+b.FromControllers, s.FromNodes+b.FromNodes
		if end := b.Phases[len(b.Phases)-1]; end.Phase == fleet.PhaseReady {
			boots[b.Wave] = append(boots[b.Wave], summarizeBoot(b))
			s.ReadyAt = append(s.ReadyAt, end.At)
			if end.At.After(last[b.Wave]) {
				last[b.Wave] = end.At
			}
		}
	}
	slices.SortFunc(s.ReadyAt, time.Time.Compare)
	isRollout := KindOf(r.Rollout).IsRollout
	for i, began := range r.WavesBegun {
		w := WaveSummary{Number: i + 1, Began: began, Ready: r.Ready[i], Parts: make([]time.Duration, len(bootParts))}
		for _, node := range r.Waves[i] {
			if r.Failed[node] != "" {
				w.Failed++
			}
			if p := r.Progress[node]; !isRollout && p.Stage.Ended() && p.Since.After(last[i+1]) {
				last[i+1] = p.Since
			}
		}
		if end, ok := last[i+1]; ok {
			w.Took = end.Sub(began)
		}
		if all := boots[i+1]; len(all) > 0 {
			slices.SortFunc(all, func(a, b BootSummary) int { return cmp.Compare(b.Took, a.Took) })
			w.Parts = all[len(all)/2].Parts
			s.Slowest = append(s.Slowest, all[:min(len(all), maxSlowest)]...)
		}
		s.Waves = append(s.Waves, w)
	}
	slices.SortStableFunc(s.Slowest, func(a, b BootSummary) int { return cmp.Compare(b.Took, a.Took) })
	s.Slowest = s.Slowest[:min(len(s.Slowest), maxSlowest)]
	return s
}
