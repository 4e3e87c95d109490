package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/squashfs"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
)

func newImageExport(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "export IMAGE[:VERSION] FILE",
		Short: "Write the files of an image to a tar",
		Long: `Write the files of an image to an uncompressed tar, with numeric owners, hard
links, devices and extended attributes such as capabilities and SELinux labels.
"-" writes to standard output. An existing file is only replaced by a complete
tar, which only its owner can read.

The image is first downloaded to ~/.cache/samara and verified; XDG_CACHE_HOME
selects another directory. To unpack all of the tar, run as root:

  tar --extract --numeric-owner --xattrs --xattrs-include='*' --file FILE`,
		Example: `  samara image export debian debian.tar
  samara image export debian:3 - | zstd > debian-3.tar.zst`,
		Args: cobra.ExactArgs(2),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 1 {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return a.completeArgs(1, imageRefs)(cmd, args, word)
		},
		RunE: func(cmd *cobra.Command, args []string) error { return a.exportImage(cmd, args[0], args[1]) },
	}
}

func (a *app) exportImage(cmd *cobra.Command, arg, name string) error {
	switch {
	case isBlank(name):
		return usagef("image export: the name of the file is empty")
	case name == "-" && a.isTerminal(cmd.OutOrStdout()):
		return usagef("image export: standard output is a terminal; name a file, or use a pipe")
	case slices.Contains([]string{".gz", ".tgz", ".zst", ".xz", ".bz2"}, filepath.Ext(name)):
		return usagef("image export: %s would not be compressed; write to - and pipe that into a compressor", name)
	}
	v, err := a.findVersion(cmd, arg)
	if err != nil {
		return err
	}
	var n int64
	write := func(w io.Writer) (err error) {
		n, err = a.writeImageTar(cmd, v, w)
		return err
	}
	if name == "-" {
		a.ignoreFormat(cmd, "it is the tar")
		if err := write(cmd.OutOrStdout()); err != nil {
			return fmt.Errorf("image export %s: %w; the output is incomplete, discard it", v.ref, err)
		}
		return printAside(cmd, fmt.Sprintf("exported image %s: %s\n", v.ref, size(n)))
	}
	if err := atomicfile.Replace(name, 0o600, write); err != nil {
		return fmt.Errorf("image export %s: %w", v.ref, err)
	}
	return a.print(cmd, result{
		data: map[string]any{"image": v.ref, "file": name, "bytes": n},
		text: fmt.Sprintf("exported image %s to %s: %s\n", v.ref, name, size(n)),
	})
}

// writeImageTar returns the number of bytes written.
func (a *app) writeImageTar(cmd *cobra.Command, v imageVersion, w io.Writer) (int64, error) {
	root, err := a.openRoot(cmd, v)
	if err != nil {
		return 0, err
	}
	defer root.Close()
	tree, err := root.Tree()
	if err != nil {
		return 0, err
	}
	progress := a.newProgressBar(cmd)
	defer progress.close()
	counter := &countingWriter{w: contextWriter{cmd.Context(), w}, progress: progress, step: "export"}
	buffer := bufio.NewWriterSize(counter, 1<<20)
	if err = tree.WriteTar(buffer); err == nil {
		err = buffer.Flush()
	}
	return counter.n, err
}

// A contextWriter stops writing when its context ends.
type contextWriter struct {
	ctx context.Context
	w   io.Writer
}

func (c contextWriter) Write(b []byte) (int, error) {
	if err := context.Cause(c.ctx); err != nil {
		return 0, err
	}
	return c.w.Write(b)
}

// An imageVersion is a version with its name.
type imageVersion struct {
	fleet.ImageVersion
	ref fleet.ImageRef
}

// findVersion returns the version that an argument IMAGE or IMAGE:VERSION means.
func (a *app) findVersion(cmd *cobra.Command, arg string) (v imageVersion, err error) {
	ref, err := parseImage(arg)
	if err != nil {
		return v, err
	}
	i, err := fetchFrom(cmd.Context(), a, api.GetImage, ref.String())
	v.ref = fleet.ImageRef{Name: ref.Name, Version: cmp.Or(ref.Version, i.Current)}
	v.ImageVersion, _ = i.Version(v.ref.Version)
	return v, err
}

// openRoot downloads the root of a version and opens it.
func (a *app) openRoot(cmd *cobra.Command, v imageVersion) (*squashfs.FS, error) {
	f, err := a.downloadRoot(cmd, v)
	if err != nil {
		return nil, explainFullDisk(err)
	}
	root, err := squashfs.New(f)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return root, nil
}

// downloadRoot returns the verified root of a version, in a file of the cache directory that is gone once it is closed.
func (a *app) downloadRoot(cmd *cobra.Command, v imageVersion) (*os.File, error) {
	dir, err := cacheDir()
	if err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(dir, "root") // NFS, where home directories often are, has no O_TMPFILE
	if err != nil {
		return nil, err
	}
	progress, sum := a.newProgressBar(cmd), sha256.New()
	defer progress.close()
	w := &countingWriter{w: io.MultiWriter(f, sum), progress: progress, step: "download", total: v.Root.Size}
	if err = os.Remove(f.Name()); err == nil {
		err = a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
			return c.ImageRoot(ctx, v.ref, w)
		})
	}
	switch got := fleet.Digest(sum.Sum(nil)); {
	case errors.Is(err, unix.ENOSPC):
		err = fmt.Errorf("%w in %s", unix.ENOSPC, dir)
	case errors.Is(err, fleet.ErrNoAnswer) && w.n > 0:
		err = fmt.Errorf("%w; the controller has stopped, or has found its copy damaged and repairs it: "+
			"try again, or with another controller", err)
	case err == nil && got != v.Root.Digest:
		err = fmt.Errorf("its download has SHA-256 %s, want %s: try again, or with another controller",
			got.Short(), v.Root.Digest.Short())
	case err == nil:
		return f, nil
	}
	return nil, errors.Join(err, f.Close())
}
