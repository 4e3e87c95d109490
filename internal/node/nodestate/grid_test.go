package nodestate

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestCellIsPendingUntilItsRolloutHasMovedItOrEnded(t *testing.T) {
	rollout := func(more ...fleet.Command) func(*scene) {
		return func(s *scene) {
			r := fleet.Rollout{
				Name: "r", Target: fleet.Target{Image: debian1}, Waves: [][]string{{"n1"}}, Timeout: time.Hour,
			}
			s.commands = append([]fleet.Command{fleet.StartRollout{Rollout: r}}, more...)
		}
	}
	for name, c := range map[string]struct {
		change  func(*scene)
		pending bool
		label   string
	}{
		"it is to move":  {rollout(), true, ""},
		"it has moved":   {allOf(rollout(), oldImage), false, ""},
		"after an abort": {rollout(fleet.SetRollout{Name: "r", State: fleet.RolloutAborted}), false, ""},
		"it is dead":     {dead, false, DownDead},
	} {
		o, n := observeScene(t, c.change)
		want := Cell{Brief: o.Brief(n), Pending: c.pending, ShownAs: c.label}
		if got := NewGrid(o.state, []fleet.Node{n}, o, o.latest)["n1"]; got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}

func TestGridSendsOnlyChangedCellsAndGroupsEqualOnes(t *testing.T) {
	earlier := Grid{"n1": {}, "n2": {}, "n3": {}}
	later := Grid{"n1": {}, "n2": {}, "n3": {}, "n4": {}}.Only([]string{"n1", "n4", "gone"})
	var got []string
	for _, g := range later.Since(earlier) {
		got = append(got, fmt.Sprint(g.Excluded, slices.Sorted(slices.Values(g.Nodes))))
	}
	slices.Sort(got)
	if want := []string{"false [n4]", "true [n2 n3]"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
