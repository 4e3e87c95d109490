package main

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func TestTimelineOfANodeThatDidNotBoot(t *testing.T) {
	const none = "n1 has never been seen to boot"
	for what, c := range map[string]struct {
		failure, want string
	}{
		"never switched on": {"", none + "; check its configuration with samara explain n1\n"},
		"refused":           {"no loader for its firmware", none + "\n\nfailing: no loader for its firmware\n"},
	} {
		n := api.NodeView{Node: fleet.Node{Name: "n1"}, State: api.StateFailing, Failure: c.failure}
		if got := formatTimeline(n, nil); got != c.want {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
}
