package nodestate

import (
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// This file has the words for how a node is, for code that acts on nodes. Each takes the node's present boot. The test
// is their truth table, which also has fleet.Boot.IsReady.

// startPatience is how long a boot without any progress counts as being on its way.
const startPatience = 15 * time.Minute

// IsAlive reports whether a node has reported lately. A node that is not alive may be off, dead, or only cut off.
func IsAlive(b fleet.Boot, now time.Time) bool { return !b.IsSilent(now) }

// HasAgent reports whether a node has an agent that can be asked to reboot it. Otherwise only its BMC can do that.
func HasAgent(b fleet.Boot, now time.Time) bool {
	return IsAlive(b, now) && b.Reached(fleet.PhaseManifest) && !b.Local
}

// IsUp reports whether the operating system of a node runs, healthy or not.
func IsUp(b fleet.Boot, now time.Time) bool {
	return IsAlive(b, now) && b.Reached(fleet.PhaseBooted) && !b.Rebooting
}

// StaysReady reports whether a node is ready, and nobody has just asked it to shut down.
func StaysReady(b fleet.Boot, now time.Time) bool { return b.IsReady(now) && !b.ShuttingDown }

// IsHealthy reports whether a node has got ready, and is neither quarantined nor degraded. It may be about to reboot.
func IsHealthy(b fleet.Boot, now time.Time) bool {
	return IsAlive(b, now) && b.Reached(fleet.PhaseReady) && b.Health.Failure == "" && len(b.Faults) == 0
}

// IsOnItsWay reports whether a node that is not up reboots or boots. Its firmware may be silent for many minutes.
func IsOnItsWay(b fleet.Boot, now time.Time) bool {
	switch {
	case IsUp(b, now):
		return false
	case b.Restarting:
		return true
	case len(b.Phases) == 1 && b.Phases[0].Phase == fleet.PhasePower:
		return b.PoweredOff.IsZero() && now.Sub(b.Phases[0].At) < startPatience
	}
	return IsAlive(b, now) && makesProgress(b, now)
}

// MayHaveJobs reports whether jobs may run on a node by its last report, even if it is silent since. The scheduler's
// daemon starts after the health checks.
func MayHaveJobs(b fleet.Boot) bool {
	healthy := b.Reached(fleet.PhaseReady) || b.Health.Checks != "" && b.Health.Failure == ""
	return healthy && !b.Rebooting
}

// IsComingUp reports whether a node may have passed its health checks since its last report, even if it is silent by
// now. By that report it needs no controller any more, and its boot has neither failed nor stalled.
func IsComingUp(b fleet.Boot) bool {
	isUnchecked := !b.Reached(fleet.PhaseReady) && b.Health.Checks == "" && b.Health.Failure == ""
	return b.Reached(fleet.PhaseManifest) && !b.Local && isUnchecked && !b.Rebooting && makesProgress(b, b.LastSeen)
}

// makesProgress reports whether a boot has moved on lately, and is not failing.
func makesProgress(b fleet.Boot, now time.Time) bool {
	return b.LastFailure() == "" && (b.Rebooting || now.Sub(b.Progress().At) < startPatience)
}
