package ownership

// This file finds the nodes that a change takes back from the target of a rollout. It compares what nodes boot, so it
// also covers nodes that have lost their pins, and rollouts that an older release ran.

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
)

// imageRollouts returns the rollouts of an image, the oldest first.
func imageRollouts(state fleet.State) []fleet.Rollout {
	all := slices.DeleteFunc(slices.Collect(state.Rollouts()), func(r fleet.Rollout) bool { return r.Image.IsZero() })
	slices.SortStableFunc(all, func(a, b fleet.Rollout) int { return cmp.Compare(a.Revision, b.Revision) })
	return all
}

// checkRollouts refuses an edit that takes nodes back from the target of a rollout, or warns of it if that is allowed.
func checkRollouts(state fleet.State, edit fleet.Edit, pairs []pair, allowed bool) (warnings []string, err error) {
	rollouts := imageRollouts(state)
	concernsNodes := func(o fleet.Object) bool { return o.Node != nil || o.Profile != nil }
	isPinned := func(p pair) bool { return p.managed[imageField].By == fleet.ByRollout }
	if len(rollouts) == 0 && !slices.ContainsFunc(pairs, isPinned) || !slices.ContainsFunc(edit.Puts, concernsNodes) {
		return nil, nil
	}
	change, err := rules.NewChange(state, fleet.Entry{Command: edit})
	if err != nil {
		return nil, nil // the log refuses it, with the same reason
	}
	for _, g := range newComparison(change, rollouts, pairs).undone() {
		text := fmt.Sprintf("it takes %s back from %s, the target of %s", g.Objects(), g.Value, g.Describe())
		if allowed {
			warnings = append(warnings, text)
			continue
		}
		switch r, known := state.Rollout(g.Rollout); {
		case !known || r.State == fleet.RolloutDone:
			text += "; update the image in the files, for these nodes or in their profile"
		case r.State == fleet.RolloutAborted:
			text += ", which was aborted; a new rollout takes them back in waves"
		default:
			text += fmt.Sprintf(", which is %s; leave their image as it is until that has ended", r.State)
		}
		return nil, g.refusal(text)
	}
	return warnings, nil
}

// writtenBy returns the setting image of a node as a field that a rollout has written.
func writtenBy(r fleet.Rollout, image fleet.ImageRef) fleet.ManagedField {
	return fleet.ManagedField{Manager: fleet.Manager{By: fleet.ByRollout, Rollout: r.Name}, Value: image.String()}
}

// A comparison compares the images of nodes before and after a change with the targets of their rollouts.
type comparison struct {
	rules.Change
	rollouts map[string][]*fleet.Rollout // that have moved a node, by its name, the oldest first
	pairs    map[fleet.Ref]pair          // by the name after the change
	earlier  map[string]fleet.State      // cache of stateBefore, by rollout
}

func newComparison(change rules.Change, rollouts []fleet.Rollout, pairs []pair) comparison {
	c := comparison{change, map[string][]*fleet.Rollout{}, map[fleet.Ref]pair{}, map[string]fleet.State{}}
	for at, r := range rollouts {
		for _, name := range r.Reached() {
			c.rollouts[name] = append(c.rollouts[name], &rollouts[at])
		}
	}
	for _, p := range pairs {
		c.pairs[p.put.Ref()] = p
	}
	return c
}

// undone returns the nodes that go back from a target.
func (c comparison) undone() (all groups) {
	for _, name := range c.Nodes {
		was, _ := c.Before.Node(name)
		is, _ := c.After.Node(name)
		ref := fleet.Ref{Kind: fleet.ObjectNode, Name: name}
		if p, ok := c.pairs[ref]; ok {
			was = *p.present.WithManaged(p.managed).Node
		}
		if r, ok := c.rolloutOf(was); ok && c.goesBack(r, was, imageOf(c.After, is)) {
			all.add(ref, imageField, writtenBy(r, r.Image))
		}
	}
	return all
}

