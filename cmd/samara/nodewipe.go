package main

import (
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
	"github.com/samara-hpc/samara/internal/disk/wipestatus"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

func newNodeWipe(a *app) *cobra.Command {
	var serials []string
	var yes, cancel, status bool
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use:   "wipe NODES",
		Short: "Erase the local disks of nodes at their next boot",
		Long: `List the disks that nodes have reported, and ask whether to erase them. The nodes
do so once, at their next boot: by NVMe format, else by discard or overwriting.
A node that cannot erase a confirmed disk does not get ready until another wipe
succeeds, or the wipe is canceled.

A disk without a serial number of its own is listed by its WWID, which --serial
takes too. Remote disks and those that have neither are never erased.
Removable disks are erased only if --serial names them.

With --status, the exit status is 1 if a wipe has failed or was postponed, or if
the node has found more local disks than were listed with the order.`,
		Example: `  samara node wipe 'gpu[01-08]'
  samara node wipe gpu01 --serial S6CKNT0W1,S6CKNT0W2
  samara node wipe 'gpu[01-08]' --status
  samara node wipe gpu01 --cancel`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		confirms := cmd.Flags().Changed("serial")
		switch {
		case status && cancel, confirms && (status || cancel):
			return usagef("use only one of --serial, --status and --cancel")
		case confirms && (len(serials) == 0 || slices.Contains(serials, "")):
			return usagef("--serial: a serial number is empty; --dry-run without it lists them")
		case status:
			return a.showWipes(cmd, joinArgs(args))
		case cancel:
			return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				done, err := api.CancelWipe.Send(ctx, c, api.WipeRequest{Select: joinArgs(args)}, o)
				return result{data: done, text: formatCanceledWipe(done, joinArgs(args))}, err
			})
		}
		return a.orderWipe(cmd, api.WipeRequest{Select: joinArgs(args), Serials: serials}, yes, o)
	}
	cmd.Flags().StringSliceVar(&serials, "serial", nil, "erase the disks with these serial `numbers`, without asking")
	cmd.Flags().BoolVar(&status, "status", false, "show the last wipe of each node, with the result of each disk")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "end wipes that are pending or have failed")
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

// orderWipe orders a wipe. Unless q has serial numbers, it takes those that a dry run lists, after confirmation.
func (a *app) orderWipe(cmd *cobra.Command, q api.WipeRequest, yes bool, o api.ChangeOptions) error {
	asks := len(q.Serials) == 0 && !o.DryRun && !yes
	if len(q.Serials) == 0 && !o.DryRun {
		plan, err := send(cmd.Context(), a, api.OrderWipe, q, asDryRun(o))
		if err != nil {
			return err
		}
		q.Select = hostlist.Fold(mapSlice(plan.Nodes, func(n diskcheck.WipeNode) string { return n.Name }))
		_, q.Serials = wipedDisks(plan)
		if asks {
			if err := printAside(cmd, a.formatWipeDisks(cmd, plan)); err != nil {
				return err
			}
			if err := a.confirm(cmd, false, "erase "+describeWipe(plan)+" at the next boot"); err != nil {
				return err
			}
		}
	}
	done, err := send(cmd.Context(), a, api.OrderWipe, q, o)
	if err != nil {
		return err
	}
	text := describeWipe(done) + " would be erased at the next boot (dry run)\n"
	if !o.DryRun {
		nodes, _ := wipedDisks(done)
		text = fmt.Sprintf("%s will be erased at the next boot\nto boot now: samara reboot %s\n",
			describeWipe(done), phrase.ShellWord(hostlist.Fold(nodes)))
	}
	if !asks {
		text = a.formatWipeDisks(cmd, done) + text
	}
	return a.print(cmd, result{data: done, text: text})
}

// wipedDisks returns the nodes that get an order, and the serial numbers of their disks.
func wipedDisks(ch api.WipeChange) (nodes, serials []string) {
	for _, n := range ch.Nodes {
		for _, d := range n.Disks {
			if d.LeftOut == "" {
				nodes, serials = append(nodes, n.Name), append(serials, d.Serial)
			}
		}
	}
	return slices.Compact(nodes), serials
}

// describeWipe returns "4 disks of nodes n[1-2]".
func describeWipe(ch api.WipeChange) string {
	nodes, serials := wipedDisks(ch)
	return count(len(serials), "disk") + " of " + fleet.NodeRange(nodes)
}

