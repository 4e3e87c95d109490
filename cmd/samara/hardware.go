package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config/hardware"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// nodeHardware is what a node's machine has and must have.
type nodeHardware struct {
	Name     string         `json:"name"`
	Found    fleet.Hardware `json:"found"`
	Expected fleet.Hardware `json:"expected"`
	Machine  inventory.View `json:"machine,omitzero"`
}

const hardwareHelp = `Show the machines of nodes. "7 of 8" means that a node has found 7 at its last
boot, and must have 8. --parts lists each part with its serial number and
firmware, and --bios the BIOS settings. Agents read the parts at each boot. BMCs
with the driver redfish add the rest once a day, or at once with --refresh.

--outliers names the machines that differ from the others of their model, among
the selected nodes or among all.

--save-baseline gives a profile the firmware versions and BIOS settings of one
machine, apart from the boot order, PXE, Secure Boot and the TPM. --baseline
shows how machines differ from that. Only "samara rollout start" changes them.

With --fill, each selected node must have its hardware from now on, and Slurm
gets its CPUs, memory and GPUs. Nodes that have not reported are named, and stay
as they are.

With --save, the nodes of a profile must have this hardware from now on. All
selected nodes must have the same. Flags of "samara profile set" such as
--hardware-gpus change the parts one by one.`

// hardwareFlags are the flags of samara node hardware.
type hardwareFlags struct {
	api.ChangeOptions
	parts, bios, baseline, outliers, refresh, fill bool
	profile, baselineProfile                       string

	hasShownFailures bool // --refresh has printed why BMCs were not read.
}

func newNodeHardware(a *app) *cobra.Command {
	var o hardwareFlags
	cmd := &cobra.Command{
		Use:   "hardware NODES",
		Short: "Show and compare the hardware of nodes, or save it in their settings",
		Long:  hardwareHelp,
		Example: `  samara node hardware 'n[001-100]'
  samara node hardware n1 --parts --refresh
  samara node hardware --outliers
  samara node hardware n1 --save-baseline gpu
  samara node hardware 'n[001-100]' --fill --dry-run
  samara node hardware n1 --save gpu`,
		Args: func(cmd *cobra.Command, args []string) error {
			if o.outliers {
				return nil
			}
			return cobra.MinimumNArgs(1)(cmd, args)
		},
		ValidArgsFunction: a.completeNodes,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o.fill && o.profile != "" {
			return usagef("--fill sets each node and --save a profile; use one of them")
		}
		if len(args) == 0 {
			args = []string{"@all"}
		}
		var unread, err error
		if o.refresh {
			unread, err = a.refreshHardware(cmd, args)
		}
		if err != nil || unread != nil && o.baselineProfile != "" {
			return cmp.Or(err, unread)
		}
		o.hasShownFailures = unread != nil
		return cmp.Or(a.runHardware(cmd, joinArgs(args), o), unread)
	}
	f := cmd.Flags()
	f.BoolVar(&o.parts, "parts", false, "list each part, with its serial number and firmware")
	f.BoolVar(&o.bios, "bios", false, "list the BIOS settings")
	f.BoolVar(&o.baseline, "baseline", false, "list the differences from the settings firmware and bios")
	f.BoolVar(&o.outliers, "outliers", false, "name the machines that differ from the others of their model")
	f.BoolVar(&o.refresh, "refresh", false, "read the BMCs first")
	f.StringVar(&o.baselineProfile, "save-baseline", "", "copy firmware versions and BIOS settings to this `profile`")
	f.BoolVar(&o.fill, "fill", false, "make it what each of the nodes must have")
	f.StringVar(&o.profile, "save", "", "make it what the nodes of this `profile` must have")
	for _, counts := range []string{"fill", "save"} {
		cmd.MarkFlagsMutuallyExclusive("parts", "bios", "baseline", "outliers", "save-baseline", counts)
	}
	a.failEmptyFlag(cmd)
	a.completeFlagNames(cmd, "save", profileNames)
	a.completeFlagNames(cmd, "save-baseline", profileNames)
	changeFlags(cmd, &o.ChangeOptions)
	return cmd
}

