package hwfault

import (
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// This file has what agents and controllers must agree on.

// Format is the format of the state from which on it stores faults.
const Format = 18

const (
	// LinkDelay is how long the fault of a link must last before it counts as that of its node. By then, the other nodes
	// of a switch have reported theirs.
	LinkDelay = 90 * time.Second
	// LinkMemory is how long an agent reports the flaps and errors of a link, unless the leader stores them. Those that
	// the whole fabric has had are never stored, and so nobody clears them.
	LinkMemory = 5 * time.Minute

	manyLinks = 8 // nodes, as for those that die together
)

// IsEnforced reports whether the stored and the reported faults of a node's hardware count for on_fault and for
// operations. They do, unless all are from before the upgrade of a cluster in which none counted.
func IsEnforced(state fleet.State, n fleet.Node, reported ...fleet.Fault) bool {
	faults := slices.Concat(OpenFaults(state.FaultsOf(n)), reported)
	counted := state.Services().HardwareFaults
	return counted != nil && *counted || len(faults) == 0 ||
		slices.ContainsFunc(faults, func(f fleet.Fault) bool { return f.Actionable })
}

// OpenFaults returns the faults in the record of a machine that have not ended.
func OpenFaults(r fleet.FaultRecord) (faults []fleet.Fault) {
	for _, f := range r.Faults {
		if f.IsOpen() {
			faults = append(faults, f.Fault)
		}
	}
	return faults
}

// MayBeTuning reports whether an agent may have taken changes of a port's settings for a fault.
func MayBeTuning(f fleet.Fault, agent fleet.HealthReport) bool {
	return f.Hardware.Code == codeLinkFlapping && !agent.CountsLinkLosses
}

// FaultsOf returns the faults of hardware that a boot has reported, also those that are only reported.
func FaultsOf(b fleet.Boot) (faults []fleet.Fault) {
	for _, list := range [][]fleet.Fault{b.Faults, b.Notices} {
		for _, f := range list {
			if f.Kind == fleet.FaultHardware && f.Hardware.Class.IsFault() {
				faults = append(faults, f)
			}
		}
	}
	return faults
}

// IsNewLinkFault reports whether a fault is that of a link, and the record of its machine does not have it.
func IsNewLinkFault(record fleet.FaultRecord, f fleet.Fault) bool {
	isOpen := func(stored fleet.StoredFault) bool { return stored.Hardware.ID == f.Hardware.ID && stored.IsOpen() }
	return f.Hardware.Port > 0 && !slices.ContainsFunc(record.Faults, isOpen) &&
		!slices.Contains(record.Cleared, f.Hardware.ID)
}

// NeedsPerson reports whether the record of a machine has an open fault that no reboot ends.
func NeedsPerson(record fleet.FaultRecord) bool {
	return slices.ContainsFunc(record.Faults, func(f fleet.StoredFault) bool {
		return f.IsOpen() && f.Hardware.Class == fleet.ClassPerson
	})
}

// IsOfFabric reports whether so many nodes have new faults of links that the cause is elsewhere. all is the number of
// running nodes with ports in use.
func IsOfFabric(failing, all int) bool {
	return failing >= manyLinks || failing > 1 && 2*failing >= all
}

// Repeated returns a fault as one that reboots have not cured.
func Repeated(f fleet.Fault) fleet.Fault {
	const suffix = ", and reboots have not cured it"
	f.Hardware.Class, f.Hardware.Repeated = fleet.ClassPerson, true
	f.Reason = strings.TrimSuffix(f.Reason, suffix) + suffix
	return f
}
