package ownership

// This file finds the rollouts whose work a rollback undoes. Unlike an apply, a rollback is not refused for that.

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
)

// An UndoneRollout is a rollout, as it was before a rollback, and those of its nodes that the rollback concerns.
type UndoneRollout struct {
	fleet.Rollout
	Nodes []string
}

// UndoneBy returns the rollouts whose work the rollback to a revision undoes, by name. Of a revision's rollout that has
// not ended, the waves to come count too, since they would give nodes what the rollback takes back.
func UndoneBy(change rules.Change, to fleet.Revision) (all []UndoneRollout) {
	found := map[string]UndoneRollout{}
	add := func(r fleet.Rollout, node string) {
		found[r.Name] = UndoneRollout{r, append(found[r.Name].Nodes, node)}
	}
	c := newComparison(change, imageRollouts(change.Before), nil)
	for _, name := range c.Nodes {
		was, _ := c.Before.Node(name)
		is, _ := c.After.Node(name)
		loses := func(r fleet.Rollout) bool {
			next := versionOf(c.After, imageOf(c.After, is), r.Image)
			return next != r.Image && next != versionOf(c.Before, imageOf(c.Before, was), r.Image)
		}
		for _, r := range c.rollouts[name] {
			if r.Revision > to && loses(*r) {
				add(*r, name)
			}
		}
		if r, pinned := c.rolloutOf(was); pinned && len(c.rollouts[name]) == 0 && loses(r) {
			add(r, name) // the state has forgotten it, or the node was renamed
		}
	}
	for r := range c.Before.Rollouts() {
		nodes := slices.Concat(r.Waves...)
		if r.State.Ended() {
			nodes = r.Reached()
		}
		for _, name := range nodes {
			if _, touched := slices.BinarySearch(c.Nodes, name); touched && r.Config > to {
				add(r, name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		all = append(all, found[name])
	}
	return all
}

// Warning describes what an edit, such as a "rollback", does to the rollout. The caller pauses one that is running.
func (u UndoneRollout) Warning(edit string) string {
	text := fmt.Sprintf("the %s takes %s back from %s, the target of rollout %s",
		edit, fleet.NodeRange(u.Nodes), u.Describe(), u.Name)
	if u.Config != 0 {
		text = fmt.Sprintf("the %s undoes changes of %s that are in %s, the target of rollout %s",
			edit, fleet.NodeRange(u.Nodes), u.Describe(), u.Name)
	}
	switch u.State {
	case fleet.RolloutRunning:
		return text + ", and pauses that rollout; to end it: samara rollout abort " + u.Name
	case fleet.RolloutPaused:
		return text + ", which is paused; to end it: samara rollout abort " + u.Name
	}
	return text + ", which has ended"
}
