package main

// This file prints the inventory for samara node hardware.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// withInventory explains the error of a controller that has no inventory.
func withInventory(err error) error {
	if errors.Is(err, fleet.ErrNoRoute) {
		return fmt.Errorf("%w: that controller's release has no inventory; upgrade all controllers", err)
	}
	return err
}

// refreshHardware reads the BMCs of the selected nodes. failed has the number of those that were not read completely.
func (a *app) refreshHardware(cmd *cobra.Command, args []string) (failed, err error) {
	err = a.onNodes(cmd, args, func(ctx context.Context, c *api.Client, names []string, bar *progressBar) error {
		results, err := api.RefreshHardware.Call(ctx, c, api.RefreshHardwareRequest{Nodes: names}, bar.update)
		if err != nil {
			return withInventory(err)
		}
		bar.close()
		var groups table
		if groups, failed = groupResults(results, func(power.Result) string { return "read" }); failed == nil {
			return nil
		}
		return printAside(cmd, groups.String()+"\n")
	})
	return failed, err
}

// machinesOf returns the machines of nodes, with some details, by node.
func (a *app) machinesOf(ctx context.Context, nodes []string, details ...string) (map[string]inventory.View, error) {
	machines := map[string]inventory.View{}
	for some := range slices.Chunk(nodes, api.MaxDetailedNodes) {
		views, err := fetch(ctx, a, func(ctx context.Context, c *api.Client) ([]inventory.View, error) {
			return c.Hardware(ctx, hostlist.Fold(some), details...)
		})
		if errors.Is(err, fleet.ErrNoRoute) && len(details) == 0 {
			break // an earlier release has the counts
		} else if err != nil {
			return nil, withInventory(err)
		}
		for _, v := range views {
			machines[v.Node] = v
		}
	}
	return machines, nil
}

// inventoryWarnings returns why BMCs were not read, and which have pending settings.
func inventoryWarnings(items []listItem) []string {
	nodes := map[string][]string{}
	for _, item := range items {
		m := item.view.(nodeHardware).Machine
		if m.BMCFailure != "" {
			text := "the last reading of the BMC failed; to see why, name one node: samara node hardware NODE"
			if len(items) == 1 {
				text = "the last reading of the BMC failed: " + m.BMCFailure
			}
			nodes[text] = append(nodes[text], item.name)
		}
		if len(m.Pending) > 0 {
			text := "pending BIOS settings: " + inventory.DescribePending(m.Pending)
			nodes[text] = append(nodes[text], item.name)
		}
	}
	return mapSlice(slices.Sorted(maps.Keys(nodes)), func(text string) string {
		return fleet.FoldNames(nodes[text]) + ": " + text
	})
}

// machineColumns returns columns whose rows are about the machine of a node.
func machineColumns(head string, rows func(inventory.View) [][]string) columns {
	return columns{strings.Fields(head), func(n *listItem) [][]string { return rows(n.view.(nodeHardware).Machine) }}
}

func partColumns() columns {
	return machineColumns("KIND SLOT VENDOR MODEL SIZE LINK FIRMWARE SERIAL", func(m inventory.View) [][]string {
		return mapSlice(m.Parts, func(p fleet.Part) []string {
			return []string{string(p.Kind), p.Slot, p.Vendor, p.Model, p.Size, p.Link, p.Firmware, p.Serial}
		})
	})
}

func biosColumns() columns {
	return machineColumns("SETTING VALUE PENDING", func(m inventory.View) [][]string {
		names := slices.Concat(slices.Collect(maps.Keys(m.Settings)), slices.Collect(maps.Keys(m.Pending)))
		slices.Sort(names)
		return mapSlice(slices.Compact(names), func(name string) []string {
			return []string{name, m.Settings[name], m.Pending[name]}
		})
	})
}

func baselineColumns() columns {
	return machineColumns("BASELINE SETTING WANTED FOUND", func(m inventory.View) [][]string {
		if len(m.Differences) == 0 {
			return [][]string{{string(m.Baseline), "", "", ""}}
		}
		return mapSlice(m.Differences, func(d inventory.Difference) []string {
			path := fleet.FieldPath(fleet.Field{Path: d.Setting + ".*"}, d.Name)
			return []string{string(inventory.Differences{d}.Status()), path, d.Want, d.Have + d.Unknown}
		})
	})
}

// printOutliers compares the machines of the nodes in a selection.
func (a *app) printOutliers(cmd *cobra.Command, selection string) error {
	return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
		found, err := api.ListOutliers.Select(ctx, c, selection)
		r := result{data: found, names: []string{}}
		r.table.head = []string{"MODEL", "NODES", "WHAT", "VALUE", "USUAL", "OTHERS"}
		for _, m := range found.Models {
			r.text += describeModel(m) + "\n"
			for _, o := range m.Outliers {
				r.text += "  " + o.Text + "\n"
				r.table.add(m.Model, hostlist.Fold(o.Nodes), o.What, o.Value, o.Usual, fmt.Sprint(o.Others))
				r.names = append(r.names, o.Nodes...)
			}
		}
		if len(found.Unknown) > 0 {
			r.text += fleet.FoldNames(found.Unknown) + ": not compared, since neither an agent nor a BMC has named a model\n"
		}
		slices.SortFunc(r.names, hostlist.Compare)
		r.names = slices.Compact(r.names)
		return r, withInventory(err)
	})
}

// describeModel returns "PowerEdge R750: 528 machines, 3 differences".
func describeModel(m inventory.ModelOutliers) string {
	text := fmt.Sprintf("%s: %s, %s", m.Model, count(m.Machines, "machine"), count(len(m.Outliers), "difference"))
	if m.Settings < m.Machines {
		text += fmt.Sprintf("; the BIOS settings of %d are not known", m.Machines-m.Settings)
	}
	return text
}
