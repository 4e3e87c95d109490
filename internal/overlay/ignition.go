package overlay

import (
	"encoding/json"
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
	var disks, filesystems []object
	for _, d := range n.DiskList() {
		if !strings.HasPrefix(d.id, "/") { // a selector
			continue
		}
		var partitions []object
		for _, p := range d.PartitionList() {
			partitions = append(partitions, compact(object{"label": p.id, "number": integer(p.Number), "sizeMiB": integer(p.SizeMiB), "startMiB": integer(p.StartMiB),
				"typeGuid": p.TypeGuid, "guid": p.Guid, "wipePartitionEntry": p.WipePartitionEntry, "shouldExist": p.ShouldExist, "resize": p.Resize}))
		}
		disks = append(disks, object{"device": d.id, "wipeTable": d.WipeTable, "partitions": partitions})
	}
	for _, f := range n.FileSystemList() {
		if !slices.ContainsFunc(n.declared, func(own fleet.Filesystem) bool { return own.Device == f.id }) {
			continue
		}
		filesystems = append(filesystems, compact(object{"device": f.id, "format": f.Format, "path": f.Path, "wipeFilesystem": f.WipeFileSystem,
			"label": f.Label, "uuid": f.Uuid, "options": f.Options, "mountOptions": strings.FieldsFunc(f.MountOptions, isSeparator)}))
	}
	if len(disks)+len(filesystems) == 0 {
		return "", nil
	}
	b, err := json.Marshal(object{"ignition": object{"version": "3.4.0"}, "storage": compact(object{"disks": disks, "filesystems": filesystems})})
	return string(b), err
}

// compact removes what is not set.
func compact(o map[string]any) map[string]any {
	for key, v := range o {
		switch v := v.(type) {
		case string:
			if v == "" {
				delete(o, key)
			}
		case []string:
			if len(v) == 0 {
				delete(o, key)
			}
		case []map[string]any:
			if len(v) == 0 {
				delete(o, key)
			}
		case int:
			if v == 0 {
				delete(o, key)
			}
		}
	}
	return o
}

func integer(s string) int {
	n, _ := strconv.Atoi(s) // newNode wrote it
	return n
}
