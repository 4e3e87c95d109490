package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// minRoot is the least that the files of the first root have together, in bytes.
const minRoot = 4e9

// firstRelease is a compute node with compilers and scientific software, as of Debian's last point release. The pin
// keeps the security updates back, so that the changes can install them.
var firstRelease = lab.Release{Suite: "bookworm", Name: "delta", Args: []string{
	`--setup-hook=printf 'Package: *\nPin: release l=Debian-Security\nPin-Priority: 100\n' ` +
		`>"$1/etc/apt/preferences.d/no-security"`,
	`--setup-hook=mkdir -p "$1/usr/share/man/man1"`, // Java cannot be installed without it
	"--include=build-essential,gfortran,cmake,git,clang,llvm-dev,libboost-dev,libopenmpi-dev,libhdf5-dev," +
		"libfftw3-dev,libopenblas-dev,python3-scipy,python3-pandas,python3-torch,python3-matplotlib," +
		"default-jdk-headless,golang-go,rustc,r-base-core,octave,gromacs,lammps,slurmd,nfs-common,rdma-core,sssd",
}}

// A change is an update of the first root.
type change struct {
	name   string
	script string // runs in the root; upgrade installs the security updates of the packages that it is given
}

// changes are measured in this order. The first one gives the headline figures.
var changes = []change{
	{"library", "upgrade libssl3"},
	{"packages", `set -- $(apt-get -s -t bookworm-security upgrade | awk '/^Inst/ && !/^Inst linux-/ {print $2}' | sort)
		[ $# -ge 50 ] || { echo "Debian has only $# security updates for this root" >&2; exit 1; }
		upgrade $(printf '%s\n' "$@" | head -50)`},
	{"kernel", `old=$(dpkg-query -W -f '${Package}\n' 'linux-image-[0-9]*-amd64' | head -1)
		upgrade linux-image-amd64
		apt-get -qy purge "$old"`},
}

// changeScript surrounds the script of a change. It fails unless a package has changed.
const changeScript = `set -eu
export DEBIAN_FRONTEND=noninteractive
upgrade() { apt-get -qy -t bookworm-security --no-install-recommends install "$@"; }
before=$(dpkg-query -W)
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
apt-get -q update
%s
apt-get clean
rm -rf /usr/sbin/policy-rc.d /var/lib/apt/lists/*_* /var/cache/debconf/*-old /var/log/apt /var/log/dpkg.log
[ "$before" != "$(dpkg-query -W)" ] || { echo "Debian has no such security update now" >&2; exit 1; }`

// roots is a directory in the cache with the first root, and with the upper layer of an overlay for each change.
type roots string

func (r roots) path(name string) string { return filepath.Join(string(r), name) }

// first returns the directory of the first root.
func (r roots) first() string { return r.path("first") }

// openRoots builds what the cache lacks. That needs a Debian mirror, and 10 GB.
func openRoots(ctx context.Context, cache string) (roots, error) {
	tar, err := firstRelease.Rootfs(ctx, cache, harness.Logf)
	if err != nil {
		return "", err
	}
	r := roots(strings.TrimSuffix(tar, ".tar"))
	err = once(r.first(), func(dir string) error {
		return run(exec.CommandContext(ctx, "tar", "--xattrs", "--xattrs-include=*", "-xf", tar, "-C", dir))
	})
	for _, c := range changes {
		if err == nil {
			err = once(r.path(c.name), func(upper string) error { return r.apply(ctx, c, upper) })
		}
	}
	return r, err
}

// once has fill make a directory, whole or not at all, unless it exists.
func once(dir string, fill func(dir string) error) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	harness.Logf("making %s", dir)
	part := dir + ".part"
	if err := errors.Join(os.RemoveAll(part), os.MkdirAll(part, 0o755)); err != nil {
		return err
	}
	if err := fill(part); err != nil {
		return fmt.Errorf("make %s: %w", dir, err)
	}
	return os.Rename(part, dir)
}

// apply runs the script of a change, which writes to upper.
func (r roots) apply(ctx context.Context, c change, upper string) error {
	work := r.path("work")
	if err := os.MkdirAll(work, 0o755); err != nil {
		return err
	}
	return r.withOverlay("lowerdir="+r.first()+",upperdir="+upper+",workdir="+work, func(root string) error {
		// The mounts end with the namespace. The root's name lookup and proxy are those of this machine.
		const enter = `set -eu; cd "$1"; mount --rbind /dev dev; mount -t proc proc proc
			mount --bind /etc/resolv.conf etc/resolv.conf; exec chroot . sh -c "$2"`
		script := fmt.Sprintf(changeScript, c.script)
		return run(exec.CommandContext(ctx, "unshare", "--mount", "sh", "-c", enter, "sh", root, script))
	})
}

// withChanged calls use with the directory of the root after a change.
func (r roots) withChanged(c change, use func(root string) error) error {
	return r.withOverlay("lowerdir="+r.path(c.name)+":"+r.first(), use)
}

func (r roots) withOverlay(options string, use func(root string) error) (err error) {
	root, err := os.MkdirTemp("", "delta-root-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.Remove(root)) }()
	if err := unix.Mount("overlay", root, "overlay", 0, options); err != nil {
		return fmt.Errorf("mount an overlay with %s: %w", options, err)
	}
	defer func() { err = errors.Join(err, unix.Unmount(root, 0)) }()
	return use(root)
}

// filesSize returns the bytes of all regular files below dir.
func filesSize(dir string) (size int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		info, err := e.Info()
		if err == nil {
			size += info.Size()
		}
		return err
	})
	return size, err
}

// run runs a command. The error has the end of its output.
func run(cmd *exec.Cmd) error {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", cmd.Args[0], err, out[max(len(out)-2000, 0):])
	}
	return nil
}
