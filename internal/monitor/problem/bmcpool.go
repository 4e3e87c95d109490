package problem

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// bmcWaitsFor is how long after its last request a BMC counts as waiting. DHCP clients retry about once a minute.
const bmcWaitsFor = 10 * time.Minute

// bmcPoolFull finds the pools that have no address for a machine that asks for one. A full pool alone is no problem,
// since a site may have sized it exactly.
func bmcPoolFull(f Facts) (all []finding) {
	for n := range f.State.Networks() {
		if n.BMCPool.IsZero() {
			continue
		}
		waiting := 0
		for _, m := range f.Unknown {
			if isBMCOn(m, n) && f.Now.Sub(m.Last) <= bmcWaitsFor {
				if _, leased := f.State.BMCLease(m.MAC, n); !leased {
					waiting++
				}
			}
		}
		if waiting == 0 {
			continue
		}
		if _, free := f.State.FreeBMCAddress(n, f.Now, nil); !free {
			what := fmt.Sprintf("the BMC pool %s of network %s is full, and has no address for %s",
				n.BMCPool, n.Name, phrase.Count(waiting, "machine"))
			fix := "{command} lists them; to enlarge the pool: samara network set " + n.Name + " --bmc-pool FIRST-LAST"
			all = append(all, report(n.Name, what, fix, unknownMachines))
		}
	}
	return all
}

func isBMCOn(m fleet.UnknownMachine, n fleet.Network) bool {
	return !m.Boots() && slices.Contains(m.Networks, n.Name)
}
