package main

import (
	"context"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func newCompletion() *cobra.Command {
	return &cobra.Command{
		Use:   "completion bash|zsh|fish",
		Short: "Generate a shell completion script",
		Long: `Generate a shell completion script. It also completes the names of nodes, images
and networks.`,
		Example: `  samara completion bash > /etc/bash_completion.d/samara
  samara completion zsh > "${fpath[1]}/_samara"
  samara completion fish > ~/.config/fish/completions/samara.fish`,
		Args:      cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		ValidArgs: []string{"bash", "zsh", "fish"},
		RunE: func(cmd *cobra.Command, args []string) error {
			root, out := cmd.Root(), cmd.OutOrStdout()
			switch args[0] {
			case "zsh":
				return root.GenZshCompletion(out)
			case "fish":
				return root.GenFishCompletion(out, true)
			}
			return root.GenBashCompletionV2(out, true)
		},
	}
}

func newMan() *cobra.Command {
	return &cobra.Command{
		Use:     "man DIR",
		Short:   "Generate manual pages",
		Example: `  samara man /usr/local/share/man/man1`,
		Hidden:  true,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return fmt.Errorf("man: %w", err)
			}
			date := time.Unix(0, 0).UTC() // the same in every build, so that builds are reproducible
			root := cmd.Root()
			root.DisableAutoGenTag = true
			prepareManual(root)
			if err := doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "Samara", Manual: "Samara", Date: &date}, args[0]); err != nil {
				return fmt.Errorf("man: %w", err)
			}
			return nil
		},
	}
}

// completionTimeout bounds how long a shell waits after Tab.
const completionTimeout = 300 * time.Millisecond

type (
	completion = func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective)
	lister     = func(context.Context, *api.Client) ([]string, error)
)

// completeArgs completes the last item of a comma-separated list, in the first n arguments, with what list returns from the
// cluster. It completes nothing if no controller answers in time.
func (a *app) completeArgs(n int, list lister) completion {
	return func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= n {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()
		found, err := fetch(ctx, a, func(ctx context.Context, c *api.Client) ([]string, error) {
			c.Consistency = fleet.Stale
			return list(ctx, c)
		})
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		typed := word[:strings.LastIndexByte(word, ',')+1]
		if strings.IndexAny(word[len(typed):], "!~") == 0 {
			typed = word[:len(typed)+1]
		}
		return mapSlice(found, func(name string) string { return typed + name }), cobra.ShellCompDirectiveNoFileComp
	}
}

// completeFlag completes the values of a flag that cmd has.
func completeFlag(cmd *cobra.Command, flag string, f completion) {
	if err := cmd.RegisterFlagCompletionFunc(flag, f); err != nil {
		cmd.RunE = func(*cobra.Command, []string) error { return err } // a bug: cmd has no such flag
	}
}

// completeFlagNames is completeFlag with what list returns.
func (a *app) completeFlagNames(cmd *cobra.Command, flag string, list lister) {
	completeFlag(cmd, flag, a.completeList(list))
}

// completeList is completeArgs for the value of a flag.
func (a *app) completeList(list lister) completion { return a.completeArgs(math.MaxInt, list) }

// completeNodes completes a selection of nodes.
func (a *app) completeNodes(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
	list := nodeNames
	switch item := strings.TrimPrefix(word[strings.LastIndexByte(word, ',')+1:], "!"); {
	case strings.HasPrefix(item, "&"):
		list = nodeFilters
	case strings.HasPrefix(item, "@"):
		list = nodeGroups
	}
	return a.completeArgs(math.MaxInt, list)(cmd, args, word)
}

func nodeNames(ctx context.Context, c *api.Client) ([]string, error) {
	names, err := c.NodeNames(ctx)
	return names.Nodes, err
}

// nodeGroups returns racks and groups as selections name them.
func nodeGroups(ctx context.Context, c *api.Client) ([]string, error) {
	names, err := c.NodeNames(ctx)
	groups := append(names.Groups, "all")
	slices.Sort(groups)
	return mapSlice(slices.Compact(groups), func(name string) string { return "@" + name }), err
}

// nodeFilters returns common conditions of selections.
func nodeFilters(ctx context.Context, c *api.Client) ([]string, error) {
	profiles, err := profileNames(ctx, c)
	found := mapSlice(profiles, func(name string) string { return "&profile=" + name })
	return append(found, "&attested=", "&cluster=", "&degraded=true", "&down=", "&drifted=true",
		"&flapping=true", "&group=", "&image=", "&next=", "&outdated=true", "&rack=", "&reboot_pending=true",
		"&running=", "&state="), err
}

func profileNames(ctx context.Context, c *api.Client) ([]string, error) {
	profiles, err := api.ListProfiles.Get(ctx, c)
	return mapSlice(profiles, func(p api.ProfileView) string { return p.Name }), err
}

func imageNames(ctx context.Context, c *api.Client) ([]string, error) {
	images, err := api.ListImages.Get(ctx, c)
	return mapSlice(images, func(i api.ImageView) string { return i.Name }), err
}

func imageVersions(ctx context.Context, c *api.Client) ([]string, error) {
	images, err := api.ListImages.Get(ctx, c)
	var found []string
	for _, i := range images {
		for _, v := range slices.Backward(i.Versions) { // the latest first
			found = append(found, fleet.ImageRef{Name: i.Name, Version: v.Number}.String())
		}
	}
	return found, err
}

// imageRefs returns the names of images and of their versions.
func imageRefs(ctx context.Context, c *api.Client) ([]string, error) {
	names, err := imageNames(ctx, c)
	if err != nil {
		return nil, err
	}
	versions, err := imageVersions(ctx, c)
	return append(names, versions...), err
}

// changedObjects returns the objects of the latest changes, as samara history names them.
func changedObjects(ctx context.Context, c *api.Client) ([]string, error) {
	entries, err := c.History(ctx, api.HistoryQuery{})
	found := map[string]bool{"cluster": true}
	for _, e := range entries {
		for _, changed := range e.Changed {
			for _, name := range changed.Names {
				found[changed.Kind+"/"+name] = true
			}
		}
		if o := e.Operation; o != nil && (o.Kind == fleet.ObjectImage || o.Kind == fleet.ObjectUser) {
			name, _, _ := strings.Cut(o.Name, ":")
			found[o.Kind+"/"+name] = true
		}
	}
	return slices.Sorted(maps.Keys(found)), err
}

func networkNames(ctx context.Context, c *api.Client) ([]string, error) {
	networks, err := api.ListNetworks.Get(ctx, c)
	return mapSlice(networks, func(n fleet.Network) string { return n.Name }), err
}

func userNames(ctx context.Context, c *api.Client) ([]string, error) {
	users, err := api.ListUsers.Get(ctx, c)
	return mapSlice(users, func(u fleet.User) string { return u.Name }), err
}

func controllerIDs(ctx context.Context, c *api.Client) ([]string, error) {
	controllers, err := api.ListControllers.Get(ctx, c)
	return mapSlice(controllers, func(v api.ControllerView) string { return v.ID }), err
}

func revisions(ctx context.Context, c *api.Client) ([]string, error) {
	entries, err := c.History(ctx, api.HistoryQuery{})
	return mapSlice(entries, func(e api.HistoryEntry) string { return fmt.Sprint(e.Revision) }), err
}
