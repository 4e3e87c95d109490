package diskcheck

import (
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/encryption"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
)

// encryptionGaps returns a warning for each way in which a resolved node with encrypt_disks leaves data readable.
func encryptionGaps(s fleet.Settings) (warnings []string) {
	if s.EncryptDisks == nil || !*s.EncryptDisks {
		return nil
	}
	l := s.DiskLayout()
	if !encryption.IsUsed(l) {
		return []string{"encrypt_disks has no effect without scratch, swap or the root mode disk; set one of them"}
	}
	for _, f := range l.Filesystems {
		if f.Path != "" && f.Format != "swap" && encryption.Device(l, f) == "" {
			warnings = append(warnings, "the filesystem at "+f.Path+" stays plain text; "+
				"encrypt_disks covers only scratch, swap and the writable layer")
		}
	}
	if savesCrashDumps(s) {
		warnings = append(warnings, "a crash dump can contain the keys of encrypt_disks; protect the dumps like the "+
			"data on the disks, or remove the kernel argument crashkernel and the overlay samara.kdump")
	}
	return warnings
}

// savesCrashDumps reports whether a node has Samara's overlay for that, or reserves memory for the image's own kdump.
func savesCrashDumps(s fleet.Settings) bool {
	reserves := func(arg string) bool {
		size, ok := strings.CutPrefix(arg, "crashkernel=")
		return ok && !slices.Contains([]string{"no", "0", "0M"}, size) // Warewulf's default is no
	}
	return slices.ContainsFunc(s.KernelArgs, reserves) ||
		slices.Contains(slices.Concat(s.SystemOverlays, s.RuntimeOverlays), "samara.kdump")
}

// encryptionSwitch returns the warnings about a change of layout that switches encryption on or off.
func encryptionSwitch(old, l fleet.DiskLayout) []string {
	switch {
	case !encryption.IsUsed(old) && encryption.IsUsed(l):
		return []string{"encrypt_disks applies from the next boot on; " + diskplan.OlderPlainText}
	case encryption.IsUsed(old) && !l.Encrypt:
		return []string{"encrypt_disks is switched off, so the next boot may write to the disks in plain text"}
	}
	return nil
}
