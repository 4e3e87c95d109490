package overlays

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/overlay/drift"
	"github.com/samara-hpc/samara/internal/overlay/nodefiles"
)

// inspectorOf returns an inspector of nodes that report all the time, and have the wanted files. Those with a result
// have an agent that answers with it, and the others one that knows no inspections.
func inspectorOf(running []string, results map[string]drift.Result) *inspector {
	state := func() fleet.State { return fleet.State{} }
	i := &inspector{
		Config: Config{State: state, Live: func() []fleet.Controller { return []fleet.Controller{{ID: "head1"}} }},
		wanted: func(string, fleet.ImageRef) nodefiles.Wanted {
			return nodefiles.Wanted{Runtime: "r", AsOf: time.Now()}
		},
	}
	i.latest = func() map[string]fleet.Boot {
		boots := map[string]fleet.Boot{}
		for _, node := range running {
			r, answers := results[node]
			for _, pending := range i.broker.Pending(node) {
				if r.ID = pending.ID; answers {
					_ = i.broker.Deliver(node, r) // a result that is lost fails the test
				}
			}
			boots[node] = fleet.Boot{
				Node:     node,
				LastSeen: time.Now(),
				Phases:   []fleet.PhaseEvent{{Phase: fleet.PhaseSwitched}},
				Files:    fleet.OverlayStatus{Runtime: fleet.FilesVersion{ID: "r"}, Compared: answers},
			}
		}
		return boots
	}
	return i
}

func failedNodes(all []api.RefreshFailure) (nodes []string) {
	for _, f := range all {
		nodes = append(nodes, f.Node)
	}
	slices.Sort(nodes)
	return nodes
}

func TestOnlyANodeThatWasComparedIsClean(t *testing.T) {
	missing := []drift.Difference{{Path: "/etc/key", Kind: drift.Drifted, What: []string{"missing"}}}
	running := []string{"clean", "failed", "n1", "n2", "old"}
	results := map[string]drift.Result{
		"clean":  {},
		"failed": {Failure: "no space left on device"},
		"n1":     {Differences: missing},
		"n2":     {Differences: missing},
	}
	nodes, ignore := append([]string{"off"}, running...), func(api.Progress) {}
	want := []drift.Shared{{Nodes: []string{"n1", "n2"}, Difference: missing[0]}}

	found, err := inspectorOf(running, results).diff(t.Context(), api.DiffRequest{Nodes: nodes}, ignore)
	if err != nil || !reflect.DeepEqual(found.Differences, want) || !slices.Equal(found.Clean, []string{"clean"}) ||
		!slices.Equal(failedNodes(found.Unchecked), []string{"failed", "off", "old"}) {
		t.Errorf("diff: got %+v, %v", found, err)
	}
	done, err := inspectorOf(running, results).refresh(t.Context(), api.RefreshRequest{Nodes: nodes}, ignore)
	if err != nil || !reflect.DeepEqual(done.Repaired, want) || !slices.Equal(done.Unchecked, []string{"old"}) ||
		!slices.Equal(failedNodes(done.Failures), []string{"failed", "off"}) {
		t.Errorf("refresh: got %+v, %v", done, err)
	}
}
