package nodestate

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// timedBoot returns a boot that reached each phase at a second.
func timedBoot(node string, at map[fleet.Phase]int) fleet.Boot {
	b := fleet.Boot{Node: node}
	for _, p := range fleet.Phases() {
		if second, ok := at[p]; ok {
			b.Phases = append(b.Phases, fleet.PhaseEvent{Phase: p, At: time.Unix(int64(second), 0)})
		}
	}
	return b
}

func TestPhaseTimesOfOneBoot(t *testing.T) {
	t.Parallel()
	type at = map[fleet.Phase]int
	for name, c := range map[string]struct {
		given at
		want  string
	}{
		"no phase":              {at{}, ""},
		"in progress":           {at{"power": 0, "dhcp": 90, "loader": 91}, "dhcp=1m30s loader=1s"},
		"without a loader":      {at{"dhcp": 0, "script": 2}, "script=2s"},
		"a soft reboot":         {at{"agent": 0, "manifest": 1, "ready": 9}, "manifest=1s ready=8s total=9s"},
		"a controller is lost":  {at{"dhcp": 0, "agent": 30, "network": 32, "ready": 40}, "network=2s ready=8s total=40s"},
		"the start is unknown":  {at{"booted": 5, "ready": 6}, "ready=1s"},
		"no script is known":    {at{"dhcp": 0, "kernel": 2}, ""},
		"nothing after power":   {at{"power": 0, "script": 2}, ""},
		"it begins with script": {at{"script": 0, "kernel": 2}, "kernel=2s"},
		"a clock is 3 s behind": {at{"initramfs": 10, "agent": 8}, "agent=0s"},
	} {
		var got []string
		for _, p := range PhaseTimes(slices.Values([]fleet.Boot{timedBoot("n1", c.given)})) {
			got = append(got, fmt.Sprintf("%s=%s", p.Phase, p.Max))
		}
		if got := strings.Join(got, " "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// loaderTime returns the PhaseTime of nodes n0, n1, … that took these seconds for one phase.
func loaderTime(seconds []int) PhaseTime {
	var boots []fleet.Boot
	for i, s := range seconds {
		boots = append(boots, timedBoot(fmt.Sprint("n", i), map[fleet.Phase]int{"dhcp": 0, "loader": s}))
	}
	return PhaseTimes(slices.Values(boots))[0]
}

func TestPhaseTimesHavePercentiles(t *testing.T) {
	t.Parallel()
	var seconds []int
	for s := 200; s > 0; s-- {
		seconds = append(seconds, s)
	}
	const s = time.Second
	want := PhaseTime{fleet.PhaseLoader, 200, 100 * s, 180 * s, 198 * s, 200 * s, []Outlier{}}
	if got := loaderTime(seconds); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestPhaseTimesNameOutliers(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		given []int
		want  string
	}{
		"one of four":           {[]int{10, 60, 11, 12}, "[{n1 1m0s}]"},
		"too few to tell":       {[]int{10, 60}, "[]"},
		"within the clock skew": {[]int{0, 0, 0, 4}, "[]"},
		"a little slower":       {[]int{100, 100, 100, 150}, "[]"},
		"twice as slow":         {[]int{100, 100, 100, 200}, "[]"},
		"at the outer fence":    {[]int{10, 20, 30, 90}, "[]"},
		"beyond it":             {[]int{10, 20, 30, 91}, "[{n3 1m31s}]"},
		"two kinds of machines": {[]int{10, 10, 10, 60, 60, 60}, "[]"},
		"the slowest five": {
			append([]int{20, 21, 30, 22, 30, 23, 24}, make([]int, 50)...), "[{n2 30s} {n4 30s} {n6 24s} {n5 23s} {n3 22s}]",
		},
	} {
		if got := fmt.Sprint(loaderTime(c.given).Outliers); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func BenchmarkPhaseTimes(b *testing.B) {
	boots := make([]fleet.Boot, 10_000)
	for i := range boots {
		at := map[fleet.Phase]int{}
		for order, p := range fleet.Phases() {
			at[p] = order * (i * 7919 % 1009)
		}
		boots[i] = timedBoot(fmt.Sprint("n", i), at)
	}
	for b.Loop() {
		PhaseTimes(slices.Values(boots))
	}
}
