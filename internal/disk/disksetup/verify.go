package disksetup

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/encryption"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// verifyTimeout limits Verify, which waits in the kernel if a filesystem hangs.
const verifyTimeout = time.Minute

// verifying has a value while verify runs, so that a filesystem which hangs takes only one thread.
var verifying = make(chan struct{}, 1)

// Verify returns what a booted node lacks of a layout: arrays that are not complete, filesystems that are not mounted
// from their devices or have failed, and swap that is off. That includes the entries that are left to fstab, unless
// they have nofail. With encryption, it also returns swap that is not encrypted.
func Verify(l fleet.DiskLayout) error {
	turn, result, timeout := verifying, make(chan error, 1), time.After(verifyTimeout)
	for {
		select {
		case turn <- struct{}{}:
			turn = nil
			go func() {
				result <- verify(l)
				<-verifying
			}()
		case err := <-result:
			return err
		case <-timeout:
			return fmt.Errorf("a filesystem has not answered within %s: see the kernel's log", verifyTimeout)
		}
	}
}

func verify(l fleet.DiskLayout) error {
	var lacking []string
	for _, r := range l.RAID {
		if fault := arrayFault(r.Device()); fault != "" {
			lacking = append(lacking, "the RAID array "+r.Name+" "+fault)
		}
	}
	for _, f := range l.Filesystems {
		if !diskplan.IsMounted(f) || diskplan.HasOption(f, "nofail") {
			continue
		}
		f.Device = cmp.Or(encryption.Device(l, f), f.Device)
		if _, err := os.Stat(encryption.Swap); err == nil && encryption.IsOwnSwap(f) {
			f.Device = encryption.Swap
		}
		if fault := filesystemFault(f); fault != "" {
			lacking = append(lacking, f.Device+" "+fault)
		}
	}
	if l.Encrypt {
		for _, device := range plainSwap() {
			lacking = append(lacking, device+" is swap in plain text although encrypt_disks is set: switch it off")
		}
	}
	if len(lacking) > 0 {
		return errors.New(strings.Join(lacking, "; "))
	}
	return nil
}

func filesystemFault(f fleet.Filesystem) string {
	_, deviceErr := os.Stat(f.Device)
	_, pointErr := os.Stat(f.Path)
	mount, active := findActive("/", f.Device, f)
	has := func(option string) bool { return slices.Contains(mount.Options, option) }
	switch {
	case deviceErr != nil:
		return "does not exist: check its disk"
	case !active && f.Format == "swap":
		return "is not used as swap: see the node's journal"
	case errors.Is(pointErr, syscall.EIO) || has("shutdown") || has("emergency_ro"): // xfs; ext4 since Linux 6.15
		return "has failed at " + f.Path + ": see the kernel's log, and check its disk"
	case !active:
		return "is not mounted at " + f.Path + ": see the node's journal"
	case has("ro") && !diskplan.HasOption(f, "ro"):
		return "is read-only at " + f.Path + ": see the kernel's log, or declare the mount option ro"
	}
	return ""
}

func isRunning(array string) bool {
	dir, err := sysfsDir(array)
	return err == nil && !slices.Contains([]string{"", "clear", "inactive"}, sysfs.Text(dir, "md/array_state"))
}

func arrayFault(array string) string {
	if !isRunning(array) {
		return "does not run: check its disks"
	}
	dir, _ := sysfsDir(array) // it runs
	// Only a mirror has the file degraded. A RAID 0 that has lost a member is broken.
	switch missing := sysfs.Text(dir, "md/degraded"); {
	case sysfs.Text(dir, "md/array_state") == "broken":
		return "has lost a member: replace the disk"
	case missing == "" || missing == "0":
		return ""
	case sysfs.Text(dir, "md/sync_action") == "recover":
		return "is being rebuilt: wait until that is done"
	default:
		return fmt.Sprintf("lacks %s of its %s members: replace the disk and reboot",
			missing, sysfs.Text(dir, "md/raid_disks"))
	}
}

// findActive reports whether a device is used as swap, or is what is mounted at the path of f below root, and returns
// that mount. It compares device numbers, since a device has many paths.
func findActive(root, device string, f fleet.Filesystem) (mount mounttable.MountEntry, active bool) {
	number, err := deviceNumber(device)
	if err != nil {
		return mount, false
	}
	isDevice := func(name string) bool {
		other, err := deviceNumber(name)
		return err == nil && other == number
	}
	if f.Format == "swap" {
		return mount, slices.ContainsFunc(mounttable.ParseSwaps(sysfs.Text("/proc/swaps")), isDevice)
	}
	inside, err := rootpath.Resolve(root, f.Path)
	if err != nil || f.Path == "" {
		return mount, false
	}
	for _, m := range slices.Backward(mounttable.ParseMountTable(sysfs.Text("/proc/self/mountinfo"))) {
		if m.Point == path.Join(root, inside) {
			// btrfs has numbers of its own, and a file or a directory has none.
			return m, m.Number == majorMinor(number) || isDevice(m.Source) || number == 0
		}
	}
	return mount, false
}
