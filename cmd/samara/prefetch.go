package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

func newImagePrefetch(a *app) *cobra.Command {
	var q api.PrefetchRequest
	var o api.ChangeOptions
	var wait bool
	cmd := &cobra.Command{
		Use:   "prefetch IMAGE[:VERSION] [NODES]",
		Short: "Bring an image to running nodes before they reboot",
		Long: `Bring an image version to running nodes, at idle priority, so that the reboot
into it needs no transfer. This does not change which image they boot. The
default for NODES is those that have any version of the image.

Nodes in the root mode disk keep the version in their cache. Others keep it in
RAM, for a soft reboot, if they have the setting prefetch_ram and enough free
memory. Nodes that can do neither are listed with the reason, and left out.

The request lasts until a node runs the version, or until --cancel. Repeat the
command to see the progress. With --wait, the exit status is 0 only if all nodes
that were asked have the version. A rollout prefetches by itself.`,
		Example: `  samara image prefetch debian:5
  samara image prefetch debian:5 'n[001-100]' --wait
  samara image prefetch debian --cancel`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeImageAndNodes,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if q.Image, err = parseImage(args[0]); err != nil {
				return err
			}
			q.Select = joinArgs(args[1:])
			groups, err := send(cmd.Context(), a, api.PrefetchImage, q, o)
			if err != nil {
				return err
			}
			if wait {
				if groups, err = a.waitForPrefetch(cmd, q.Image, groups); err != nil {
					return err
				}
			}
			if err := a.print(cmd, result{data: groups, text: formatPrefetch(q, groups, o.DryRun)}); err != nil {
				return err
			}
			return checkPrefetch(q.Image, groups, wait)
		},
	}
	cmd.Flags().BoolVar(&q.Cancel, "cancel", false, "stop prefetching the image, and free the RAM that it takes")
	cmd.Flags().BoolVar(&wait, "wait", false, "show the progress until no node makes any")
	changeFlags(cmd, &o)
	cmd.MarkFlagsMutuallyExclusive("wait", "cancel")
	cmd.MarkFlagsMutuallyExclusive("wait", "dry-run")
	return cmd
}

// completeImageAndNodes completes an image, and then nodes.
func (a *app) completeImageAndNodes(
	cmd *cobra.Command, args []string, word string,
) ([]string, cobra.ShellCompDirective) {
	if len(args) == 0 {
		return a.completeArgs(1, imageNames)(cmd, args, word)
	}
	return a.completeNodes(cmd, args, word)
}

func isUnable(g rollout.PrefetchGroup) bool { return g.State == rollout.PrefetchUnable }

// nodesIn returns the nodes of the groups that keep accepts.
func nodesIn(groups []rollout.PrefetchGroup, keep func(rollout.PrefetchGroup) bool) (nodes []string) {
	for _, g := range groups {
		if keep(g) {
			nodes = append(nodes, g.Nodes...)
		}
	}
	return nodes
}

// waitForPrefetch shows the progress of the nodes that were asked until none is fetching, and returns all groups then.
// A node that is unable by then has failed.
func (a *app) waitForPrefetch(
	cmd *cobra.Command, image fleet.ImageRef, groups []rollout.PrefetchGroup,
) ([]rollout.PrefetchGroup, error) {
	leftOut := slices.DeleteFunc(slices.Clone(groups), func(g rollout.PrefetchGroup) bool { return !isUnable(g) })
	asked := slices.DeleteFunc(groups, isUnable)
	q := api.PrefetchRequest{Image: image}
	q.Select = hostlist.Fold(nodesIn(asked, func(rollout.PrefetchGroup) bool { return true }))
	bar := a.newProgressBar(cmd)
	defer bar.close()
	err := a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		for p := prefetchProgress(asked); p.Step != ""; p = prefetchProgress(asked) {
			bar.update(p)
			if err := retry.Sleep(ctx, rolloutPoll); err != nil {
				return err
			}
			if now, err := api.PrefetchImage.Send(ctx, c, q, api.ChangeOptions{DryRun: true}); err == nil {
				asked = now
			} else if !isTemporary(err) {
				return err
			}
		}
		return nil
	})
	for i, g := range asked {
		switch g.State {
		case rollout.PrefetchPlanned:
			asked[i].State = rollout.PrefetchCanceled
		case rollout.PrefetchUnable:
			asked[i].State = rollout.PrefetchFailed
		default:
		}
	}
	return append(asked, leftOut...), err
}

// prefetchProgress returns the progress of the nodes that fetch or are complete. It has no step if none fetches.
func prefetchProgress(groups []rollout.PrefetchGroup) (p api.Progress) {
	var complete, all int
	for _, g := range groups {
		switch g.State {
		case rollout.PrefetchFetching:
			p.Step = "prefetch"
		case rollout.PrefetchComplete:
			complete += len(g.Nodes)
		default:
			continue
		}
		done, total := g.Progress()
		all, p.Done, p.Total = all+len(g.Nodes), p.Done+done, p.Total+total
	}
	p.Note = fmt.Sprintf("%d of %s complete", complete, count(all, "node"))
	return p
}

// checkPrefetch returns an error if no node can take an image, or after a wait, if one lacks it that was asked.
func checkPrefetch(image fleet.ImageRef, groups []rollout.PrefetchGroup, waited bool) error {
	if len(groups) > 0 && !slices.ContainsFunc(groups, func(g rollout.PrefetchGroup) bool { return !isUnable(g) }) {
		return fmt.Errorf("none of these nodes can prefetch %s; they download it when they boot it", image)
	}
	lacking := nodesIn(groups, func(g rollout.PrefetchGroup) bool {
		return !isUnable(g) && g.State != rollout.PrefetchRunning && g.State != rollout.PrefetchComplete
	})
	if waited && len(lacking) > 0 {
		return fmt.Errorf("%s: the prefetch of %s is not complete; repeat the command to wait again",
			fleet.FoldNames(lacking), image)
	}
	return nil
}

func formatPrefetch(q api.PrefetchRequest, groups []rollout.PrefetchGroup, dryRun bool) string {
	if len(groups) == 0 {
		return fmt.Sprintf("nothing to cancel: no such node was asked to prefetch %s\n", q.Image)
	}
	text := prefetchTable(groups)
	if dryRun {
		text += "\ndry run: nothing was changed\n"
	}
	return text
}

// prefetchTable returns a row for each group of nodes.
func prefetchTable(groups []rollout.PrefetchGroup) string {
	t := table{head: []string{"NODES", "IMAGE", "PREFETCH", "DETAIL"}}
	for _, g := range groups {
		t.add(hostlist.Fold(g.Nodes), g.Image.String(), string(g.State), g.Detail())
	}
	return t.String()
}
