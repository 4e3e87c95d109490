package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/oci"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/squashfs"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

func newImageImport(a *app) *cobra.Command {
	var message string
	var o api.ImageSource
	var read oci.Options
	cmd := &cobra.Command{
		Use:   "import SOURCE IMAGE",
		Short: "Import a new version of an image",
		Long: `Import a new version of an image. SOURCE is one of:

  docker://IMAGE  a container image in a registry
  DIRECTORY       a root filesystem, or an OCI layout. Run this as root, so that
                  it can read all files.
  FILE            a tar of a root filesystem, or what podman save and docker save
                  write; it may be compressed
  -               the same from standard input

For registries, the logins of podman login and docker login are used, and
proxies from the environment (HTTPS_PROXY). An interrupted download continues
where it stopped.

The image needs a kernel with its modules, an init and udev, which images for
containers lack. Nodes boot the latest kernel unless they set a kernel version.
The initramfs gets the image's network drivers, with the options and blacklists
of its modprobe.d, and the firmware that cards need (ice, bnx2x, qede and
others). --firmware adds optional firmware, such as that of cxgb4.

A new image is compressed with zstd, or with gzip or xz if one of its kernels
cannot read that. A new version keeps the compression of the latest one if all
its kernels can read it. --compression overrides this.

The new version becomes the current one: nodes without a fixed version boot it
next. With --stage they keep the present one, until "samara image promote".

` + secretsHelp,
		Example: `  samara image import /srv/rootfs/debian debian
  samara image import docker://ghcr.io/site/compute:9 compute
  samara image import debian.tar debian
  podman save localhost/compute | samara image import - compute
  ssh golden 'tar --xattrs --one-file-system -C / -c .' | samara image import - debian`,
		Args: cobra.ExactArgs(2),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 0 {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return a.completeArgs(2, imageNames)(cmd, args, word)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := fleet.CheckName("image", args[1]); err != nil {
				return err
			}
			if err := squashfs.CheckCompression(o.Compression); err != nil && o.Compression != "" {
				return usagef("--%v", err)
			}
			v, err := a.importImage(cmd, args[0], args[1], message, o, read)
			if err != nil {
				return fmt.Errorf("image import %s: %w", args[1], err)
			}
			if !isPlatformOf(read.Platform, v.Arch) {
				cmd.PrintErrf("warning: %s:%d is for %s, not for %s: --platform only chooses among the platforms of a "+
					"container image; import a root filesystem that was built for %[4]s\n",
					args[1], v.Number, v.Arch, read.Platform)
			}
			return a.printImported(cmd, args[1], v)
		},
	}
	messageFlag(cmd, &message)
	cmd.Flags().StringVar(&read.Platform, "platform", "", "`platform` of a container image, such as linux/arm64 (default that of this machine)")
	cmd.Flags().BoolVar(&read.PlainHTTP, "plain-http", false, "accept a registry without TLS")
	cmd.Flags().BoolVar(&o.Firmware, "firmware", false, "also add optional firmware of network cards to the initramfs")
	cmd.Flags().StringVar(&o.Compression, "compression", "",
		"`method` for the image: zstd, gzip or xz (default the stored one, or the first that its kernels read)")
	completeFlag(cmd, "compression", fixedWords(squashfs.Compressions()...))
	cmd.Flags().BoolVar(&o.Stage, "stage", false, "keep the present version current, so that no node boots the new one yet")
	harmFlags(cmd, fleet.HarmEraseData, fleet.HarmExposeSecrets)
	removeSecretsFlag(cmd)
	return cmd
}

// isPlatformOf reports whether a value of --platform, such as linux/arm64/v8 or none, allows an architecture.
func isPlatformOf(platform, arch string) bool {
	asked, _, _ := strings.Cut(strings.TrimPrefix(platform, "linux/"), "/")
	return platform == "" || asked == arch || asked == map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[arch]
}

// printImported prints a new version, and which nodes boot it next.
func (a *app) printImported(cmd *cobra.Command, image string, v fleet.ImageVersion) error {
	i, err := fetchFrom(cmd.Context(), a, api.GetImage, image)
	if err != nil {
		return fmt.Errorf("added image %s:%d, but cannot list the nodes that boot it: %w", image, v.Number, err)
	}
	return a.print(cmd, result{data: v, text: importedText(image, v) + nextBootsText(i, v.Number)})
}

