package rollout

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file decides whether budgets, order and pace let a node enter a stage.

// A rule is one of the reasons for which a node cannot enter a stage.
type rule int

const (
	ruleNone       rule = iota
	ruleHeld            // another operation has it, or the cluster is being stopped
	ruleSettling        // see Cluster.Settling
	ruleOverdue         // it is not known whether it would use a budget
	ruleBudget          // a profile has no more nodes to spare
	ruleOrder           // a profile that it waits for is not ready
	ruleDependents      // nodes that wait for its profile are starting
	ruleStopOrder       // nodes that wait for its profile must stop first
	rulePace            // too many machines are starting
	ruleRepairs         // too many nodes are being repaired
	ruleOutbreak        // see Cluster.Outbreak
)

// An obstacle keeps nodes out of a stage. It is comparable, and the zero value is none.
type obstacle struct {
	rule      rule
	group     *group
	standing  standing // of the members of the group that cause it
	operation string   // that causes it; for ruleStopOrder, the node's own
}

// admit lets a node of an operation enter a stage, unless it returns an obstacle.
func (l *limits) admit(one fleet.Rollout, node string, stage fleet.Stage) obstacle {
	o := l.obstacle(one, node, stage)
	if m := l.nodes[node]; o.rule == ruleNone && m != nil {
		l.hold(m, one, stage, false)
	}
	return o
}

// obstacle returns what keeps a node of an operation from entering a stage.
func (l *limits) obstacle(one fleet.Rollout, node string, stage fleet.Stage) obstacle {
	m := l.nodes[node]
	switch {
	case m == nil:
		return obstacle{}
	case m.holder != "" && m.holder != one.Name:
		return obstacle{rule: ruleHeld, operation: m.holder}
	case l.stop != "" && l.stop != one.Name:
		return obstacle{rule: ruleHeld, operation: l.stop}
	case l.Outbreak != "" && KindOf(one).automatic:
		return obstacle{rule: ruleOutbreak}
	}
	for _, find := range []func(fleet.Rollout, *member, fleet.Stage) obstacle{l.budget, l.order, l.pace} {
		if o := find(one, m, limitedAs(stage)); o.rule != ruleNone {
			return o
		}
	}
	return obstacle{}
}

// budget counts twice. A node in service may be taken out only while few enough nodes are down. A node that runs may
// be stopped only while few enough do not run. So a rollout can also fix more quarantined nodes than the budget.
func (l *limits) budget(one fleet.Rollout, m *member, stage fleet.Stage) obstacle {
	if KindOf(one).stopsCluster || stage == fleet.StageStart {
		return obstacle{}
	}
	adds := isDown &^ m.standing
	if stage != fleet.StageDrain {
		adds |= isStopped &^ m.standing
	}
	if was := one.Progress[m.name].Stage; was.Restarts() && was != stage && nodestate.IsUp(l.Latest[m.name], l.Now) {
		// It runs again after a restart that has not helped.
		adds |= isStopped
	}
	for _, p := range m.profiles {
		for _, s := range []standing{isDown, isStopped} {
			switch {
			case p.limit > 0 && m.standing&isOverdue != 0:
				return obstacle{rule: ruleOverdue}
			case p.limit == 0 || adds&s == 0:
			case p.countBeside(m, s) >= p.limit:
				return obstacle{rule: ruleBudget, group: p, standing: s}
			case l.Settling:
				return obstacle{rule: ruleSettling}
			}
		}
	}
	return obstacle{}
}

