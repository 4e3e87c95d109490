package problem

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// bmcUnusable finds the BMCs to which controllers cannot log in. A machine in maintenance may be unplugged.
func bmcUnusable(f Facts) (all []finding) {
	for _, node := range slices.Sorted(maps.Keys(f.BMCFaults)) {
		if !f.State.InMaintenance(node) {
			what, fix, _ := strings.Cut(strings.ReplaceAll(f.BMCFaults[node], bmc.AnyNodes, nodestate.Names), "; ")
			fix = cmp.Or(fix, "check the BMC's power and network, or restart it") + "; then: samara power check {nodes}"
			all = append(all, report("", nodestate.Names+": "+what, fix, checkPower).of([]string{node})...)
		}
	}
	return all
}
