package nodestate

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// PhaseTotal stands for a whole boot in a PhaseTime: from its first known phase until the node was ready. A boot by
// kexec or a soft reboot begins with the agent.
const PhaseTotal fleet.Phase = "total"

const maxOutliers = 5

// A PhaseTime is how long boots took to reach a phase from the one before it.
type PhaseTime struct {
	Phase    fleet.Phase   `json:"phase"` // or PhaseTotal
	Count    int           `json:"count"` // boots that were measured; at least 1
	P50      time.Duration `json:"p50_ns"`
	P90      time.Duration `json:"p90_ns"`
	P99      time.Duration `json:"p99_ns"`
	Max      time.Duration `json:"max_ns"`
	Outliers []Outlier     `json:"outliers"` // at most 5, the slowest first; never nil
}

// An Outlier is a node that took far longer than the others.
type Outlier struct {
	Node string        `json:"node"`
	Took time.Duration `json:"took_ns"`
}

// PhaseTimes returns the times of boots in the order of the phases, with PhaseTotal last. It leaves out the phases that
// no boot was measured in. A boot in progress counts for the phases that it has reached.
func PhaseTimes(boots iter.Seq[fleet.Boot]) []PhaseTime {
	phases := append(fleet.Phases(), PhaseTotal)
	samples := make([]phaseSamples, len(phases))
	agent, total := fleet.PhaseAgent.Order(), len(phases)-1
	for b := range boots {
		before := -1
		for i, e := range b.Phases {
			order := slices.Index(phases[:total], e.Phase)
			// An agent reports all its phases together, so one that is missing did not happen. An earlier one may be
			// lost with the controller that saw it, and its time must not count for the next. Only the loader is
			// optional.
			follows := order == before+1 || before >= agent ||
				e.Phase == fleet.PhaseScript && i > 0 && b.Phases[i-1].Phase == fleet.PhaseDHCP
			if before >= 0 && order > before && follows {
				samples[order].add(b.Node, e.At.Sub(b.Phases[i-1].At))
			}
			if e.Phase == fleet.PhaseReady && b.Phases[0].Phase.Order() <= agent {
				samples[total].add(b.Node, e.At.Sub(b.Phases[0].At))
			}
			before = order
		}
	}
	times := []PhaseTime{}
	for i, s := range samples {
		if len(s.took) > 0 {
			times = append(times, s.summary(phases[i]))
		}
	}
	return times
}

// phaseSamples are the durations of one phase. The zero value is empty.
type phaseSamples struct {
	took    []time.Duration
	slowest []Outlier // at most maxOutliers, the slowest first
}

func (s *phaseSamples) add(node string, took time.Duration) {
	one := Outlier{node, max(took, 0)} // two controllers with different clocks may have seen its start and its end
	s.took = append(s.took, one.Took)
	if len(s.slowest) == maxOutliers && slowerFirst(one, s.slowest[maxOutliers-1]) >= 0 {
		return
	}
	at, _ := slices.BinarySearchFunc(s.slowest, one, slowerFirst)
	s.slowest = slices.Insert(s.slowest, at, one)
	s.slowest = s.slowest[:min(len(s.slowest), maxOutliers)]
}

func slowerFirst(a, b Outlier) int {
	if a.Took != b.Took {
		return cmp.Compare(b.Took, a.Took)
	}
	return cmp.Compare(a.Node, b.Node)
}

// summary sorts the samples, of which there must be one, and returns their percentiles by nearest rank.
func (s phaseSamples) summary(phase fleet.Phase) PhaseTime {
	slices.Sort(s.took)
	percentile := func(p int) time.Duration { return s.took[(len(s.took)*p+99)/100-1] }
	// An outlier is beyond Tukey's outer fence. Where nearly all boots are alike, that is too close to the median: it
	// must also be twice as slow, and by more than clocks can differ.
	q1, median, q3 := percentile(25), percentile(50), percentile(75)
	fence := max(q3+3*(q3-q1), 2*median, median+fleet.MaxClockSkew)
	return PhaseTime{
		Phase:    phase,
		Count:    len(s.took),
		P50:      median,
		P90:      percentile(90),
		P99:      percentile(99),
		Max:      percentile(100),
		Outliers: slices.DeleteFunc(s.slowest, func(o Outlier) bool { return o.Took <= fence }),
	}
}
