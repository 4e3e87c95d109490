package overlay

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// ignitionJSON returns the disks and filesystems of the node as a configuration of Ignition 3, or "" if it has none, so that templates can
// fall back to something else. It leaves out what Ignition cannot express: selectors, scratch and swap.
func (c *renderContext) ignitionJSON() (string, error) {
	n := c.reads(inDisks)
	type object = map[string]any
	// flag returns a boolean, or nil to leave it out. Warewulf leaves out those that are not set since 4.6.
	flag := func(b *bool) any {
		if b == nil && c.release == warewulf46 {
			return nil
		}
		return isSet(b)
	}
	var disks, filesystems []object
	for _, d := range n.DiskList() {
		if !strings.HasPrefix(d.id, "/") { // a selector
			continue
		}
		stored := n.resolved.Disks[slices.IndexFunc(n.resolved.Disks, func(o fleet.Disk) bool { return o.Device == d.id })]
		var partitions []object
		for _, listed := range d.PartitionList() {
			p := stored.Partitions[slices.IndexFunc(stored.Partitions, func(o fleet.Partition) bool {
				return o.Label == listed.id
			})]
			partition := object{
				"label": p.Label, "number": p.Number, "sizeMiB": int(p.SizeMiB), "startMiB": int(p.StartMiB),
				"typeGuid": p.TypeGUID, "guid": p.GUID, "wipePartitionEntry": flag(p.WipePartitionEntry),
			}
			// False tells Ignition to delete the partition, and it refuses that beside a label. Earlier releases wrote it
			// for an unset value. That stays while disks are off, so that an upgrade alone lets no Ignition partition.
			if p.ShouldExist != nil || c.release == samara && !c.site.State.DisksEnabled() {
				partition["shouldExist"] = isSet(p.ShouldExist)
			}
			if p.Resize != nil || c.release == samara {
				partition["resize"] = isSet(p.Resize)
			}
			partitions = append(partitions, compact(partition))
		}
		disk := object{"device": d.id, "wipeTable": flag(stored.WipeTable), "partitions": partitions}
		if c.release != samara {
			disk = compact(disk)
		}
		disks = append(disks, disk)
	}
	for _, f := range n.FileSystemList() {
		at := slices.IndexFunc(n.declared, func(own fleet.Filesystem) bool { return own.Device == f.id })
		if at < 0 {
			continue
		}
		filesystem := compact(object{
			"device": f.id, "format": f.Format, "path": f.Path, "wipeFilesystem": flag(n.declared[at].Wipe),
			"label": f.Label, "uuid": f.Uuid, "options": f.Options,
			"mountOptions": strings.FieldsFunc(f.MountOptions, isSeparator),
		})
		if c.release != samara {
			filesystem["path"] = f.Path // also if it is empty
		}
		filesystems = append(filesystems, filesystem)
	}
	if len(disks)+len(filesystems) == 0 {
		return "", nil
	}
	version := "3.4.0"
	if c.release != samara {
		version = "3.1.0"
	}
	storage := compact(object{"disks": disks, "filesystems": filesystems})
	b, err := json.Marshal(object{"ignition": object{"version": version}, "storage": storage})
	return string(b), err
}

// compact removes what is not set.
func compact(o map[string]any) map[string]any {
	maps.DeleteFunc(o, func(_ string, v any) bool {
		if list := reflect.ValueOf(v); list.Kind() == reflect.Slice {
			return list.Len() == 0
		}
		return v == nil || v == "" || v == 0
	})
	return o
}

func integer(s string) int {
	n, _ := strconv.Atoi(s) // 0 if it is no number
	return n
}
