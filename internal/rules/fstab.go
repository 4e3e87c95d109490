package rules

import (
	"encoding/json"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
)

var fstabRule = rule{
	overlays: []string{"fstab"},
	key:      func(n fleet.Node) string { return string(n.Resources["fstab"]) },
	faults: func(_ fleet.State, n fleet.Node) (faults []fault) {
		for _, reason := range fstabFaults(n.Settings) {
			faults = append(faults, fault{"resources.fstab", reason})
		}
		return faults
	},
}

// fstabFaults wants a device and a mount point in each mount of the resource fstab. Otherwise the shipped template
// fails, and the node gets no file at all, or it writes "<nil>" into /etc/fstab.
func fstabFaults(s fleet.Settings) (faults []string) {
	const want = `want a list such as [{"spec": "nfs1:/home", "file": "/home"}]`
	resource := []byte(s.Resources["fstab"])
	// The template also takes mounts by name. Several profiles may each set a part of these.
	if len(resource) == 0 || json.Unmarshal(resource, new(map[string]map[string]any)) == nil {
		return nil
	}
	var mounts []json.RawMessage
	if json.Unmarshal(resource, &mounts) != nil {
		return []string{fmt.Sprintf("%.200s is no list; %s", resource, want)}
	}
	for _, text := range mounts {
		var mount map[string]any
		if json.Unmarshal(text, &mount) != nil || mount["spec"] == nil || mount["file"] == nil {
			faults = append(faults, fmt.Sprintf(`the mount %.200s lacks "spec" or "file"; %s`, text, want))
		}
	}
	return faults
}
