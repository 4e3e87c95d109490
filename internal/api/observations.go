package api

import (
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A NodeView is a node without secrets, and its state.
type NodeView = nodestate.NodeView

// States of a node, beside the last fleet.Phase that its boot reached.
const (
	StateUnseen      = nodestate.StateUnseen
	StateFailing     = nodestate.StateFailing
	StateStuck       = nodestate.StateStuck
	StateSilent      = nodestate.StateSilent
	StateReady       = nodestate.StateReady
	StateQuarantined = nodestate.StateQuarantined
	StateExternal    = nodestate.StateExternal
)

// checkSelection adds the warnings about a selection of nodes to the answer. Whoever evaluates it reports its errors.
func (r *Request) checkSelection(text string) {
	if s, err := selection.Parse(text); err == nil {
		r.warnings = append(r.warnings, s.Warnings(r.State.ResolveAll())...)
	}
}

// phaseTimes returns how long the latest boots took. It leaves out deleted nodes, which the journal may still have.
func phaseTimes(state fleet.State, latest map[string]fleet.Boot) []nodestate.PhaseTime {
	return nodestate.PhaseTimes(func(yield func(fleet.Boot) bool) {
		for name, b := range latest {
			if _, exists := state.Node(name); exists && !yield(b) {
				return
			}
		}
	})
}