func (a *app) runHardware(cmd *cobra.Command, selection string, o hardwareFlags) error {
	switch {
	case o.outliers:
		return a.printOutliers(cmd, selection)
	case o.fill:
		return a.change(cmd, o.ChangeOptions, sender(api.FillHardware, api.HardwareRequest{Select: selection}))
	}
	saves := o.profile != "" || o.baselineProfile != ""
	nodes, err := fetch(cmd.Context(), a, func(ctx context.Context, c *api.Client) ([]api.NodeView, error) {
		return c.ListNodes(ctx, api.NodeQuery{Select: selection, AllowEmpty: !saves && !a.failEmpty, ForChange: saves})
	})
	switch {
	case err != nil:
		return err
	case o.profile != "":
		return a.saveHardware(cmd, nodes, o.profile, o.ChangeOptions)
	case saves && len(nodes) != 1:
		return usagef("--save-baseline copies from one machine, and %s are selected", count(len(nodes), "node"))
	case saves:
		request := api.BaselineRequest{Node: nodes[0].Name, Profile: o.baselineProfile}
		do := func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
			done, err := api.CopyBaseline.Send(ctx, c, request, o)
			return done, withInventory(err)
		}
		return a.change(cmd, o.ChangeOptions, do)
	}
	return a.listHardware(cmd, nodes, o)
}

func (a *app) listHardware(cmd *cobra.Command, nodes []api.NodeView, o hardwareFlags) error {
	shown, details := hardwareColumns(a.output == "csv"), []string(nil)
	switch {
	case o.parts:
		shown, details = partColumns(), []string{api.DetailParts}
	case o.bios:
		shown, details = biosColumns(), []string{api.DetailSettings}
	case o.baseline:
		shown, details = baselineColumns(), []string{api.DetailDifferences}
	}
	machines, err := a.machinesOf(cmd.Context(), namesOfNodes(nodes), details...)
	if err != nil {
		return err
	}
	items := mapSlice(nodes, func(n api.NodeView) listItem {
		return listItem{name: n.Name, view: nodeHardware{n.Name, n.Found, n.Hardware, machines[n.Name]}}
	})
	r := a.listResult(fleet.ObjectNode, items, shown, nil)
	r.table.fit = false // a serial number or a version is of no use if it is cut
	if err := a.print(cmd, r); err != nil || o.hasShownFailures {
		return err
	}
	return printWarnings(cmd, inventoryWarnings(items)...)
}

// saveHardware sets the hardware of a profile to what nodes found.
func (a *app) saveHardware(cmd *cobra.Command, nodes []api.NodeView, profile string, o api.ChangeOptions) error {
	status, err := a.fetchStatus(cmd.Context())
	if err != nil {
		return err
	}
	reports := mapSlice(nodes, func(n api.NodeView) hardware.Report {
		return hardware.Report{Node: n.Name, Found: n.Found}
	})
	values, err := hardware.Common(reports, status.Format)
	if err != nil {
		return err
	}
	fields := mapSlice(slices.Sorted(maps.Keys(values)), func(path string) fieldChange {
		return fieldChange{"save", path, values[path]}
	})
	o.Manager = fleet.ByHardwareSave
	return a.patch(cmd, api.Patch{Kind: fleet.ObjectProfile, Select: profile}, fields, o)
}

// hardwareColumns returns the columns of the summary. With serial numbers, no two nodes could share a row of a table.
func hardwareColumns(withSerial bool) columns {
	head := []string{"CPUS", "MEMORY", "GPUS", "PORTS", "DISKS", "BIOS", "MODEL"}
	if withSerial {
		head = append(head, "VENDOR", "SERIAL", "BMC")
	}
	return columns{head, func(n *listItem) [][]string {
		h := n.view.(nodeHardware)
		m := h.Machine
		return [][]string{append(h.counts(), m.BIOSVersion, m.Model, m.Vendor, m.Serial, m.BMCVersion)[:len(head)]}
	}}
}

// counts returns the cells for what a node has found and must have.
func (h nodeHardware) counts() []string {
	if h.Found == (fleet.Hardware{}) {
		return make([]string, 5)
	}
	cell := func(has, want int, unit string) string {
		text := strconv.Itoa(has)
		if has < want {
			text += " of " + strconv.Itoa(want)
		}
		return text + unit
	}
	ports := ""
	if h.Found.PortGbit > 0 {
		ports = fmt.Sprintf(" with %d Gbit/s", h.Found.PortGbit)
	}
	return []string{
		cell(h.Found.CPUs, h.Expected.CPUs, ""),
		cell(h.Found.MemoryGiB, h.Expected.MemoryGiB, " GiB"),
		cell(h.Found.GPUs, h.Expected.GPUs, ""),
		cell(h.Found.Ports, h.Expected.Ports, ports),
		cell(h.Found.Disks, h.Expected.Disks, ""),
	}
}
