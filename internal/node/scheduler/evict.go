package scheduler

// This file empties the nodes of schedulers whose jobs do not end by themselves, and reports what operations wait for.

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// An Evicter is a Scheduler that must be asked to take the jobs off a drained node. Until then, its nodes are Busy.
type Evicter interface {
	// Evict takes services off drained nodes, as far as the scheduler's own budgets allow. It ends a node's jobs only
	// if its Turn says so. It returns a Blocker for each node that still has either. Each round calls it with all nodes
	// that are to be emptied, even if there are none.
	Evict(ctx context.Context, nodes map[string]Node, turns map[string]Turn) (map[string]Blocker, error)
}

// A Blocker is what keeps its node from being empty.
type Blocker struct {
	Pod     string // NAMESPACE/NAME; "" if no pod is left
	Cause   string // why the pod is still there, or what else is
	Refused bool   // all pods that are left on the node have been refused their eviction

	Obstacle string // what is wrong and what to do, if only a person can end the refusal
}

// A Wait is the nodes that a scheduler holds up for the same reason.
type Wait struct {
	Nodes    []string    `json:"nodes"`
	Reason   string      `json:"reason"`
	Stage    fleet.Stage `json:"stage,omitempty"`    // StageDrain or StageReturn
	Obstacle string      `json:"obstacle,omitempty"` // see Blocker.Obstacle
}

// maxWaits bounds View.Waits, which other controllers get with each heartbeat.
const maxWaits = 40

// evict empties the drained nodes among some that are to be empty, and updates them in a view.
func evict(ctx context.Context, e Evicter, nodes []string, turns map[string]Turn, view *View) error {
	due := map[string]Node{}
	for _, name := range nodes {
		if n := view.Nodes[name]; n.Drained && (turns[name].Empties || turns[name].KeepsEmpty && !n.Lost) {
			due[name] = n
		}
	}
	blockers, err := e.Evict(ctx, due, turns)
	if err != nil {
		return err
	}
	alike := map[[2]string][]string{} // by reason and obstacle
	for _, name := range slices.SortedFunc(maps.Keys(due), hostlist.Compare) {
		n := due[name]
		b, blocked := blockers[name]
		n.Busy = blocked && (!b.Refused || !turns[name].EmptiesAll)
		if b.Pod != "" { // View.Jobs names it, for those who may see its node
			b.Cause = "pods: " + b.Cause
		}
		if view.Nodes[name] = n; n.Busy {
			key := [2]string{"draining, held up by " + b.Cause, b.Obstacle}
			alike[key] = append(alike[key], name)
		}
	}
	for key, names := range alike {
		view.Waits = append(view.Waits, Wait{names, key[0], fleet.StageDrain, key[1]})
	}
	return nil
}

// explainReturns adds the nodes to View.Waits whose return waits for their scheduler, and keeps the largest groups.
func (v *View) explainReturns(turns map[string]Turn) {
	alike := map[string][]string{}
	for name, t := range turns {
		if why := v.Nodes[name].Unready; why != "" && t.Stage == fleet.StageReturn {
			alike[why] = append(alike[why], name)
		}
	}
	for why, names := range alike {
		slices.SortFunc(names, hostlist.Compare)
		v.Waits = append(v.Waits, Wait{Nodes: names, Reason: why, Stage: fleet.StageReturn})
	}
	slices.SortFunc(v.Waits, func(a, b Wait) int {
		return cmp.Or(len(b.Nodes)-len(a.Nodes), hostlist.Compare(a.Nodes[0], b.Nodes[0]))
	})
	v.Waits = v.Waits[:min(len(v.Waits), maxWaits)]
}
