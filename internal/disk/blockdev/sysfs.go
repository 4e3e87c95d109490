package blockdev

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// Values of fleet.FoundDisk.Remote. A network block device has the name of its driver.
const (
	remoteFC        = "Fibre Channel"
	remoteISCSI     = "iSCSI"
	remoteSRP       = "SRP"
	remoteNVMe      = "NVMe-oF"
	remoteMultipath = "multipath"
)

var (
	// noDisk matches what is in RAM, lies on other block devices, is a drive for optical or floppy disks, or is a
	// reserved area of an eMMC.
	noDisk = regexp.MustCompile(`^((loop|z?ram|dm-|md|zd|bcache|sr|fd)[0-9_]|mmcblk[0-9]+[a-z])`)

	networkDisk = regexp.MustCompile(`^(nbd|rbd|drbd|rnbd|etherd)`)

	// localDriver matches the drivers whose disks are inside the machine, or that a hypervisor presents as such.
	localDriver = regexp.MustCompile(`^(virtio_blk|virtio_scsi|vbd|hv_storvsc|vmw_pvscsi|sym53c8xx|mmcblk|nd_pmem|` +
		`mtip32xx|usb-storage|uas|ufshcd.*|mpt[23]?sas|mptspi|mpi3mr|megaraid_sas|smartpqi|hpsa|aacraid|arcmsr|` +
		`3w-9xxx|3w-sas|pm80xx|mvsas|isci|hisi_sas_.*)$`)

	ataPort = regexp.MustCompile(`/ata[0-9]+/host[0-9]+/`)
	usbBus  = regexp.MustCompile(`/usb[0-9]+/`)
)

func readFile(parts ...string) []byte {
	b, _ := os.ReadFile(filepath.Join(parts...)) // most attributes exist for some devices only
	return b
}

func readText(parts ...string) string { return text(readFile(parts...)) }

func readNumber(parts ...string) int64 {
	n, _ := strconv.ParseInt(readText(parts...), 10, 64)
	return n
}

func exists(parts ...string) bool {
	_, err := os.Stat(filepath.Join(parts...))
	return err == nil
}

