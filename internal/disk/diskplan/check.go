package diskplan

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/encryption"
)

// Check returns what is wrong with a layout on any hardware.
func Check(l fleet.DiskLayout) error {
	for _, d := range l.Disks {
		if err := cmp.Or(checkSelector(d.Device), checkPartitions(d.Partitions)); err != nil {
			return fmt.Errorf("disk %s: %w", d.Device, err)
		}
	}
	for at, r := range l.RAID {
		if err := checkSelector(r.Disks); err != nil {
			return fmt.Errorf("%s: %w", nameOf(r), err)
		}
		if err := checkArray(r, l.RAID[:at]); err != nil {
			return fmt.Errorf("RAID array %s: %w", r.Name, err)
		}
	}
	for at, f := range l.Filesystems {
		if err := cmp.Or(checkFilesystem(f, l.Filesystems[:at]), checkEncryption(l, f)); err != nil {
			return fmt.Errorf("filesystem %s: %w", f.Device, err)
		}
	}
	if err := cmp.Or(checkSelector(l.Cache.Disks), checkSelector(l.Swap.Disks)); err != nil {
		return fmt.Errorf("cache: %w", err) // swap has the disks of scratch, or else these
	}
	switch {
	case l.Swap.Size > 0 && l.Swap.Disks == "":
		return errors.New("swap has no disk to be on; choose disks with scratch or cache, such as nvme")
	case l.Root != fleet.RootDisk || l.Cache.Disks != "":
		return nil
	case !declares(l, fleet.CacheLabel):
		return errors.New("the root mode disk has no disk for its cache; " +
			"choose disks with cache or scratch, such as nvme")
	case !declares(l, fleet.WritableLabel):
		return fmt.Errorf("the root mode disk needs a partition %s beside %s; declare it in disks",
			fleet.WritableLabel, fleet.CacheLabel)
	}
	return nil
}

func declares(l fleet.DiskLayout, label string) bool {
	return slices.ContainsFunc(l.Disks, func(d fleet.Disk) bool {
		return slices.ContainsFunc(d.Partitions, func(p fleet.Partition) bool {
			return p.Label == label && shouldExist(p)
		})
	})
}

func shouldExist(p fleet.Partition) bool { return p.ShouldExist == nil || *p.ShouldExist }

func checkPartitions(all []fleet.Partition) error {
	end := func(p fleet.Partition) int64 { return p.StartMiB + max(p.SizeMiB, 1) }
	for at, p := range all {
		if p.TypeGUID != "" && strings.Trim(p.TypeGUID, "0-") == "" {
			return fmt.Errorf("partition %s has the type of an unused entry; remove type_guid", p.Label)
		}
		for _, o := range all[:at] {
			switch {
			case p.Number != 0 && p.Number == o.Number:
				return fmt.Errorf("partitions %s and %s both have the number %d; change one",
					o.Label, p.Label, p.Number)
			case !shouldExist(p) || !shouldExist(o):
			case p.GUID != "" && strings.EqualFold(p.GUID, o.GUID):
				return fmt.Errorf("partitions %s and %s have the same guid; change one", o.Label, p.Label)
			case p.StartMiB != 0 && o.StartMiB != 0 && p.StartMiB < end(o) && o.StartMiB < end(p):
				return fmt.Errorf("partitions %s and %s overlap at %d MiB; change start_mib or size_mib",
					o.Label, p.Label, max(p.StartMiB, o.StartMiB))
			}
		}
	}
	return nil
}

func checkArray(r fleet.RAID, before []fleet.RAID) error {
	switch {
	case r.Disks == "" && len(r.Devices) == 0:
		return errors.New("it has no members; set its disks or devices")
	case holdsNoData(r.Name):
		return errors.New("that name is reserved for a partition; choose another")
	case slices.ContainsFunc(r.Devices, func(device string) bool { return strings.HasPrefix(device, "/dev/md") }):
		return errors.New("an array cannot be a member of another; list disks or partitions in devices")
	}
	for _, o := range before {
		if at := slices.IndexFunc(r.Devices, func(d string) bool { return slices.Contains(o.Devices, d) }); at >= 0 {
			return fmt.Errorf("%s is also a member of %s; remove it from one of them", r.Devices[at], o.Name)
		}
	}
	return nil
}

func checkFilesystem(f fleet.Filesystem, before []fleet.Filesystem) error {
	// A label that mkfs cuts off would not match at the next boot.
	limit := map[string]int{"xfs": 12, "ext2": 16, "ext3": 16, "ext4": 16, formatSwap: 15, "vfat": 11}[f.Format]
	switch {
	case limit > 0 && len(f.Label) > limit:
		return fmt.Errorf("the label %s is too long for %s; shorten it to %d characters", f.Label, f.Format, limit)
	case f.Format == formatSwap || f.Path == "":
		return nil
	case f.Path == "/":
		return errors.New("the root of a node is its image; remove this entry, " +
			"and set root to disk to keep the image on a disk")
	}
	for _, o := range before {
		if o.Path == f.Path && IsMounted(f) && IsMounted(o) {
			return fmt.Errorf("%s is mounted at %s too; change one path", o.Device, f.Path)
		}
	}
	return nil
}

