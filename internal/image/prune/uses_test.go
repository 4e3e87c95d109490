package prune

import (
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestVersionsInUse(t *testing.T) {
	type commands = []fleet.Command
	rollout := fleet.StartRollout{Rollout: fleet.Rollout{
		Name: "r", Waves: [][]string{{"n1"}}, Timeout: time.Hour,
		Target: fleet.Target{Image: ref(3)}, Rollback: fleet.Target{Image: ref(1)},
	}}
	hold := fleet.HoldNodes{Names: []string{"n1"}, Hold: true}
	for name, c := range map[string]struct {
		given commands
		boots []fleet.Boot
		want  []int
	}{
		"current":       {nil, nil, []int{6}},
		"staged":        {commands{add(7, "amd64", true)}, nil, []int{6}},
		"arm64":         {commands{add(7, "arm64", false)}, nil, []int{6, 7}},
		"pinned":        {commands{pin(2)}, nil, []int{2, 6}},
		"pinned before": {commands{pin(2), pin(0)}, nil, []int{6}},
		"running":       {nil, []fleet.Boot{{Image: ref(4)}}, []int{4, 6}},
		"held":          {commands{pin(2), hold, pin(0)}, nil, []int{2, 6}},
		"in a rollout":  {commands{rollout}, nil, []int{1, 3, 6}},
	} {
		inUse := InUse(site(t, c.given...), func(string) []fleet.Boot { return c.boots })
		got := slices.DeleteFunc([]int{1, 2, 3, 4, 5, 6, 7}, func(n int) bool { return !inUse(ref(n)) })
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got the versions %v, want %v", name, got, c.want)
		}
	}
}
