// Package wipeorder has the rules for erasing the disks of nodes between tenants: which disks an order may name, and
// what an agent does with it. Package wipestatus follows the order. Neither does I/O; package erase does.
//
// A disk is erased at most once for an order, although nodes boot without a quorum and from stale controllers. An
// erased disk gets a partition table whose GUID names the order, and is not erased again while it has that. Any
// other disk is erased only if the controller is sure that a quorum still has the order.
package wipeorder

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// A Drive is the block devices of one disk. An NVMe drive has one for each namespace.
type Drive []fleet.FoundDisk

// IsNamedByWWID reports whether orders have the WWID of a disk in place of its serial number, since that is missing or
// not its own. HPE's Smart Array controllers give their own serial number to all their volumes.
func IsNamedByWWID(found fleet.DiskInventory, d fleet.FoundDisk) bool {
	wwids := map[string]bool{} // of the disks with its serial number; one without a WWID may be d by another path
	for _, other := range found.Disks {
		if other.Serial == d.Serial {
			wwids[other.WWID] = true
		}
	}
	return d.WWID != "" && (d.Serial == "" || len(wwids) > 1 && !wwids[""])
}

// HasName reports whether the serial number in an order stands for a disk.
func HasName(d fleet.FoundDisk, serial string) bool {
	return serial != "" && (d.Serial == serial || d.WWID == serial)
}

// Drives returns the disks of an inventory. Devices with the same serial number are taken for one, unless their WWIDs
// differ: they then have those as their serial numbers.
func Drives(found fleet.DiskInventory) (all []Drive) {
	for _, d := range found.Disks {
		if IsNamedByWWID(found, d) {
			d.Serial = d.WWID
		}
		if at := indexOf(all, d.Serial); at >= 0 {
			all[at] = append(all[at], d)
		} else {
			all = append(all, Drive{d})
		}
	}
	return all
}

func indexOf(all []Drive, serial string) int {
	return slices.IndexFunc(all, func(d Drive) bool { return HasName(d[0], serial) })
}

// Serial returns the serial number of d, or "".
func (d Drive) Serial() string { return d[0].Serial }

// Names returns the kernel's names for the devices of d, joined by commas.
func (d Drive) Names() string {
	var names []string
	for _, device := range d {
		names = append(names, device.Name)
	}
	return strings.Join(names, ",")
}

// Disk returns d as an order has it. Some filesystems leave the start of a disk alone, so the fingerprint also covers
// their UUIDs.
func (d Drive) Disk() fleet.WipeDisk {
	disk := fleet.WipeDisk{Serial: d.Serial(), Model: d[0].Model}
	var parts []string
	for _, device := range d {
		disk.Size += device.Size
		part := device.Fingerprint + " " + device.Content.UUID
		for _, p := range device.Partitions {
			part += " " + p.Content.UUID
		}
		parts = append(parts, part)
	}
	slices.Sort(parts)
	sum := sha256.Sum256([]byte(strings.Join(parts, "\n")))
	disk.Fingerprint = fmt.Sprintf("%x", sum[:12])
	return disk
}

// isLocal reports whether any device of d may be the node's own.
func (d Drive) isLocal() bool {
	return slices.ContainsFunc(d, func(device fleet.FoundDisk) bool {
		return device.Remote == "" || device.Remote == fleet.UnknownBus
	})
}

const sharedSerial = "several disks have this serial number"

// obstacle returns why d is never erased, or "".
func (d Drive) obstacle() string {
	for _, device := range d {
		if device.Remote == fleet.UnknownBus {
			return "on an unknown bus, so other machines may share it"
		}
		if device.Remote != "" {
			return "remote (" + device.Remote + ")"
		}
	}
	if d.Serial() == "" {
		return "no serial number"
	}
	for _, device := range d[1:] {
		if controller := nvmeController(device); controller == "" || controller != nvmeController(d[0]) {
			return sharedSerial
		}
	}
	return ""
}

// nvmeController returns nvme0 for nvme0n2, and "" for another kind of disk.
func nvmeController(d fleet.FoundDisk) string {
	if !strings.HasPrefix(d.Name, "nvme") {
		return ""
	}
	return d.Name[:strings.LastIndex(d.Name, "n")]
}

// A DiskChoice is a disk of a node, and whether an order erases it.
type DiskChoice struct {
	fleet.WipeDisk
	Name    string `json:"name"`               // in the kernel when the node reported it; of all its namespaces
	LeftOut string `json:"left_out,omitempty"` // why it is not erased; "" if it is
	Local   bool   `json:"local"`              // it is not known to be on a storage network

	// Holds is the contents of its partitions, or those of the disk itself if no partition has any.
	Holds []fleet.DiskContent `json:"holds,omitempty"`
}

