package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/kmod"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

func newOverlayImport(a *app) *cobra.Command {
	var o api.ChangeOptions
	var take overlaydir.Options
	cmd := &cobra.Command{
		Use:   "import DIRECTORY|FILE OVERLAY [PATH]",
		Short: "Import a directory or one file into an overlay",
		Long: `Import a directory as the site's files of an overlay, in place of those that it
had. If the directory has a subdirectory rootfs, as Warewulf's overlays do, that
is the tree. If an overlay of this name comes with Samara, its other files stay.
Files of version control, such as .git, are left out.

Or import one FILE, or - for standard input, as PATH on the nodes. The other
files of the overlay stay. PATH defaults to FILE if that is an absolute path.

A new file belongs to root. It has its mode on disk, except that only its owner
can write it. If it is a template that reads a secret, only its owner can read it
too. A file that the overlay has keeps its owner, and a mode other than the
default; change them with "samara overlay chown" and "samara overlay chmod".
A directory that the image has keeps its mode and owner.

Files that end with .ww are templates. A file may have 16 MiB, a template 1 MiB,
and an overlay 4096 files with 40 MiB.`,
		Example: `  samara overlay import ./slurm slurm
  samara overlay import ./motd.txt site /etc/motd
  samara overlay import /var/lib/warewulf/overlays/site site --owners --modes
  samara node set @all --runtime-overlays slurm`,
		Args: cobra.RangeArgs(2, 3),
		RunE: func(cmd *cobra.Command, args []string) error {
			info, err := os.Stat(args[0])
			switch {
			case errors.Is(err, fs.ErrNotExist) && args[0] != "-" && strings.Contains(args[1], "/"):
				return usagef("%s does not exist; name the directory or file first, and then the overlay", args[0])
			case err != nil && args[0] != "-":
				return err
			}
			if err := fleet.CheckLabel("overlay", args[1]); err != nil {
				return err
			}
			if args[0] == "-" || !info.IsDir() {
				return a.importFile(cmd, args, take, o)
			}
			if len(args) == 3 {
				return usagef("%s is a directory, which has the paths of its files in it; leave out %s", args[0], args[2])
			}
			if overlaydir.IsDeclared(args[0]) {
				return a.importDeclared(cmd, args[0], args[1], take, o)
			}
			return a.importDirectory(cmd, args[0], args[1], take, o)
		},
	}
	cmd.Flags().BoolVar(&take.Owners, "owners", false, "give the files the numbers of their owners and groups on disk")
	cmd.Flags().BoolVar(&take.Modes, "modes", false, "give the files exactly their modes on disk")
	changeFlags(cmd, &o)
	return cmd
}

func (a *app) importDirectory(
	cmd *cobra.Command, dir, overlay string, take overlaydir.Options, o api.ChangeOptions,
) error {
	tree, err := overlaydir.Scan(overlaydir.Root(dir), overlaydir.Filter{})
	if err == nil {
		err = tree.Read()
	}
	if err != nil {
		return err
	}
	return a.changeOverlay(cmd, overlay, o, func(present api.OverlayView) (api.OverlayChange, []string, error) {
		files, warnings := tree.Import(present.Overlay, take)
		if len(files) == 0 {
			return api.OverlayChange{}, nil, usagef("%s is empty", overlaydir.Root(dir))
		}
		files = overlaydir.KeepAbsent(present.Overlay, files)
		return api.OverlayChange{Replace: true, Files: api.OverlayContents(files)}, warnings, nil
	})
}

// importDeclared imports one overlay of an export, as apply would.
func (a *app) importDeclared(
	cmd *cobra.Command, dir, overlay string, take overlaydir.Options, o api.ChangeOptions,
) error {
	if take != (overlaydir.Options{}) {
		return usagef("%s has its modes and owners in a YAML file; leave out --modes and --owners", dir)
	}
	d, err := overlaydir.Declare(dir, overlay)
	if err != nil {
		return printParseErrors(cmd.ErrOrStderr(), err)
	}
	return a.changeOverlay(cmd, overlay, o, func(present api.OverlayView) (api.OverlayChange, []string, error) {
		warnings, err := overlaydir.Load([]*overlaydir.Declared{d}, map[string]fleet.Overlay{overlay: present.Overlay})
		return declaredChange(d), warnings, err
	})
}

