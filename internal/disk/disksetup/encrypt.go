package disksetup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/config/encryption"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/disk/dmcrypt"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// Encrypt opens a mapping with a new key, and loads the kernel's modules for that from the image at root. It erases the
// signatures of the backing device first, so that nothing can use that as plain text after a failure.
func Encrypt(ctx context.Context, root string, m dmcrypt.Mapping) error {
	if err := m.Close(); err != nil { // that of an agent which has died
		return err
	}
	if err := eraseDevice(m.Backing); err != nil {
		return err
	}
	// Some of these names always fail, and a kernel may have the others built in.
	_ = Run(ctx, root, "modprobe", append([]string{"-a"}, dmcrypt.Modules()...)...)
	if err := m.Open(); err != nil {
		return fmt.Errorf("%s stays unused, since it cannot be encrypted: %w; check that the image has modprobe "+
			"and the kernel modules dm-crypt, xts and aes, and see the kernel's log", m.Backing, err)
	}
	return nil
}

// encryptVolume returns v on its encrypted device, if it is to have one. It keeps a device that is in use.
func encryptVolume(ctx context.Context, root string, v diskplan.Volume) (diskplan.Volume, error) {
	if v.Encrypted == "" {
		return v, nil
	}
	m := dmcrypt.Mapping{Path: v.Encrypted, Backing: v.Path, Discards: diskplan.HasOption(v.Filesystem, "discard")}
	v.Path = m.Path
	if _, active := findActive(root, v.Path, v.Filesystem); active {
		return v, nil
	}
	return v, Encrypt(ctx, root, m)
}

// encryptOwnSwap returns v on an encrypted device, if it is Samara's own swap and the kernel can encrypt it. The links
// to the partition then lead to that device, so that fstab does not depend on the kernel.
func encryptOwnSwap(
	ctx context.Context, root string, v diskplan.Volume, links map[string]string,
) (diskplan.Volume, error) {
	if !encryption.IsOwnSwap(v.Filesystem) || !v.Make || v.Encrypted != "" {
		return v, nil
	}
	if _, isPlain := findActive(root, v.Path, v.Filesystem); isPlain { // from an agent that has died
		return v, nil
	}
	on := v
	on.Encrypted = encryption.Swap
	on, err := encryptVolume(ctx, root, on)
	if err != nil {
		return v, nil // nobody has asked for encryption, so the node does without it
	}
	on.Encrypted = "" // fstab has the path of the link
	for link, device := range links {
		if device == v.Path {
			err = errors.Join(err, makeLink(link, on.Path))
		}
	}
	return on, err
}

// plainSwap returns the block devices to which the machine swaps in plain text. A file counts as part of its
// filesystem, and is not listed.
func plainSwap() []string {
	return slices.DeleteFunc(mounttable.ParseSwaps(sysfs.Text("/proc/swaps")), func(device string) bool {
		number, _ := deviceNumber(device) // 0 for a file
		dir, _ := sysfsDir(device)
		isInRAM := strings.HasPrefix(device, "/dev/zram")
		return number == 0 || isInRAM || strings.HasPrefix(sysfs.Text(dir, "dm/uuid"), "CRYPT-")
	})
}
