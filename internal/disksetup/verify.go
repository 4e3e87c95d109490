package disksetup

import (
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/diskplan"
	"github.com/samara-hpc/samara/internal/reconcile"
)

// Verify returns what a booted node lacks of a layout: arrays that are not complete, filesystems that are not mounted
// from their devices, and swap that is off. That includes the entries that are left to fstab, unless they have nofail.
func Verify(l fleet.DiskLayout) error {
	var faults []string
	for _, r := range l.RAID {
		if fault := arrayFault(r.Device()); fault != "" {
			faults = append(faults, "the RAID array "+r.Name+" "+fault)
		}
	}
	for _, f := range l.Filesystems {
		if !diskplan.IsMounted(f) || diskplan.HasOption(f, "nofail") || isActive("/", f.Device, f) {
			continue
		}
		switch _, err := os.Stat(f.Device); {
		case err != nil:
			faults = append(faults, f.Device+" does not exist: check its disk")
		case f.Format == "swap":
			faults = append(faults, f.Device+" is not used as swap: see the node's journal")
		default:
			faults = append(faults, fmt.Sprintf("%s is not mounted at %s: see the node's journal", f.Device, f.Path))
		}
	}
	if len(faults) > 0 {
		return errors.New(strings.Join(faults, "; "))
	}
	return nil
}

func isRunning(array string) bool {
	dir, err := sysfsDir(array)
	return err == nil && !slices.Contains([]string{"", "clear", "inactive"}, readText(dir, "md/array_state"))
}

func arrayFault(array string) string {
	if !isRunning(array) {
		return "does not run: check its disks"
	}
	dir, _ := sysfsDir(array) // it runs
	// Only a mirror has the file degraded. A RAID 0 that has lost a member is broken.
	switch missing := readText(dir, "md/degraded"); {
	case readText(dir, "md/array_state") == "broken":
		return "has lost a member: replace the disk"
	case missing == "" || missing == "0":
		return ""
	case readText(dir, "md/sync_action") == "recover":
		return "is being rebuilt: wait until that is done"
	default:
		return fmt.Sprintf("lacks %s of its %s members: replace the disk and reboot",
			missing, readText(dir, "md/raid_disks"))
	}
}

// isActive reports whether a device is used as swap, or is what is mounted at the path of f below root. It compares
// device numbers, since a device has many paths.
func isActive(root, device string, f fleet.Filesystem) bool {
	number, err := deviceNumber(device)
	if err != nil {
		return false
	}
	isDevice := func(name string) bool {
		other, err := deviceNumber(name)
		return err == nil && other == number
	}
	active := false
	if f.Format == "swap" {
		for line := range strings.Lines(readText("/proc/swaps")) {
			active = active || isDevice(strings.Fields(line)[0])
		}
		return active
	}
	inside, err := reconcile.Resolve(root, f.Path)
	if err != nil || f.Path == "" {
		return false
	}
	for line := range strings.Lines(readText("/proc/self/mountinfo")) { // proc_pid_mountinfo(5)
		mount, filesystem, _ := strings.Cut(line, " - ")
		m, fs := strings.Fields(mount), strings.Fields(filesystem)
		if len(m) > 4 && len(fs) > 1 && m[4] == path.Join(root, inside) {
			// The last mount hides the others. btrfs has numbers of its own, and a file or a directory has none.
			active = m[2] == majorMinor(number) || isDevice(fs[1]) || number == 0
		}
	}
	return active
}
