package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/packages"
)

// errPackagesUnchecked has the exit status exitUnchecked.
var errPackagesUnchecked = errors.New("found nothing older, but could not check")

func newNodePackages(a *app) *cobra.Command {
	var minimum string
	var flags readFlags
	cmd := &cobra.Command{
		Use:   "packages PACKAGE[,...] [NODES]",
		Short: "Show which nodes run an older version of a package, now and after a reboot",
		Long: `Show which version of a package each node runs now, and which it would run after
a reboot. The versions come from the package lists of images. Packages that were
installed on a running node are not seen.

With --min, or with a full name such as openssl-3.0.7-27.el9.x86_64 or
NAME=VERSION, versions are compared as rpm and dpkg do. A minimum without an
epoch ignores the epoch of the package. Of several installed versions the oldest
counts. For "kernel" and the packages of kernels, the running kernel counts.

With a minimum, the exit status is 1 if a node has an older version now or after
a reboot, otherwise 3 if a node could not be checked, otherwise 0. It is 2 for a
package that no image of the nodes has.`,
		Example: `  samara node packages openssl-libs --min 3.0.7-27.el9
  samara node packages kernel,glibc @rack3
  samara node packages libssl3=3.0.11-1~deb12u2,sudo=1.9.13p3-1 -o json`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			var s packages.Survey
			if err := a.read(cmd, &flags, func(ctx context.Context, c *api.Client) (_ result, err error) {
				if s, err = c.Packages(ctx, args[0], minimum, joinArgs(args[1:])); err != nil {
					return result{}, err
				}
				text := strings.Join(mapSlice(s.Packages, formatPackage), "\n")
				return result{data: s, text: text}, printWarnings(cmd, s.Warnings...)
			}); err != nil {
				return err
			}
			return surveyError(s)
		},
	}
	cmd.Flags().StringVar(&minimum, "min", "", "lowest good `version`, such as 3.0.7-27.el9")
	refuseEmpty(cmd, "min")
	flags.add(cmd)
	return cmd
}

func formatPackage(p packages.Package) string {
	cell := func(i packages.Installation) string {
		text := strings.TrimSpace(strings.TrimPrefix(i.Verdict, packages.Installed) + " " + i.Version)
		if !i.Image.IsZero() {
			text += " in " + i.Image.String()
		}
		if i.Note != "" {
			text += " (" + i.Note + ")"
		}
		return text
	}
	t := table{head: []string{"NODES", "NOW", "AFTER A REBOOT"}}
	for _, g := range p.Groups {
		t.add(fleet.FoldNames(g.Nodes), cell(g.Now), cell(g.Next))
	}
	if p.Minimum != "" {
		p.Name += ", at least " + p.Minimum
	}
	return p.Name + "\n" + t.String()
}

// surveyError returns the error that gives a survey its exit status.
func surveyError(s packages.Survey) error {
	switch {
	case len(s.OlderNow)+len(s.OlderNext) > 0:
		return fmt.Errorf("older on %s now, and on %d after a reboot; %d unchecked",
			count(len(s.OlderNow), "node"), len(s.OlderNext), len(s.Unchecked))
	case len(s.Unchecked) > 0:
		return fmt.Errorf("%w %s", errPackagesUnchecked, fleet.NodeRange(s.Unchecked))
	}
	return nil
}
