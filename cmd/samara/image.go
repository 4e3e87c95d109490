package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func newImageList(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List images and their versions",
		Long: `List images and their versions, with the number of nodes that run each, and that
boot it next. Nodes without a fixed version boot the current one (*) of their
architecture. SIZE is that of the whole image, as a node holds it. On XFS and
btrfs, versions share their unchanged blocks, and take less of the disk.`,
		Example: `  samara image list
  samara image list -o name`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		images, err := api.ListImages.Get(ctx, c)
		t := table{head: []string{"NAME", "VERSION", "CURRENT", "RUNNING", "NEXT", "SIZE", "KERNEL", "ARCH", "IMPORTED", "SOURCE"}}
		for _, i := range images {
			for _, v := range slices.Backward(i.Versions) { // the latest first
				running, next := countBoots(i.Boots, fleet.ImageRef{Name: i.Name, Version: v.Number})
				current := map[bool]string{true: "*"}[i.IsCurrent(v.Number)]
				t.add(orDashes(i.Name, fmt.Sprint(v.Number), current, fmt.Sprint(running), fmt.Sprint(next),
					size(v.Root.Size), v.KernelRelease, v.Arch, ago(v.Imported, time.Now()), withoutDigest(v.Source))...)
			}
		}
		return result{data: images, table: t, names: mapSlice(images, func(i api.ImageView) string { return i.Name })}, err
	})
}

// countBoots returns how many nodes run a version, and how many boot it next.
func countBoots(boots []api.NextBoot, ref fleet.ImageRef) (running, next int) {
	for _, b := range boots {
		if b.Running == ref {
			running += len(b.Nodes)
		}
		if b.Image == ref {
			next += len(b.Nodes)
		}
	}
	return running, next
}

// withoutDigest shortens the name of a container image.
func withoutDigest(source string) string {
	name, _, _ := strings.Cut(source, "@sha256:")
	return name
}

func newImageShow(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "show IMAGE[:VERSION]",
		Short: "Show a version of an image, by default the current one",
		Long: `Show a version of an image, by default the current one.

For an image with the NVIDIA driver, the rows "GPU check" have what its import
found: whether each kernel has the modules of NVIDIA and Mellanox, and whether
all parts of the driver have one version. A version without such a row has no
NVIDIA driver, or was not checked.`,
		Example: `  samara image show debian
  samara image show debian:3 -o yaml`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, imageNames),
		PostRun: func(cmd *cobra.Command, _ []string) {
			if !a.isTerminal(cmd.OutOrStdout()) && !cmd.Flags().Changed("output") {
				cmd.PrintErrf("note: %s; -o table hides this note\n", chrootAdvice)
			}
		},
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		ref, err := parseImage(args[0])
		if err != nil {
			return result{}, err
		}
		i, err := api.GetImage.Get(ctx, c, ref.String())
		if err != nil {
			return result{}, err
		}
		v := i.Versions[0] // the only one, if ref has a version
		if ref.Version == 0 {
			v = i.CurrentVersion()
		}
		return result{data: i, table: imageTable(i, v, time.Now())}, nil
	})
}

// parseImage parses an argument IMAGE or IMAGE:VERSION.
func parseImage(arg string) (fleet.ImageRef, error) {
	ref, err := fleet.ParseImageRef(arg)
	if err == nil && ref.IsZero() {
		err = fleet.CheckName("image", arg)
	}
	return ref, err
}

func imageTable(i api.ImageView, v fleet.ImageVersion, now time.Time) table {
	blob := func(b fleet.Blob) string { return b.Digest.String() + "  " + size(b.Size) }
	var t table
	t.add("image", fleet.ImageRef{Name: i.Name, Version: v.Number}.String())
	switch {
	case i.IsCurrent(v.Number):
		t.add("current", "yes")
	case i.OtherCurrent != 0:
		t.add("current", fmt.Sprintf("no, versions %d and %d are", i.Current, i.OtherCurrent))
	default:
		t.add("current", fmt.Sprintf("no, version %d is", i.Current))
	}
	running, next := countBoots(i.Boots, fleet.ImageRef{Name: i.Name, Version: v.Number})
	t.add("nodes", fmt.Sprintf("%d run it, %d boot it next", running, next))
	t.add("source", orDash(v.Source))
	t.add("imported", ago(v.Imported, now))
	t.add("kernel release", orDash(v.KernelRelease))
	for _, k := range v.Kernels {
		t.add("other kernel", k.Name)
	}
	t.add("architecture", v.Arch)
	if other, ok := i.Version(i.OtherCurrent); ok && other.Arch != v.Arch {
		t.add("for "+other.Arch, fleet.ImageRef{Name: i.Name, Version: other.Number}.String())
	}
	t.add("root", blob(v.Root))
	t.add("kernel", blob(v.Kernel))
	t.add("initramfs", blob(v.Initramfs))
	t.add("torrent info", blob(v.Torrent))
	t.add("agent", v.Agent.String())
	for _, f := range v.Findings {
		t.add("GPU check", f.Status+": "+f.Message)
		if f.Fix != "" {
			t.add("", "fix: "+f.Fix)
		}
	}
	return t
}

