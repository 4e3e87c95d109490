package diskplan

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// A device is a disk, a partition or an array as it is once the partition tables are written.
type device struct {
	Device
	disk    *disk                // nil for an array
	entry   fleet.FoundPartition // zero unless it is a partition
	content fleet.DiskContent    // zero also if it is unfinished
	unseen  bool                 // whether it is an array that does not run, so that content is not known
	size    int64                // of an array that is made anew
	user    string               // the array or filesystem that has taken it
}

func (d *disk) partition(p fleet.FoundPartition) *device {
	v := &device{Device: Device{Path: "/dev/" + d.PartitionName(p.Number)}, disk: d, entry: p, content: p.Content}
	if d.owns(p) {
		v.allowMark()
	}
	if d.isUnfinished(p) {
		v.content = fleet.DiskContent{}
	}
	return v
}

func (v *device) allowMark() { v.Marks = []Mark{{v.disk.FoundDisk, v.entry.Number}} }

func (v *device) String() string {
	switch {
	case v.disk == nil:
		return v.Path
	case v.isDisk():
		return v.disk.String()
	}
	return describeEntry(v.entry) + " of " + v.disk.String()
}

func (v *device) isDisk() bool { return v.disk != nil && v.entry.Number == 0 }

// bytes returns the size of v, or 0 if that is not known.
func (v *device) bytes() int64 {
	if v.isDisk() {
		return v.disk.Size
	}
	return cmp.Or(v.entry.Size, v.size)
}

func (v *device) isBlank() bool { return v.content == fleet.DiskContent{} }

// find returns the disks and partitions for which is holds.
func (p *planner) find(is func(*device) bool) []*device {
	var found []*device
	for _, d := range p.disks {
		for _, v := range d.devices {
			if is(v) {
				found = append(found, v)
			}
		}
	}
	return found
}

// resolve returns the devices that udev may give a path. Only a label or a UUID can be that of several. Remote disks
// are left out if the path is also that of a local one.
func (p *planner) resolve(path string) []*device {
	if array := p.arrays[path]; array != nil {
		return []*device{array}
	}
	found := p.find(func(v *device) bool { return v.hasPath(path) })
	local := slices.DeleteFunc(slices.Clone(found), func(v *device) bool { return v.disk.Remote != "" })
	if len(local) > 0 {
		return local
	}
	return found
}

// Directories of udev.
const (
	byLabel    = "/dev/disk/by-label/"
	byUUID     = "/dev/disk/by-uuid/"
	byPartUUID = "/dev/disk/by-partuuid/"
)

func (v *device) hasPath(path string) bool {
	c := v.content
	// A member has the name and the UUID of its array.
	if c.Type != fleet.ContentRAID && !hasTable(c) && (path == byLabel+c.Label || path == byUUID+c.UUID) {
		return true
	}
	if v.isDisk() {
		return v.disk.HasPath(path)
	}
	disk, isPart := strings.CutSuffix(path, "-part"+strconv.Itoa(v.entry.Number))
	return path == v.Path || path == fleet.ByPartLabel+v.entry.Label || path == byPartUUID+v.entry.GUID ||
		isPart && v.disk.HasPath(disk)
}

// backs reports whether v has a path, or is a member of the array with that path.
func (v *device) backs(path string) bool {
	return v.hasPath(path) || v.content.Type == fleet.ContentRAID && path == fleet.RAID{Name: v.content.Label}.Device()
}

// lose records that the plan erases or removes v, with its partitions.
func (p *planner) lose(v device) {
	p.lost = append(p.lost, v)
	if v.isDisk() {
		for _, old := range v.disk.Partitions {
			p.lost = append(p.lost, *v.disk.partition(old))
		}
	}
}

// checkNotLost refuses to erase the data at a declared path, unless a successor on the same disk gets that path.
func (p *planner) checkNotLost(path string, successors []*device) error {
	for _, v := range p.lost {
		if !v.isBlank() && v.backs(path) &&
			!slices.ContainsFunc(successors, func(s *device) bool { return s.disk == v.disk }) {
			return fmt.Errorf("%s holds %s, which a wipe setting would erase although %s is declared; "+
				"choose other disks for that setting, declare the partition in disks, or remove the entry",
				&v, v.holds(), path)
		}
	}
	return nil
}

// take reserves v for one user.
func (v *device) take(user string) error {
	rivals := []*device{v}
	if v.isDisk() {
		rivals = v.disk.devices
	} else if v.disk != nil {
		rivals = append(rivals, v.disk.devices[0])
	}
	for _, rival := range rivals {
		if rival.user != "" {
			return fmt.Errorf("%s and %s both take %s; give them different devices", rival.user, user, v)
		}
	}
	v.user = user
	return nil
}

// checkNotInUse refuses to erase what somebody else uses on a running node, whatever the wipe settings are.
func (v *device) checkNotInUse() error {
	if v.disk == nil {
		return nil
	}
	use := v.content.InUse
	if v.isDisk() {
		for _, p := range v.disk.Partitions {
			use = cmp.Or(use, p.Content.InUse)
		}
	}
	if use == "" {
		return nil
	}
	return fmt.Errorf("%s holds %s and is in use (%s); %sto erase it, end that use and then %s",
		v, v.holds(), use, cmp.Or(v.disk.howToKeep(), "to keep it, leave it out; "), v.disk.advice())
}

// holds describes the content of v.
func (v *device) holds() string {
	if !v.isDisk() || !hasTable(v.content) {
		return describe(v.content)
	}
	var all []string
	for _, p := range v.disk.Partitions {
		all = append(all, describeEntry(p)+" with "+describe(p.Content))
	}
	if len(all) == 0 {
		return "a partition table (" + v.content.Type + ")"
	}
	return "a partition table (" + v.content.Type + ": " + list(all) + ")"
}

func describe(c fleet.DiskContent) string {
	switch {
	case c.Type == "":
		return "no signature"
	case c.Type == fleet.ContentUnknown:
		return "unknown data"
	case c.Type == fleet.ContentEncrypted:
		return "encrypted data"
	case c.Type == fleet.ContentRAID:
		return strings.Join(strings.Fields("a member of the "+cmp.Or(c.Level, "RAID")+" array "+c.Label), " ")
	case c.Label != "":
		return fmt.Sprintf("%s %q", c.Type, c.Label)
	}
	return c.Type
}
