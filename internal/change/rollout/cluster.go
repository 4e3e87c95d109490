package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the stop and the start of the whole cluster.

// epochPatience is how long a controller that has just started may not have heard from one that stayed on.
const epochPatience = 10 * time.Second

func clusterStopKind() Kind {
	return Kind{
		Name:          "cluster-stop",
		Role:          fleet.UserOperator,
		IsClusterWide: true,
		stopsCluster:  true,
		program: func(q OperationRequest) []fleet.Stage {
			if q.NoDrain {
				return programOf(q, []fleet.Stage{fleet.StageShutdown})
			}
			return programOf(q, []fleet.Stage{fleet.StageDrain, fleet.StageShutdown})
		},
		options: "no_drain",
		command: func(OperationRequest) []string { return []string{"cluster", "stop"} },
		nodes: func(c Cluster) (nodes []string, _ error) {
			for n := range c.State.Nodes() {
				nodes = append(nodes, n.Name)
			}
			return nodes, nil
		},
		omit: func(c Cluster, n fleet.Node) string {
			return reasonIf(!hasBMC(n) && !nodestate.IsAlive(c.Latest[n.Name], c.Now), "not running, and without a BMC")
		},
		plan: func(c Cluster, _ OperationRequest, plan *fleet.Rollout, nodes []string) error {
			plan.Ran = c.toStartAgain(nodes)
			return nil
		},
		gate: (*turn).operationGate,
		verb: says("stop the cluster:"),
	}
}

func clusterStartKind() Kind {
	return Kind{
		Name:              "cluster-start",
		Role:              fleet.UserOperator,
		IsClusterWide:     true,
		avoidsMaintenance: true,
		program: func(q OperationRequest) []fleet.Stage {
			return programOf(q, []fleet.Stage{fleet.StageStart, fleet.StageReturn})
		},
		command: func(OperationRequest) []string { return []string{"cluster", "start"} },
		nodes:   Cluster.ranBeforeStop,
		gate:    (*turn).operationGate,
		verb:    says("start the cluster:"),
	}
}

// ranBeforeStop returns the nodes that the start of the cluster is to switch on.
func (c Cluster) ranBeforeStop() ([]string, error) {
	stop, stopped := c.State.LastOperation(fleet.PurposeClusterStop)
	if !stopped {
		return nil, fmt.Errorf("stop of the cluster: %w, so it is not known which nodes ran; "+
			"to start nodes in order: samara power on @all --wait", fleet.ErrNotFound)
	}
	return slices.Clone(stop.Ran), nil
}

// toStartAgain returns the nodes among some that run, or that the last stop has switched off and nobody has started
// since. So a second stop, as after an aborted one, forgets none.
func (c Cluster) toStartAgain(nodes []string) []string {
	last, _ := c.State.LastOperation(fleet.PurposeClusterStop)
	stopped := map[string]bool{}
	if start, _ := c.State.LastOperation(fleet.PurposeClusterStart); last.Wave() > 0 {
		for _, node := range last.Ran {
			unfinished := start.Revision > last.Revision && start.State != fleet.RolloutDone
			stopped[node] = unfinished || !c.Latest[node].After(last.WavesBegun[0])
		}
	}
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		b := c.Latest[node]
		return !nodestate.IsAlive(b, c.Now) && !b.Restarting && !stopped[node]
	})
}

// runningStop returns the name of the stop of the cluster that runs, or "". All other operations wait for it: a node
// that one of them has drained could wait for a budget that the stop has used up, and the stop for that node.
func runningStop(state fleet.State) string {
	for one := range state.Operations() {
		if one.State == fleet.RolloutRunning && KindOf(one).stopsCluster {
			return one.Name
		}
	}
	return ""
}

// endedStop returns how the reasons begin for which stops of the cluster drain nodes, if the last stop is over because
// it was aborted or the cluster has been started since. Otherwise it returns "".
func endedStop(state fleet.State) string {
	last, _ := state.LastOperation(fleet.PurposeClusterStop, fleet.PurposeClusterStart)
	isOver := last.State.Ended() && (!KindOf(last).stopsCluster || last.State == fleet.RolloutAborted)
	return reasonIf(isOver, "operation "+string(fleet.PurposeClusterStop))
}

// pauseAfterOutage returns the step that keeps a stop or a start of the cluster from going on by itself after all
// controllers were off. Days may have passed, and somebody may be working on the machines.
func (t *turn) pauseAfterOutage() *fleet.StepRollout {
	if t.Now.Sub(t.since) < epochPatience {
		return nil
	}
	for node, p := range t.one.Progress {
		if p.Stage.UnderWay() {
			t.stages[node] = fleet.StageWaiting
		}
	}
	if t.one.State != fleet.RolloutRunning {
		return t.finish(nil)
	}
	const reason = "all controllers were off meanwhile, so a person must decide whether it is to go on"
	return t.finish(&fleet.StepRollout{Name: t.one.Name, State: fleet.RolloutPaused, Reason: reason})
}
