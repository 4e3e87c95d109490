package rules

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/hwfault"
)

// checkFaultClasses refuses a new code in the setting fault_class that no error has. It warns of a class by which users
// could take nodes out of service.
func checkFaultClasses(c Change) (warnings []string, err error) {
	for _, o := range c.Edit.Puts {
		was, _ := c.Before.Object(o.Ref())
		classes := faultClassesOf(o)
		for _, code := range slices.Sorted(maps.Keys(classes)) {
			if faultClassesOf(was)[code] == classes[code] {
				continue
			}
			if err := hwfault.CheckCode(code); err != nil {
				return nil, Violation{o.Ref(), "fault_class", err.Error()}.refusal()
			}
			if hwfault.DefaultClass(code) == fleet.ClassApplication && fleet.FaultClass(classes[code]).IsFault() {
				warnings = append(warnings, fmt.Sprintf("a user's program can cause %s, so with the class %s any user "+
					"can take nodes out of service; the default is application", code, classes[code]))
			}
		}
	}
	slices.Sort(warnings)
	return slices.Compact(warnings), nil
}

// warnOfOpenFaults names the nodes that a change quarantines for the faults that their hardware has already.
func warnOfOpenFaults(c Change) []string {
	quarantines := func(state fleet.State, node string) bool {
		n, _ := state.Resolve(node) // a node that cannot be resolved does not boot
		return hwfault.IsEnforced(state, n) && n.OnFault == fleet.FaultsQuarantine
	}
	var nodes []string
	for record := range c.Before.FaultRecords() {
		n, exists := c.Before.NodeByMAC(record.MAC)
		isFaulty := exists && slices.ContainsFunc(record.Faults, fleet.StoredFault.IsOpen)
		if isFaulty && !quarantines(c.Before, n.Name) && quarantines(c.After, n.Name) {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	return []string{fleet.NodeRange(nodes) + " will be quarantined for open faults of hardware; list them with: " +
		"samara node faults"}
}

func faultClassesOf(o fleet.Object) map[string]string {
	switch {
	case o.Node != nil:
		return o.Node.FaultClass
	case o.Profile != nil:
		return o.Profile.FaultClass
	}
	return nil
}
