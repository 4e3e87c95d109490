package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

func newDisksRelease(a *app) *cobra.Command {
	var q api.DiskReleaseRequest
	var o api.ChangeOptions
	var yes bool
	cmd := &cobra.Command{
		Use:   "release NODES",
		Short: "Let wipe settings erase the data that is on the disks of nodes",
		Long: `List the data that the wipe settings of nodes would erase and may not, and ask
whether to release it. A node with such data changes no disk, and does not get
ready. Released data is erased at the next boot.

A release covers only the listed devices, with the filesystems or arrays that
they hold now. What Samara then makes there for a wipe setting needs no release.`,
		Example: `  samara disks release @all --dry-run
  samara disks release 'gpu[01-08]'
  samara disks release gpu01 --cancel`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q.Select = joinArgs(args)
		shown := false
		if !o.DryRun && !q.Cancel {
			plan, err := send(cmd.Context(), a, api.ReleaseDisks, q, asDryRun(o))
			if err != nil {
				return err
			}
			if shown = !yes && len(plan.Harms) > 0; shown {
				if err := printAside(cmd, formatReleasedData(plan)); err != nil {
					return err
				}
				if err := a.confirm(cmd, false, "erase this data at the next boot"); err != nil {
					return err
				}
			}
			a.accepts = append(a.accepts, mapSlice(plan.Harms, func(h fleet.Harm) string { return h.ID })...)
		}
		return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
			done, err := api.ReleaseDisks.Send(ctx, c, q, o)
			text := formatRelease(done, q.Cancel)
			if !shown {
				text = formatReleasedData(done) + text
			}
			return result{data: done, text: text}, err
		})
	}
	cmd.Flags().BoolVar(&q.Cancel, "cancel", false, "end the releases of the nodes, so that their data stays")
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

// formatReleasedData returns a row for each device of a release, and its warnings.
func formatReleasedData(r api.DiskReleaseResult) string {
	t := table{head: []string{"NODE", "DEVICE", "SERIAL", "CONTENT"}}
	for _, n := range r.Nodes {
		for _, d := range n.Data {
			t.add(orDashes(n.Name, d.Device, d.Serial, d.Holds)...)
		}
	}
	if len(t.rows) == 0 {
		return warningLines(r.Warnings)
	}
	return t.String() + warningLines(r.Warnings)
}

func formatRelease(r api.DiskReleaseResult, cancel bool) string {
	names := mapSlice(r.Nodes, func(n diskcheck.ReleaseNode) string { return n.Name })
	switch {
	case len(names) == 0 && cancel:
		return "nothing to change: no data is released\n"
	case len(names) == 0:
		return "nothing to change: no wipe setting waits for a release\n"
	case cancel && r.DryRun:
		return fleet.NodeRange(names) + ": the release would be canceled (dry run)\n"
	case cancel:
		return fleet.NodeRange(names) + ": release canceled\n"
	case r.DryRun:
		return fleet.NodeRange(names) + ": this data would be erased at the next boot (dry run)\n"
	}
	return fmt.Sprintf("%s: the data is released, and will be erased at the next boot\nto boot now: samara reboot %s\n",
		fleet.NodeRange(names), phrase.ShellWord(hostlist.Fold(names)))
}
