package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has what firmware updates and pending BIOS settings mean for other commands that switch or reboot nodes.

// WhyProtected returns why nothing may switch or reboot a node, or "". Its present boot b counts too, since a
// controller without a quorum may not know of the rollout.
func WhyProtected(state fleet.State, node string, b fleet.Boot, now time.Time) string {
	const risk = ", and a reset or a loss of power could destroy the machine; wait until it is back, or add --force"
	if name := state.FlashedBy(node); name != "" {
		return "rollout " + name + " is updating its firmware" + risk
	}
	if b.Health.Flash.Running && nodestate.IsAlive(b, now) {
		return "it is running a firmware update" + risk
	}
	return ""
}

// warnOf returns one warning about those of some nodes to which it applies, or none.
func warnOf(nodes []string, applies func(node string) bool, text string) []string {
	return lineAbout(filter(nodes, applies), text)
}

// lineAbout returns the line "n[1-4]: text", or no line if there are no nodes.
func lineAbout(nodes []string, text string) []string {
	if len(nodes) == 0 {
		return nil
	}
	return []string{fleet.FoldNames(nodes) + ": " + text}
}

// Hazards returns warnings about what a plain power action does to the firmware and the BIOS settings of nodes, and
// how it meets operations.
func (c Cluster) Hazards(action power.Action, nodes []string) (warnings []string) {
	if action != power.Status {
		isProtected := func(node string) bool { return WhyProtected(c.State, node, c.Latest[node], c.Now) != "" }
		warnings = warnOf(nodes, isProtected,
			"the firmware is being updated, and a reset could destroy the machine; this is refused unless it is forced")
		warnings = append(warnings, c.warnOfBrokenUpdates(nodes)...)
	}
	if powerplan.SwitchesOff(action) {
		warnings = append(warnings, c.warnOfOverruled(nodes)...)
	}
	if powerplan.Boots(action) {
		warnings = slices.Concat(warnings, c.warnOfStop(), c.warnOfPowerOffs(nodes))
		warnings = append(warnings, c.warnOfPending(nodes)...)
	}
	return warnings
}

// warnOfBrokenUpdates returns a warning about those of some nodes that have not booted since an update of their
// firmware failed or was aborted.
func (c Cluster) warnOfBrokenUpdates(nodes []string) []string {
	broken := map[string]bool{}
	for r := range c.State.Rollouts() {
		if !r.Update.IsFirmware() {
			continue
		}
		for node, p := range r.Progress {
			if p.Boot != "" && p.Boot == c.Latest[node].ID && c.State.FlashedBy(node) == "" {
				broken[node] = true
			}
		}
	}
	return warnOf(nodes, func(node string) bool { return broken[node] },
		"the firmware update failed or was cut short; a reset could destroy the machine, so check its firmware first")
}

// PendingBIOS returns a warning if the reboots of a plan apply BIOS settings that it has not written.
func (c Cluster) PendingBIOS(plan fleet.Rollout) []string {
	if plan.Update != nil || plan.Method == fleet.MethodRefresh || plan.Method == fleet.MethodSoftReboot ||
		!boots(plan) {
		return nil
	}
	return c.warnOfPending(slices.Concat(plan.Waves...))
}

func (c Cluster) warnOfPending(nodes []string) []string {
	return warnOf(nodes, func(node string) bool { return len(c.Machines.Of(node).BMC.Pending) > 0 },
		"a boot by the firmware applies BIOS settings that are pending there; samara node hardware NODES --bios shows them")
}

// leftUnfinished returns warnings about the nodes that an aborted update has not finished with.
func leftUnfinished(r fleet.Rollout) []string {
	if r.Update == nil || r.State != fleet.RolloutAborted || r.Reason != "" { // after a reason, a rollback follows
		return nil
	}
	in := func(stages ...fleet.Stage) func(string) bool {
		return func(node string) bool { return slices.Contains(stages, r.Progress[node].Stage) }
	}
	return append(
		warnOf(r.Reached(), in(fleet.StageBIOS, fleet.StageReboot),
			"the new BIOS settings may have been written, and then hold from the next boot by the firmware"),
		warnOf(r.Reached(), in(fleet.StageFlash),
			"the firmware update had not ended, so the abort began a maintenance; a reset could destroy the machine")...)
}

// warnOfWritten returns a warning about those of some skipped nodes whose BMCs a rollout may have written to.
func warnOfWritten(r fleet.Rollout, skipped []string) []string {
	isWritten := func(node string) bool { return r.Progress[node].Boot != "" }
	return warnOf(skipped, isWritten,
		"the change may have been written, and was not read back; the inventory shows what the machines have")
}

// UndoneTarget returns a warning if a revert or a rollback has undone a change that is in the revision which an
// unfinished rollout gives its nodes, and otherwise "".
func UndoneTarget(state fleet.State, r fleet.Rollout) string {
	if r.Config == 0 || r.State.Ended() {
		return ""
	}
	for record := range state.Records() {
		if record.Revision <= max(r.Config, r.StartRevision) {
			break
		}
		undo, _ := difference.UndoOf(record)
		if undo.Reverts != 0 && undo.Reverts <= r.Config || undo.RollsBackTo != 0 && undo.RollsBackTo < r.Config {
			return fmt.Sprintf("its nodes get revision %d, with a change that revision %d has undone", r.Config,
				record.Revision)
		}
	}
	return ""
}
