// Package powerplan has the rules of the plain power actions: which nodes they hit, what follows, and what to ask
// before them.
package powerplan

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// Reboot asks running nodes to reboot, and the BMCs of the others to switch them off and on.
const Reboot power.Action = "reboot"

// StateRebooting is the state of a node that has said that it reboots.
const StateRebooting power.State = "rebooting"

// StateRestarted is the state of a node that was left alone, because the boot that a request names had already ended.
const StateRestarted power.State = "restarted"

// Unconfirmed decides about a node that cannot be asked to reboot, or has not confirmed the request. Either its BMC
// cycles its power, or it has the result. spared means that its confirmation may only have been missed.
func Unconfirmed(state fleet.State, node string, spared bool) (_ power.Result, cycles bool) {
	switch n, err := state.Resolve(node); {
	case spared:
		return power.Result{Node: node, State: StateRebooting}, false
	case n.BootsLocally():
		const local = "it boots its own disk, and has no agent; reboot it in its own system, " +
			"or cut its power: samara power cycle "
		return power.Result{Node: node, Error: local + node, Cause: local + bmc.AnyNodes}, false
	case err == nil && !state.Netboots(n): // it may run jobs all the same
		const external = "another server boots it; to switch it off and on all the same: samara power cycle "
		return power.Result{Node: node, Error: external + node, Cause: external + bmc.AnyNodes}, false
	}
	return power.Result{}, true
}

// A PowerPlan is the preview of a power action. Its lists are never nil.
type PowerPlan struct {
	Action   power.Action  `json:"action"`
	Nodes    []PowerTarget `json:"nodes"`
	Warnings []string      `json:"warnings"`
	Question string        `json:"question"` // such as "off n[1-3] (3 nodes)"
	Confirm  bool          `json:"confirm"`  // a person must answer the question before the action
	Command  string        `json:"command"`  // that performs the action, for a shell

	// LeftOut has a result for each selected node that is not in Nodes, since it is in maintenance.
	LeftOut []power.Result `json:"left_out,omitempty"`

	Oversteps []string `json:"oversteps,omitempty"` // the warnings about limits, firmware, maintenance and operations

	// Boots names the present boots of the nodes, for the request of a reboot, a cycle or a reset.
	Boots string `json:"boots,omitempty"`
}

// A PowerTarget is a node of a PowerPlan.
type PowerTarget struct {
	Node    string         `json:"node"`
	State   string         `json:"state"`
	Running fleet.ImageRef `json:"running,omitzero"`
	BMC     netip.Addr     `json:"bmc,omitzero"`
	Driver  string         `json:"driver,omitempty"`
	Down    string         `json:"down,omitempty"` // why it does not run; tables show that in place of State
}

// CheckAction returns an error if an action has no preview.
func CheckAction(action power.Action) error {
	if action == power.Status || Switches(action) {
		return nil
	}
	return fmt.Errorf("%w action %.20q: want status, on, soft, off, cycle, reset or reboot", fleet.ErrInvalid, action)
}

// Switches reports whether an action may start or end a boot.
func Switches(action power.Action) bool { return action == power.On || Interrupts(action) }

// SwitchesOff reports whether an action is an order that a machine is to be off.
func SwitchesOff(action power.Action) bool { return action == power.Off || action == power.Soft }

// Interrupts reports whether an action ends what runs on a machine.
func Interrupts(action power.Action) bool {
	return slices.Contains([]power.Action{power.Soft, power.Off, power.Cycle, power.Reset, Reboot}, action)
}

// Restarts reports whether an action ends a boot and starts another, and so must not be carried out twice.
func Restarts(action power.Action) bool { return Interrupts(action) && Boots(action) }

// Boots reports whether an action starts a boot.
func Boots(action power.Action) bool {
	return slices.Contains([]power.Action{power.On, power.Cycle, power.Reset, Reboot}, action)
}

