package agentreport

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// Inventory returns a handler that asks for the disks of a node while a journal lacks them.
func Inventory(journal *observe.Journal) Handler {
	return func(x *Exchange) { x.Answer.WantInventory = journal.LacksInventory(x.Node.Name, x.Report.Disks) }
}

// Health answers with a node's health policy, and with changed settings that may mend what the node fails.
func Health(x *Exchange) {
	node := x.Node.Name
	x.Answer.Checks = newChecks(x.State, node, x.Report.Health)
	x.Answer.Undrain = newUndrain(x.State, x.Boot)
	x.Answer.Health = x.State.HealthPolicyOf(x.Node)
	x.Answer.Undeclared = undeclared(x.State.For(node), node, x.Report.Faults)
}

// newChecks returns the present health checks of a node that fails other ones, or nil.
func newChecks(state fleet.State, node string, h fleet.HealthReport) *fleet.HealthChecks {
	if h.Failure == "" {
		return nil
	}
	n, err := state.For(node).Resolve(node)
	if checks := n.HealthChecks(); err == nil && checks.ID() != h.Checks {
		return &checks
	}
	return nil
}

// undeclared returns the interfaces among the faults of a node that it need not have.
func undeclared(state fleet.State, node string, faults []fleet.Fault) (names []string) {
	for _, f := range faults[:min(len(faults), fleet.MaxFaults)] {
		if f.Kind == fleet.FaultInterface {
			names = append(names, f.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	for _, i := range netif.DeclaredOf(state, node) {
		names = slices.DeleteFunc(names, func(name string) bool { return name == i.Name })
	}
	return names
}

// newUndrain returns the present undrain command of a node that is up and does not get ready, or nil.
func newUndrain(state fleet.State, b fleet.Boot) *string {
	if b.Failure == "" || !b.Reached(fleet.PhaseBooted) || b.Reached(fleet.PhaseReady) {
		return nil
	}
	n, err := state.Resolve(b.Node)
	if err != nil {
		return nil
	}
	return &n.Undrain
}
