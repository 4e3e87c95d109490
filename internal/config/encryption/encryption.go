// Package encryption says what the setting encrypt_disks covers, and names the encrypted devices. Controllers write
// these names into fstab, and agents make the devices.
package encryption

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// The encrypted devices, which lie on the array of scratch and on the partitions with these labels.
const (
	scratch  = "/dev/mapper/samara-scratch"
	Swap     = "/dev/mapper/" + fleet.SwapLabel
	Writable = "/dev/mapper/" + fleet.WritableLabel
)

// Device returns the path of the device that is mounted in place of that of f, or "" if l does not encrypt f.
func Device(l fleet.DiskLayout, f fleet.Filesystem) string {
	switch {
	case !l.Encrypt:
		return ""
	case f.Device == fleet.RAID{Name: fleet.ScratchRAID}.Device() && f.Format != "none":
		return scratch
	case IsOwnSwap(f):
		return Swap
	}
	return ""
}

// IsOwnSwap reports whether f is that of the setting swap. Even without encrypt_disks, an agent encrypts that if the
// kernel can. The path of f then leads to the device Swap.
func IsOwnSwap(f fleet.Filesystem) bool {
	return f.Device == fleet.ByPartLabel+fleet.SwapLabel && f.Format == "swap"
}

// SwapLinkRule makes udev give the path of that swap to the device Swap, if there is one. It must come after the rules
// for persistent names. The partition loses the path, or systemd might switch it on before udev has seen the other.
const SwapLinkRule = `ACTION!="remove", SUBSYSTEM=="block", ENV{ID_PART_ENTRY_NAME}=="` + fleet.SwapLabel + `", ` +
	`TEST=="` + Swap + `", SYMLINK:="disk/by-partlabel/` + fleet.SwapLabel + `-ciphertext"` + "\n" +
	`ACTION!="remove", SUBSYSTEM=="block", ATTR{dm/name}=="` + fleet.SwapLabel + `", ` +
	`SYMLINK+="disk/by-partlabel/` + fleet.SwapLabel + `"` + "\n"

// OtherSwap returns the swap device that fstab names once the setting differs from that of l.
func OtherSwap(l fleet.DiskLayout) string {
	if l.Encrypt {
		return fleet.ByPartLabel + fleet.SwapLabel
	}
	return Swap
}

// IsUsed reports whether a layout has a device to encrypt.
func IsUsed(l fleet.DiskLayout) bool {
	isEncrypted := func(f fleet.Filesystem) bool { return Device(l, f) != "" }
	return l.Encrypt && l.Root == fleet.RootDisk || slices.ContainsFunc(l.Filesystems, isEncrypted)
}