// formatWipeDisks returns the disks of a wipe. A folded plan still has every disk; an order is never folded.
func (a *app) formatWipeDisks(cmd *cobra.Command, ch api.WipeChange) string {
	t := table{head: []string{"NODE", "DISK", "SERIAL", "MODEL", "SIZE", "CONTENT", "ACTION"}}
	for _, n := range ch.Nodes {
		for _, d := range n.Disks {
			action := "erase"
			if d.LeftOut != "" {
				action = "leave out: " + d.LeftOut
			}
			holds := strings.Join(slices.Compact(mapSlice(d.Holds, describeContent)), "; ")
			t.add(orDashes(n.Name, d.Name, d.Serial, d.Model, phrase.BinarySize(d.Size), holds, action)...)
		}
	}
	text := t.String() + warningLines(ch.Warnings)
	if !ch.DryRun {
		return text
	}
	return a.foldPlan(cmd, text, func() string { return t.foldNodes(2).String() + warningLines(ch.Warnings) })
}

func warningLines(warnings []string) string {
	return strings.Join(mapSlice(warnings, func(w string) string { return "warning: " + w + "\n" }), "")
}

func formatCanceledWipe(ch api.WipeChange, selection string) string {
	if len(ch.Nodes) == 0 {
		const text = "no wipe is pending or has failed; samara node wipe %s --status shows the last one\n"
		return fmt.Sprintf(text, phrase.ShellWord(selection))
	}
	text := fleet.FoldNames(mapSlice(ch.Nodes, func(n diskcheck.WipeNode) string { return n.Name })) + ": wipe canceled"
	if ch.DryRun {
		text += " (dry run)"
	}
	return text + "\n" + warningLines(ch.Warnings)
}

// showWipes prints the last wipes of nodes, and fails if one of them needs attention.
func (a *app) showWipes(cmd *cobra.Command, selection string) error {
	all, err := fetch(cmd.Context(), a, func(ctx context.Context, c *api.Client) ([]wipestatus.WipeStatus, error) {
		return orStale(ctx, cmd, c, func(ctx context.Context, c *api.Client) ([]wipestatus.WipeStatus, error) {
			return c.Wipes(ctx, selection)
		})
	})
	if err != nil {
		return err
	}
	if err := a.print(cmd, result{data: all, text: formatWipes(all)}); err != nil {
		return err
	}
	var failed, partial []string
	for _, s := range all {
		switch {
		case s.Reason == "":
		case s.State == wipestatus.Wiped:
			partial = append(partial, s.Node)
		default:
			failed = append(failed, s.Node)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("disks of %s were not erased; samara status shows what to do", fleet.NodeRange(failed))
	}
	if len(partial) > 0 {
		return fmt.Errorf("disks of %s keep their data; order another wipe for them", fleet.NodeRange(partial))
	}
	return nil
}

// formatWipes returns a row for each disk, and below them what does not fit into a row.
func formatWipes(all []wipestatus.WipeStatus) string {
	t := table{head: []string{"NODE", "SERIAL", "STATE", "METHOD", "TOOK", "TIME", "ORDERED BY"}}
	var notes strings.Builder
	for _, s := range all {
		skipped := s.Skipped
		for i, d := range s.Disks {
			state, at, method, took := s.State, s.Ordered, "", ""
			if s.Result != nil {
				erased := s.Result.Disks[i]
				state, at, method, skipped = wipestatus.Failed, s.Result.At, erased.Method, s.Result.Skipped
				if erased.Failure == "" {
					state, took = wipestatus.Wiped, span(time.Duration(erased.Seconds)*time.Second)
				}
				if s.State == wipestatus.Unrecorded {
					state = s.State
				}
			}
			when := at.Local().Format(time.DateTime)
			t.add(orDashes(s.Node, d.Serial, string(state), method, took, when, s.Author)...)
		}
		if s.Reason != "" {
			fmt.Fprintf(&notes, "%s: %s: %s\n", s.Node, s.State, s.Reason)
		}
		if s.State == wipestatus.Unrecorded {
			fmt.Fprintf(&notes, "%s: the cluster has not recorded the result; do not hand the node over yet\n", s.Node)
		}
		if s.State == wipestatus.Canceled {
			fmt.Fprintf(&notes, "%s: canceled by %s\n", s.Node, s.CanceledBy)
		}
		for _, disk := range skipped {
			fmt.Fprintf(&notes, "%s: left out %s\n", s.Node, disk)
		}
	}
	return t.String() + notes.String()
}
