package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/importplan"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/importer/warewulfdiff"
	"github.com/samara-hpc/samara/internal/overlay"
)

func newImportWarewulf(a *app) *cobra.Command {
	i := importer{app: a}
	var compare bool
	var release string
	cmd := &cobra.Command{
		Use:   "warewulf DIR",
		Short: "Import nodes, profiles, overlays and images from a Warewulf server",
		Long: `Import the nodes, profiles and networks of a Warewulf 4 server, from any release
between 4.2 and 4.7, the overlays that were made or changed there, and the images
that its nodes use, which takes minutes for each. DIR is the root of its disk
("/" on the server itself), the prefix that it is installed in, or the directory
with its nodes.conf.

Templates are rendered for every node first; one that fails is left out. Files
that they include, such as /etc/munge/munge.key, are stored as secrets.

The command reports what it does not take over, what this release does not
apply, and what it changes, with file names and lines. It also reports secrets in
images, and host names that nodes cannot resolve. Then it shows what would change
here, and asks for confirmation.

With --compare, nothing is imported. The command renders the files that each node
would get, and shows how they differ from the overlay images that Warewulf has
built. Run wwctl overlay build first. It exits with 0 if all nodes were compared
and all differences are expected, and with 1 otherwise.

Nothing is changed on the Warewulf server. Import again after changes there: it
updates nodes and profiles, but not the fields that were changed here, and it
does not add again what was deleted here. The report lists both. With
--overwrite, they become what they are in Warewulf, too. Nothing is deleted here.`,
		Example: `  samara import warewulf --dry-run /
  samara import warewulf --compare /
  samara import warewulf /mnt/oldhead -m 'migrate from Warewulf'`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			site, err := interruptible(cmd.Context(), func() (*warewulf.Site, error) {
				return warewulf.Read(args[0], release)
			})
			if err != nil {
				return err
			}
			if compare {
				return i.compareSite(cmd, site)
			}
			return i.run(cmd, func(ctx context.Context, c *api.Client) error {
				return i.ReadWarewulf(ctx, c, site, !i.noImages, i.overwrite)
			})
		},
	}
	i.siteFlags(cmd)
	cmd.Flags().BoolVar(&compare, "compare", false, "change nothing, and compare the nodes' files with Warewulf's")
	cmd.Flags().StringVar(&release, "release", "", "`release` of Warewulf, such as 4.4; default: as its files show")
	completeFlag(cmd, "release", fixedWords(warewulf.Releases[:]...))
	return cmd
}

// compareSite shows how the files that nodes would get after an import differ from those that Warewulf has built.
// It renders them in this process, since the cluster has neither the images nor the secrets yet.
func (i *importer) compareSite(cmd *cobra.Command, site *warewulf.Site) error {
	if _, err := site.Built(); err != nil {
		return err
	}
	var imported *overlay.Site
	err := i.call(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		err := i.ReadWarewulf(ctx, c, site, !i.noImages, i.overwrite)
		if err == nil {
			err = i.leaveOutRejected(ctx, c)
		}
		if err == nil {
			imported, err = i.SiteAfter(ctx, c)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := printWarnings(cmd, importplan.ImageWarnings(imported.State, site)...); err != nil {
		return err
	}
	bar := i.newProgressBar(cmd)
	r, err := warewulfdiff.Compare(cmd.Context(), site, imported, func(done, total int) {
		if done > 0 && done%100 == 0 {
			bar.update(api.Progress{Step: "compare", Note: fmt.Sprintf("%d of %d nodes", done, total)})
		}
	})
	bar.close()
	if err == nil {
		err = i.print(cmd, result{data: r, text: r.String()})
	}
	switch {
	case err != nil || r.Matches():
		return err
	case len(r.Failures) > 0:
		return errors.New("some nodes were not compared")
	}
	return errors.New("files of the site differ; import with --dry-run to see what is not taken over")
}

// leaveOutRejected removes the files and overlays that the cluster would reject, as an import does.
func (i *importer) leaveOutRejected(ctx context.Context, c *api.Client) error {
	missing := i.AbsentImages()
	for {
		if _, err := i.change(ctx, c, missing, asDryRun(i.options)); err == nil || !i.LeaveOut(err) {
			return err
		}
	}
}
