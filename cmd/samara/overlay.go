package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

func newOverlayList(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List overlays",
		Long: `List overlays with the number of nodes that have them. SOURCE says where the files
come from: samara, the site, or both if the site has added or replaced files of
an overlay that comes with Samara.`,
		Example: `  samara overlay list`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		overlays, err := api.ListOverlays.Get(ctx, c)
		t := table{head: []string{"NAME", "SOURCE", "FILES", "NODES", "COMMENT"}}
		for _, o := range overlays {
			t.add(o.Name, overlaySource(o), strconv.Itoa(len(o.Files)), strconv.Itoa(len(o.Nodes)), orDash(o.Comment))
		}
		return result{data: overlays, table: t, names: mapSlice(overlays, func(o api.OverlayView) string { return o.Name })}, err
	})
}

func overlaySource(o api.OverlayView) string {
	switch {
	case o.Shipped && o.Site:
		return "samara, site"
	case o.Site:
		return "site"
	}
	return "samara"
}

func newOverlayShow(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "show OVERLAY [PATH]",
		Short: "List the files of an overlay, or print one of them",
		Long: `List the files of an overlay, or print one of them as it is stored. Files that end
with .ww are templates; "samara overlay render" prints what they become.`,
		Example: `  samara overlay show hosts
  samara overlay show hosts /etc/hosts.ww`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: a.completeArgs(1, overlayNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		if len(args) == 2 {
			content, err := c.OverlayFile(ctx, args[0], args[1])
			return result{data: api.FileContent{Content: content}, text: string(content), verbatim: true}, err
		}
		o, err := findOverlay(ctx, c, args[0])
		t := table{head: []string{"PATH", "MODE", "OWNER", "GROUP", "SIZE", "SOURCE"}}
		for _, f := range o.Files {
			source, length := "samara", size(f.Size)
			if slices.Contains(o.Own, f.Path) {
				source = "site"
			}
			switch f.Type {
			case fleet.TypeLink:
				length = "-> " + f.Target
			case fleet.TypeDirectory, fleet.TypeAbsent:
				length = string(f.Type)
			}
			mode := "-"
			if m := overlaydir.Mode(f); m != 0 {
				mode = m.String()
			}
			if f.Implicit {
				length += ", unless the image has it"
			}
			t.add(f.Path, mode, orDash(f.Owner), orDash(f.Group), length, source)
		}
		return result{data: o, table: t}, err
	})
}

// findOverlay returns the overlay with that name.
func findOverlay(ctx context.Context, c *api.Client, name string) (api.OverlayView, error) {
	all, err := api.ListOverlays.Get(ctx, c)
	i := slices.IndexFunc(all, func(o api.OverlayView) bool { return o.Name == name })
	switch {
	case err != nil:
		return api.OverlayView{}, err
	case i < 0:
		return api.OverlayView{}, errNoOverlay(name)
	}
	return all[i], nil
}

func errNoOverlay(name string) error {
	return fmt.Errorf("overlay %s: %w; samara overlay list shows them", name, fleet.ErrNotFound)
}

func overlayNames(ctx context.Context, c *api.Client) ([]string, error) {
	all, err := api.ListOverlays.Get(ctx, c)
	return mapSlice(all, func(o api.OverlayView) string { return o.Name }), err
}

func newOverlayCreate(a *app) *cobra.Command {
	return a.overlaySettings(&cobra.Command{
		Use:   "create OVERLAY",
		Short: "Create an overlay without files",
		Long: `Create an overlay without files. "samara overlay edit" adds some, and nodes get
them once their settings or profiles name the overlay.`,
		Example: `  samara overlay create motd --comment 'message of the day'
  samara overlay edit motd /etc/motd.ww`,
	}, false)
}

func newOverlaySet(a *app) *cobra.Command {
	return a.overlaySettings(&cobra.Command{
		Use:   "set OVERLAY",
		Short: "Change the comment of an overlay, its command after a change, or its Warewulf release",
		Example: `  samara overlay set slurm --on-change 'systemctl reload slurmd'
  samara overlay set slurm --on-change ''`,
	}, true)
}

// overlaySettings returns a command that creates an overlay, or changes an existing one.
func (a *app) overlaySettings(cmd *cobra.Command, existing bool) *cobra.Command {
	var comment, onChange, release string
	var o api.ChangeOptions
	cmd.Args = cobra.ExactArgs(1)
	if existing {
		cmd.ValidArgsFunction = a.completeArgs(1, overlayNames)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var edit api.OverlayChange
		if cmd.Flags().Changed("comment") {
			edit.Comment = &comment
		}
		if cmd.Flags().Changed("on-change") {
			edit.OnChange = &onChange
		}
		if cmd.Flags().Changed("warewulf") {
			edit.Warewulf = &release
		}
		if existing && edit.Comment == nil && edit.OnChange == nil && edit.Warewulf == nil {
			return errNoChange(cmd)
		}
		return a.change(cmd, o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
			_, err := findOverlay(ctx, c, args[0])
			if err == nil && !existing {
				return api.Change{}, fmt.Errorf("overlay %s: %w; samara overlay show %s lists its files", args[0], fleet.ErrExists, args[0])
			} else if err != nil && (existing || !errors.Is(err, fleet.ErrNotFound)) {
				return api.Change{}, err
			}
			return api.ChangeOverlay.Send(ctx, c, edit, o, args[0])
		})
	}
	cmd.Flags().StringVar(&comment, "comment", "", "free `text`")
	cmd.Flags().StringVar(&onChange, "on-change", "", "`command` that a running node runs after files of the overlay have changed")
	cmd.Flags().StringVar(&release, "warewulf", "",
		"`release` of Warewulf that the templates are written for, 4.3 to 4.7; '' for Samara")
	clearByEmpty(cmd, "comment", "on-change", "warewulf")
	changeFlags(cmd, &o)
	return cmd
}

func newOverlayDelete(a *app) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd := &cobra.Command{
		Use:     "delete OVERLAY [PATH]...",
		Aliases: []string{"rm"},
		Short:   "Delete the site's files of an overlay",
		Long: `Delete files that the site has added to an overlay, or all of them. An overlay that
comes with Samara then has its own files again.`,
		Example: `  samara overlay delete motd
  samara overlay delete hosts /etc/hosts.ww`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, overlayNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				do := sender(api.ChangeOverlay, api.OverlayChange{Delete: args[1:]}, args[0])
				return a.confirmedChange(cmd, yes, "delete "+strings.Join(args[1:], ", ")+" of overlay "+args[0], o, do)
			}
			return a.confirmedChange(cmd, yes, "delete overlay "+args[0], o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
				return c.Edit(ctx, fleet.Delete(fleet.ObjectOverlay, args[0]), o)
			})
		},
	}
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}
