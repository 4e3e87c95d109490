package rollout

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// This file explains the obstacles that limits.go finds.

const whySettling = "an operation was just interrupted, and what it has begun may not show yet"

// describe returns why nodes wait at an obstacle, and whether only a person can remove it.
func (l *limits) describe(o obstacle) (text string, lasts bool) {
	var names []string
	for _, m := range l.causes(o) {
		names = append(names, m.name)
	}
	slices.SortFunc(names, hostlist.Compare)
	nodes := fleet.FoldNames(names)
	switch o.rule {
	case ruleHeld:
		text = "operation " + o.operation + " comes first"
	case ruleSettling:
		text = whySettling
	case ruleOverdue:
		text = "their reports are late or they are shutting down, so it is not known whether they are down"
	case ruleBudget:
		text = fmt.Sprintf("profile %s may have %s down at once, and has %s down",
			o.group.name, phrase.Count(o.group.limit, "node"), nodes)
	case ruleOrder:
		text = fmt.Sprintf("profile %s must be ready first, and lacks %s", o.group.name, nodes)
	case ruleDependents:
		text = fmt.Sprintf("profile %s is needed for the boot of %s", o.group.name, nodes)
	case ruleStopOrder:
		text = nodes + " must be off first"
	case rulePace:
		text = "the rack is starting as many machines as it may"
		if o.group == l.all {
			text = fmt.Sprintf("the cluster starts %s at a time", phrase.Count(o.group.limit, "machine"))
		}
	case ruleRepairs:
		text = "the repair of " + nodes + " comes first"
	default:
		text = l.Outbreak
	}
	return text, !l.mayClear(o, map[obstacle]bool{})
}

// causes returns the nodes that an obstacle consists of.
func (l *limits) causes(o obstacle) []*member {
	switch {
	case o.rule == ruleStopOrder:
		return l.running[runningKey{o.operation, o.group}]
	case o.group == nil:
		return nil
	}
	return slices.DeleteFunc(slices.Clone(o.group.members), func(m *member) bool { return m.standing&o.standing == 0 })
}

// mayClear reports whether something still moves that can change an obstacle. Its causes may wait at other obstacles
// themselves, even in a circle. seen has those that were looked at.
func (l *limits) mayClear(o obstacle, seen map[obstacle]bool) bool {
	switch {
	case o.rule == ruleOutbreak || seen[o]:
		return false
	case o.group == nil: // none, or one that the operation which causes it reports
		return true
	}
	seen[o] = true
	return slices.ContainsFunc(l.causes(o), func(m *member) bool {
		one, exists := l.State.Rollout(cmp.Or(m.holder, o.operation, m.starter))
		switch stage := one.Progress[m.name].Stage; {
		case !exists || stage.Ended():
			return m.standing&(isStarting|isOverdue) != 0
		case stage == fleet.StageWaiting || stage == fleet.StageDrain:
			return l.mayClear(l.obstacleAfter(one, m.name), seen)
		case l.isStuckInFlash(one, m.name):
			return false
		case stage == fleet.StageReturn:
			return l.mayClear(l.lacking(m.name), seen)
		}
		return true
	})
}

// obstacleAfter returns what keeps a node of an operation from the stage after its present one.
func (l *limits) obstacleAfter(one fleet.Rollout, node string) obstacle {
	n, _ := l.resolve(node)
	program := one.Program()
	next := l.firstNeeded(one, n, program[slices.Index(program, one.Progress[node].Stage)+1:], false)
	if next.Ended() || !ruleOf(next).needsRoom {
		return obstacle{}
	}
	return l.obstacle(one, node, next)
}
