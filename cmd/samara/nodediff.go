package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

func newNodeDiff(a *app) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "diff NODES",
		Short: "Show overlay files that were changed locally on running nodes",
		Long: `Have running nodes compare their disks with the files of their overlays now, and
show the differences: content, type, mode, owner, extended attributes and SELinux
label. Nodes with the same difference are shown together. The content of secret
files is not shown. The exit status is 1 if a node could not be checked.`,
		Example: `  samara node diff n1
  samara node diff @all
  samara node diff n1 --all`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
	}
	cmd.Flags().BoolVar(&all, "all", false, "also list everything else that was written over the image")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		read := func(ctx context.Context, c *api.Client, nodes []string, bar *progressBar) error {
			found, err := api.DiffNodes.Call(ctx, c, api.DiffRequest{Nodes: nodes, All: all}, bar.update)
			if err != nil {
				return err
			}
			bar.close()
			if err := a.print(cmd, result{data: found, text: diffsText(found)}); err != nil {
				return err
			}
			if len(found.Unchecked) > 0 {
				return fmt.Errorf("%s not checked", count(len(found.Unchecked), "node"))
			}
			return nil
		}
		return a.readNodes(cmd, args, api.NodeDiffs{Differences: []drift.Shared{}}, read)
	}
	a.failEmptyFlag(cmd)
	return cmd
}

func newNodeRefresh(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "refresh NODES",
		Short: "Give running nodes the newest runtime files now, and repair their files",
		Long: `Give running nodes the newest files of their runtime overlays now, and wait until
they have them. Without this command they get them within half a minute. Files of
system overlays change when a node boots.

Files of any overlay that were changed or deleted on a node are written again,
those of system overlays as the node booted with them. The on_change commands of
their overlays run afterwards. Network mounts that a node lacks are tried again,
also those that somebody has unmounted.

The controller waits for nodes until none has made progress for 45 seconds.
--timeout does not shorten that.`,
		Example: `  samara node refresh 'n[001-100]'
  samara node refresh @all`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.onNodes(cmd, args, func(ctx context.Context, c *api.Client, nodes []string, bar *progressBar) error {
			done, err := api.RefreshNodes.Call(ctx, c, api.RefreshRequest{Nodes: nodes}, bar.update)
			if err != nil {
				return err
			}
			bar.close()
			if err := a.print(cmd, result{data: done, text: refreshedText(len(nodes), done)}); err != nil {
				return err
			}
			if len(done.Failures) > 0 {
				return fmt.Errorf("%s not refreshed", count(len(done.Failures), "node"))
			}
			return nil
		})
	}
	return cmd
}

func diffsText(found api.NodeDiffs) string {
	text := differencesText(found.Differences)
	if len(found.Incomplete) > 0 {
		text += fleet.FoldNames(found.Incomplete) + ": there are more differences than are shown\n"
	}
	if len(found.Clean) > 0 {
		text += fleet.FoldNames(found.Clean) + ": no drift\n"
	}
	return text + failuresText(found.Unchecked, "not checked: ")
}

func refreshedText(nodes int, done api.Refreshed) string {
	text := differencesText(done.Repaired)
	if fresh := nodes - len(done.Failures) - len(done.Unchecked); fresh > 0 {
		text += count(fresh, "node") + ": the newest files\n"
	}
	if len(done.Unchecked) > 0 {
		text += fleet.FoldNames(done.Unchecked) + ": received the newest files; changes on the node were not " +
			"looked for, since its agent or its controller is too old\n"
	}
	if len(done.Reboot) > 0 {
		text += fleet.FoldNames(done.Reboot) + ": reboot for new files of system overlays\n"
	}
	return text + failuresText(done.Failures, "")
}

// failuresText returns a line for each reason, with its nodes.
func failuresText(failures []api.RefreshFailure, prefix string) string {
	var groups textGroups
	for _, f := range failures {
		groups.addMessages(f.Node, prefix+f.Reason)
	}
	return groups.lines("")
}

// differencesText returns differences under the names of the nodes that have them. They come from nodes, so nothing in
// them may act on a terminal.
func differencesText(all []drift.Shared) string {
	var b strings.Builder
	for _, section := range groupBy(all, func(d drift.Shared) string { return hostlist.Fold(d.Nodes) }) {
		b.WriteString(hostlist.Fold(section[0].Nodes) + ":\n")
		for _, d := range section {
			line := d.Path
			if d.Overlay != "" {
				line += " (overlay " + d.Overlay + ")"
			}
			if d.Kind == drift.Repaired {
				line = "repaired " + line
			}
			b.WriteString("  " + printable(line+": "+strings.Join(d.What, "; ")) + "\n")
			for line := range strings.Lines(d.Diff) {
				columns := mapSlice(strings.Split(strings.TrimSuffix(line, "\n"), "\t"), printable)
				b.WriteString("    " + strings.Join(columns, "\t") + "\n")
			}
		}
	}
	return b.String()
}