func newImagePromote(a *app) *cobra.Command {
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use:   "promote IMAGE:VERSION",
		Short: "Make a version of an image the current one",
		Long: `Make a version of an image the current one: nodes without a fixed version boot it
next. Promote an older version to go back to it. Running nodes keep running what
they have until they reboot.

To try a version on a few nodes first, import it with --stage and give it to
them as a fixed version.`,
		Example: `  samara image promote debian:4 -m 'tested on n1'
  samara node set n1 --image debian:4`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, imageVersions),
		RunE: func(cmd *cobra.Command, args []string) error {
			ref, err := parseImage(args[0])
			if err != nil {
				return err
			}
			if ref.Version == 0 {
				return usagef("%s: want a version, such as %s:4; samara image list shows them", ref, ref)
			}
			return a.change(cmd, o, sender(api.PromoteImage, api.None{}, ref.String()))
		},
	}
	changeFlags(cmd, &o)
	harmFlags(cmd, fleet.HarmEraseData, fleet.HarmDropChanges)
	return cmd
}

func newImageCopy(a *app) *cobra.Command {
	var o api.ChangeOptions
	var stage bool
	cmd := &cobra.Command{
		Use:     "copy IMAGE[:VERSION] NAME",
		Aliases: []string{"cp"},
		Short:   "Copy a version of an image to another image",
		Long: `Copy a version of an image, by default the current one of each architecture.
The copy shares the files of the original on the controllers, so it takes no
time and no space. Deleting one does not affect the other.

If the image NAME exists, the copy becomes its next version and the current one,
as after an import. With --stage the present version stays current. A copy is
refused if it brings a recognised secret that the image NAME lacks.`,
		Example: `  samara image copy debian gpu
  samara image copy testing:7 production --stage`,
		Args: cobra.ExactArgs(2),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 0 {
				return a.completeArgs(1, imageRefs)(cmd, args, word)
			}
			return a.completeArgs(2, imageNames)(cmd, args, word)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			from, err := parseImage(args[0])
			if err != nil {
				return err
			}
			return a.change(cmd, o, sender(api.CopyImage, api.CopyRequest{To: args[1], Stage: stage}, from.String()))
		},
	}
	cmd.Flags().BoolVar(&stage, "stage", false, "keep the present version current, so that no node boots the copy yet")
	changeFlags(cmd, &o)
	harmFlags(cmd, fleet.HarmEraseData, fleet.HarmExposeSecrets)
	return cmd
}

func newImageDelete(a *app) *cobra.Command {
	var o api.ChangeOptions
	var yes, force bool
	cmd := &cobra.Command{
		Use:     "delete IMAGE[:VERSION]",
		Aliases: []string{"rm"},
		Short:   "Delete an image, or one version of it",
		Long: `Delete an image, or one version of it. Images that nodes are running, or would
boot next, are not deleted without --force, and neither is the current version.
After a forced deletion, running nodes continue to run and cannot boot the
version again. If it was the current one, the newest one of its architecture
takes its place, even if that is staged.`,
		Example: `  samara image delete debian:3
  samara image delete debian --yes`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, imageNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			ref, err := parseImage(args[0])
			if err != nil {
				return err
			}
			what := "delete image " + ref.String()
			if ref.Version == 0 {
				what += " and all its versions"
			}
			return a.confirmedChange(cmd, yes, what, o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
				return c.DeleteImage(ctx, ref, force, o)
			})
		},
	}
	yesFlag(cmd, &yes)
	cmd.Flags().BoolVar(&force, "force", false, "delete the image even if nodes use it")
	changeFlags(cmd, &o)
	return cmd
}