// importFile imports one file. args are FILE OVERLAY [PATH].
func (a *app) importFile(cmd *cobra.Command, args []string, take overlaydir.Options, o api.ChangeOptions) error {
	name, at := args[0], args[len(args)-1]
	switch {
	case len(args) == 2 && filepath.IsAbs(name) && !strings.HasPrefix(name, "/dev/"):
		at = path.Clean(name)
	case len(args) == 2:
		return usagef("%s is no directory; add the path that it is to have on nodes, such as /etc/motd", name)
	case strings.HasSuffix(at, "/") && name != "-":
		at += filepath.Base(name)
	}
	if err := fleet.CheckFilePath(at); err != nil {
		return err
	}
	var tree *overlaydir.Tree
	var err error
	if name == "-" {
		tree, err = overlaydir.ReadStream(cmd.InOrStdin(), "standard input", at)
	} else {
		tree, err = overlaydir.ReadFile(name, at)
	}
	if err != nil {
		return err
	}
	if strings.HasSuffix(name, fleet.TemplateSuffix) && !strings.HasSuffix(at, fleet.TemplateSuffix) {
		const warning = "nodes get %s as it is, since only a path that ends with %s is a template"
		if err := printWarnings(cmd, fmt.Sprintf(warning, at, fleet.TemplateSuffix)); err != nil {
			return err
		}
	}
	return a.changeOverlay(cmd, args[1], o, putFile(at, tree, take))
}

// An overlayChanger computes the change of an overlay, which has only a name if it is new.
type overlayChanger func(present api.OverlayView) (_ api.OverlayChange, warnings []string, _ error)

// putFile returns the change that puts the one file of a tree at a path, in the place of its twin.
func putFile(at string, tree *overlaydir.Tree, take overlaydir.Options) overlayChanger {
	return func(present api.OverlayView) (api.OverlayChange, []string, error) {
		if _, isDir := overlaydir.Directory(present.Overlay, at); isDir {
			return api.OverlayChange{}, nil, usagef("overlay %s: %s is a directory; name a file in it", present.Name, at)
		}
		files, warnings := tree.Import(present.Overlay, take)
		change := api.OverlayChange{Files: api.OverlayContents(files)}
		if twin, _ := present.File(overlaydir.Twin(at)); isOwn(present, twin.Path) && twin.Type != fleet.TypeDirectory {
			change.Delete = []string{twin.Path}
		}
		return change, warnings, nil
	}
}

// maxOverlayAttempts bounds how often a change of an overlay is computed, because others change the same overlay.
const maxOverlayAttempts = 8

// changeOverlay makes and prints the change that compute returns for an overlay.
// If another change of the overlay was faster, it is computed again, so that it undoes no chmod.
func (a *app) changeOverlay(cmd *cobra.Command, name string, o api.ChangeOptions, compute overlayChanger) error {
	return a.change(cmd, o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
		for attempt := 1; ; attempt++ {
			present, err := findOverlay(ctx, c, name)
			if err != nil && !errors.Is(err, fleet.ErrNotFound) {
				return api.Change{}, err
			}
			present.Name = name
			change, warnings, err := compute(present)
			if err != nil {
				return api.Change{}, err
			}
			unchanged := o
			unchanged.If = append(slices.Clone(o.If),
				fleet.Condition{Kind: fleet.ObjectOverlay, Name: name, Revision: present.Revision})
			done, err := api.ChangeOverlay.Send(ctx, c, change, unchanged, name)
			if !errors.Is(err, fleet.ErrConflict) || len(o.If) > 0 || attempt == maxOverlayAttempts {
				done.Warnings = slices.Concat(done.Warnings, warnings, lateModuleOptions(change.Files))
				return done, err
			}
		}
	})
}

// lateModuleOptions warns of files in modprobe.d that are about drivers which are loaded before a node has overlays.
func lateModuleOptions(files []api.OverlayContent) (warnings []string) {
	for _, f := range files {
		if !kmod.IsConfigFile(strings.TrimSuffix(f.Path, ".ww")) {
			continue
		}
		if drivers := kmod.ParseConfig(f.Path, string(f.Content)).BootDrivers(); len(drivers) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s may have no effect on %s: nodes load network drivers before they "+
				"have overlays. Put the file into the image, or use the kernel arguments MODULE.OPTION=VALUE and "+
				"modprobe.blacklist=MODULE", f.Path, strings.Join(drivers, ", ")))
		}
	}
	return warnings
}

// isOwn reports whether the file of an overlay at a path is the site's.
func isOwn(o api.OverlayView, at string) bool {
	_, found := slices.BinarySearch(o.Own, at)
	return found
}
