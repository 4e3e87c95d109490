package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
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
		options: "no_drain schedule",
		command: func(OperationRequest) []string { return []string{"cluster", "stop"} },
		nodes: func(c Cluster, _ OperationRequest) (nodes []string, _ error) {
			for n := range c.State.Nodes() {
				nodes = append(nodes, n.Name)
			}
			return nodes, nil
		},
		omit: func(c Cluster, n fleet.Node) string {
			if n.BootsLocally() {
				return reasonIf(!hasBMC(n), bootsOwnDisk+" and without a BMC; shut them down first, since nothing waits for them")
			}
			return reasonIf(!hasBMC(n) && !nodestate.IsAlive(c.Latest[n.Name], c.Now), "not running, and without a BMC")
		},
		plan: func(c Cluster, q OperationRequest, plan *fleet.Rollout, nodes []string) error {
			plan.Ran = c.toStartAgain(nodes)
			plan.Why = cmp.Or(phrase.Cut(phrase.OneLine(q.Message), fleet.MaxWhy), "none was given") // see State.Stopped
			return nil
		},
		gate:      (*turn).operationGate,
		verb:      says("stop the cluster:"),
		afterSkip: "they stay on, and take jobs only while the nodes that they need are ready",
	}
}

func clusterStartKind() Kind {
	return Kind{
		Name:              "cluster-start",
		Role:              fleet.UserOperator,
		IsClusterWide:     true,
		avoidsMaintenance: true,
		program: func(q OperationRequest) []fleet.Stage {
			if q.NoPower {
				return programOf(q, []fleet.Stage{fleet.StageReturn})
			}
			return programOf(q, []fleet.Stage{fleet.StageStart, fleet.StageReturn})
		},
		options: "no_power",
		command: func(OperationRequest) []string { return []string{"cluster", "start"} },
		nodes:   Cluster.ranBeforeStop,
		warn: func(c Cluster, nodes []string) []string {
			stop, _ := c.State.LastOperation(fleet.PurposeClusterStop)
			return warnOf(nodes, func(node string) bool {
				order := c.precedenceOf(node, stop.Started)
				return order.OffBy != "" && !order.BootedSince
			}, startsSwitchedOff)
		},
		gate: (*turn).operationGate,
		verb: func(one fleet.Rollout) string {
			if skipsReboot(one) {
				return "end the stop of the cluster, and switch nothing on:"
			}
			return "start the cluster:"
		},
	}
}

// ranBeforeStop returns the nodes that the start of the cluster is to switch on.
func (c Cluster) ranBeforeStop(q OperationRequest) ([]string, error) {
	stop, stopped := c.State.LastOperation(fleet.PurposeClusterStop)
	switch {
	case !stopped:
		return nil, fmt.Errorf("stop of the cluster: %w, so it is not known which nodes ran; "+
			"to start nodes in order: samara power on @all --wait", fleet.ErrNotFound)
	case q.NoPower:
		return slices.Concat(stop.Waves...), nil
	}
	return slices.Clone(stop.Ran), nil
}

// warnOfStop returns a warning for whoever starts nodes while the cluster is stopped.
func (c Cluster) warnOfStop() []string {
	stop, stopped := c.State.Stopped()
	if !stopped {
		return nil
	}
	if stop.State == fleet.RolloutRunning {
		return []string{"operation " + stop.Name + " is stopping the cluster, so nodes take no jobs, and lose the " +
			"nodes that they need; to end the stop: samara operation abort " + stop.Name}
	}
	return []string{"operation " + stop.Name + " stops the cluster, so nodes take no jobs until samara cluster start; " +
		"to end the stop and switch nothing else on: samara cluster start --no-power"}
}

// EndOfStop returns the operation that ends the stop of the cluster, if a plan does by itself all that the start of the
// cluster would do. Scripts for earlier releases start a cluster with samara power on @all --wait.
func (c Cluster) EndOfStop(plan fleet.Rollout) (end fleet.Rollout, ends bool) {
	stop, _ := c.State.Stopped()
	if stop.State != fleet.RolloutDone || len(stop.Ran) == 0 || KindOf(plan).IsClusterWide ||
		!slices.Contains(plan.Stages, fleet.StageStart) {
		return end, false
	}
	started := setOf(slices.Concat(plan.Waves...))
	isLeft := func(node string) bool {
		_, exists := c.State.Node(node)
		return exists && !started[node] && !c.State.InMaintenance(node)
	}
	if slices.ContainsFunc(stop.Ran, isLeft) {
		return end, false
	}
	end, _, err := c.PlanOperation(OperationRequest{Purpose: fleet.PurposeClusterStart, NoPower: true}, nil)
	return end, err == nil
}

// toStartAgain returns the nodes among some that run, that an operation is about to switch on, or that the last stop
// has switched off and nobody has started since. So a second stop, as after an aborted one, forgets none.
func (c Cluster) toStartAgain(nodes []string) []string {
	last, _ := c.State.LastOperation(fleet.PurposeClusterStop)
	stopped := map[string]bool{}
	if start, _ := c.State.LastOperation(fleet.PurposeClusterStart); last.Wave() > 0 {
		for _, node := range last.Ran {
			unfinished := start.Revision > last.Revision && start.State != fleet.RolloutDone
			stopped[node] = unfinished || !c.Latest[node].After(last.WavesBegun[0])
		}
	}
	if last.Wave() == 0 && last.State == fleet.RolloutRunning { // it may have taken nodes over from an earlier stop
		maps.Copy(stopped, setOf(last.Ran))
	}
	for one := range c.State.Operations() {
		if !one.State.Ended() && slices.Contains(one.Stages, fleet.StageStart) {
			for _, node := range slices.Concat(one.Waves...) {
				stopped[node] = stopped[node] || one.Concerns(node)
			}
		}
	}
	bootsLocally := localBootTest(c.State)
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		b := c.Latest[node]
		isOff := !nodestate.IsAlive(b, c.Now) && !b.Restarting
		if isOff && bootsLocally(node) { // its service is often stopped before the cluster is
			isOff = b.PoweredOffBy != ""
		}
		return isOff && !stopped[node]
	})
}

// InTheWayOf returns the running stop or start of the cluster, if a plan is a stop that ends jobs now and so cannot
// wait for it. Otherwise the result has no name. One that suffices does all that the plan would do, and no later.
func (c Cluster) InTheWayOf(plan fleet.Rollout) (other fleet.Rollout, suffices bool) {
	if !KindOf(plan).stopsCluster || !endsJobsAtOnce(plan) || !plan.At.IsZero() {
		return other, false
	}
	for one := range c.State.Operations() {
		if one.State == fleet.RolloutRunning && KindOf(one).IsClusterWide {
			own := setOf(filter(slices.Concat(one.Waves...), func(node string) bool { return !one.LeftOut[node].Keeps }))
			hasAll := !slices.ContainsFunc(slices.Concat(plan.Waves...), func(node string) bool { return !own[node] })
			return one, hasAll && endsJobsAtOnce(one) && one.Timeout <= plan.Timeout && one.Epoch == plan.Epoch
		}
	}
	return other, false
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
