package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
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
apply, and what it changes, with file names and lines. Then it shows what would
change here, and asks for confirmation.

With --compare, nothing is imported. The command renders the files that each node
would get, and shows how they differ from the overlay images that Warewulf has
built. Run wwctl overlay build first. It exits with 0 if all nodes were compared
and no file of the site differs, and with 1 otherwise.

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
