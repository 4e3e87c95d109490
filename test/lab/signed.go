package lab

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// pickedModules are what a virtual machine needs of its kernel's modules.
var pickedModules = []string{
	"squashfs", "loop", "overlay", "virtio*", "net_failover", "failover", "rng-core", "tpm*", "efivarfs",
}

// pickScript moves what is needed from unpacked packages in $1 to $2. $3 matches the modules.
const pickScript = `set -eu
	mkdir -p "$2/root/usr/lib/grub"
	cd "$1"
	for lib in lib usr/lib; do [ ! -d $lib/modules ] || mv $lib/modules "$2/root/usr/lib"; done
	for bin in bin usr/bin; do [ ! -f $bin/busybox ] || mv $bin/busybox "$2"; done
	mv boot "$2/root"
	cp -r --parents usr/lib/shim usr/lib/grub/*/grubnet*64.efi.signed "$2/root"
	mv usr/lib/ipxe "$2"
	cd "$2/root/usr/lib/modules"
	find . -name '*.ko*' -regextype posix-extended ! -regex ".*/($3)\.ko.*" -delete
	depmod --basedir "$2/root/usr" "$(ls)"`

// signedInit precedes the init of the small root filesystem.
const signedInit = `#!/bin/sh
/bin/busybox modprobe efivarfs
mount -t efivarfs efivarfs /sys/firmware/efi/efivars
mount -t securityfs securityfs /sys/kernel/security
echo "lockdown: $(/bin/busybox cat /sys/kernel/security/lockdown)"
[ -z "${eventlog:-}" ] || /bin/busybox base64 /sys/kernel/security/tpm0/binary_bios_measurements
`

// A SignedRoot is a small root filesystem with a signed kernel, shim and GRUB. Its init shows the kernel's lockdown,
// and with the kernel argument eventlog=1 the firmware's event log.
type SignedRoot struct {
	SmallRoot
	Loaders string // a directory with iPXE, from Debian 13 on also for arm64
}

// SignedRootfs returns that of a Debian release and an architecture, and makes it of packages in dir the first time. No
// program of the packages is run for that.
func SignedRootfs(ctx context.Context, dir, suite, arch string) (SignedRoot, error) {
	sum := sha256.Sum256(fmt.Append(nil, smallInit, smallCommands, signedInit, pickScript, pickedModules))
	dir = filepath.Join(dir, fmt.Sprintf("signed-%s-%s-%x", suite, arch, sum[:8]))
	if !exists(dir) {
		if err := buildSigned(ctx, dir, suite, arch); err != nil && !exists(dir) { // another test may have been faster
			return SignedRoot{}, fmt.Errorf("build root filesystem of %s for %s: %w", suite, arch, err)
		}
	}
	small, err := openSmall(filepath.Join(dir, "root"))
	return SignedRoot{small, filepath.Join(dir, "ipxe")}, err
}

func buildSigned(ctx context.Context, dir, suite, arch string) (err error) {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	part, err := os.MkdirTemp(filepath.Dir(dir), "part-*")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(part)) }()
	sources, err := mirrors(ctx, suite)
	if err != nil {
		return err
	}
	packages, made := filepath.Join(part, "packages"), filepath.Join(part, "made")
	args := []string{"--variant=extract", "--architectures=" + arch, "--skip=check/qemu", "--keyring=" + debianKeyring,
		"--include=busybox-static,ipxe,shim-signed,grub-efi-" + arch + "-signed,linux-image-cloud-" + arch, suite, packages}
	if _, err := output(exec.CommandContext(ctx, "mmdebstrap", slices.Concat(args, sources)...)); err != nil {
		return err
	}
	keep := strings.ReplaceAll(strings.Join(pickedModules, "|"), "*", "[^/]*")
	if _, err := output(exec.CommandContext(ctx, "sh", "-c", pickScript, "sh", packages, made, keep)); err != nil {
		return err
	}
	root := filepath.Join(made, "root")
	if err := fillSmall(root, filepath.Join(made, "busybox")); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(root, "sbin/init"), []byte(signedInit+smallInit), 0o755); err != nil {
		return err
	}
	return os.Rename(made, dir)
}