func importedText(image string, v fleet.ImageVersion) string {
	return fmt.Sprintf("added image %s:%d: %s, kernel %s, %s\n", image, v.Number, size(v.Root.Size), v.KernelRelease, v.Arch)
}

// nextBootsText says which nodes boot a new version next.
func nextBootsText(i api.ImageView, version int) string {
	ref := fleet.ImageRef{Name: i.Name, Version: version}
	boots := slices.DeleteFunc(i.Boots, func(b api.NextBoot) bool { return b.Image != ref })
	switch {
	case len(boots) > 0:
		return formatBoots(boots)
	case !i.IsCurrent(version):
		stays := "its architecture has no current version"
		if current, ok := currentBeside(i.Image, version); ok {
			stays = fmt.Sprintf("version %d stays current", current)
		}
		return fmt.Sprintf("no node boots it next: %s until samara image promote %s\n", stays, ref)
	case version == i.OtherCurrent:
		return fmt.Sprintf("nodes with the image %s boot it if they have this architecture\n", i.Name)
	}
	return fmt.Sprintf("no node boots it next; to select it: samara node set NODES --image %s\n", i.Name)
}

// currentBeside returns the current version for the architecture of a version, and false if there is none.
func currentBeside(i fleet.Image, version int) (int, bool) {
	v, _ := i.Version(version)
	current, ok := i.CurrentFor(v.Arch)
	return current.Number, ok
}

// importImage adds a version of an image, from a source as samara image import takes it. Its progress goes to standard error.
func (a *app) importImage(cmd *cobra.Command, from, image, message string, o api.ImageSource, read oci.Options) (v fleet.ImageVersion, err error) {
	if _, err := a.fetchStatus(cmd.Context()); err != nil { // before long work
		return v, err
	}
	if read.Dir, err = cacheDir(); err != nil {
		return v, err
	}
	progress := a.newProgressBar(cmd)
	defer progress.close()
	read.Progress = func(step string, done, total int64) {
		progress.update(api.Progress{Step: step, Done: done, Total: total})
	}
	read.Warn = func(text string) { progress.update(api.Progress{Warning: text}) }
	tree, name, err := a.readSource(cmd, from, read)
	if err != nil {
		return v, explainFullDisk(err)
	}
	defer func() { err = errors.Join(err, tree.Close()) }()
	if lines := warewulfExcludes(tree); lines != nil {
		progress.update(api.Progress{Note: fmt.Sprintf("/etc/warewulf/excludes is not applied, so nodes get %s: "+
			"to leave these files out, remove them from the source and import again", phrase.List(lines, 5))})
	}
	o.Name = name
	return a.importTree(cmd, tree, nil, image, message, o, progress)
}

// usualExcludes matches the lines of Warewulf's own images, and what nodes need or never get.
var usualExcludes = regexp.MustCompile(`^/(boot|usr/share/GeoIP|dev|proc|run|sys|tmp)?(/|\*?$)`)

// warewulfExcludes returns the patterns that a site has added to Warewulf's list in an image, if they match files.
func warewulfExcludes(tree *rootfs.Tree) (patterns []string) {
	list, _ := tree.Read("etc/warewulf/excludes", 1<<20) // most images have none
	for line := range strings.Lines(string(list)) {
		pattern := path.Join("/", strings.TrimSpace(line))
		if !usualExcludes.MatchString(pattern) && tree.Glob(pattern[1:]) != nil {
			patterns = append(patterns, pattern)
		}
	}
	return patterns
}

