package coldstart

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestViolationsAreFound(t *testing.T) {
	two := []Limit{{"rack r1", 2}}
	for name, c := range map[string]struct {
		given Schedule
		want  []string
	}{
		"a level begins when the one below is ready": {
			given: Schedule{{"a", 0, nil, 0, 4, 5}, {"b", 1, nil, 5, 8, 9}},
		},
		"a level begins when the one below is only up": {
			given: Schedule{{"a", 0, nil, 0, 4, 5}, {"b", 1, nil, 4, 8, 9}},
			want:  []string{"b began 1ns too early for the order"},
		},
		"a machine takes the slot of one that is up": {
			given: Schedule{{"a", 0, two, 0, 9, 9}, {"b", 0, two, 1, 4, 6}, {"c", 0, two, 4, 8, 9}},
		},
		"two machines take the slot of one": {
			given: Schedule{{"a", 0, two, 0, 9, 9}, {"b", 0, two, 1, 4, 6}, {"c", 0, two, 4, 8, 9}, {"d", 0, two, 5, 9, 9}},
			want:  []string{"d began 3ns too early for the pace of rack r1"},
		},
	} {
		if got := c.given.Violations(); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestLowerBoundIsExactForEqualMachines(t *testing.T) {
	s := Schedule{{"storage", 0, nil, 0, 20, 21}}
	for i := range 7 {
		s = append(s, Span{fmt.Sprint("n", i), 1, []Limit{{"the cluster", 3}}, 0, 10, 11})
	}
	const want = 21 + 3*10 + 1
	if bound, ideal := s.LowerBound(), s.WithoutDelays().End(); bound != want || ideal != want {
		t.Errorf("the bound is %d and the ideal schedule takes %d, want %d for both", bound, ideal, want)
	}
}

func TestNoScheduleBeatsTheLowerBound(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		cluster := Limit{"the cluster", 1 + random.IntN(5)}
		racks := []Limit{{"rack r1", 1 + random.IntN(3)}, {"rack r2", 1 + random.IntN(3)}}
		s := make(Schedule, 1+random.IntN(9))
		for i := range s {
			up := time.Duration(10 + random.IntN(10))
			limits := []Limit{cluster, racks[random.IntN(2)]}
			s[i] = Span{fmt.Sprint("n", i), random.IntN(2), limits, 0, up, up + time.Duration(random.IntN(4))}
		}
		for range 50 {
			random.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
			ideal := s.WithoutDelays()
			if len(ideal) != len(s) || len(ideal.Violations()) > 0 || ideal.End() < s.LowerBound() {
				t.Fatalf("seed %d: %v has the bound %d and the violations %q", seed, ideal, s.LowerBound(), ideal.Violations())
			}
		}
	}
}