// rolloutOf returns the latest rollout whose target a node boots before the change. A pin stands in for a rollout that
// the state has forgotten, or that knows the node by another name.
func (c comparison) rolloutOf(n fleet.Node) (fleet.Rollout, bool) {
	for _, r := range slices.Backward(c.rollouts[n.Name]) {
		if versionOf(c.Before, imageOf(c.Before, n), r.Image) == r.Image {
			return *r, true
		}
	}
	pin := n.Managed[imageField]
	r := fleet.Rollout{Name: pin.Rollout, State: fleet.RolloutDone}
	r.Image = versionOf(c.Before, n.Image, n.Image)
	return r, pin.By == fleet.ByRollout && !r.Image.IsZero()
}

// goesBack reports whether a node that boots the target of r leaves it with the setting next, other than to go on.
func (c comparison) goesBack(r fleet.Rollout, n fleet.Node, next fleet.ImageRef) bool {
	boots := versionOf(c.After, next, r.Image)
	_, version, _ := c.After.ImageVersion(boots) // the first cases cover an error
	switch {
	case boots == r.Image:
		return false
	case boots.IsZero(), !r.State.Ended(), boots.Name == r.Image.Name && boots.Version < r.Image.Version:
		return true
	case (boots.Name == r.Image.Name || next.Version != 0) && version.Imported.After(r.Started):
		return false
	}
	earlier, complete := c.earlierImages(n)
	if !complete && n.Image == r.Image && boots.Name != r.Image.Name {
		return true // it is not known what the node had, so a pin yields only to a later version of its image
	}
	return slices.ContainsFunc(earlier, func(had fleet.ImageRef) bool {
		return had.Name == boots.Name && (had.Name != r.Image.Name || versionOf(c.After, had, r.Image) == boots)
	})
}

// earlierImages returns the settings of the image that a node had before each of its rollouts, and whether the history
// still shows that for the last one.
func (c comparison) earlierImages(n fleet.Node) (earlier []fleet.ImageRef, complete bool) {
	for _, text := range n.Managed[imageField].Replaced {
		had, _ := fleet.ParseImageRef(text) // "" names no image
		earlier = append(earlier, had)
	}
	for _, r := range c.rollouts[n.Name] {
		then := c.stateBefore(*r)
		had, existed := then.Node(n.Name)
		earlier, complete = append(earlier, imageOf(then, had)), existed
	}
	return earlier, complete
}

// stateBefore returns the configuration at the start of a rollout. It is empty if the history no longer has that.
func (c comparison) stateBefore(r fleet.Rollout) fleet.State {
	then, cached := c.earlier[r.Name]
	if cached {
		return then
	}
	for record := range c.Before.History() {
		if o := record.Operation; o != nil && o.Kind == fleet.ObjectRollout && record.At.Equal(r.Started) {
			then, _ = c.Before.At(record.Revision) // the history has it
			break
		}
	}
	c.earlier[r.Name] = then
	return then
}

// imageOf returns the setting image of a node, which is its own or that of its profiles.
func imageOf(state fleet.State, n fleet.Node) fleet.ImageRef {
	return cmp.Or(n.Image, InheritedImage(state, n))
}

// InheritedImage returns the setting image that the profiles of a node give it.
func InheritedImage(state fleet.State, n fleet.Node) (image fleet.ImageRef) {
	for _, name := range state.ProfileOrder(n.Profiles) {
		p, _ := state.Profile(name)
		image = cmp.Or(p.Image, image)
	}
	return image
}

// versionOf returns the version that a setting stands for on a machine which can boot the version like. It is zero if
// there is none.
func versionOf(state fleet.State, setting, like fleet.ImageRef) fleet.ImageRef {
	_, sample, _ := state.ImageVersion(like) // without it, the setting decides the architecture
	img, v, err := state.VersionFor(setting, sample.Arch)
	if err != nil {
		return fleet.ImageRef{}
	}
	return fleet.ImageRef{Name: img.Name, Version: v.Number}
}
