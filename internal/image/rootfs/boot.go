package rootfs

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// A KernelFile is a file of the image that may be a kernel.
type KernelFile struct {
	Name    string // without symlinks
	Release string // from the file name or its directory; may be ""
}

// KernelFiles returns possible kernels: first those whose release has modules, and of one release the file that
// distributions boot first. An uncompressed vmlinux is for debuggers.
func (t *Tree) KernelFiles() []KernelFile {
	var named, others []KernelFile
	add := func(dir, base, release string) {
		name, f := t.Resolve(path.Join(dir, base))
		if f == nil || f.Type != tar.TypeReg {
			return
		}
		if _, ok := t.Modules(release); ok {
			named = append(named, KernelFile{name, release})
		} else {
			others = append(others, KernelFile{name, release})
		}
	}
	boot := t.List("boot")
	var releases []string // paths of the module directories
	for _, lib := range moduleDirs() {
		for _, release := range t.List(lib) {
			releases = append(releases, path.Join(lib, release))
		}
	}
	for _, kind := range [...]string{
		"vmlinuz", "Image", "Image.gz", "vmlinuz.efi", "bzImage", "kernel", "kernel.efi", "vmlinux",
	} {
		for _, base := range boot {
			if rest, ok := strings.CutPrefix(base, kind); ok && (rest == "" || rest[0] == '-') {
				add("boot", base, packedSuffix.ReplaceAllString(strings.TrimPrefix(rest, "-"), ""))
			}
		}
		for _, dir := range releases {
			add(dir, kind, path.Base(dir))
		}
	}
	for _, dir := range releases { // unified kernel images of packages, such as vmlinuz-virt.efi
		for _, base := range t.List(dir) {
			if path.Ext(base) == ".efi" {
				add(dir, base, path.Base(dir))
			}
		}
	}
	for _, name := range t.bootEntries() {
		add("", name, releaseIn(name, releases))
	}
	var files []KernelFile
	for _, f := range append(named, others...) {
		if !slices.ContainsFunc(files, func(other KernelFile) bool { return other.Name == f.Name }) {
			files = append(files, f)
		}
	}
	return files
}

// packedSuffix matches what follows the release in the name of a packed kernel, such as SUSE's vmlinux-RELEASE.gz.
var packedSuffix = regexp.MustCompile(`\.(gz|xz|zst|efi|efi\.signed)$`)

// bootEntries returns the kernels that kernel-install(8) has put where the Boot Loader Specification wants them: plain
// ones in TOKEN/RELEASE/linux, and unified kernel images in EFI/Linux. Ubuntu calls the latter kernel.efi.
func (t *Tree) bootEntries() (names []string) {
	for _, pattern := range [...]string{"*/*/linux", "EFI/Linux/*.efi", "EFI/*/kernel.efi*"} {
		for _, partition := range [...]string{"boot", "boot/efi", "efi"} {
			names = append(names, t.Glob(path.Join(partition, pattern))...)
		}
	}
	return append(names, t.Glob("usr/lib/linux/efi/kernel.efi*")...)
}

// releaseIn returns the longest release of some module directories that is part of a name, or "".
func releaseIn(name string, dirs []string) (release string) {
	for _, dir := range dirs {
		if base := path.Base(dir); strings.Contains(name, base) && len(base) > len(release) {
			release = base
		}
	}
	return release
}

// moduleDirs returns the parents of module directories; both may be the same.
func moduleDirs() []string { return []string{"lib/modules", "usr/lib/modules"} }

// Modules returns the directory of the modules of a kernel release.
func (t *Tree) Modules(release string) (string, bool) {
	for _, dir := range moduleDirs() {
		if name, f := t.Resolve(path.Join(dir, release, "modules.dep")); f != nil && f.Type == tar.TypeReg {
			return path.Dir(name), true
		}
	}
	return "", false
}

// A distribution has the packages that images for containers lack.
type distribution struct {
	ids     []string // in ID or ID_LIKE of os-release(5)
	install string   // the command that installs packages

	kernel, init, udev, networkManager string
}

// distributions lists derivatives before what they derive from.
func distributions() []distribution {
	const apt, zypper = "apt-get update && apt-get install -y", "zypper --non-interactive install"
	return []distribution{
		{[]string{"ubuntu"}, apt, "linux-image-generic", "systemd-sysv", "udev", "network-manager"},
		{[]string{"debian"}, apt, "linux-image-$(dpkg --print-architecture)", "systemd-sysv", "udev", "network-manager"},
		{[]string{"rhel", "fedora", "centos"}, "dnf install -y", "kernel", "systemd", "systemd-udev", "NetworkManager"},
		{[]string{"suse", "opensuse", "sles"}, zypper, "kernel-default", "systemd-sysvinit", "udev", "NetworkManager"},
		{[]string{"arch"}, "pacman -Syu --noconfirm", "linux", "systemd-sysvcompat", "systemd", "networkmanager"},
	}
}

