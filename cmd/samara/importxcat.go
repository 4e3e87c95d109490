package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/xcat"
)

func newImportXCAT(a *app) *cobra.Command {
	i := importer{app: a}
	cmd := &cobra.Command{
		Use:   "xcat PATH...",
		Short: "Import nodes, groups, networks and images from xCAT",
		Long: `Import the nodes, groups and networks of an xCAT management node, and the
stateless images that its nodes use, if this machine has them. Each PATH is a
directory that dumpxCATdb wrote, or a file with the output of lsdef -z or of
tabdump; - is standard input. Add the management node's /etc/hosts if it has
addresses that xCAT's tables do not.

Groups become profiles, and regular expressions are expanded for each node.
Switches, the management node and other equipment keep their host names.

The command reports what it does not take over, what is not applied, and what it
changes, with file names and lines. It also reports secrets in images, and host
names that nodes cannot resolve. Then it shows what would change here, and asks
for confirmation.

Import again after changes in xCAT: it updates nodes and profiles, but not the
fields that were changed here, and it does not add again what was deleted here.
The report lists both. With --overwrite, they become what they are in xCAT, too.
Nothing is deleted here.`,
		Example: `  samara import xcat --dry-run xcatdb /etc/hosts
  samara import xcat site.stanza passwd.csv -m 'migrate from xCAT'`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			site, err := interruptible(cmd.Context(), func() (*xcat.Site, error) { return xcat.Read(args, cmd.InOrStdin()) })
			if err != nil {
				return err
			}
			return i.run(cmd, func(ctx context.Context, c *api.Client) error {
				if err := i.ReadCluster(ctx, c, i.overwrite); err != nil {
					return err
				}
				var images []migrate.Image
				i.Edit, images, i.Findings = site.Edit(i.Target.State, i.Target.Edited)
				i.AddImages(images, !i.noImages)
				return nil
			})
		},
	}
	i.siteFlags(cmd)
	return cmd
}
