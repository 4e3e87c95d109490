package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
)

// A powerDryRun is what a power action would hit. A dry run only reads, and sends no request for the action, so no
// controller of any release can carry it out.
type powerDryRun struct {
	Action   power.Action            `json:"action"`
	DryRun   bool                    `json:"dry_run"`
	Nodes    []powerplan.PowerTarget `json:"nodes"`
	Warnings []string                `json:"warnings,omitempty"`
}

// planPower returns the result of a dry run.
func (a *app) planPower(cmd *cobra.Command, plan powerplan.PowerPlan) result {
	t := table{head: []string{"NODE", "STATE", "RUNNING", "BMC"}}
	for _, n := range plan.Nodes {
		bmc := addressText(n.BMC)
		if n.Driver == fleet.BMCWakeOnLAN {
			bmc = "Wake-on-LAN"
		}
		t.add(orDashes(n.Node, cmp.Or(n.Down, n.State), n.Running.String(), bmc)...)
	}
	text := "\nplan: " + plan.Question + "; nothing was sent\n" + warningLines(mapSlice(plan.Warnings, printable))
	text = a.foldPlan(cmd, t.String()+text, func() string { return firstLines(t.foldNodes(3).String()) + text })
	return result{data: powerDryRun{plan.Action, true, plan.Nodes, plan.Warnings}, text: text}
}

func namesOfNodes(nodes []api.NodeView) []string {
	return mapSlice(nodes, func(n api.NodeView) string { return n.Name })
}

// checkPower returns the controller's plan of an action, for its Oversteps and LeftOut. A failure stops the action only
// if the plan might have left some of the selected nodes out.
func (a *app) checkPower(
	ctx context.Context, c *api.Client, q api.PowerPlanRequest, nodes []api.NodeView,
) (powerplan.PowerPlan, error) {
	if q.Action == power.Status {
		return powerplan.PowerPlan{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	plan, err := api.PlanPower.Call(ctx, c, q)
	if err == nil || errors.Is(err, fleet.ErrNotFound) { // a controller of an earlier release has no budgets
		return plan, nil
	}
	maintained := slices.DeleteFunc(slices.Clone(nodes), func(n api.NodeView) bool { return n.Maintenance == nil })
	if powerplan.Boots(q.Action) && len(maintained) > 0 && len(maintained) < len(nodes) {
		return plan, fmt.Errorf("nothing was switched, since the maintenance of %s cannot be checked: %w; "+
			"try again, or select those nodes and the others separately", fleet.FoldNames(namesOfNodes(maintained)), err)
	}
	plan.Oversteps = []string{"cannot check budgets, maintenances and operations: " + err.Error()}
	return plan, nil
}

// withoutNodes returns nodes without those that have one of some results.
func withoutNodes(nodes []api.NodeView, results []power.Result) []api.NodeView {
	names := map[string]bool{}
	for _, r := range results {
		names[r.Node] = true
	}
	return slices.DeleteFunc(nodes, func(n api.NodeView) bool { return names[n.Name] })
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
