package api

import (
	"fmt"
	"iter"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/nodestate"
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

// observations returns the present observations, for nodes of state with the fields of their profiles.
func (s *Server) observations(state fleet.State, nodes iter.Seq[fleet.Node]) nodestate.Observations {
	return nodestate.New(state, nodes, nodestate.Source{
		Now:       s.Now(),
		Latest:    s.Journal.Latest(),
		Warnings:  s.Journal.Warnings(),
		Unknown:   s.Journal.UnknownMachines(),
		Ran:       s.Journal.LastImage,
		Addresses: s.addresses(),
	})
}

// addresses returns where nodes reach each controller, by its id.
func (s *Server) addresses() map[string]fleet.Addresses {
	addresses := map[string]fleet.Addresses{}
	if s.Controllers != nil {
		for _, c := range s.Controllers() {
			addresses[c.ID] = c.Addresses
		}
	}
	return addresses
}

// running returns what each node runs now.
func (s *Server) running() func(node string) fleet.ImageRef {
	latest, now := s.Journal.Latest(), s.Now()
	return func(node string) fleet.ImageRef { return nodestate.Running(latest[node], now) }
}

// observer returns what selections ask about the nodes of a state. It looks at observations once it is called.
func (s *Server) observer(state fleet.State) selection.Observer {
	now := sync.OnceValue(func() nodestate.Observations { return s.observations(state, state.ResolveAll()) })
	return func(field, value string) (func(string) bool, error) { return now().Observed(field, value) }
}

// summaryProblems returns what is wrong with nodes.
func summaryProblems(s nodestate.Summary) []Problem {
	all := nodeProblems(s.Unhealthy)
	if len(s.Drifted) > 0 {
		all = append(all, driftProblem(s.Drifted))
	}
	if len(s.Lost) > 0 {
		all = append(all, Problem{
			What: fmt.Sprintf("%s stopped reporting: powered off, crashed or disconnected", fleet.FoldNames(s.Lost)),
			Fix:  "see the console, and the link to the controllers; after a day without a report, a node counts as powered off on purpose",
		})
	}
	if s.Unclear > 0 {
		all = append(all, Problem{
			What: fmt.Sprintf("%d machines ask to boot whose MAC addresses belong to no node, while nodes on their networks were never seen: is an address mistyped?", s.Unclear),
			Fix:  "samara node unknown lists them; if one is a node: samara node set NAME --mac MAC",
		})
	}
	return all
}
