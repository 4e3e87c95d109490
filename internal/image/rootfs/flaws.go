package rootfs

// This file has the checks that apply both to an image and to what a node has, which is an image with overlays.

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// A Flaw is something in a root filesystem that harms the nodes that run it.
type Flaw struct {
	What string
	Fix  string // what to do if the flaw is in an image
}

func (f Flaw) String() string { return f.What + ": " + f.Fix }

// Flaws returns all flaws of the tree. A regular file without Content counts as one that differs for each node.
func (t *Tree) Flaws() []Flaw {
	return slices.Concat(t.containerSettings(), t.machineSettings(), t.missingUdev(), t.missingNetworkService(),
		t.selinuxFlaws(), t.kubeletFlaws())
}

// MaxInspected is the size of the largest file whose content an Excerpt has, in bytes.
const MaxInspected = 256 << 10

func (t *Tree) readSetting(name string) ([]byte, error) { return t.Read(name, MaxInspected) }

// renderedPaths are the inspected paths whose contents count even if a template has made them. In the other ones, a
// template is taken to write what is right for each node, such as its own address.
var renderedPaths = []string{
	"etc/containerd", "etc/firewalld", "etc/selinux", "usr/sbin/policy-rc.d",
	"etc/default/ufw", "etc/iptables", "etc/nftables", "etc/nftables.conf", "etc/nftables.d", "etc/sysconfig/iptables",
	"etc/sysconfig/nftables.conf", "etc/ufw",
	// for package userdb
	"etc/group", "etc/nsswitch.conf", "etc/passwd", "etc/sysusers.d", "etc/userdb", "usr/etc/group",
	"usr/etc/nsswitch.conf", "usr/etc/passwd", "usr/lib/group", "usr/lib/passwd", "usr/lib/sysusers.d", "usr/lib/userdb",
	"usr/local/lib/sysusers.d", "usr/local/lib/userdb", "var/lib/extrausers",
}

// inspectedPaths are the files and directories that Flaws and package userdb look at.
var inspectedPaths = slices.Concat(renderedPaths, unitDirs(), udevPrograms, networkStarters, kubeletPaths(), []string{
	"etc/NetworkManager/system-connections", "etc/crypttab", "etc/debian_version", "etc/dhcpcd.conf", "etc/fstab",
	"etc/hostid", "etc/lvm/devices", "etc/mdadm", "etc/mdadm.conf", "etc/netplan", "etc/network", "etc/nmstate",
	"etc/nvme", "etc/os-release", "etc/pki/consumer", "etc/sysconfig/network", "etc/sysconfig/network-scripts",
	"etc/systemd/network", "etc/udev/rules.d", "etc/wicked/ifconfig", iscsiName, "sbin/init", "usr/lib/os-release",
	"var/lib/NetworkManager/secret_key", "var/lib/dbus/machine-id", "var/lib/sss/db",
	"var/lib/systemd/credential.secret", "var/lib/systemd/random-seed",
})

// Inspects reports whether checks look at the file with an absolute name.
func Inspects(name string) bool { return isWithin(name, inspectedPaths) }

// InspectsRendered reports whether they also look at the content that a template gives that file.
func InspectsRendered(name string) bool { return isWithin(name, renderedPaths) }

func isWithin(name string, paths []string) bool {
	return slices.ContainsFunc(paths, func(p string) bool {
		rest, ok := strings.CutPrefix(name[1:], p)
		return ok && (rest == "" || rest[0] == '/')
	})
}

// Excerpt returns a small tar with the inspected files of a root filesystem, and with what their links lead to. It has
// the same flaws as the whole. root must implement fs.ReadLinkFS.
func Excerpt(root fs.FS) ([]byte, error) {
	t := NewTree()
	for _, name := range inspectedPaths {
		top, err := t.copyPath(root, name)
		if err == nil && top != "" {
			err = fs.WalkDir(root, top, func(name string, _ fs.DirEntry, err error) error {
				if err == nil {
					_, err = t.copyPath(root, name)
				}
				return err
			})
		}
		if err != nil {
			return nil, err
		}
	}
	var b bytes.Buffer
	err := t.WriteTar(&b)
	return b.Bytes(), err
}

// copyPath copies all that is on the way to a name from root. It returns the name without links, and "" if it leads to
// no file.
func (t *Tree) copyPath(root fs.FS, name string) (string, error) {
	var failed error
	resolved, err := rootpath.Follow(name, func(at string) (string, error) {
		f := t.Lookup(at)
		if f == nil {
			if f, failed = readInspected(root, at[1:]); f == nil {
				return "", fs.ErrNotExist
			}
			t.Lookup(path.Dir(at)).set(path.Base(at), f)
		}
		return f.Link, nil
	})
	if err != nil {
		return "", failed
	}
	return resolved[1:], nil
}

// readInspected returns a directory, link or regular file for an excerpt, or nil if there is none.
func readInspected(root fs.FS, name string) (*File, error) {
	info, err := fs.Lstat(root, name)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENOTDIR):
		return nil, nil
	case err != nil:
		return nil, err
	case info.IsDir():
		return &File{Type: tar.TypeDir}, nil
	case info.Mode().Type() == fs.ModeSymlink:
		target, err := fs.ReadLink(root, name)
		if err != nil {
			return nil, err
		}
		return &File{Type: tar.TypeSymlink, Link: target}, nil
	case !info.Mode().IsRegular():
		return nil, nil
	case info.Size() > MaxInspected:
		return FileOf([]byte("\n")), nil
	}
	content, err := fs.ReadFile(root, name)
	if err != nil {
		return nil, err
	}
	return FileOf(content), nil
}

// FileOf returns a regular file with a content.
func FileOf(content []byte) *File {
	return &File{Type: tar.TypeReg, Size: int64(len(content)), Content: Section{From: bytes.NewReader(content)}}
}

// ParseExcerpt returns the tree in a result of Excerpt. It need not be closed.
func ParseExcerpt(excerpt []byte) (*Tree, error) {
	l, err := ReadLayer(context.Background(), bytes.NewReader(excerpt), "")
	if err != nil {
		return nil, err
	}
	t := NewTree()
	return t, t.Apply(l)
}