// contents returns DiskChoice.Holds.
func (d Drive) contents() (all []fleet.DiskContent) {
	for _, device := range d {
		before := len(all)
		for _, p := range device.Partitions {
			if p.Content.Type != "" {
				all = append(all, p.Content)
			}
		}
		if len(all) == before {
			all = append(all, device.Content)
		}
	}
	return all
}

// Choose returns all disks of a node. If confirmed is nil, it chooses those that can be erased and are not removable.
// Otherwise it chooses those that can be erased and whose serial numbers are confirmed.
func Choose(found fleet.DiskInventory, confirmed map[string]bool) []DiskChoice {
	all := []DiskChoice{}
	for _, d := range Drives(found) {
		c := DiskChoice{WipeDisk: d.Disk(), Name: d.Names(), LeftOut: d.obstacle(), Local: d.isLocal()}
		c.Holds = d.contents()
		switch {
		case c.LeftOut != "" || confirmed[c.Serial]:
		case d[0].Removable:
			c.LeftOut = "removable"
		case confirmed != nil:
			c.LeftOut = "not confirmed"
		}
		all = append(all, c)
	}
	return all
}

// Skipped describes the local disks among some that keep their data.
func Skipped(all []DiskChoice) (texts []string) {
	for _, c := range all {
		if c.Local && c.LeftOut != "" {
			texts = append(texts, strings.TrimSpace(c.Name+" "+c.Serial)+": "+c.LeftOut)
		}
	}
	return texts
}

// markerPrefix returns how the GUID of a disk begins that was erased for an order.
func markerPrefix(order string) string {
	sum := sha256.Sum256([]byte(order))
	return fmt.Sprintf("%s%x-%x-%x", fleet.OwnGUIDPrefix, sum[:2], sum[2:4], sum[4:6])
}

// Marker returns the GUID of the partition table that a device gets once it is erased for an order. The end of the GUID
// keeps devices apart.
func Marker(order string, d fleet.FoundDisk) string {
	sum := sha256.Sum256([]byte(d.Serial + " " + d.Name))
	return fmt.Sprintf("%s%x", markerPrefix(order), sum[:4])
}

// IsErased reports whether d was erased for an order. One marker proves that, since none is written before all devices
// are erased.
func (d Drive) IsErased(order string) bool {
	return slices.ContainsFunc(d, func(device fleet.FoundDisk) bool {
		return device.IsOurs() && strings.HasPrefix(device.Content.UUID, markerPrefix(order))
	})
}

// MethodEarlier is the method of a disk that has the marker of the order: a boot erased it whose result was lost.
const MethodEarlier = "earlier-boot"

// A Plan is what an agent does about an order.
type Plan struct {
	Postponed string // why it does nothing; the other fields are zero then

	Result fleet.WipeResult // in the order's order; a disk that is to be erased has only its serial number
	Erase  map[int]Drive    // by the index in Result.Disks
}

// NewPlan returns what to do about a pending order on a machine with these disks.
func NewPlan(o fleet.WipeOrder, found fleet.DiskInventory) Plan {
	p, drives, confirmed := Plan{Erase: map[int]Drive{}}, Drives(found), map[string]bool{}
	for i, want := range o.Disks {
		result := fleet.ErasedDisk{Serial: want.Serial}
		at := indexOf(drives, want.Serial)
		if at >= 0 { // an order may name the drive by its WWID, even if its serial number is unique now
			confirmed[drives[at].Serial()] = true
		}
		switch {
		case at < 0 && slices.ContainsFunc(found.Disks, func(d fleet.FoundDisk) bool { return HasName(d, want.Serial) }):
			result.Failure = sharedSerial
		case at < 0:
			result.Failure = "the node has no such disk"
		case drives[at].obstacle() != "":
			result.Failure = drives[at].obstacle()
		case drives[at].IsErased(o.ID):
			result.Method = MethodEarlier
		case !o.Current:
			return Plan{Postponed: "the controller has no quorum, or has the order from a backup, " +
				"so the order may have been canceled or carried out"}
		case drives[at].Disk().Size < want.Size:
			result.Failure = cmp.Or(drives[at][0].Failure, "it is smaller than confirmed: a namespace may be missing")
		default:
			p.Erase[i] = drives[at]
		}
		p.Result.Disks = append(p.Result.Disks, result)
	}
	p.Result.Skipped = Skipped(Choose(found, confirmed))
	return p
}