// checkEncryption refuses a filesystem that a node with encrypt_disks cannot have.
func checkEncryption(l fleet.DiskLayout, f fleet.Filesystem) error {
	switch encrypted := encryption.Device(l, f) != ""; {
	case encrypted && f.Format == "":
		return errors.New("encrypt_disks empties it at each boot, and it has no format; set one, such as xfs")
	case l.Encrypt && !encrypted && f.Format == formatSwap:
		return errors.New("this swap would hold the node's memory in plain text although encrypt_disks is set; " +
			"remove the entry, and use the setting swap")
	}
	return nil
}

// A Program is one that an image needs for a layout.
type Program struct {
	Name             string
	EL, Debian, SUSE string // its package; "" if that is not known
}

// String returns the name of p with its packages.
func (p Program) String() string {
	switch {
	case p.EL == "":
		return p.Name
	case p.EL != p.Debian:
		return fmt.Sprintf("%s (package %s, on Debian %s)", p.Name, p.EL, p.Debian)
	case p.EL != p.SUSE:
		return fmt.Sprintf("%s (package %s, on SUSE %s)", p.Name, p.EL, p.SUSE)
	}
	return fmt.Sprintf("%s (package %s)", p.Name, p.EL)
}

// ProgramDirs returns the directories of an image that programs are looked for in.
func ProgramDirs() []string {
	return []string{"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"}
}

// Programs returns the programs that the arrays and filesystems of a layout may need, by name.
func Programs(l fleet.DiskLayout) []Program {
	var names []string
	if len(l.RAID) > 0 {
		names = append(names, "mdadm")
	}
	for _, f := range l.Filesystems {
		if !mayBeLocal(l, f.Device) {
			continue
		}
		names = append(names, FormatProgram(f.Format))
		if f.Format != formatSwap && mountsEarly(f) {
			names = append(names, "mount")
		}
	}
	return programs(names)
}

// Programs returns the programs that p runs for its arrays and volumes, by name.
func (p Plan) Programs() []Program {
	var names []string
	if len(p.Arrays) > 0 {
		names = append(names, "mdadm")
	}
	for _, v := range p.Volumes {
		if v.Make || v.Unseen {
			names = append(names, FormatProgram(v.Filesystem.Format))
		}
		if v.Mount && v.Type != formatSwap {
			names = append(names, "mount")
		}
	}
	return programs(names)
}

// FormatProgram returns the name of the program that makes a format, or "" if the format needs none.
func FormatProgram(format string) string {
	switch format {
	case "", formatNone:
		return ""
	case formatSwap:
		return "mkswap"
	}
	return "mkfs." + format
}

func programs(names []string) []Program {
	var all []Program
	for _, name := range sortedSet(names) {
		p := Program{Name: name}
		everywhere := func(pkg string) { p.EL, p.Debian, p.SUSE = pkg, pkg, pkg }
		switch name {
		case "mdadm":
			everywhere("mdadm")
		case "mkswap":
			everywhere("util-linux")
		case "mount":
			p.EL, p.Debian, p.SUSE = "util-linux", "mount", "util-linux"
		case "mkfs.xfs":
			everywhere("xfsprogs")
		case "mkfs.ext2", "mkfs.ext3", "mkfs.ext4":
			everywhere("e2fsprogs")
		case "mkfs.vfat":
			everywhere("dosfstools")
		case "mkfs.btrfs":
			p.EL, p.Debian, p.SUSE = "btrfs-progs", "btrfs-progs", "btrfsprogs"
		}
		all = append(all, p)
	}
	return all
}

// Modules returns the kernel modules that the arrays and filesystems of a layout may need, by name. A kernel may have
// them built in.
func Modules(l fleet.DiskLayout) []string {
	var names []string
	for _, r := range l.RAID {
		names = append(names, levelOf(r))
	}
	for _, f := range l.Filesystems {
		if mayBeLocal(l, f.Device) && f.Format != formatSwap && mountsEarly(f) {
			names = append(names, family(f.Format))
		}
	}
	if encryption.IsUsed(l) {
		names = append(names, "dm-crypt")
	}
	return sortedSet(names)
}

func sortedSet(names []string) []string {
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
}

func levelOf(r fleet.RAID) string { return cmp.Or(r.Level, fleet.RAID0) }

// mayBeLocal reports whether a path can be that of a local disk, of its partition, or of an array of l.
func mayBeLocal(l fleet.DiskLayout, device string) bool {
	return slices.ContainsFunc(l.RAID, func(r fleet.RAID) bool { return r.Device() == device }) ||
		strings.HasPrefix(device, "/dev/disk/") ||
		path.Dir(device) == "/dev" && !strings.HasPrefix(device, "/dev/md") && !strings.HasPrefix(device, "/dev/dm-")
}
