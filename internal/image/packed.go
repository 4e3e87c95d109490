package image

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/internal/rootfs"
)

// A packedImage reads files from a finished squashfs.
type packedImage struct {
	unsquash tool
	file     string // the squashfs
	tree     *rootfs.Tree
}

// ReadFile returns a file of a packed root filesystem, with at most most bytes. The error wraps fs.ErrNotExist if there is no such file.
func ReadFile(ctx context.Context, squashfs, name string, most int) ([]byte, error) {
	unsquash, err := findTool(ctx, "unsquashfs")
	if err != nil {
		return nil, err
	}
	b, err := packedImage{unsquash: unsquash, file: squashfs}.readThroughLinks(ctx, name, most)
	if err != nil && strings.Contains(err.Error(), "no matches for") { // unsquashfs has no exit status of its own for it
		return nil, fmt.Errorf("%s: %w", name, fs.ErrNotExist)
	}
	return b, err
}

// unresolvedLink matches the message of unsquashfs about a symbolic link that it does not follow. It follows no
// absolute link, and some releases follow none at all.
var unresolvedLink = regexp.MustCompile(`cat: (/.*) failed to resolve symbolic link`)

// readThroughLinks is read for an absolute path that may lead through symbolic links.
func (c packedImage) readThroughLinks(ctx context.Context, name string, most int) ([]byte, error) {
	const maxLinks = 8
	for links := 0; ; links++ {
		name = path.Join("/", name)
		b, err := c.read(ctx, name[1:], most)
		if err == nil || links == maxLinks {
			return b, err
		}
		m := unresolvedLink.FindStringSubmatch(err.Error())
		if m == nil || !strings.HasPrefix(name, m[1]) {
			return nil, err
		}
		var listing bytes.Buffer
		if err := c.unsquash.run(ctx, &listing, "-no-wildcards", "-lls", c.file, m[1][1:]); err != nil {
			return nil, fmt.Errorf("read the link %s: %w", m[1], err)
		}
		_, target, isLink := strings.Cut(strings.TrimSuffix(listing.String(), "\n"), m[1]+" -> ")
		if !isLink {
			return nil, err
		}
		if !path.IsAbs(target) {
			target = path.Join(path.Dir(m[1]), target)
		}
		name = target + strings.TrimPrefix(name, m[1])
	}
}

// read returns the contents of a file of at most most bytes.
func (c packedImage) read(ctx context.Context, name string, most int) ([]byte, error) {
	out := &limitedBuffer{limit: most}
	if err := c.unsquash.run(ctx, out, "-no-progress", "-no-wildcards", "-cat", c.file, name); err != nil {
		return nil, fmt.Errorf("read /%s: %w", name, err)
	}
	if out.exceeded {
		return nil, fmt.Errorf("read /%s: it has more than %d bytes", name, most)
	}
	return out.b.Bytes(), nil
}

// A limitedBuffer drops data beyond its limit.
type limitedBuffer struct {
	b        bytes.Buffer
	limit    int
	exceeded bool
}

func (l *limitedBuffer) Write(p []byte) (int, error) {
	if l.b.Len()+len(p) > l.limit {
		l.exceeded = true
		return len(p), nil
	}
	return l.b.Write(p)
}

// checkDrivers returns an error unless the kernel has the drivers to mount the image, as modules or built in.
func (c packedImage) checkDrivers(ctx context.Context, k kernel, compression string) error {
	const most = 64 << 20
	dep, err := c.read(ctx, path.Join(k.modules, "modules.dep"), most)
	if err != nil {
		return err
	}
	all := dep
	if name, f := c.tree.Resolve(path.Join(k.modules, "modules.builtin")); f != nil {
		builtin, err := c.read(ctx, name, most)
		if err != nil {
			return err
		}
		all = append(append(dep, '\n'), builtin...)
	}
	for _, driver := range [...]string{"squashfs", "overlay", "loop"} {
		if !regexp.MustCompile(`(?m)(^|/)` + driver + `\.ko(\.gz|\.xz|\.zst)?(:|$)`).Match(all) {
			return fmt.Errorf("the kernel %s has no %s driver, as a module or built in: install the rest of its modules in it (linux-modules-extra, kernel-modules)", k.release, driver)
		}
	}
	return c.checkConfig(ctx, k, compression)
}

// checkConfig returns an error if the kernel's configuration exists and lacks the decompressor of the squashfs.
func (c packedImage) checkConfig(ctx context.Context, k kernel, compression string) error {
	option := map[string]string{Zstd: "CONFIG_SQUASHFS_ZSTD", XZ: "CONFIG_SQUASHFS_XZ", Gzip: "CONFIG_SQUASHFS_ZLIB"}[compression]
	for _, name := range [...]string{"boot/config-" + k.release, path.Join(k.modules, "config")} {
		real, f := c.tree.Resolve(name)
		if f == nil {
			continue
		}
		config, err := c.read(ctx, real, 4<<20)
		if err != nil {
			return err
		}
		if !bytes.Contains(config, []byte("\n"+option+"=y")) {
			return fmt.Errorf("the kernel %s cannot read a squashfs compressed with %s (%s is not set): import it with another compression", k.release, compression, option)
		}
		return nil
	}
	return nil
}

// warnings lists files that should not be in an image: secrets, which every node could read, and useless initramfs.
func (c packedImage) warnings(ctx context.Context) ([]string, error) {
	var w []string
	for _, secret := range [...]string{"etc/ssh/ssh_host_*_key", "etc/munge/munge.key", "etc/krb5.keytab", "root/.ssh/id_*"} {
		for _, name := range c.tree.Glob(secret) {
			if !strings.HasSuffix(name, ".pub") {
				w = append(w, fmt.Sprintf("/%s is a secret that every node can read: remove it and import again", name))
			}
		}
	}
	if name, f := c.tree.Resolve("etc/machine-id"); f != nil && f.Size > 0 {
		id, err := c.read(ctx, name, 4<<10)
		if err != nil {
			return nil, err
		}
		if text := strings.TrimSpace(string(id)); text != "" && text != "uninitialized" {
			w = append(w, "/etc/machine-id is not empty: nodes get their own, but other uses of this image would share it; empty the file")
		}
	}
	for _, name := range append(c.tree.Glob("boot/initrd*"), c.tree.Glob("boot/initramfs*")...) {
		if f := c.tree.Lookup(name); f.Size > 0 {
			w = append(w, fmt.Sprintf("/%s takes %d MiB of every node's memory and is never used: remove it and import again", name, (f.Size+1<<20-1)>>20))
		}
	}
	if err := c.tree.CheckUdev(c.readText(ctx)); err != nil {
		w = append(w, err.Error())
	}
	return w, nil
}

// readText returns a function that reads small files.
func (c packedImage) readText(ctx context.Context) func(string) ([]byte, error) {
	return func(name string) ([]byte, error) { return c.read(ctx, name, 64<<10) }
}