func (l *limits) order(one fleet.Rollout, m *member, stage fleet.Stage) obstacle {
	// A node is not drained for a boot that could not begin.
	forBoot := stage.Boots() || stage == fleet.StageDrain && !KindOf(one).automatic && boots(one)
	for _, p := range m.awaits {
		switch {
		case !forBoot || len(p.members) == 0:
		case p.count(isExpected) > 0:
			return obstacle{rule: ruleOrder, group: p, standing: isExpected}
		case p.lack().rule != ruleNone:
			return p.lack()
		case l.Settling:
			return obstacle{rule: ruleSettling}
		}
	}
	for _, p := range m.profiles {
		switch d := p.dependents; {
		case d == nil:
		case stage.Stops() && len(l.stillRunning(one, d)) > 0:
			return obstacle{rule: ruleStopOrder, group: d, operation: one.Name}
		case (stage.Stops() || stage.Restarts()) && m.standing&isStopped == 0 && d.count(isBooting) > 0:
			return obstacle{rule: ruleDependents, group: d, standing: isBooting}
		}
	}
	return obstacle{}
}

// lack returns the obstacle for the nodes that need a profile, if that cannot serve them.
func (g *group) lack() obstacle {
	switch {
	case g.count(isMissing) > g.limit:
		return obstacle{rule: ruleOrder, group: g, standing: isMissing}
	case len(g.members) > 0 && g.count(isServing) == 0:
		return obstacle{rule: ruleOrder, group: g, standing: isDown}
	}
	return obstacle{}
}

// lacking returns what keeps a node from returning to its scheduler: a profile that it needs cannot serve it.
func (l *limits) lacking(node string) obstacle {
	if m := l.nodes[node]; m != nil {
		for _, p := range m.awaits {
			if o := p.lack(); o.rule != ruleNone {
				return o
			}
		}
	}
	return obstacle{}
}

// stillRunning returns the nodes among some that an operation is to switch off, and that may still run.
func (l *limits) stillRunning(one fleet.Rollout, dependents *group) []*member {
	key := runningKey{one.Name, dependents}
	if _, known := l.running[key]; !known {
		l.running[key] = slices.DeleteFunc(slices.Clone(dependents.members), func(m *member) bool {
			p, staged := one.Progress[m.name]
			mustFinish := KindOf(one).stopsCluster && one.EndJobs // a UPS cannot wait for a person
			stillRuns := p.Stage == fleet.StageFailed && nodestate.IsAlive(l.Latest[m.name], l.Now)
			return !staged || p.Stage.Ended() && (!stillRuns || mustFinish)
		})
	}
	return l.running[key]
}

// isPaced reports whether the cluster or the rack of a node has a pace.
func (l *limits) isPaced(node string) bool {
	m := l.nodes[node]
	return l.all.limit > 0 || m != nil && m.rack != nil && m.rack.limit > 0
}

func (l *limits) pace(one fleet.Rollout, m *member, stage fleet.Stage) obstacle {
	repairs := l.State.Limits().Repair.Concurrent()
	if stage.Restarts() && KindOf(one).automatic && l.all.countBeside(m, isRepairing) >= repairs {
		return obstacle{rule: ruleRepairs, group: l.all, standing: isRepairing}
	}
	for _, g := range []*group{l.all, m.rack} {
		switch {
		case g == nil || g.limit == 0 || !m.usesFirmware(one, stage):
		case g.countBeside(m, isStarting) >= g.limit:
			return obstacle{rule: rulePace, group: g, standing: isStarting}
		case l.Settling:
			return obstacle{rule: ruleSettling}
		}
	}
	return obstacle{}
}

// hasLimits reports whether anything but its gates can hold up the nodes of a rollout. If not, it needs no stages.
func hasLimits(state fleet.State, one fleet.Rollout) bool {
	limited := func(s fleet.Settings) bool {
		return s.MaxDown != "" || len(s.After) > 0 || s.RackMaxStarting > 0 || s.Scheduler != ""
	}
	for other := range state.Operations() {
		if !other.State.Ended() && !KindOf(other).IsRollout {
			return true
		}
	}
	for p := range state.Profiles() {
		if limited(p.Settings) {
			return true
		}
	}
	for n := range state.Nodes() {
		if limited(n.Settings) || state.SchedulerOf(n) != "" { // a hold or an overlay may give it one
			return true
		}
	}
	return state.Limits().MaxStarting > 0 || len(one.Progress) > 0
}
