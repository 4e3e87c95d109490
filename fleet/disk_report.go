package fleet

import (
	"slices"
	"strconv"
	"strings"
)

// A FoundDisk is a disk as a node found it.
type FoundDisk struct {
	Name       string   `json:"name"` // in the kernel, such as nvme0n1; it may change between boots
	Kind       DiskKind `json:"kind"`
	Serial     string   `json:"serial,omitempty"` // the namespaces of one NVMe drive share it
	Model      string   `json:"model,omitempty"`
	BusPath    string   `json:"bus_path,omitempty"` // its name in /dev/disk/by-path
	IDs        []string `json:"ids,omitempty"`      // its names in /dev/disk/by-id
	Size       int64    `json:"size"`               // in bytes
	SectorSize int      `json:"sector_size"`        // logical, in bytes

	// WWID is the world-wide identifier of a SCSI disk, such as naa.600508b1001c4d41. It differs between the volumes of
	// a RAID controller, which may all have the controller's serial number.
	WWID string `json:"wwid,omitempty"`

	// Remote is the way to a disk that other machines may share: Fibre Channel, iSCSI, NVMe-oF or multipath.
	// Samara never writes to such a disk. It is "" for a local one.
	Remote    string `json:"remote,omitempty"`
	Removable bool   `json:"removable,omitempty"` // such as a USB stick, or the virtual media of a BMC
	Failure   string `json:"failure,omitempty"`   // why it cannot be read or written; "" if it can

	// Fingerprint is a hash of its first 8 KiB, which hold the header of its partition table.
	Fingerprint string `json:"fingerprint,omitempty"`

	Content    DiskContent      `json:"content,omitzero"`
	Partitions []FoundPartition `json:"partitions,omitempty"` // by number
}

// UnknownBus is the Remote of a disk behind an adapter that Samara does not know. The disk may be a local one.
const UnknownBus = "an unknown bus"

// A DiskKind is the technology of a disk.
type DiskKind string

// The kinds of disks.
const (
	DiskNVMe DiskKind = "nvme"
	DiskSSD  DiskKind = "ssd"
	DiskHDD  DiskKind = "hdd"
)

// HasPath reports whether d is the disk at a path below /dev.
func (d FoundDisk) HasPath(path string) bool {
	id, isID := strings.CutPrefix(path, "/dev/disk/by-id/")
	bus, isBus := strings.CutPrefix(path, "/dev/disk/by-path/")
	// udev also has the older names virtio-pci-ADDRESS, and ata-1 for ata-1.0.
	isOnBus := d.BusPath != "" && (strings.TrimPrefix(bus, "virtio-") == d.BusPath ||
		strings.Contains(bus, "-ata-") && bus+".0" == d.BusPath)
	return path == "/dev/"+d.Name || isBus && isOnBus || isID && slices.Contains(d.IDs, id)
}

// PartitionName returns the kernel's name for a partition of d.
func (d FoundDisk) PartitionName(number int) string {
	name := d.Name
	if strings.TrimRight(name, "0123456789") != name {
		name += "p"
	}
	return name + strconv.Itoa(number)
}

// A FoundPartition is an entry of a partition table, and what the partition holds.
type FoundPartition struct {
	Number     int         `json:"number"`
	Label      string      `json:"label,omitempty"`
	Start      int64       `json:"start"` // in bytes
	Size       int64       `json:"size"`  // in bytes
	TypeGUID   string      `json:"type_guid,omitempty"`
	GUID       string      `json:"guid,omitempty"`
	Attributes uint64      `json:"attributes,omitempty"` // UEFI 2.10, 5.3.3
	Content    DiskContent `json:"content,omitzero"`
}

// DiskContent is what a disk, a partition or a RAID array holds. The zero value is a blank one that nothing uses.
type DiskContent struct {
	// Type is the name that blkid gives its signature, such as gpt, dos, xfs or linux_raid_member, or ContentUnknown.
	Type  string `json:"type,omitempty"`
	Label string `json:"label,omitempty"`  // of a RAID member: the name of its array, without that of a host
	UUID  string `json:"uuid,omitempty"`   // of a partition table, a filesystem, or a member's array
	InUse string `json:"in_use,omitempty"` // its mount point, "swap", or the device above it, such as md127

	// Of a RAID member: the level of its array, such as raid0, and how many members that has when it is complete.
	Level   string `json:"level,omitempty"`
	Members int    `json:"members,omitempty"`
}

// Values of DiskContent.Type.
const (
	ContentGPT     = "gpt"
	ContentRAID    = "linux_raid_member"
	ContentUnknown = "unknown" // data without a signature that Samara knows

	// ContentEncrypted is what the running kernel encrypts for the setting encrypt_disks. It is blank at the next boot.
	ContentEncrypted = "encrypted"
)

// OwnGUIDPrefix begins the GUID of each partition table and partition that Samara writes. It also begins the UUID of
// the filesystems and arrays that Samara makes to be emptied at each boot.
const OwnGUIDPrefix = "5a3a7a00-d15c-"

// IsOurs reports whether Samara wrote the partition table of d.
func (d FoundDisk) IsOurs() bool {
	return d.Content.Type == ContentGPT && strings.HasPrefix(d.Content.UUID, OwnGUIDPrefix)
}

// A FoundArray is a software RAID array that runs on a node.
type FoundArray struct {
	Name    string      `json:"name"` // in the kernel, such as md127
	UUID    string      `json:"uuid"` // as in the DiskContent of its members
	Size    int64       `json:"size"`
	Content DiskContent `json:"content,omitzero"`
}

// A DiskInventory is the block devices of a machine.
type DiskInventory struct {
	Disks  []FoundDisk  `json:"disks,omitempty"` // by bus path, so that the order is the same at each boot
	Arrays []FoundArray `json:"arrays,omitempty"`
}

// A DiskStatus is what a node did with its local disks in this boot. Agents of earlier releases report the zero value.
type DiskStatus struct {
	// Inventory identifies the DiskInventory that the agent found last; "" before it has looked.
	Inventory string `json:"inventory,omitempty"`

	Root     RootMode `json:"root,omitempty"`     // that the node runs in
	Fallback string   `json:"fallback,omitempty"` // why that is not the mode of its manifest
	Failure  string   `json:"failure,omitempty"`  // why the disks are not as its manifest declares; it is not ready then
}
