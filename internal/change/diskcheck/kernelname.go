package diskcheck

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// kernelName matches the path of a disk or of its partition. Its groups are the disk's name, and the start that this
// has in common with the other disks that its driver numbers.
var kernelName = regexp.MustCompile(`^/dev/((sd|vd|nvme)(?:[a-z]+|[0-9]+n[0-9]+))`)

// unstableName returns a warning if a wipe setting covers a kernel name that another disk may have at the next boot.
// shifted is set if a remote disk has that name or an earlier one. The initramfs does not see remote disks, so the
// forecast is then about the wrong disk.
func unstableName(l fleet.DiskLayout, found fleet.DiskInventory) (warning string, shifted bool) {
	for _, path := range wipedPaths(l) {
		m := kernelName.FindStringSubmatch(path)
		if m == nil {
			continue
		}
		name, local, remote := m[1], 0, ""
		const byPath = "by its path in /dev/disk/by-path"
		advice := "name the disk by a selector, or " + byPath
		for _, d := range found.Disks {
			switch {
			case !strings.HasPrefix(d.Name, m[2]):
			case d.Remote == "":
				if local++; d.Name == name && d.Spared { // selectors pass over such a disk
					advice = "name the disk " + byPath
				} else if d.Name == name && d.BusPath != "" {
					advice = "name the disk by the selector path=" + d.BusPath + ", or " + byPath
				}
			case cmp.Or(len(d.Name)-len(name), cmp.Compare(d.Name, name)) <= 0: // sdz, then sdaa
				remote = d.Remote
			}
		}
		text := path + " has a wipe setting, and may be another disk at the next boot"
		if local > 0 && remote != "" {
			return text + ", which does not count the disks attached by " + remote + "; " + advice, true
		}
		if local > 1 {
			warning = cmp.Or(warning, text+"; "+advice)
		}
	}
	return warning, false
}

// wipedPaths returns the paths and selectors of the entries that have a wipe setting.
func wipedPaths(l fleet.DiskLayout) (paths []string) {
	isSet := func(flag *bool) bool { return flag != nil && *flag }
	wipesEntry := func(p fleet.Partition) bool { return isSet(p.WipePartitionEntry) }
	for _, d := range l.Disks {
		if isSet(d.WipeTable) || slices.ContainsFunc(d.Partitions, wipesEntry) {
			paths = append(paths, d.Device)
		}
	}
	for _, r := range l.RAID {
		if isSet(r.Wipe) {
			paths = append(append(paths, r.Disks), r.Devices...)
		}
	}
	for _, f := range l.Filesystems {
		if isSet(f.Wipe) && f.Format != "" {
			paths = append(paths, f.Device)
		}
	}
	return paths
}
