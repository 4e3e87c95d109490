package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/nodestate"
	"github.com/samara-hpc/samara/internal/power"
)

// A powerPlan is what a power action would hit. A dry run only reads, and sends no request for the action, so no
// controller of any release can carry it out.
type powerPlan struct {
	Action   power.Action  `json:"action"`
	DryRun   bool          `json:"dry_run"`
	Nodes    []powerTarget `json:"nodes"`
	Warnings []string      `json:"warnings,omitempty"`
}

// A powerTarget is a node of a powerPlan.
type powerTarget struct {
	Node    string         `json:"node"`
	State   string         `json:"state"`
	Running fleet.ImageRef `json:"running,omitzero"`
	BMC     netip.Addr     `json:"bmc,omitzero"`
	Driver  string         `json:"driver,omitempty"`
}

// planPower returns the dry run of an action.
func planPower(action power.Action, nodes []api.NodeView, warnings []string) result {
	plan := powerPlan{Action: action, DryRun: true, Warnings: warnings}
	t := table{head: []string{"NODE", "STATE", "RUNNING", "BMC"}}
	var unreachable []string
	for _, n := range nodes {
		plan.Nodes = append(plan.Nodes, powerTarget{n.Name, n.State, n.Running, n.BMC.Address, n.BMC.Driver})
		bmc := addressText(n.BMC.Address)
		if n.BMC.Driver == fleet.BMCWakeOnLAN {
			bmc = "Wake-on-LAN"
		}
		if bmc == "" && (action != api.PowerReboot || n.Running.IsZero()) {
			unreachable = append(unreachable, n.Name)
		}
		t.add(orDashes(n.Name, n.State, n.Running.String(), bmc)...)
	}
	if len(unreachable) > 0 {
		plan.Warnings = append(plan.Warnings, fleet.FoldNames(unreachable)+": no BMC address; this would fail")
	}
	text := t.String() + "\nplan: " + describePower(action, nodes) + "; nothing was sent\n"
	for _, warning := range plan.Warnings {
		text += "warning: " + printable(warning) + "\n"
	}
	return result{data: plan, text: text}
}

// describePower returns "off n[1-3] (3 nodes)".
func describePower(action power.Action, nodes []api.NodeView) string {
	return fmt.Sprintf("%s %s (%s)", action, fleet.FoldNames(namesOfNodes(nodes)), count(len(nodes), "node"))
}

func namesOfNodes(nodes []api.NodeView) []string {
	return mapSlice(nodes, func(n api.NodeView) string { return n.Name })
}

// powerWarnings returns what follows from an action: whose jobs end, and who does not come back.
func powerWarnings(action power.Action, nodes []api.NodeView) (warnings []string) {
	ends := action != power.On && action != power.Status
	var running, external, unbootable []string
	for _, n := range nodes {
		if n.State == nodestate.StateExternal {
			external = append(external, n.Name)
			continue
		}
		if !n.Running.IsZero() {
			running = append(running, n.Name)
		}
		if n.Next.IsZero() {
			unbootable = append(unbootable, n.Name)
		}
	}
	add := func(applies bool, names []string, what string) {
		if applies && len(names) > 0 {
			warnings = append(warnings, fleet.FoldNames(names)+": "+what)
		}
	}
	add(ends, running, "running; jobs there are not drained, and end")
	ofExternal := map[power.Action]string{api.PowerReboot: "a reboot is refused"}[action]
	add(ends, external, "booted by another server; "+cmp.Or(ofExternal, "any jobs there end"))
	add(startsBoot(action), unbootable, "no image to boot next")
	return warnings
}

func startsBoot(action power.Action) bool {
	return action != power.Off && action != power.Soft && action != power.Status
}

// bootLosses returns warnings about the data that the next boots of nodes destroy. A failure stops no power action.
func (a *app) bootLosses(ctx context.Context, c *api.Client, nodes []api.NodeView) []string {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	losses, err := c.BootLosses(ctx, hostlist.Fold(namesOfNodes(nodes)))
	if err != nil && !errors.Is(err, fleet.ErrNotFound) { // a controller of an earlier release changes no disks
		return []string{"cannot check whether the next boot destroys data: " + err.Error()}
	}
	return losses
}
