package rules

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

// fstabEntries wants a device and a mount point in each entry of the resource that the shipped overlay fstab reads.
// Otherwise its template fails, and the node gets no file at all, or it writes "<nil>" into /etc/fstab.
func fstabEntries(s fleet.State, n fleet.Node) (field, reason string) {
	const name, want = "fstab", `want a list such as [{"spec": "nfs1:/home", "file": "/home"}]`
	resource := n.Resources[name]
	own, _ := s.Overlay(name)
	if _, replaced := own.File("/etc/fstab.ww"); resource == "" || replaced || !slices.Contains(overlay.Names(n), name) {
		return "", ""
	}
	field = "resources." + name
	var entries []map[string]any
	if json.Unmarshal([]byte(resource), &entries) != nil {
		var named map[string]map[string]any // the template ranges over these as well
		if json.Unmarshal([]byte(resource), &named) != nil {
			return field, "it is no list of mounts; " + want
		}
		for _, key := range slices.Sorted(maps.Keys(named)) {
			entries = append(entries, named[key])
		}
	}
	for at, entry := range entries {
		for _, key := range []string{"spec", "file"} {
			if entry[key] == nil {
				return field, fmt.Sprintf("mount %d has no %q; %s", at+1, key, want)
			}
		}
	}
	return "", ""
}
