package main

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/monitor/explain"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

func TestTimelineOfANodeThatDidNotBoot(t *testing.T) {
	const none = "n1 has never been seen to boot"
	for what, c := range map[string]struct {
		failure, want string
	}{
		"never switched on": {"", none + "; check its configuration with samara explain n1\n"},
		"refused":           {"no loader for its firmware", none + "\n\nfailing: no loader for its firmware\n"},
	} {
		n := api.NodeView{Node: fleet.Node{Name: "n1"}, State: nodestate.StateFailing, Failure: c.failure}
		if got := formatTimeline(n, nil); got != c.want {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
}

func TestExplanationHasNoNoteThatRepeatsAProblem(t *testing.T) {
	const fault, other = "overlay chrony: the image has no chrony", "the asset key is needed"
	for _, node := range []string{"n1", fleet.NodeRange([]string{"n1"})} {
		got := formatExplanation(explain.Explanation{
			Node: "n1", Notes: []string{fault, other}, Problems: []api.Problem{{What: node + ": " + fault}},
		})
		if strings.Count(got, fault) != 1 || strings.Count(got, other) != 1 {
			t.Errorf("with a problem of %q, want each note once:\n%s", node, got)
		}
	}
}
