package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/overlay"
)

func newOverlayCheck(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "check",
		Short: "Render the overlays of all nodes, and print what fails",
		Long: `Render the overlays of all nodes, and print each error with its file, its line and
the nodes that it concerns: templates that fail, values and secrets that are not
there, owners that an image lacks. The exit status is 1 if there are any. Warnings
go to standard error, and do not change the exit status.`,
		Example: `  samara overlay check`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			progress := a.newProgressBar(cmd)
			defer progress.close()
			return a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				failures, err := api.CheckOverlays.Call(ctx, c, api.None{}, progress.update)
				if err != nil {
					return err
				}
				progress.close()
				var text strings.Builder
				for _, f := range overlay.Findings(failures) {
					fmt.Fprintf(&text, "%s (%s)\n", printable(f.What()), fleet.NodeRange(f.Nodes))
				}
				if len(failures) == 0 {
					text.WriteString("all overlays can be rendered for all nodes\n")
				}
				if err := a.print(cmd, result{data: failures, text: text.String()}); err != nil {
					return err
				}
				return checkError(failures)
			})
		},
	}
}

// checkError counts the nodes that have failures; nil if there are none.
func checkError(failures []*overlay.Failure) error {
	all, fatal := map[string]bool{}, map[string]bool{}
	for _, f := range failures {
		if all[f.Node] = true; f.Level == overlay.Fatal {
			fatal[f.Node] = true
		}
	}
	switch {
	case len(fatal) > 0:
		return fmt.Errorf("%s could not have their files", count(len(fatal), "node"))
	case len(all) > 0:
		return fmt.Errorf("a file is wrong or missing on %s", count(len(all), "node"))
	}
	return nil
}

func newOverlayUpgrade(a *app) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	var version int
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Switch the cluster to the newest version of the overlays that come with Samara",
		Long: `Switch the cluster to the newest version of the overlays that come with Samara.
A cluster keeps its overlay version when Samara is upgraded, so that no file of a
node changes by itself. This command shows each file that would differ, for the
first node that it concerns, and then asks. --to goes back to an earlier version.`,
		Example: `  samara overlay upgrade --dry-run
  samara overlay upgrade --yes`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			q := fleet.SetOverlayVersion{Version: version}
			plan, err := send(cmd.Context(), a, api.SetOverlayVersion, q, asDryRun(o))
			if errors.As(err, new(*fleet.Refusal)) {
				return fmt.Errorf("%w; for all that must be corrected first: samara overlay check", err)
			}
			if err != nil {
				return err
			}
			text := a.foldPlan(cmd, formatFileChanges(plan)+formatChange(plan.Change), func() string {
				var files strings.Builder
				for _, f := range plan.Files {
					fmt.Fprintf(&files, "%s changes on %s\n", printable(f.Path), fleet.NodeRange(f.Nodes))
				}
				return firstLines(files.String()) + foldChange(plan.Change)
			})
			if o.DryRun || plan.Was == version {
				return a.print(cmd, result{data: plan, text: text})
			}
			if err := printAside(cmd, text); err != nil {
				return err
			}
			if err := a.confirm(cmd, yes, fmt.Sprintf("switch to overlay version %d", version)); err != nil {
				return err
			}
			o.If = append(o.If, fleet.Condition{Revision: plan.Revision}) // what was shown is what is done
			return a.change(cmd, o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
				done, err := api.SetOverlayVersion.Send(ctx, c, q, o)
				return done.Change, err
			})
		},
	}
	cmd.Flags().IntVar(&version, "to", fleet.OverlayVersion, "overlay `version` to switch to")
	changeFlags(cmd, &o)
	yesFlag(cmd, &yes)
	return cmd
}

func formatFileChanges(plan api.OverlayUpgrade) string {
	var b strings.Builder
	for _, f := range plan.Files {
		fmt.Fprintf(&b, "%s on %s", printable(f.Path), fleet.NodeRange(f.Nodes))
		if len(f.Nodes) > 1 {
			fmt.Fprintf(&b, ", shown for %s", f.Nodes[0])
		}
		b.WriteString(":\n" + f.Diff + "\n")
	}
	if len(plan.Files) == 0 && len(plan.Changed) > 0 && len(plan.Warnings) == 0 {
		b.WriteString("no file of a node differs\n")
	}
	return b.String()
}