// CheckBoot returns an error unless the tree has an init and a kernel, which images for containers lack. The error names the
// packages to install; read returns the contents of a file.
func (t *Tree) CheckBoot(read func(name string) ([]byte, error)) error {
	_, init := t.Resolve("sbin/init")
	hasInit, hasKernel := init != nil && init.Type == tar.TypeReg, len(t.KernelFiles()) > 0
	if hasInit && hasKernel {
		return nil
	}
	if err := t.checkRoot(); err != nil {
		return err
	}
	os := t.distribution(read)
	var missing, packages []string
	for _, need := range []struct {
		what, pkg string
		has       bool
	}{{"no kernel in /boot or /lib/modules", os.kernel, hasKernel}, {"no init at /sbin/init", os.init, hasInit}, {"no udev", os.udev, t.hasUdev()}} {
		if !need.has {
			missing, packages = append(missing, need.what), append(packages, need.pkg)
		}
	}
	fix := "the packages of a Linux kernel and its modules, systemd and udev"
	if os.install != "" {
		fix = "them, in a Containerfile for example: RUN " + os.install + " " + strings.Join(packages, " ")
	}
	return fmt.Errorf("nodes cannot boot it, there is %s: install %s", strings.Join(missing, ", "), fix)
}

// missingUdev returns a flaw if the tree has systemd without udev.
func (t *Tree) missingUdev() []Flaw {
	if name, _ := t.Resolve("sbin/init"); path.Base(name) != "systemd" || t.hasUdev() {
		return nil
	}
	os := t.distribution(t.readSetting)
	fix := fmt.Sprintf("install it (%s)", strings.TrimSpace(os.install+" "+cmp.Or(os.udev, "udev")))
	return []Flaw{{"there is no udev, which loads the drivers of most hardware", fix}}
}

var udevPrograms = []string{
	"usr/lib/systemd/systemd-udevd", "lib/systemd/systemd-udevd", "usr/bin/udevadm", "bin/udevadm", "sbin/udevd",
}

// hasUdev reports whether systemd-udevd or another udevd is there.
func (t *Tree) hasUdev() bool { return slices.ContainsFunc(udevPrograms, t.Has) }

// checkRoot returns an error if the tree is not a root filesystem, or has one in a directory.
func (t *Tree) checkRoot() error {
	top := t.List("")
	if slices.Contains(top, "usr") {
		return nil
	}
	if err := t.checkOSTreeStore(); err != nil {
		return err
	}
	for _, usr := range append(t.Glob("*/usr"), t.Glob("*/*/usr")...) {
		if dir := path.Dir(usr); slices.Contains(t.List(dir), "etc") {
			return fmt.Errorf("the root filesystem is in its directory %[1]s: unpack it if it is a tar (tar -xf FILE -C DIR), and import DIR/%[1]s", dir)
		}
	}
	switch {
	case len(top) == 0:
		return errors.New("there is nothing to import")
	case !slices.Contains(top, "etc"):
		return fmt.Errorf("this is not a root filesystem: it has neither /etc nor /usr, but %s", strings.Join(top[:min(len(top), 5)], ", "))
	}
	return nil
}

// DistributionIDs returns the words of ID and ID_LIKE in the text of os-release(5).
func DistributionIDs(osRelease string) (ids []string) {
	for line := range strings.Lines(osRelease) {
		if key, value, _ := strings.Cut(strings.TrimSpace(line), "="); key == "ID" || key == "ID_LIKE" {
			ids = append(ids, strings.Fields(strings.Trim(value, `"'`))...)
		}
	}
	return ids
}

// distribution returns the zero value if it is unknown.
func (t *Tree) distribution(read func(name string) ([]byte, error)) distribution {
	var ids []string
	for _, file := range [...]string{"etc/os-release", "usr/lib/os-release"} {
		name, f := t.Resolve(file)
		if f == nil {
			continue
		}
		text, _ := read(name) // without it, the message names no packages
		ids = DistributionIDs(string(text))
		break
	}
	for _, d := range distributions() {
		if slices.ContainsFunc(d.ids, func(id string) bool { return slices.Contains(ids, id) }) {
			return d
		}
	}
	return distribution{}
}
