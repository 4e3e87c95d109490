package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func newProfileAdd(a *app) *cobra.Command {
	return a.newAdd(fleet.ObjectProfile, &cobra.Command{
		Short: "Add profiles",
		Long: `Add profiles, all or none. A profile holds settings that nodes share. A node
inherits the settings of the profiles in its --profile list: later profiles
override earlier ones, and the node's own settings override all profiles.
Profiles can inherit from other profiles in the same way.`,
		Example: `  samara profile add default --image debian --kernel-arg quiet
  samara profile add gpu --profile default --tag role=compute`,
	})
}

func newProfileSet(a *app) *cobra.Command {
	return a.newSet(fleet.ObjectProfile, &cobra.Command{
		Short: "Change profiles",
		Long: `Change fields of profiles, on all selected profiles or none. Fields without a
flag keep their values. The value '' or UNSET unsets a field. The command prints
what changed, also on the nodes that use the profiles.`,
		Example: `  samara profile set default --image debian --kernel-arg quiet
  samara profile set gpu --profile default --tag role=compute --dry-run
  samara profile set default --netmask 255.255.0.0 --gateway 10.1.0.254`,
	})
}

func newProfileUnset(a *app) *cobra.Command {
	return a.newUnset(fleet.ObjectProfile, &cobra.Command{
		Short: "Unset fields of profiles",
		Long: `Unset fields of profiles. --interface, --disk, --partition, --filesystem and
--raid select the part that the other flags are about; without other flags, the
whole part is removed.`,
		Example: `  samara profile unset default --kernel-arg
  samara profile unset default,gpu --interface ib0 --dry-run`,
	})
}

func newProfileCopy(a *app) *cobra.Command {
	return a.newCopy(fleet.ObjectProfile, &cobra.Command{
		Short:   "Add profiles with the settings of an existing profile",
		Example: `  samara profile copy gpu gpu-next --image noble`,
	})
}

func newProfileRename(a *app) *cobra.Command {
	return a.newRename(fleet.ObjectProfile, &cobra.Command{
		Short:   "Rename a profile, also where nodes and profiles use it",
		Example: `  samara profile rename gpu gpu-a100`,
	})
}

func newProfileDelete(a *app) *cobra.Command {
	return a.newDelete(fleet.ObjectProfile, &cobra.Command{
		Short: "Delete unused profiles",
		Example: `  samara profile delete old
  samara profile delete old,older --yes`,
	})
}

func newProfileList(a *app) *cobra.Command {
	var o listFlags
	cmd := a.readCommand(&cobra.Command{
		Use:     "list [PROFILES]",
		Aliases: []string{"ls"},
		Short:   "List profiles",
		Long: `List profiles with their own settings, without what they inherit from other
profiles.`,
		Example: `  samara profile list
  samara profile list default,gpu -a
  samara profile list -o yaml`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: a.completeKind(fleet.ObjectProfile),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		def := columns{[]string{"PROFILES", "IMAGE", "COMMENT"}, func(p *listItem) [][]string {
			view := p.view.(api.ProfileView)
			return [][]string{{strings.Join(view.Profiles, ","), view.Image.String(), view.Comment}}
		}}
		if o.all {
			def = columns{[]string{"FIELD", "VALUE"}, func(p *listItem) [][]string {
				var rows [][]string
				for path, value := range p.values {
					rows = append(rows, []string{path, value})
				}
				return rows
			}}
		}
		shown, err := o.columns(def)
		if err != nil {
			return result{}, err
		}
		profiles, err := selectedProfiles(ctx, c, args)
		items := mapSlice(profiles, func(p api.ProfileView) listItem {
			return listItem{name: p.Name, settings: &p.Settings, values: p.Profile.Values(), view: p}
		})
		if err == nil && a.output != "name" {
			err = a.warnOfDisksOff(ctx, c, fleet.ObjectProfile, items)
		}
		return a.listResult(fleet.ObjectProfile, items, shown, o.fields), err
	})
	o.add(cmd)
	return cmd
}

// selectedProfiles returns the profiles in the comma-separated list of the first argument, or all without an argument.
func selectedProfiles(ctx context.Context, c *api.Client, args []string) ([]api.ProfileView, error) {
	all, err := api.ListProfiles.Get(ctx, c)
	if err != nil || len(args) == 0 {
		return all, err
	}
	var out []api.ProfileView
	for name := range strings.SplitSeq(joinArgs(args), ",") {
		at := slices.IndexFunc(all, func(p api.ProfileView) bool { return p.Name == name })
		if at < 0 {
			return nil, fmt.Errorf("profile %q: %w", name, fleet.ErrNotFound)
		}
		out = append(out, all[at])
	}
	return out, nil
}

func newProfileShow(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "show PROFILE",
		Short: "Show a profile",
		Example: `  samara profile show gpu
  samara profile show gpu -o yaml`,
		Args: cobra.MatchAll(cobra.ExactArgs(1), func(_ *cobra.Command, args []string) error {
			return fleet.CheckLabel(fleet.ObjectProfile, args[0])
		}),
		ValidArgsFunction: a.completeArgs(1, profileNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		p, err := api.GetProfile.Get(ctx, c, args[0])
		var t table
		t.add("name", p.Name)
		for path, value := range p.Profile.Values() {
			t.add(path, value)
		}
		for _, path := range p.Secrets {
			t.add(path, "(set, hidden)")
		}
		t.addEach("note", api.DescribeStored(p.Stored))
		return result{data: p, table: t}, err
	})
}
