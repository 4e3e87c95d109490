package rollout

import (
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has what differs for machines that boot their own disks. Operations switch them on and off, and never
// restart them: without an agent that would cut their power, and nothing would tell the new boot from the old one.

const bootsOwnDisk = "with the setting local_boot"

// restarts reports whether an operation with these stages exists to restart its nodes. The end of a maintenance only
// needs them to run.
func (k Kind) restarts(stages []fleet.Stage) bool {
	return slices.ContainsFunc(stages, fleet.Stage.Restarts) && !k.ownsMaintenance
}

// bootsLocally reports whether the node with a name boots its own disk.
func (c Cluster) bootsLocally(node string) bool {
	n, _ := c.State.Resolve(node)
	return n.BootsLocally()
}

// drainCommand returns the drain command of a resolved node, unless it has no agent that could ever run that.
func (c Cluster) drainCommand(n fleet.Node) string {
	return reasonIf(!n.BootsLocally() || nodestate.HasAgent(c.Latest[n.Name], c.Now), n.Drain)
}

// whyUnready returns what a resolved node that boots its own disk lacks to be ready.
func whyUnready(n fleet.Node) string {
	if nodestate.LacksReadyPort(n) {
		return "the BMC has not confirmed the start yet"
	}
	return fmt.Sprintf("TCP port %d does not answer", n.ReadyPort)
}

// warnOfLocalStarts returns a warning about those of some nodes that the start of the cluster will switch on, although
// they may be off now.
func (c Cluster) warnOfLocalStarts(nodes []string) []string {
	return warnOf(nodes, func(node string) bool { return c.Latest[node].Node == "" && c.bootsLocally(node) },
		"no ready_port shows that they run, and samara cluster start will switch them on in any case; "+
			"to keep them off: samara maintenance start NODES -m REASON")
}
