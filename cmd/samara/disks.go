package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

func newNodeDisks(a *app) *cobra.Command {
	var each bool
	cmd := a.showCommand(&cobra.Command{
		Use:   "disks NODES",
		Short: "Show the disks of nodes, and what the next boot does with them",
		Long: `Show the disks that nodes last reported, also of nodes that are off, and what the
next boot does with them. "erases" marks a step that loses data. A node whose
layout is refused changes no disk, and does not get ready. Nothing is changed.

Nodes that differ only in the names and serial numbers of their disks are shown
once, with the disks of the first one.`,
		Example: `  samara node disks n1
  samara node disks '&profile=gpu'
  samara node disks 'n[1-4]' --each
  samara node disks 'n[1-4]' -o json`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		d, err := c.NodeDisks(ctx, joinArgs(args))
		if err != nil || a.output != "table" {
			return result{data: d}, err
		}
		return result{text: formatNodeDisks(d, each, time.Now())}, nil
	})
	cmd.Flags().BoolVar(&each, "each", false, "show each node by itself")
	return cmd
}

// formatNodeDisks returns a section for each kind of node, or for each node.
func formatNodeDisks(d api.NodeDisks, each bool, now time.Time) string {
	sections := groupBy(d.Nodes, func(f diskcheck.Forecast) string {
		if each {
			return f.Name
		}
		rows := slices.Concat(foundDisks(f).rows, nextBoot(f, d.Enabled).rows)
		lines := mapSlice(rows, func(row []string) string { return strings.Join(row, " ") })
		return fmt.Sprint(f.Found == nil, f.Likeness(lines...))
	})
	texts := mapSlice(sections, func(alike []diskcheck.Forecast) string {
		names := mapSlice(alike, func(f diskcheck.Forecast) string { return f.Name })
		f, head := alike[0], hostlist.Fold(names)+": "
		if f.Found == nil {
			return head + "disks unknown: never booted, or only with an agent of an earlier release\n" +
				nextBoot(f, d.Enabled).String()
		}
		if head += count(len(f.Found.Disks), "disk"); len(names) > 1 {
			head += " each, as on " + f.Name
		}
		return fmt.Sprintf("%s, found %s\n%s%s", head, ago(f.Seen, now), foundDisks(f), nextBoot(f, d.Enabled))
	})
	declares := func(f diskcheck.Forecast) bool { return f.UsesDisks || f.Root != fleet.RootOverlay }
	if !d.Enabled && slices.ContainsFunc(d.Nodes, declares) {
		texts = append(texts, "disks are off, so no boot does this yet; to switch them on: samara disks enable\n")
	}
	return strings.Join(texts, "\n")
}

// foundDisks returns a row for each disk, partition and RAID array of a node.
func foundDisks(f diskcheck.Forecast) (t table) {
	if f.Found == nil || len(f.Found.Disks) == 0 {
		return t
	}
	t.head = []string{"  NAME", "KIND", "SIZE", "MODEL", "SERIAL", "BUS PATH", "CONTENT"}
	for _, d := range f.Found.Disks {
		content := describeContent(d.Content)
		if d.IsOurs() {
			content += ", by Samara"
		}
		if d.Removable {
			content += ", removable"
		}
		if d.Remote != "" {
			content += ", remote (" + d.Remote + "): never written"
		}
		if d.Failure != "" {
			content = "failed: " + d.Failure
		}
		capacity := phrase.BinarySize(d.Size)
		t.add(orDashes("  "+d.Name, string(d.Kind), capacity, d.Model, d.Serial, d.BusPath, content)...)
		for _, p := range d.Partitions {
			if d.IsOurs() && p.Label == fleet.CacheLabel && p.Content.Type == fleet.ContentUnknown {
				p.Content.Type = "images"
			}
			content := describeContent(p.Content)
			if p.Label != "" {
				content = p.Label + ": " + content
			}
			t.add("    "+d.PartitionName(p.Number), "part", phrase.BinarySize(p.Size), "", "", "", content)
		}
	}
	for _, a := range f.Found.Arrays {
		t.add("  "+a.Name, "raid", phrase.BinarySize(a.Size), "", "", "", describeContent(a.Content))
	}
	return t
}

func describeContent(c fleet.DiskContent) string {
	text := cmp.Or(c.Type, "blank")
	if c.Type == fleet.ContentRAID {
		text = cmp.Or(c.Level, "raid") + " member"
	}
	if c.Label != "" {
		text += fmt.Sprintf(" %q", c.Label)
	}
	if c.InUse != "" {
		text += ", in use (" + c.InUse + ")"
	}
	return text
}

