package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// This file has the rule that says who has a node: a person's later order ends the node's part in each earlier
// operation that would act against it. An operation asks in each turn, and again right before each request that it
// sends.

// takenFrom returns why an operation no longer has one of its nodes, or "" if it has. The node's wave, from 0, has
// begun, and n is resolved: its name is "" if the node is gone. later is laterPowerOffs of the operation.
func (c Cluster) takenFrom(one fleet.Rollout, n fleet.Node, wave int, later []fleet.Rollout) string {
	kind, stage := KindOf(one), one.Progress[n.Name].Stage
	m, inMaintenance := c.State.Maintenance(n.Name)
	switch {
	case n.Name == "":
		return "deleted or renamed"
	case ruleOf(stage).outlastsOrders:
		return ""
	case n.BootsLocally() && kind.restarts(one.Program()):
		return bootsOwnDisk
	case kind.alwaysDrains && inMaintenance && onlyDrainsAtItsTime(c.State, m.Operation):
		return "" // that outage is no order against it, and gets the node afterwards
	case kind.ownsMaintenance && !stage.Stops() && m.Operation != one.Name && (inMaintenance || kind.alwaysDrains):
		return "a later command has changed the maintenance"
	case !boots(one):
		return "" // it takes nodes out of service, as every order does
	case inMaintenance && !kind.ownsMaintenance && (kind.avoidsMaintenance || isBefore(one, m.Revision, m.Since)):
		return "in maintenance"
	case kind.takesAnyBoot && c.State.LeavesOut(one, n):
		return "the next boot is not set to " + one.Describe()
	}
	return c.switchedOff(one, n.Name, wave, later)
}

// switchedOff is the part of takenFrom that is about power.
func (c Cluster) switchedOff(one fleet.Rollout, node string, wave int, later []fleet.Rollout) string {
	b, kind := c.Latest[node], KindOf(one)
	if order := c.precedenceOf(node, one.Started); order.OffBy != "" {
		// A node that runs again by the time of its wave, as after power saving, takes part like any other.
		isBack := wave > 0 && order.BootedSince && c.precedenceOf(node, one.WavesBegun[wave]).OffBy == ""
		if !isBack || b.PoweredOffBy != "" {
			return "switched off by " + order.OffBy
		}
	}
	for _, other := range later {
		if c.switchesOff(other, node) {
			return "switched off by operation " + other.Name
		}
	}
	switch { // An earlier order counts too, unless the person has asked for a start since.
	case b.PoweredOffBy != "" && isUnasked(one):
		return "switched off by " + b.PoweredOffBy
	case b.ShuttingDown && kind.avoidsMaintenance && !slices.Contains(one.Stages, fleet.StageStart):
		return "being shut down"
	}
	return ""
}

// boots reports whether an operation starts or restarts its nodes, or at least needs them to run.
func boots(one fleet.Rollout) bool { return slices.ContainsFunc(one.Program(), fleet.Stage.Boots) }

// stops reports whether an operation switches its nodes off.
func stops(one fleet.Rollout) bool { return slices.ContainsFunc(one.Stages, fleet.Stage.Stops) }

// isUnasked reports whether an operation has begun without a person, as a repair or a rollback does.
func isUnasked(one fleet.Rollout) bool { return KindOf(one).automatic || len(one.Undoes) > 0 }

// isBefore reports whether an operation began before something else did, at a revision and a time. Only earlier formats
// of the log lack the revision, and need the clocks of two controllers.
func isBefore(one fleet.Rollout, revision fleet.Revision, at time.Time) bool {
	if one.StartRevision == 0 && revision == 0 {
		return at.After(one.Started)
	}
	return one.StartRevision < revision
}

func (c Cluster) precedenceOf(node string, logged time.Time) observe.Precedence {
	if c.Precedence == nil {
		return observe.Precedence{At: logged}
	}
	return c.Precedence(node, logged)
}

// laterPowerOffs returns the operations that switch nodes off, and that a person has started after one.
func laterPowerOffs(state fleet.State, one fleet.Rollout) (later []fleet.Rollout) {
	for other := range state.Operations() {
		// A maintenance counts for as long as it lasts.
		if stops(other) && !KindOf(other).ownsMaintenance &&
			isBefore(one, other.StartRevision, other.Started) {
			later = append(later, other)
		}
	}
	return later
}

// switchesOff reports whether such an operation is to switch a node off, or has done that and the node is still off.
func (c Cluster) switchesOff(one fleet.Rollout, node string) bool {
	b := c.Latest[node]
	switch stage := one.Progress[node].Stage; {
	case stage == fleet.StageDone, stage.Stops() && one.State.Ended():
		return !nodestate.IsAlive(b, c.Now) || b.ShuttingDown
	case one.State != fleet.RolloutRunning && stage == fleet.StageWaiting: // a pause may have come after its request
		return (b.PoweredOffBy != "" || b.ShuttingDown) && nodestate.IsAlive(b, c.precedenceOf(node, one.Started).At)
	case one.State != fleet.RolloutRunning:
		return stage.Stops()
	case one.Wave() == 0:
		return slices.Contains(one.Waves[0], node)
	default:
		return stage != "" && stage != fleet.StageSkipped
	}
}

// ErrWithdrawn is the result of a request that was not sent, because its reason had ceased while it waited.
var ErrWithdrawn = errors.New("the request was withdrawn")

