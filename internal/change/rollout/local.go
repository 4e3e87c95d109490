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

// localBootTest returns a function that reports whether a node boots its own disk. It is for one goroutine.
func localBootTest(state fleet.State) func(node string) bool {
	resolve := state.Resolver()
	return func(node string) bool {
		n, _ := resolve(node)
		return n.BootsLocally()
	}
}

// WithoutLocalBoot returns the selected nodes that do not boot their own disks, or an error if all of them do.
func WithoutLocalBoot(state fleet.State, nodes []string) ([]string, error) {
	rest := slices.DeleteFunc(slices.Clone(nodes), localBootTest(state))
	if len(rest) == 0 && len(nodes) > 0 {
		return nil, fmt.Errorf("%w selection: all its nodes boot their own disks (%s), so rollouts leave them alone; "+
			"to boot an image there: samara node set NODES --local-boot=false", fleet.ErrInvalid, fleet.FoldNames(nodes))
	}
	return rest, nil
}

// drainCommand returns the drain command of a resolved node, unless it has no agent that could ever run that.
func (c Cluster) drainCommand(n fleet.Node) string {
	return reasonIf(!n.BootsLocally() || nodestate.HasAgent(c.Latest[n.Name], c.Now), c.State.DrainingOf(n).Drain)
}

// whyUnready returns what a resolved node that boots its own disk lacks to be ready.
func whyUnready(n fleet.Node) string {
	if nodestate.LacksReadyPort(n) {
		return "the BMC has not confirmed the start yet"
	}
	return fmt.Sprintf("TCP port %d does not answer", n.ReadyPort)
}

// warnOfLocalBoots returns where a plan does not do to some nodes what its stages say.
func (c Cluster) warnOfLocalBoots(plan fleet.Rollout, nodes []string) (warnings []string) {
	local := filter(nodes, localBootTest(c.State))
	if slices.Contains(plan.Stages, fleet.StageShutdown) {
		warnings = lineAbout(local, bootsOwnDisk+", so their power is not cut after the timeout")
	}
	if slices.Contains(plan.Stages, fleet.StageReboot) {
		warnings = lineAbout(local, bootsOwnDisk+", so they are only switched on, and not rebooted")
	}
	isUnknown := func(node string) bool { return KindOf(plan).stopsCluster && c.Latest[node].Node == "" }
	return append(warnings, warnOf(local, isUnknown,
		"no ready_port shows that they run, and samara cluster start will switch them on in any case; "+
			"to keep them off: samara maintenance start NODES -m REASON")...)
}
