// Package faultrecord is the controllers' part of the faults of hardware: what the leader stores, what agents get back,
// and what people see and clear. Package hwfault is the agent's part. It does no I/O.
package faultrecord

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/hwfault"
)

// Order returns the order for the agent of a resolved node, without the faults that were cleared.
func Order(state fleet.State, n fleet.Node, reported ...fleet.Fault) fleet.FaultOrder {
	return fleet.FaultOrder{
		Enforced: hwfault.IsEnforced(state, n, reported...),
		Classes:  n.FaultClass,
		Open:     hwfault.OpenFaults(state.FaultsOf(n)),
	}
}

// AnswerReport gives an agent its order.
func AnswerReport(x *agentreport.Exchange) {
	n, _ := x.State.Resolve(x.Node.Name) // it has just sent a report
	reported, cleared := hwfault.FaultsOf(x.Boot), x.State.FaultsOf(n).Cleared
	x.Answer.Faults = Order(x.State, n, reported...)
	for _, f := range reported {
		if slices.Contains(cleared, f.Hardware.ID) {
			x.Answer.Faults.Cleared = append(x.Answer.Faults.Cleared, f.Hardware.ID)
		}
	}
}

// A MachineFaults is what is known of the errors of a node's machine.
type MachineFaults struct {
	Node string `json:"node"`

	// Faults are the open ones and the last ones that have ended, the oldest first. One that the leader has not stored
	// has no boot.
	Faults []fleet.StoredFault `json:"faults,omitempty"`
	// Recorded are the latest errors of the present boot that are no faults.
	Recorded []fleet.Fault `json:"recorded,omitempty"`
}

// List returns the faults of those among some nodes that have had any error. present returns the present boot of one.
func List(state fleet.State, nodes []string, present func(node string) fleet.Boot) []MachineFaults {
	all := []MachineFaults{}
	for _, name := range nodes {
		n, _ := state.Node(name)
		b, record := present(name), state.FaultsOf(n)
		m := MachineFaults{Node: name, Faults: slices.Clone(record.Faults)}
		for _, f := range hwfault.FaultsOf(b) {
			if indexOf(record, f) < 0 && !slices.Contains(record.Cleared, f.Hardware.ID) {
				m.Faults = append(m.Faults, fleet.StoredFault{Fault: f})
			}
		}
		isFault := func(f fleet.Fault) bool { return f.Hardware.Class.IsFault() }
		m.Recorded = slices.DeleteFunc(slices.Clone(b.Notices), isFault)
		if len(m.Faults)+len(m.Recorded) > 0 {
			all = append(all, m)
		}
	}
	return all
}

// OnlyOpen returns a list with only its open faults. The result is never nil.
func OnlyOpen(list []MachineFaults) []MachineFaults {
	return filter(list, fleet.StoredFault.IsOpen)
}

func filter(list []MachineFaults, keep func(fleet.StoredFault) bool) []MachineFaults {
	kept := []MachineFaults{}
	for _, m := range list {
		faults := slices.DeleteFunc(slices.Clone(m.Faults), func(f fleet.StoredFault) bool { return !keep(f) })
		if len(faults) > 0 {
			kept = append(kept, MachineFaults{Node: m.Node, Faults: faults})
		}
	}
	return kept
}

// indexOf returns the place of a reported fault in a record, or -1.
func indexOf(r fleet.FaultRecord, f fleet.Fault) int {
	return slices.IndexFunc(r.Faults, func(stored fleet.StoredFault) bool { return stored.Hardware.ID == f.Hardware.ID })
}

// A Choice narrows the faults of some nodes down. The zero value has all of them.
type Choice struct {
	Part string   `json:"part,omitempty"` // a slot, a serial number, or the name of a part in its fault
	IDs  []string `json:"ids,omitempty"`  // the faults that a person has confirmed
}

func (c Choice) has(f fleet.StoredFault) bool {
	h := f.Hardware
	shortName, _, _ := strings.Cut(f.Name, " (")
	return (c.Part == "" || slices.Contains([]string{h.Slot, h.Serial, f.Name, shortName}, c.Part)) &&
		(len(c.IDs) == 0 || slices.Contains(c.IDs, h.ID))
}

// Clear returns the command that clears some of the open faults in a list, and those faults.
func Clear(state fleet.State, list []MachineFaults, chosen Choice) (c fleet.ClearFaults, _ []MachineFaults, _ error) {
	cleared := filter(OnlyOpen(list), chosen.has)
	for _, m := range cleared {
		n, _ := state.Node(m.Node)
		machine, _ := state.MachineOf(n)
		c.Machines = append(c.Machines, fleet.ClearedFaults{MAC: machine.MAC, IDs: IDs(m)})
	}
	if len(cleared) > 0 {
		return c, cleared, nil
	}
	what := "open faults of these nodes"
	if chosen.Part != "" {
		what = fmt.Sprintf("open faults of the part %.80q in these nodes", chosen.Part)
	}
	return c, nil, fmt.Errorf("%s: %w; list the faults and their slots with: samara node faults", what, fleet.ErrNotFound)
}

// IDs returns the IDs of the faults of some machines.
func IDs(list ...MachineFaults) (ids []string) {
	for _, m := range list {
		for _, f := range m.Faults {
			ids = append(ids, f.Hardware.ID)
		}
	}
	return ids
}

// ClearWarnings returns what a person who clears some faults may not expect.
func ClearWarnings(cleared []MachineFaults) (warnings []string) {
	warn := func(text string, applies func(fleet.StoredFault) bool) {
		var nodes []string
		for _, m := range filter(cleared, applies) {
			nodes = append(nodes, m.Node)
		}
		if len(nodes) > 0 {
			warnings = append(warnings, fleet.FoldNames(nodes)+": "+text)
		}
	}
	isState := func(f fleet.StoredFault) bool { return hwfault.IsState(f.Hardware.Code) }
	warn("a part is still missing, or a link is still down or slow; once cleared, that counts as normal", isState)
	warn("a fault needs a reboot; once it is cleared, the node takes jobs without one", func(f fleet.StoredFault) bool {
		return f.Hardware.Class == fleet.ClassReboot && !isState(f)
	})
	return warnings
}
