package main

import (
	"context"
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
)

func newImportWarewulf(a *app) *cobra.Command {
	i := importer{app: a}
	var noImages, overwrite, compare bool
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
				return warewulf.ReadRelease(args[0], release)
			})
			if err != nil {
				return err
			}
			if compare {
				return i.compareSite(cmd, site, !noImages, overwrite)
			}
			return i.run(cmd, func(ctx context.Context, c *api.Client) error {
				_, err := i.readSite(ctx, c, site, !noImages, overwrite)
				return err
			})
		},
	}
	i.flags(cmd)
	cmd.Flags().BoolVar(&noImages, "no-images", false, "do not import images; nodes whose image the cluster does not have get none")
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "also undo what was changed or deleted here since the last import")
	cmd.Flags().BoolVar(&compare, "compare", false, "change nothing, and compare the nodes' files with Warewulf's")
	cmd.Flags().StringVar(&release, "release", "", "`release` of Warewulf, such as 4.4; default: as its files show")
	completeFlag(cmd, "release", cobra.FixedCompletions(warewulf.Releases[:], cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// readSite computes the edit that adds all objects of a site, and updates those that exist. It returns the cluster as
// it is before.
func (i *importer) readSite(ctx context.Context, c *api.Client, site *warewulf.Site, withImages, overwrite bool) (
	importTarget, error,
) {
	now, err := i.readCluster(ctx, c, overwrite)
	if err != nil {
		return now, err
	}
	i.addImages(site.Images, now, withImages)
	overlays, err := i.readOverlays(ctx, c, site, now.edited, overwrite)
	if err != nil {
		return now, err
	}
	var findings []migrate.Finding
	var includes []include
	i.edit, findings = site.Edit(now.state, now.edited)
	if slices.ContainsFunc(site.Overlays, warewulf.Overlay.HasTemplates) {
		state, err := i.draft(now, nil)
		if err != nil {
			return now, err
		}
		var links map[string]string
		if includes, links = i.traceTemplates(site, state, overlays); len(links) > 0 {
			i.edit, findings = site.WithLinks(links).Edit(now.state, now.edited)
		}
	}
	i.findings = slices.Insert(i.findings, len(i.missing), findings...) // after those of images
	return now, i.readIncluded(ctx, c, site, append(includes, i.shippedIncludes(site)...), now.edited, overwrite)
}

// draft returns the configuration after the import, with some overlays, for rendering files in this process. An image
// that is still to be imported has a version that only names its kernel.
func (i *importer) draft(now importTarget, overlays []fleet.Overlay) (state fleet.State, err error) {
	cluster, _ := now.state.Cluster()
	holders := mapSlice(cluster.Controllers, func(c fleet.Controller) string { return c.ID })
	var commands []fleet.Command
	add := func(name string, v fleet.ImageVersion) {
		if _, ok := now.state.Image(name); !ok {
			commands = append(commands, fleet.AddImageVersion{Image: name, Version: v, Holders: holders})
		}
	}
	for _, image := range now.images {
		if v := image.CurrentVersion(); v.Number > 0 {
			add(image.Name, v)
		}
	}
	for _, image := range i.images {
		blob := fleet.Blob{Digest: fleet.Digest{1}, Size: 1}
		add(image.Name, fleet.ImageVersion{
			Root: blob, Torrent: blob, Kernel: blob, Initramfs: blob, Agent: blob.Digest,
			KernelRelease: warewulf.KernelRelease(image), Arch: runtime.GOARCH, Source: "draft", Imported: time.Now(),
		})
	}
	edit := withoutImages(i.edit, i.missing)
	for at, o := range edit.Puts { // the draft has one version of each image
		if name, _, isPinned := strings.Cut(maps.Collect(o.Values())["image"], ":"); isPinned {
			edit.Puts[at] = o.Renamed(o.Ref().Name)
			_ = edit.Puts[at].Set("image", name) // it has the field
		}
	}
	edit.Puts, edit.Holders = append(edit.Puts, fleet.Put(overlays...).Puts...), holders
	if len(edit.Puts) > 0 {
		commands = append(commands, edit)
	}
	return applyToDraft(now.state, commands...)
}

func applyToDraft(state fleet.State, commands ...fleet.Command) (_ fleet.State, err error) {
	for _, c := range commands {
		if state, err = state.Apply(fleet.Entry{Command: c}, state.Revision()+1); err != nil {
			break
		}
	}
	return state, err
}
