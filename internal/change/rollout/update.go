package rollout

import (
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has what the rollouts of BIOS settings and of firmware share. updateplan.go plans them.

func updateKind(name string) Kind {
	return Kind{
		Name:              name,
		Role:              fleet.UserOperator,
		IsRollout:         true,
		avoidsMaintenance: true,
		endsEarly:         (*turn).skipIfAway,
		gate:              (*turn).updateGate,
		verb:              func(one fleet.Rollout) string { return "change the " + one.Describe() + " of" },
	}
}

// The actions of their stages, beside those that switch a machine. All may be repeated.
const (
	WriteBIOS power.Action = "write-bios" // make the node's change pending in its BMC
	ReadBack  power.Action = "read-back"  // compare the machine with the node's change

	CheckPending power.Action = "check-pending" // make sure that a reboot applies no BIOS settings
)

// The states in their results.
const (
	Unchanged power.State = "unchanged" // WriteBIOS: the machine has the settings already, and needs no reboot
	Refused   power.State = "refused"   // WriteBIOS, CheckPending: another try would not help
	Differs   power.State = "differs"   // ReadBack: the machine was read, and lacks the change
)

// isAnswered reports whether the last request for a node has succeeded.
func (a *attempt) isAnswered() bool { return a.tries > 0 && !a.isAsking() && a.stuck == "" }

// mayAsk reports whether the first request for a node is due, or another one after a failure.
func (t *turn) mayAsk(n subject) bool {
	return n.tries == 0 || !n.isAsking() && t.Now.Sub(n.asked) > retryPause
}

// followVerify reads the change back once a node is ready. A BMC may need some time to notice it.
func (t *turn) followVerify(n subject) outcome {
	b := n.boot
	switch harmed := gateFailure(b, t.one.WavesBegun[n.wave]); {
	case harmed != "" && nodestate.IsUp(b, t.Now):
		return outcome{failed, harmed}
	case n.isAsking(), t.isBurningIn(n):
	case n.isAnswered():
		return outcome{verdict: complete}
	case n.result == Differs && n.failures >= maxTries, n.failures > 0 && t.isLate(n):
		return fail("%s", n.stuck)
	case !b.IsReady(t.Now) && t.isLate(n):
		return fail("%s", t.lateness(n))
	case b.IsReady(t.Now) && t.mayAsk(n):
		t.ask(n, ReadBack)
	}
	if n.result != Differs {
		t.noteFailure(n, "read")
	}
	return outcome{}
}

// noteFailure shows why the last request to a node's BMC has failed, while there are tries left.
func (t *turn) noteFailure(n subject, verb string) {
	if n.stuck != "" {
		t.troubles.add(n.Name, "the BMC of {nodes} cannot be "+verb+" so far", n.stuck)
	}
}

// updateGate is the gate of a rollout with an Update. step is what its failures and waves allow.
func (t *turn) updateGate(step *fleet.StepRollout) *fleet.StepRollout {
	one := t.one
	pause := func(format string, args ...any) *fleet.StepRollout {
		return &fleet.StepRollout{Name: one.Name, State: fleet.RolloutPaused, Reason: fmt.Sprintf(format, args...)}
	}
	if len(t.overdue) > 0 {
		nodes := fleet.FoldNames(t.overdue)
		return pause("%s: not back from the firmware update within %s, and nothing resets a machine until it is; "+
			"look at its console, and cycle its power with --force if it hangs; "+
			"to wait longer: samara rollout resume %s; to give up: samara rollout abort %[3]s --force",
			nodes, one.Timeout, one.Name)
	}
	if step == nil || step.Begin == 0 || len(one.Undoes) > 0 {
		return step
	}
	node := t.ofUnprovedModel()
	switch {
	case node == "":
		return step
	case t.count.busy > 0:
		return nil
	}
	return pause("no machine of the same model as %s has passed; abort, and start again with other --canaries", node)
}

// ofUnprovedModel returns a node of a later wave whose model has not passed the gate in any node, or "".
func (t *turn) ofUnprovedModel() string {
	proved := map[string]bool{}
	for _, node := range t.one.Reached() {
		if t.one.Progress[node].Stage == fleet.StageDone && t.one.Failed[node] == "" || t.stages[node] == fleet.StageDone {
			proved[t.Machines.Of(node).Model()] = true
		}
	}
	for _, node := range slices.Concat(t.one.Waves[t.one.Wave():]...) {
		if _, exists := t.State.Node(node); exists && t.one.Concerns(node) && !proved[t.Machines.Of(node).Model()] {
			return node
		}
	}
	return ""
}
