package diskplan

// A wipe setting says what a layout needs erased. Whether that may happen belongs to the data: Samara has made it to be
// emptied at each boot and no boot has kept it since, or a person has released it. A plan that erases other data is
// refused.

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// Disposable is the GPT attribute of a partition that the layout of the last boot empties at each boot. It counts only
// in Samara's own tables. Elsewhere the only mark is a UUID that begins with fleet.OwnGUIDPrefix. A boot that keeps the
// data cannot remove that one, so it counts only on the devices that a controller lists: see EmptiedBy.
const Disposable = 1 << 56

// anyMarked is the second part of an id that stands for whatever Samara has made on a device to be emptied.
const anyMarked = "-marked"

// Data is what a disk or a partition holds.
type Data struct {
	// ID stands for the device and its content. It does not depend on the kernel's names, or on the files within.
	ID     string `json:"id"`
	Device string `json:"device"`           // such as /dev/nvme0n1p2
	Serial string `json:"serial,omitempty"` // of its disk
	Holds  string `json:"holds"`            // for people

	Own     bool `json:"-"` // whether Samara has made the partition
	Allowed bool `json:"-"` // whether a wipe setting may erase it
}

// Erases reports whether a layout has a wipe setting. A layout without one erases no data.
func Erases(l fleet.DiskLayout) bool {
	wipesEntry := func(p fleet.Partition) bool { return isSet(p.WipePartitionEntry) }
	wipesDisk := func(d fleet.Disk) bool { return isSet(d.WipeTable) || slices.ContainsFunc(d.Partitions, wipesEntry) }
	return slices.ContainsFunc(l.Disks, wipesDisk) || slices.ContainsFunc(l.Filesystems, wipes) ||
		slices.ContainsFunc(l.RAID, func(r fleet.RAID) bool { return isSet(r.Wipe) })
}

// Unreleased returns the data that keeps a node from having its layout, or its cache.
func (p Plan) Unreleased() []Data {
	return slices.DeleteFunc(slices.Clone(p.Erased), func(d Data) bool { return d.Allowed })
}

// idOf returns Data.ID in two parts. A disk without a serial number is known by its place.
func (v *device) idOf() (device, content string) {
	hash := func(parts ...any) string { return fmt.Sprintf("%.6x", sha256.Sum256(fmt.Appendln(nil, parts...))) }
	d, which := v.disk, v.content.UUID
	if which == "" && v.isDisk() {
		which = d.Fingerprint
	}
	return hash(d.identity, d.Size, v.entry.Start, v.entry.GUID), hash(v.content.Type, which)
}

func identityOf(d fleet.FoundDisk) string { return cmp.Or(d.Serial+d.WWID, d.BusPath) }

// holdsData reports whether v may hold something that outlasts a boot. The blank edges of another owner's partition do
// not prove that it is unused.
func (v *device) holdsData() bool {
	switch {
	case v.content.Type == fleet.ContentEncrypted:
		return false
	case v.isDisk():
		return v.content.Type != "" && v.content.Type != fleet.ContentGPT
	}
	return !v.disk.owns(v.entry) || v.content.Type != "" && !holdsNoData(v.entry.Label)
}

// erase records that the plan erases what v held when it was found.
func (p *planner) erase(v *device) {
	if v.isDisk() {
		for _, old := range v.disk.Partitions {
			p.erase(v.disk.partition(old))
		}
	}
	device, content := v.idOf()
	if !v.holdsData() || slices.ContainsFunc(p.plan.Erased, func(d Data) bool { return d.ID == device+content }) {
		return
	}
	d := Data{ID: device + content, Device: v.Path, Serial: v.disk.Serial, Holds: describe(v.content)}
	d.Own = strings.HasPrefix(v.entry.GUID, fleet.OwnGUIDPrefix)
	releases := func(id string) bool { // a reset may have left a released partition blank
		return id == d.ID || v.isBlank() && strings.HasPrefix(id, device)
	}
	d.Allowed = p.isDisposable(v) || d.Own && p.options.OwnReleased || slices.ContainsFunc(p.options.Released, releases)
	p.plan.Erased = append(p.plan.Erased, d)
}

// isDisposable reports whether Samara has made the content of v to be emptied at each boot, and has not kept it since.
func (p *planner) isDisposable(v *device) bool {
	c := v.content
	hasOurUUID := strings.HasPrefix(c.UUID, fleet.OwnGUIDPrefix)
	if v.isDisk() || !v.disk.IsOurs() {
		device, _ := v.idOf()
		return hasOurUUID && (p.options.OwnReleased || slices.Contains(p.options.Released, device+anyMarked))
	}
	// The attribute outlasts a filesystem or an array that somebody else makes on the partition.
	isDeclared := slices.ContainsFunc(p.layout.RAID, func(r fleet.RAID) bool {
		return c.Type == fleet.ContentRAID && c.Label == r.Name
	})
	return v.entry.Attributes&Disposable != 0 && (hasOurUUID || c.UUID == "" || isDeclared)
}

// checkReleased refuses a plan that erases data without permission.
func (p *planner) checkReleased() error {
	var texts []string
	for _, d := range p.plan.Unreleased() {
		texts = append(texts, d.Holds+" on "+d.Device)
	}
	if texts == nil {
		return nil
	}
	return fmt.Errorf("a wipe setting would erase data that nobody has released (%s); to keep it, choose other disks; "+
		"to erase it, run samara disks release %s", list(texts), AnyNode)
}

// markDisposable gives the attribute Disposable to the partitions that each boot empties, and takes it from the others.
func (p *planner) markDisposable() {
	for _, t := range p.plan.Tables {
		if t.GUID != "" && !t.Disk.IsOurs() {
			continue
		}
		for at, entry := range t.Partitions {
			t.Partitions[at].Attributes &^= Disposable
			if slices.Contains(p.emptied, "/dev/"+t.Disk.PartitionName(entry.Number)) {
				t.Partitions[at].Attributes |= Disposable
			}
		}
	}
}

// DataOf returns the ids of the data of a filesystem on a running node that has it as declared: that of its device, or
// of the members of its array. Only devices in use count if inUse is set, or if different ones have its name.
func DataOf(f fleet.Filesystem, found fleet.DiskInventory, inUse bool) (ids []string) {
	for _, v := range devicesOf(f, found, inUse) {
		device, content := v.idOf()
		ids = append(ids, device+content)
	}
	return ids
}

// EmptiedBy returns the ids that let a boot erase again what an earlier one has made for a filesystem with a wipe
// setting. They do not depend on the UUID, since a boot that fails may not have reported the new one.
func EmptiedBy(f fleet.Filesystem, found fleet.DiskInventory) (ids []string) {
	f.Format = "" // the inventory may be from before the format
	for _, v := range devicesOf(f, found, false) {
		if v.isDisk() || !v.disk.IsOurs() {
			device, _ := v.idOf()
			ids = append(ids, device+anyMarked)
		}
	}
	return ids
}

func devicesOf(f fleet.Filesystem, found fleet.DiskInventory, inUse bool) []*device {
	all := slices.DeleteFunc(localDevices(found), func(v *device) bool {
		c := v.content
		isOther := f.Format != "" && c.Type != fleet.ContentUnknown && family(c.Type) != family(f.Format)
		return !v.backs(f.Device) || v.hasPath(f.Device) && isOther
	})
	isOne := !slices.ContainsFunc(all, func(v *device) bool { return v.content.UUID != all[0].content.UUID })
	if isOne && !inUse {
		return all
	}
	return slices.DeleteFunc(all, func(v *device) bool { return v.content.InUse == "" })
}