// list returns the names in a directory.
func list(parts ...string) (names []string) {
	entries, _ := os.ReadDir(filepath.Join(parts...))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// resolve returns a path without links, or "" if it does not exist.
func resolve(parts ...string) string {
	path, _ := filepath.EvalSymlinks(filepath.Join(parts...))
	return path
}

// linkName returns the last element of a link's target, or "".
func linkName(parts ...string) string {
	target, _ := os.Readlink(filepath.Join(parts...))
	return target[strings.LastIndexByte(target, '/')+1:]
}

// ancestor returns the nearest directory of a path whose name has a prefix, or "".
func ancestor(path, prefix string) string {
	at := strings.LastIndex(path, "/"+prefix)
	if at < 0 {
		return ""
	}
	name, _, _ := strings.Cut(path[at+1:], "/")
	return path[:at+1] + name
}

// kernelPartitions returns the directories of the partitions that the kernel has for a disk.
func kernelPartitions(dir string) (dirs []string) {
	for _, file := range sysfs.Glob(dir, filepath.Base(dir)+"*", "partition") {
		dirs = append(dirs, filepath.Dir(file))
	}
	return dirs
}

// diskDirs returns the directories of the disks. With NVMe's native multipath, a hidden device is a path to another.
func (s Scanner) diskDirs() []string {
	return slices.DeleteFunc(sysfs.Glob(s.sys("block", "*")), func(dir string) bool {
		name := filepath.Base(dir)
		if s.Only != nil {
			return !slices.Contains(s.Only, name)
		}
		isEmptyDrive := readNumber(dir, "size") == 0 && (readText(dir, "removable") == "1" || !exists(dir, "device"))
		return noDisk.MatchString(name) || readText(dir, "hidden") == "1" || isEmptyDrive
	})
}

// isRemovable reports whether a drive has a removable medium. Before Linux 6.10, libata also says that of the disks at
// ports that the firmware calls external, such as hot-swap bays.
func isRemovable(dir string) bool {
	return readText(dir, "removable") == "1" && !ataPort.MatchString(resolve(dir, "device"))
}

// Count returns the number of drives with a fixed medium, local or not. It asks no disk.
func (s Scanner) Count() int {
	return len(slices.DeleteFunc(s.diskDirs(), func(dir string) bool {
		return !exists(dir, "device") || readNumber(dir, "size") == 0 || isRemovable(dir)
	}))
}

// notOfSlot matches what a bus path has beside the place of a drive: the number of an NVMe namespace, and SAS
// addresses, which differ between equal machines.
var notOfSlot = regexp.MustCompile(`-nvme-[0-9]+$|-?0x[0-9a-f]{16}`)

// Parts returns the local drives with a fixed medium. It reads none. The namespaces of an NVMe drive are one part, and
// the drives of several SAS enclosures may have the same slot.
func (s Scanner) Parts() (parts []fleet.Part) {
	const firmwareWord, firmwareSize = 23, 8 // of a SATA disk; SCSI's field has only 4 characters
	disks, _ := s.describeAll()              // without sysfs there are none
	var size int64
	for _, d := range disks {
		if d.Remote != "" || d.Removable {
			continue
		}
		device := s.sys("block", d.Name, "device")
		p := fleet.Part{Kind: fleet.PartDisk, Slot: notOfSlot.ReplaceAllString(d.BusPath, ""), Model: d.Model}
		p.Serial = d.Serial
		p.Firmware = cmp.Or(readText(device, "firmware_rev"), ataText(vpdPage(device, "89"), firmwareWord, firmwareSize),
			readText(device, "rev"))
		if last := len(parts) - 1; d.Kind != fleet.DiskNVMe || last < 0 || parts[last].Slot != p.Slot {
			parts, size = append(parts, p), 0
		}
		size += d.Size
		parts[len(parts)-1].Size = phrase.Size(size)
	}
	return parts
}

// Probing reports whether a driver is still starting a controller or a disk.
func (s Scanner) Probing() bool {
	isStarting := func(controller string) bool {
		return slices.Contains([]string{"new", "resetting", "connecting"}, readText(controller, "state"))
	}
	lacksDisk := func(device string) bool {
		const disk = "0" // the peripheral device type
		return readText(device, "type") == disk && linkName(device, "driver") == "sd" && !exists(device, "block")
	}
	return slices.ContainsFunc(sysfs.Glob(s.sys("class/nvme/*")), isStarting) ||
		slices.ContainsFunc(sysfs.Glob(s.sys("bus/scsi/devices/*")), lacksDisk)
}

// describeAll returns the disks without their contents, by bus path.
func (s Scanner) describeAll() (disks []fleet.FoundDisk, err error) {
	if _, err := os.Stat(s.sys("block")); err != nil {
		return nil, err
	}
	first := map[string]int{} // the disk with a WWID
	for at, dir := range s.diskDirs() {
		d, wwid := s.describe(dir)
		if other, seen := first[wwid]; seen && wwid != "" { // multipathd may not run yet
			d.Remote = cmp.Or(d.Remote, remoteMultipath)
			disks[other].Remote = cmp.Or(disks[other].Remote, remoteMultipath)
		}
		first[wwid], disks = at, append(disks, d)
	}
	slices.SortFunc(disks, func(a, b fleet.FoundDisk) int {
		return cmp.Or(cmp.Compare(a.BusPath, b.BusPath), cmp.Compare(a.Serial, b.Serial), cmp.Compare(a.Name, b.Name))
	})
	return disks, nil
}

// geometry returns the name and the sizes of a block device.
func geometry(dir string) fleet.FoundDisk {
	return fleet.FoundDisk{
		Name:       filepath.Base(dir),
		Size:       readNumber(dir, "size") * 512, // whatever the size of its sectors
		SectorSize: int(max(readNumber(dir, "queue/logical_block_size"), 512)),
	}
}

// describe returns what sysfs has on a disk, and an identifier that all paths to the disk share.
func (s Scanner) describe(dir string) (d fleet.FoundDisk, wwid string) {
	d = geometry(dir)
	device := resolve(dir, "device")
	d.Kind, d.Removable = fleet.DiskSSD, isRemovable(dir) || usbBus.MatchString(device)
	if readText(dir, "queue/rotational") == "1" {
		d.Kind = fleet.DiskHDD
	}
	switch {
	case strings.HasPrefix(d.Name, "loop"):
	case networkDisk.MatchString(d.Name):
		d.Remote = networkDisk.FindString(d.Name)
	case device == "":
		d.Remote = fleet.UnknownBus
	case strings.HasPrefix(d.Name, "nvme"):
		wwid = s.describeNVMe(&d, dir)
	case linkName(device, "subsystem") == "scsi":
		wwid = s.describeSCSI(&d, device)
	case localDriver.MatchString(linkName(device, "driver")):
		d.Serial, d.BusPath = cmp.Or(readText(dir, "serial"), readText(device, "serial")), s.busPath(device, "")
		if d.Serial != "" && strings.HasPrefix(d.Name, "vd") {
			d.IDs = []string{idName("virtio", d.Serial)}
		}
	default:
		d.Remote = fleet.UnknownBus
	}
	for _, holder := range list(dir, "holders") {
		if strings.HasPrefix(readText(s.sys("block", holder, "dm/uuid")), "mpath-") {
			d.Remote = cmp.Or(d.Remote, remoteMultipath)
		}
	}
	switch state := readText(dir, "device/state"); {
	case slices.Contains([]string{"offline", "transport-offline", "dead"}, state):
		d.Failure = "the kernel has taken it offline"
	case d.Size == 0:
		d.Failure = "it has a size of 0"
	case readText(dir, "ro") == "1":
		d.Failure = "it is read-only"
	}
	return d, wwid
}

// describeNVMe describes a namespace. With native multipath nvme0n1 belongs to a subsystem, and its controllers are
// those of the hidden devices nvme0c*n1.
func (s Scanner) describeNVMe(d *fleet.FoundDisk, dir string) (wwid string) {
	subsystem, namespace, _ := strings.Cut(strings.TrimPrefix(d.Name, "nvme"), "n")
	paths := sysfs.Glob(s.sys("block", "nvme"+subsystem+"c*n"+namespace))
	controller := resolve(append(paths, dir)[0], "device")
	d.Kind, d.Serial, d.Model = fleet.DiskNVMe, readText(dir, "device/serial"), readText(dir, "device/model")
	nsid, wwid := readText(dir, "nsid"), readText(dir, "wwid")
	switch transport := readText(controller, "transport"); {
	case slices.Contains([]string{"tcp", "rdma", "fc", "loop"}, transport):
		d.Remote = remoteNVMe
	case transport != "pcie":
		d.Remote = fleet.UnknownBus
	case len(paths) > 1:
		d.Remote = remoteMultipath
	default:
		d.BusPath = s.busPath(controller, "nvme-"+nsid)
	}
	if d.Model != "" && d.Serial != "" {
		d.IDs = []string{idName("nvme", d.Model, d.Serial, nsid)}
		if nsid == "1" { // udev gives this name to any one of a drive's namespaces
			d.IDs = append(d.IDs, idName("nvme", d.Model, d.Serial))
		}
	}
	if wwid == "" {
		return ""
	}
	d.IDs = append(d.IDs, idName("nvme", wwid))
	return wwid + d.Serial // some models have one EUI for all their drives
}

// busPath returns the name that udev's path_id gives a disk: the buses that lead to a device, and then last.
func (s Scanner) busPath(device, last string) string {
	var parts []string
	below, root := "", resolve(s.sys())
	for dir := device; len(dir) > len(root); dir = filepath.Dir(dir) {
		bus, name := linkName(dir, "subsystem"), filepath.Base(dir)
		_, port, _ := strings.Cut(name, "-")
		switch bus {
		case below: // bridges and hubs are left out
		case "usb":
			parts = append(parts, "usb-0:"+port)
		case "pci", "platform", "acpi", "xen":
			parts = append(parts, fmt.Sprint(bus, "-", name))
		}
		below = bus
	}
	if len(parts) == 0 {
		return ""
	}
	slices.Reverse(parts)
	return strings.TrimSuffix(strings.Join(append(parts, last), "-"), "-")
}

var unsafeInName = regexp.MustCompile(`[^0-9A-Za-z#+.:=@_-]`)

// idName returns a name in /dev/disk/by-id.
func idName(bus string, fields ...string) string {
	words := strings.Fields(strings.Join(fields, " "))
	return bus + "-" + unsafeInName.ReplaceAllString(strings.Join(words, "_"), "_")
}
