package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A burn-in is part of a boot, between the health checks and the first job. An operation only makes it due.

func burnInKind() Kind {
	return Kind{
		Name:              "burn-in",
		Role:              fleet.UserTechnician,
		avoidsMaintenance: true,
		program: func(q OperationRequest) []fleet.Stage {
			return programOf(q, []fleet.Stage{fleet.StageDrain, fleet.StageReboot, fleet.StageReturn})
		},
		options: "wave_size",
		command: func(q OperationRequest) []string { return []string{"burn-in", "start", q.Select} },
		omit: func(_ Cluster, n fleet.Node) string {
			return reasonIf(len(n.BurnIn) == 0, "without the setting burn_in")
		},
		plan: func(_ Cluster, q OperationRequest, plan *fleet.Rollout, nodes []string) error {
			plan.Method, plan.BurnIn = fleet.MethodReboot, true
			plan.Waves = slices.Collect(slices.Chunk(nodes, cmp.Or(q.WaveSize, (len(nodes)+3)/4)))
			return nil
		},
		endsEarly: func(t *turn, n subject) (outcome, bool) {
			return outcome{verdict: skipped}, !nodestate.IsAlive(n.boot, t.Now) && !n.boot.Restarting
		},
		warn: Cluster.warnOfSwitchedOff,
		gate: (*turn).operationGate,
		verb: says("drain, reboot and burn in"),
	}
}

// isBurningIn reports whether a node runs its long checks, whose time does not count against it.
func (t *turn) isBurningIn(n subject) bool {
	runs := n.boot.Health.BurnIn.Running != "" && nodestate.IsAlive(n.boot, t.Now)
	if runs {
		n.waited = t.Now
	}
	return runs
}

// maxResults bounds the machines in one entry.
const maxResults = 200

// BurnInResults returns what the state lacks about the machines of nodes with the setting burn_in: the results that
// they have reported, and which of them were in service before the setting. present returns the present boot of a node.
func BurnInResults(state fleet.State, present func(node string) fleet.Boot) (results []fleet.MachineResult) {
	for n := range state.Nodes() {
		if !state.HasBurnIn(n) {
			continue
		}
		b := present(n.Name)
		_, known := state.MachineOf(n)
		_, isItsMachine := n.Interface(b.MAC)
		isOld := !known && b.Reached(fleet.PhaseReady)
		if isItsMachine && (isOld || !isRecorded(state, n, b)) && len(results) < maxResults {
			results = append(results, fleet.MachineResult{MAC: b.MAC, Boot: b.ID, Report: b.Health.BurnIn})
		}
	}
	return results
}

// isRecorded reports whether the state has the result of the burn-in of a node's boot, if that has one.
func isRecorded(state fleet.State, n fleet.Node, b fleet.Boot) bool {
	m, _ := state.MachineOf(n)
	return !b.Health.BurnIn.Ended() || m.HasBurnIn(b.ID)
}

// A BurnInView is the burn-ins of the machine of one node.
type BurnInView struct {
	Node string `json:"node"`
	fleet.Machine
	Running string `json:"running,omitempty"` // the name of the check that runs now
}

// BurnIns returns the views of those among some nodes that have the setting burn_in, or results of an earlier one.
func BurnIns(state fleet.State, nodes []string, latest map[string]fleet.Boot, now time.Time) []BurnInView {
	views := []BurnInView{}
	for n := range nodestate.Resolve(state, nodes) {
		view := BurnInView{Node: n.Name}
		view.Machine, _ = state.MachineOf(n)
		view.Due = state.BurnInDue(n)
		if b := latest[n.Name]; nodestate.IsAlive(b, now) {
			view.Running = b.Health.BurnIn.Running
		}
		if len(n.BurnIn)+len(view.BurnIns) > 0 && !n.BootsLocally() {
			views = append(views, view)
		}
	}
	return views
}