// Veto returns an error that wraps ErrWithdrawn unless the request that an operation has made for a node may be sent
// now. asked is the operation as it was then. c needs to have only the boot of that node.
func (r *Run) Veto(asked fleet.Rollout, node string, c Cluster) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	a, why := r.attempts[node], ""
	one, _ := c.State.Rollout(asked.Name)
	n, _ := c.State.Resolve(node)
	switch {
	case a == nil || one.State.Ended() || one.Progress[node] != asked.Progress[node]:
		why = cmp.Or(one.LeftOut[node].Reason, "the operation has changed")
	case a.isEarly:
		why = "a profile that it needs is no longer ready"
	default:
		why = c.takenFrom(one, n, a.wave, laterPowerOffs(c.State, one))
	}
	if a != nil {
		a.withdrawn = why != ""
	}
	switch {
	case why == "":
		return nil
	case c.precedenceOf(node, asked.Started).OffBy != "":
		return fmt.Errorf("%w, since %w: %s", ErrWithdrawn, power.ErrStayOff, why)
	}
	return fmt.Errorf("%w: %s", ErrWithdrawn, why)
}

// Overruled returns, by operation, those of some nodes that an order to switch them off, or to start their maintenance,
// takes from unfinished operations. Waves that have not begun decide when they do.
func (c Cluster) Overruled(nodes []string) map[string][]string {
	ordered, overruled := setOf(nodes), map[string][]string{}
	for one := range c.State.Operations() {
		if one.State.Ended() || !boots(one) {
			continue
		}
		for i, wave := range one.Waves[:max(one.Wave(), 1)] {
			for _, node := range wave {
				if ordered[node] && c.mayBeTaken(one, node, i) {
					overruled[one.Name] = append(overruled[one.Name], node)
				}
			}
		}
	}
	return overruled
}

// mayBeTaken reports whether an operation has anything left to do to a node of a wave, from 0, that an order can end.
func (c Cluster) mayBeTaken(one fleet.Rollout, node string, wave int) bool {
	switch stage, b := one.Progress[node].Stage, c.Latest[node]; {
	case !one.Concerns(node), ruleOf(stage).outlastsOrders:
		return false
	case stage == stageImplicit && one.Wave() > 0:
		return !c.State.Updated(one, wave, b) && (wave == one.Wave()-1 || b.Draining)
	}
	return true
}

// CheckNames refuses a change that would let a node escape a stop of the cluster, by its deletion or by a new name. It
// also refuses to rename a node of an unfinished rollout, whose gate and abort know their nodes by name. renamed
// returns the former names of the nodes that the change renames.
func CheckNames(before, after fleet.State, renamed func() map[string]bool) error {
	if stop, _ := before.Stopped(); !stop.State.Ended() {
		for _, node := range slices.Concat(stop.Waves...) {
			_, existed := before.Node(node)
			if _, stays := after.Node(node); existed && (!stays || renamed()[node]) && stop.Concerns(node) {
				return fmt.Errorf("node %s: %w by operation %s, which is still to switch it off; wait for that, "+
					"or leave it running: samara operation skip %[1]s", node, fleet.ErrInUse, stop.Name)
			}
		}
	}
	for r := range before.Rollouts() {
		if r.State.Ended() {
			continue
		}
		for _, node := range slices.Concat(r.Waves...) {
			if renamed()[node] {
				return fmt.Errorf("node %s: %w by rollout %s; rename it when that is done, "+
					"or after samara rollout abort %[3]s", node, fleet.ErrInUse, r.Name)
			}
		}
	}
	return checkOutageNames(before, renamed)
}

// warnOfOverruled returns a warning for each operation from which an order would take some of its nodes.
func (c Cluster) warnOfOverruled(nodes []string) (warnings []string) {
	overruled := c.Overruled(nodes)
	for _, name := range slices.Sorted(maps.Keys(overruled)) {
		one, _ := c.State.Rollout(name)
		warnings = append(warnings, fmt.Sprintf("%s: this ends their part in %s %s, which goes on with its other nodes",
			fleet.FoldNames(overruled[name]), one.Noun(), name))
	}
	return warnings
}

// warnOfPowerOffs returns a warning for each operation that is still to switch off some nodes that a command starts.
// Power saving gives such commands too, so they overrule nothing.
func (c Cluster) warnOfPowerOffs(nodes []string) (warnings []string) {
	for one := range c.State.Operations() {
		if !one.State.Ended() && stops(one) {
			own := setOf(slices.Concat(one.Waves...))
			warnings = append(warnings, warnOf(nodes, func(node string) bool { return own[node] && one.Concerns(node) },
				"operation "+one.Name+" is still to switch them off, unless you run "+SkipCommand(one))...)
		}
	}
	return warnings
}

const startsSwitchedOff = "somebody has switched them off, and this switches them on; " +
	"to keep them off: samara maintenance start NODES -m REASON"

// warnOfSwitchedOff returns a warning about those of some nodes that are off on purpose.
func (c Cluster) warnOfSwitchedOff(nodes []string) []string {
	return warnOf(nodes, func(node string) bool { return c.Latest[node].PoweredOffBy != "" }, startsSwitchedOff)
}

func setOf(nodes []string) map[string]bool {
	set := make(map[string]bool, len(nodes))
	for _, node := range nodes {
		set[node] = true
	}
	return set
}

// filter returns a new slice with the nodes that pass a test.
func filter(nodes []string, passes func(node string) bool) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return !passes(node) })
}
