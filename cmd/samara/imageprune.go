package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
)

func newImagePrune(a *app) *cobra.Command {
	var r api.PruneRequest
	var o api.ChangeOptions
	var keep int
	var yes bool
	cmd := &cobra.Command{
		Use:   "prune [IMAGE...]",
		Short: "Delete old versions of images that no node needs",
		Long: `Delete old versions of some images, or of all. Name a policy: --keep,
--older-than, or both; a version that either keeps stays. The command lists what
is deleted, what stays and why, and asks first.

Whatever the policy, these versions stay:

  - the current one of each architecture, all newer ones, the one before it, and
    the one that was current last
  - those that are set on a node or in a profile, or that nodes prefetch
  - those that nodes run or booted last, even if the nodes are off
  - those that an unfinished rollout or a held node needs, and those that were
    set on a node or in a profile before the present ones`,
		Example: `  samara image prune --keep 3 --dry-run
  samara image prune debian --older-than 30d
  samara image prune --keep 5 --older-than 90d --yes`,
		ValidArgsFunction: a.completeList(imageNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if r.Images = args; cmd.Flags().Changed("keep") {
				r.Keep = &keep
			}
			if r.Keep == nil && r.OlderThan == 0 {
				return usagef("image prune: want a policy, such as --keep 3 or --older-than 30d")
			}
			return a.pruneImages(cmd, r, o, yes)
		},
	}
	cmd.Flags().IntVar(&keep, "keep", 0, "keep the newest `N` versions of each image and architecture")
	cmd.Flags().Func("older-than", "delete only versions that were imported more than this `duration` ago, such as 30d",
		func(text string) (err error) {
			if r.OlderThan, err = parseSpan(text); err != nil || r.OlderThan <= 0 {
				return usagef("want a positive duration, such as 30d or 12h")
			}
			return nil
		})
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

// pruneImages deletes versions. Unless yes is set, these are exactly the ones that the user has confirmed.
func (a *app) pruneImages(cmd *cobra.Command, r api.PruneRequest, o api.ChangeOptions, yes bool) error {
	ask := !yes && !o.DryRun
	first := o
	first.DryRun = o.DryRun || ask
	done, err := send(cmd.Context(), a, api.PruneImages, r, first)
	if err != nil {
		return err
	}
	text := pruneTable(done, time.Now())
	if r.Planned, r.Confirmed = done.Revision, done.Deleted(); ask && len(r.Confirmed) > 0 {
		if err := printAside(cmd, text+pruneSummary(done)); err != nil {
			return err
		}
		if err := a.confirm(cmd, false, "delete "+count(len(r.Confirmed), "image version")); err != nil {
			return err
		}
		if done, err = send(cmd.Context(), a, api.PruneImages, r, o); err != nil {
			return err
		}
		text = ""
	}
	return a.print(cmd, result{data: done, text: text + pruneSummary(done)})
}

func pruneTable(p api.Pruned, now time.Time) string {
	t := table{head: []string{"IMAGE", "ARCH", "SIZE", "IMPORTED", "ACTION", "REASON"}}
	for _, v := range p.Versions {
		action := map[bool]string{true: "delete", false: "keep"}[v.Delete]
		reasons := orDash(strings.Join(v.Reasons, "; "))
		t.add(v.Image.String(), v.Arch, size(v.Size), ago(v.Imported, now), action, reasons)
	}
	return t.String() + "\n"
}

func pruneSummary(p api.Pruned) string {
	versions := count(len(p.Deleted()), "version")
	space := "up to " + size(p.Freed) + " on each controller"
	if p.Shared > 0 {
		space = "up to " + size(p.Freed-p.Shared) + " on this controller, where versions share their blocks"
	}
	text := fmt.Sprintf("deleted %s: that shortly frees %s\n", versions, space)
	switch {
	case len(p.Deleted()) == 0:
		text = "nothing to delete\n"
	case p.DryRun:
		text = fmt.Sprintf("plan at revision %d: delete %s, free %s\n", p.Revision, versions, space)
	}
	return text + warningLines(mapSlice(p.Warnings, printable))
}
