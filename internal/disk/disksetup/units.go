package disksetup

import (
	"cmp"
	"errors"
	"os"
	"path"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// MaskDir is where Mask masks the units of a machine. Unlike /run/systemd/system, it comes before /etc in the load path
// of systemd.unit(5), and does not make a machine pass for one that systemd runs.
const MaskDir = "/run/systemd/system.control"

// Mask keeps the systemd of the image at root from checking, mounting or swapping on those filesystems that are not
// active. It masks their units in dir.
func Mask(filesystems []fleet.Filesystem, root, dir string) (err error) {
	for _, f := range filesystems {
		m := mounttable.Mount{Path: f.Path}
		if f.Format == "swap" {
			m = mounttable.Mount{Path: f.Device, Swap: true}
		}
		if _, active := findActive(root, f.Device, f); active || m.Path == "" {
			continue
		}
		m.Path = path.Clean(m.Path)
		resolved, _ := rootpath.Resolve(root, m.Path) // systemd cannot resolve it either
		for _, unit := range m.Units(cmp.Or(resolved, m.Path)) {
			err = errors.Join(err, replaceLink(path.Join(dir, unit), "/dev/null"))
		}
	}
	return err
}

// AwaitDevices has the systemd of the image at root wait five minutes for udev to announce the devices of active
// volumes, by drop-ins in dir. The 30 s of fstab are meant for a missing disk. If they pass, systemd does not own the
// swap, leaves it on in a soft reboot, and then fails to switch it on.
func AwaitDevices(volumes []diskplan.Volume, root, dir string) (err error) {
	const dropIn = "[Unit]\nJobRunningTimeoutSec=5min\n"
	for _, v := range volumes {
		if _, active := findActive(root, v.Path, v.Filesystem); active {
			unit := path.Join(dir, mounttable.DeviceUnit(cmp.Or(v.Encrypted, v.Filesystem.Device))+".d")
			err = errors.Join(err, os.MkdirAll(unit, 0o755),
				os.WriteFile(path.Join(unit, "90-samara.conf"), []byte(dropIn), 0o644))
		}
	}
	return err
}