// importTree adds a version of an image. base is the version that the tree is an edit of, or nil.
func (a *app) importTree(
	cmd *cobra.Command, tree, base *rootfs.Tree, image, message string, o api.ImageSource, progress *progressBar,
) (v fleet.ImageVersion, err error) {
	changes, err := tree.FlattenOSTree()
	if err != nil {
		return v, err
	}
	if changes != nil {
		progress.update(api.Progress{Note: "the image has the layout of ostree: " + strings.Join(changes, "; ")})
	}
	if err := tree.CheckBoot(func(name string) ([]byte, error) { return tree.Read(name, 64<<10) }); err != nil {
		return v, err
	}
	if err := removeSecrets(tree, removesSecrets(cmd), progress); err != nil {
		return v, err
	}
	bytes, warning := tree.Size()
	if warning != "" {
		progress.update(api.Progress{Warning: warning})
	}
	o.Size, o.WriteTar = bytes, tree.WriteTar
	err = a.withSecretsPrompt(tree, progress, func() error {
		defer progress.close()
		if err := a.foreseeSecrets(cmd.Context(), image, tree, base); err != nil {
			return err
		}
		return a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
			v, err = c.ImportImage(ctx, image, o, message, progress.update)
			if hasHarm(err, fleet.HarmDropChanges) {
				return stagedError(err.Error())
			}
			return err
		})
	})
	return v, err
}

// A stagedError says that an edit lacks other changes. It is stored, so there is no request to repeat.
type stagedError string

func (e stagedError) Error() string { return string(e) }

// cacheDir returns the directory for downloaded layers and unpacked files, and creates it.
func cacheDir() (string, error) {
	parent, err := os.UserCacheDir()
	if err != nil { // a service may have no $HOME
		parent = "/var/cache"
	}
	dir := filepath.Join(parent, "samara")
	return dir, os.MkdirAll(dir, 0o700)
}

// explainFullDisk adds to err what to do if it is that the disk with the cache directory is full.
func explainFullDisk(err error) error {
	if errors.Is(err, unix.ENOSPC) {
		return fmt.Errorf("%w: free some space, or use another directory (XDG_CACHE_HOME=DIR)", err)
	}
	return err
}

// readSource returns the root filesystem in a source, and what to call the source.
func (a *app) readSource(cmd *cobra.Command, from string, o oci.Options) (tree *rootfs.Tree, name string, err error) {
	ctx := cmd.Context()
	if image, ok := strings.CutPrefix(from, "docker://"); ok {
		tree, name, err = oci.Pull(ctx, image, o)
		return tree, "docker://" + name, err
	}
	if scheme, _, ok := strings.Cut(from, "://"); ok {
		return nil, "", usagef("%s: want docker://IMAGE, a directory, a tar file or -; podman save IMAGE | samara image import - NAME takes one from %s", from, scheme)
	}
	if from == "-" {
		if a.isTerminal(cmd.InOrStdin()) {
			return nil, "", usagef("standard input is a terminal; pipe a tar stream into this command")
		}
		o.Progress("read", 0, 0)
		tree, err = readTar(ctx, struct{ io.Reader }{cmd.InOrStdin()}, o.Dir) // a pipe cannot seek
		name = "standard input"
	} else if tree, name, err = readPath(ctx, from, o); err != nil {
		return nil, "", err
	}
	if err != nil {
		return nil, "", err
	}
	tree, err = oci.Unpack(ctx, tree, o)
	return tree, name, err
}

// readPath returns what is in a directory or a tar file, and its absolute path.
func readPath(ctx context.Context, from string, o oci.Options) (*rootfs.Tree, string, error) {
	name, err := filepath.Abs(from)
	if err != nil {
		return nil, "", err
	}
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return nil, "", err
	case info.IsDir():
		o.Progress("scan", 0, 0)
		tree, err := rootfs.ReadDirectory(ctx, name)
		return tree, name, err
	case !info.Mode().IsRegular():
		return nil, "", usagef("%s is neither a directory nor a tar file; pipe a stream into samara image import - NAME", from)
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, "", err
	}
	o.Progress("read", 0, 0)
	tree, err := readTar(ctx, f, o.Dir)
	if err != nil {
		return nil, "", errors.Join(err, f.Close())
	}
	tree.Own(f)
	return tree, name, nil
}

// readTar returns what is in a tar. It unpacks compressed files into dir.
func readTar(ctx context.Context, in io.Reader, dir string) (*rootfs.Tree, error) {
	l, err := rootfs.ReadLayer(ctx, in, dir)
	if err != nil {
		return nil, err
	}
	tree := rootfs.NewTree()
	if err := tree.Apply(l); err != nil {
		return nil, errors.Join(err, tree.Close())
	}
	return tree, nil
}