// nextBoot returns what a node has done with its disks in this boot, and what it does in the next one.
func nextBoot(f diskcheck.Forecast, enabled bool) (t table) {
	add := func(label, text string) { t.addIfSet("  "+label, text) }
	if f.Running.Root != "" {
		add("running", "root mode "+string(f.Running.Root))
	}
	add("  in RAM", f.Running.Fallback)
	add("  failed", f.Running.Failure)
	if len(f.Wiped) > 0 {
		add("erases", "the next boot wipes the disks "+strings.Join(f.Wiped, ", "))
	}
	label, text := "next boot", "root mode "+string(f.Root)
	if !f.UsesDisks {
		text += ", no disk is set up"
	}
	if !enabled && (f.UsesDisks || f.Root != fleet.RootOverlay) {
		label = "once disks are on"
	}
	add(label, text)
	if f.UsesDisks && f.Found == nil && f.Refusal == "" {
		add("  unknown", "the layout is checked at boot")
	}
	for _, step := range f.Steps {
		if step.Destroys {
			add("  erases", diskcheck.DescribeStep(step))
		} else {
			add("", diskcheck.DescribeStep(step))
		}
	}
	if f.Refusal != "" {
		add("  REFUSED", f.Refusal)
		add("", "no disk is changed, and the node does not get ready")
	}
	add("  in RAM", f.Fallback)
	add("  image", f.Lacks)
	for _, warning := range f.Warnings {
		add("  warning", warning)
	}
	return t
}

func newDisksEnable(a *app) *cobra.Command {
	return a.disksSwitch(true, &cobra.Command{
		Use:   "enable",
		Short: "Apply disk settings and root modes from the next boot on",
		Long: `Show what the next boot of each node does with its disks, ask, and then let nodes
apply their disk settings and root modes. No running node is changed.

A new cluster has disks on. One that an earlier release made has them off, since
that release stored these settings and did not apply them.`,
		Example: `  samara disks enable --dry-run
  samara disks enable`,
	})
}

func newDisksDisable(a *app) *cobra.Command {
	return a.disksSwitch(false, &cobra.Command{
		Use:   "disable",
		Short: "Stop applying disk settings and root modes",
		Long: `Show what changes, ask, and then let nodes boot into RAM without setting up disks.
The settings and the data on the disks stay. No running node is changed.`,
		Example: `  samara disks disable --dry-run
  samara disks disable`,
	})
}

// disksSwitch completes the command that switches disks on or off.
func (a *app) disksSwitch(enable bool, cmd *cobra.Command) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		q := api.DiskSwitchRequest{Enabled: enable}
		if !yes && !o.DryRun {
			var err error
			if q.Shown, err = a.confirmDiskSwitch(cmd, q, o); err != nil {
				return err
			}
		}
		return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
			done, err := api.SwitchDisks.Send(ctx, c, q, o)
			text := formatDiskSwitch(done)
			if q.Shown == 0 {
				text = formatDiskNotes(done) + text
			}
			return result{data: done, text: text}, err
		})
	}
	if enable {
		harmFlags(cmd, fleet.HarmEraseData)
	}
	changeFlags(cmd, &o)
	yesFlag(cmd, &yes)
	return cmd
}

// confirmDiskSwitch shows what follows from a switch, and asks. It returns the revision that it has shown.
func (a *app) confirmDiskSwitch(
	cmd *cobra.Command, q api.DiskSwitchRequest, o api.ChangeOptions,
) (fleet.Revision, error) {
	plan, err := send(cmd.Context(), a, api.SwitchDisks, q, asDryRun(o))
	if err != nil || plan.Was == plan.Enabled {
		return plan.Revision, err
	}
	if err := printAside(cmd, formatDiskNotes(plan)); err != nil {
		return 0, err
	}
	return plan.Revision, a.confirm(cmd, false, "switch disks "+onOrOff(q.Enabled))
}

// maxDiskNotes bounds the notes of one kind that people are shown.
const maxDiskNotes = 20

// formatDiskNotes returns what a switch changes at the next boot of nodes, and its warnings.
func formatDiskNotes(d api.DiskSwitch) string {
	var b strings.Builder
	if len(d.Notes) == 0 && d.Was != d.Enabled {
		b.WriteString("no node has disk settings or a root mode\n")
	}
	for _, note := range diskcheck.Shorten(d.Notes, maxDiskNotes) {
		b.WriteString(printable(note.String()) + "\n")
	}
	return b.String() + warningLines(mapSlice(d.Warnings, printable)) + harmLines(d.Harms)
}

func formatDiskSwitch(d api.DiskSwitch) string {
	switch word := onOrOff(d.Enabled); {
	case d.Was == d.Enabled:
		return "nothing to change: disks are " + word + "\n"
	case d.DryRun:
		return fmt.Sprintf("plan at revision %d: switch disks %s\n", d.Revision, word)
	default:
		return "disks are " + word + "; nodes follow at their next boot\n"
	}
}

func onOrOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}
