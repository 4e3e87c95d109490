package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/kmod"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// A packedImage is a finished squashfs with the tree that it was made of.
type packedImage struct {
	fsys fs.FS
	tree *rootfs.Tree
}

// Open returns the files of an image in the store. It verifies the image first; the error is blob.ErrCorrupt if it is
// damaged. The caller must close the result.
func Open(ctx context.Context, store *blob.Store, root fleet.Digest) (*squashfs.FS, error) {
	file, err := store.Path(ctx, root)
	if err != nil {
		return nil, err
	}
	return squashfs.Open(file)
}

// ReadFile returns a file of a packed root filesystem, with at most most bytes. The error wraps fs.ErrNotExist
// if there is no such file.
func ReadFile(ctx context.Context, file, name string, most int) (b []byte, err error) {
	fsys, err := squashfs.Open(file)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, fsys.Close()) }()
	return packedImage{fsys: fsys}.read(ctx, cmp.Or(path.Join("/", name)[1:], "."), most)
}

// read returns the contents of a file of at most most bytes.
func (c packedImage) read(ctx context.Context, name string, most int) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return readFile(c.fsys, name, most)
}

func readFile(fsys fs.FS, name string, most int) ([]byte, error) {
	if info, err := fs.Stat(fsys, name); err == nil && info.Size() > int64(most) {
		return nil, fmt.Errorf("read /%s: it has more than %d bytes", name, most)
	}
	return fs.ReadFile(fsys, name)
}

// KernelConfig returns the configuration of a kernel release in an image. The error wraps fs.ErrNotExist if the image
// has none.
func KernelConfig(fsys fs.FS, release string) ([]byte, error) {
	for _, pattern := range [...]string{
		"boot/config-%s",                   // Debian, Ubuntu, SUSE; Enterprise Linux after kernel-install
		"lib/modules/%s/config",            // Enterprise Linux, Fedora, SUSE
		"usr/lib/modules/%s/config",        // the same without the link /lib
		"lib/modules/%s/build/.config",     // packages of headers: Arch, NVIDIA's kernels
		"usr/src/linux-headers-%s/.config", // Debian, Ubuntu
		"usr/src/kernels/%s/.config",       // Enterprise Linux, Fedora
	} {
		config, err := readFile(fsys, fmt.Sprintf(pattern, release), 4<<20)
		if err != nil && !errors.Is(err, fs.ErrNotExist) || len(config) > 0 { // rpm's ghost files may be empty
			return config, err
		}
	}
	return nil, fmt.Errorf("the configuration of kernel %s: %w", release, fs.ErrNotExist)
}

// listDrivers returns the text of a kernel's lists of modules and of built-in drivers.
func (c packedImage) listDrivers(ctx context.Context, k kernel) ([]byte, error) {
	const most = 64 << 20
	dep, err := c.read(ctx, path.Join(k.modules, "modules.dep"), most)
	if err != nil {
		return nil, err
	}
	name, f := c.tree.Resolve(path.Join(k.modules, "modules.builtin"))
	if f == nil {
		return dep, nil
	}
	builtin, err := c.read(ctx, name, most)
	return append(append(dep, '\n'), builtin...), err
}

// hasDriver reports whether a result of listDrivers has a driver.
func hasDriver(all []byte, driver string) bool {
	return regexp.MustCompile(`(?m)(^|/)` + driver + `\.ko(\.gz|\.xz|\.zst)?(:|$)`).Match(all)
}

// noteEncryption adds a note to a kernel that cannot encrypt disks.
func (c packedImage) noteEncryption(ctx context.Context, k *kernel) error {
	all, err := c.listDrivers(ctx, *k)
	if err == nil && !hasDriver(all, "dm-crypt") {
		k.notes = append(k.notes, fmt.Sprintf("the kernel %s has no dm-crypt, which the setting encrypt_disks needs; "+
			"to use that, install the rest of its modules, or a kernel with CONFIG_DM_CRYPT", k.release))
	}
	return err
}

// checkDrivers returns an error unless the kernel has the drivers to mount the image, as modules or built in.
func (c packedImage) checkDrivers(ctx context.Context, k kernel) error {
	all, err := c.listDrivers(ctx, k)
	if err != nil {
		return err
	}
	options := map[string]string{
		"squashfs": "CONFIG_SQUASHFS", "overlay": "CONFIG_OVERLAY_FS", "loop": "CONFIG_BLK_DEV_LOOP",
	}
	for _, driver := range [...]string{"squashfs", "overlay", "loop"} {
		if !hasDriver(all, driver) {
			config, _ := KernelConfig(c.fsys, k.release) // without it, missing modules are the likely cause
			if option := options[driver]; hasLine(config, "# "+option+" is not set") {
				return fmt.Errorf("the kernel %s was built without the %s driver: install a kernel that was built with %s",
					k.release, driver, option)
			}
			return fmt.Errorf("the kernel %s has no %s driver, as a module or built in: install the rest of its modules "+
				"in it (%s)", k.release, driver, kmod.Packages(k.release))
		}
	}
	return nil
}

// warnings lists files that should not be in an image, such as a useless initramfs.
func (c packedImage) warnings(ctx context.Context) ([]string, error) {
	var w []string
	if name, f := c.tree.Resolve("etc/machine-id"); f != nil && f.Size > 0 {
		id, err := c.read(ctx, name, 4<<10)
		if err != nil {
			return nil, err
		}
		if text := strings.TrimSpace(string(id)); text != "" && text != "uninitialized" {
			w = append(w, "/etc/machine-id is not empty: nodes get their own, but other uses of this image would share it; empty the file")
		}
	}
	for _, name := range c.initramfsFiles() {
		if f := c.tree.Lookup(name); f.Size > 0 {
			w = append(w, fmt.Sprintf("/%s takes %d MiB of every node's memory and is never used: remove it and import again", name, (f.Size+1<<20-1)>>20))
		}
	}
	for _, flaw := range c.tree.Flaws() {
		w = append(w, flaw.String())
	}
	return w, nil
}

// initramfsFiles returns the initramfs that distributions build: in /boot, in the entries of kernel-install(8), and
// where bootc and rpm-ostree have them.
func (c packedImage) initramfsFiles() (names []string) {
	for _, pattern := range [...]string{
		"boot/initrd*", "boot/initramfs*", "boot/*/*/initrd", "usr/lib/modules/*/initramfs.img",
	} {
		names = append(names, c.tree.Glob(pattern)...)
	}
	return names
}

// readText returns a function that reads small files.
func (c packedImage) readText(ctx context.Context) func(string) ([]byte, error) {
	return func(name string) ([]byte, error) { return c.read(ctx, name, 64<<10) }
}