// New returns the plan of an action on the nodes that a selection stands for. losses are warnings about the data that
// their next boots destroy.
func New(action power.Action, selection string, nodes []nodestate.NodeView, losses []string) PowerPlan {
	plan := PowerPlan{
		Action:   action,
		Nodes:    make([]PowerTarget, len(nodes)),
		Warnings: append(Consequences(action, nodes), losses...),
		Confirm:  Interrupts(action),
		Command:  phrase.Command("power", string(action), selection),
	}
	if action == Reboot {
		plan.Command = phrase.Command("reboot", selection)
	}
	var names, unreachable []string
	for i, n := range nodes {
		plan.Nodes[i] = PowerTarget{n.Name, n.State, n.Running, n.BMC.Address, n.BMC.Driver, n.Down}
		names = append(names, n.Name)
		hasBMC := n.BMC.Address.IsValid() || n.BMC.Driver == fleet.BMCWakeOnLAN
		if !hasBMC && (action != Reboot || n.Running.IsZero()) {
			unreachable = append(unreachable, n.Name)
		}
	}
	if len(unreachable) > 0 {
		plan.Warnings = append(plan.Warnings, fleet.FoldNames(unreachable)+": no BMC address; this would fail")
	}
	plan.Question = fmt.Sprintf("%s %s (%s)", action, fleet.FoldNames(names), phrase.Count(len(names), "node"))
	return plan
}

// Consequences returns warnings about whose jobs end, and who does not come back. The result is never nil.
func Consequences(action power.Action, nodes []nodestate.NodeView) []string {
	var running, local, external, unbootable []string
	for _, n := range nodes {
		if n.LocalSystem != "" {
			local = append(local, n.Name)
			continue
		}
		if n.State == nodestate.StateExternal {
			external = append(external, n.Name)
			continue
		}
		if !n.Running.IsZero() {
			running = append(running, n.Name)
		}
		if n.Next.IsZero() && !n.BootsLocally() {
			unbootable = append(unbootable, n.Name)
		}
	}
	warnings := []string{}
	add := func(applies bool, names []string, what string) {
		if applies && len(names) > 0 {
			warnings = append(warnings, fleet.FoldNames(names)+": "+what)
		}
	}
	add(Interrupts(action), running, "running; jobs there are not drained, and end")
	ofExternal := map[power.Action]string{Reboot: "a reboot is refused"}[action]
	add(Interrupts(action), external, "booted by another server; "+cmp.Or(ofExternal, "any jobs there end"))
	ofLocal := map[power.Action]string{Reboot: "a reboot is refused", power.Soft: "all that runs there ends"}[action]
	add(Interrupts(action), local, "booted from a local disk; "+
		cmp.Or(ofLocal, "data that is not written yet is lost"))
	add(Boots(action), unbootable, "no image to boot next")
	return warnings
}

// Spared is what becomes of the nodes in maintenance among those that a command is to start or restart.
type Spared struct {
	LeftOut  map[string]string // why, by node
	Warnings []string          // about those, and about the others in maintenance
}

// SpareMaintenance decides which of the nodes of a selection are left out because somebody may be working on them. The
// person has meant a node that is given by name, and a selection that has only nodes in maintenance.
func SpareMaintenance(state fleet.State, selected string, nodes []string) Spared {
	parsed, _ := selection.Parse(selected) // the nodes come from it
	all := !slices.ContainsFunc(nodes, func(node string) bool { return !state.InMaintenance(node) })
	named := slices.Sorted(slices.Values(parsed.Named()))
	spared, alike := Spared{LeftOut: map[string]string{}}, map[string][]string{}
	for _, node := range nodes {
		text := InMaintenance(state, node)
		if text == "" {
			continue
		}
		if _, isNamed := slices.BinarySearch(named, node); !all && !isNamed {
			text = "left out; " + text
			spared.LeftOut[node] = text
		}
		alike[text] = append(alike[text], node)
	}
	for _, text := range slices.Sorted(maps.Keys(alike)) {
		spared.Warnings = append(spared.Warnings, fleet.FoldNames(alike[text])+": "+text)
	}
	return spared
}

// InMaintenance returns "in maintenance by mia: new fans", or "" for a node that is in none.
func InMaintenance(state fleet.State, node string) string {
	m, found := state.Maintenance(node)
	if !found {
		return ""
	}
	return fmt.Sprintf("in maintenance by %s: %s", m.Author, m.Reason)
}
