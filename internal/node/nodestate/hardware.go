package nodestate

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/hwfault"
)

// This file has the conditions that faults of hardware cause.

// conditionOf returns the condition of one of the node's faults.
func (f nodeObservation) conditionOf(fault fleet.Fault) Condition {
	cause, text := NeedsPerson, fault.String()
	switch {
	case fault.Kind != fleet.FaultHardware:
		cause, text = Degraded, "degraded: "+text
	case hwfault.IsNewLinkFault(f.placeholders.state.FaultsOf(f.node), fault):
		cause = LinkFailing
	case fault.Hardware.Class == fleet.ClassReboot:
		cause = NeedsReboot
	}
	return Condition{f.node.Name, cause, fault.Since, QuotedReason(f.node, text)}
}

// isDefective reports whether a node has a fault that needs a person, and that quarantines each of its boots.
func (f nodeObservation) isDefective() bool {
	state := f.placeholders.state
	needsPerson := func(fault fleet.Fault) bool { return fault.Hardware.Class == fleet.ClassPerson }
	return (hwfault.NeedsPerson(state.FaultsOf(f.node)) || slices.ContainsFunc(f.boot.Faults, needsPerson)) &&
		hwfault.IsEnforced(state, f.node, hwfault.FaultsOf(f.boot)...) && f.healthPolicy().Quarantine
}

// groupLinks replaces the conditions LinkFailing by one FabricDown for each node, if many nodes have them. Otherwise
// they wait for the leader, unless that cannot store them.
func (o Observations) groupLinks(all map[Cause][]Condition, withPorts int) {
	links := all[LinkFailing]
	if len(links) == 0 {
		return
	}
	nodes := slices.CompactFunc(slices.Clone(links), func(a, b Condition) bool { return a.Node == b.Node })
	if !o.FabricFails && !hwfault.IsOfFabric(len(nodes), withPorts) {
		all[LinkFailing] = slices.DeleteFunc(links, func(c Condition) bool {
			return o.state.Format() >= hwfault.Format || o.now.Sub(c.Since) < hwfault.LinkDelay
		})
		return
	}
	delete(all, LinkFailing)
	const pattern = Names + " had faults of InfiniBand or RoCE links at the same time"
	for _, c := range nodes {
		all[FabricDown] = append(all[FabricDown], Condition{c.Node, FabricDown, c.Since, OwnReason(c.Node, pattern)})
	}
}
