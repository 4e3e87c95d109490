package rollout

import (
	"iter"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// This file carries out repairs. Package repair decides which nodes get one.

// repairTimeout is how long a node has to get ready after each restart.
const repairTimeout = 30 * time.Minute

// An Assessment is which nodes need a repair, and whether they may get one.
type Assessment struct {
	Broken   map[string]string // why nodes with the setting repair are dead, stuck or quarantined, by name
	Outbreak string            // why no repair may go on; "" if they may

	Defective map[string]bool // see nodestate.Summary
}

func repairKind() Kind {
	return Kind{
		Name:              "repair",
		Role:              fleet.UserOperator,
		avoidsMaintenance: true,
		automatic:         true,
		escalates:         true,
		endsEarly:         (*turn).repairEndsEarly,
		restart:           (*turn).mayRepair,
		gate:              (*turn).operationGate,
		verb:              says("repair"),
		afterSkip:         "another repair may begin, unless you put the node into maintenance",
		whySkipped: "a person has taken over, or a fault of its hardware needs one, " +
			"or the node is no longer dead, stuck or quarantined",
	}
}

// Repairs yields the repairs that a state has, ended or not, each with its one node.
func Repairs(state fleet.State) iter.Seq2[string, fleet.Rollout] {
	return func(yield func(string, fleet.Rollout) bool) {
		for one := range state.Operations() {
			if KindOf(one).automatic && !yield(one.Waves[0][0], one) {
				return
			}
		}
	}
}

// NeedsAssessment reports whether a repair is unfinished, so that a Cluster needs its Assessment.
func NeedsAssessment(state fleet.State) bool {
	for _, one := range Repairs(state) {
		if !one.State.Ended() {
			return true
		}
	}
	return false
}

// PlanRepair returns the repair of a node. If its agent reports, that is asked for a reboot first, and else its BMC for
// a reset. The name follows from the state, so that a second proposal with the same one is refused.
func PlanRepair(state fleet.State, node, cause, evidence string, reports bool) fleet.Rollout {
	first := fleet.StageReset
	if reports {
		first = fleet.StageReboot
	}
	return fleet.Rollout{
		Name:        fleet.PurposeRepair.NameAt(state.LastStep() + 1),
		Purpose:     fleet.PurposeRepair,
		Stages:      []fleet.Stage{fleet.StageDrain, first, fleet.StageCycle, fleet.StageReturn},
		Method:      fleet.MethodReboot,
		Waves:       [][]string{{node}},
		MaxFailures: 1,
		Timeout:     repairTimeout,
		BurnIn:      true,
		Why:         phrase.Cut(phrase.OneLine(cause), fleet.MaxWhy),
		Evidence:    phrase.Cut(evidence, fleet.MaxEvidence),
	}
}

// repairEndsEarly ends the repair of a node that has recovered, or that a person has taken care of.
func (t *turn) repairEndsEarly(n subject) (_ outcome, ends bool) {
	switch {
	case n.boot.IsReady(t.Now):
		return outcome{verdict: arrived}, true
	case t.hasOpenWipe(n.Name) || !t.State.RepairsNode(n.Node) || t.Defective[n.Name]:
		return outcome{verdict: skipped}, true
	case n.stage == fleet.StageDrain && t.Outbreak != "": // a person must be able to take it
		return outcome{verdict: postponed}, true
	case n.stage.Restarts() || t.Broken[n.Name] != "":
		return outcome{}, false
	case t.isLate(n): // it boots by itself, or fails in a way that a restart does not fix
		return outcome{verdict: skipped}, true
	}
	return outcome{}, true
}

// mayRepair makes sure again that a repair may restart its node.
func (t *turn) mayRepair(n subject) (_ outcome, may bool) {
	hasAnswer := t.State.SchedulerOf(n.Node) != "" && t.hasView(n)
	switch o := t.drained(n); {
	case o.verdict == failed, o.verdict == postponed:
		return o, false
	case t.Outbreak != "" || t.one.State != fleet.RolloutRunning || o.verdict != complete && hasAnswer:
		return outcome{verdict: postponed}, false
	default:
		return outcome{}, o.verdict == complete && t.Broken[n.Name] != ""
	}
}
