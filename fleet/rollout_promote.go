package fleet

import (
	"fmt"
	"maps"
	"slices"
)

// PromoteRollout makes the image of a rollout that is done the current version, and removes the pins of its nodes.
type PromoteRollout struct {
	Name string `json:"name"`
}

// Kind implements Command.
func (PromoteRollout) Kind() string { return "rollout.promote" }

func (c PromoteRollout) apply(s State, a entryContext) (State, error) {
	r, ok := s.Rollout(c.Name)
	switch {
	case !ok:
		return s, fmt.Errorf("rollout %s: %w", c.Name, ErrNotFound)
	case r.Image.IsZero():
		return s, fmt.Errorf("%w rollout %s: it has no image to promote", ErrInvalid, r.Name)
	case r.State != RolloutDone:
		return s, fmt.Errorf("%w rollout %s: it is %s, and only one that is done can be promoted; "+
			"samara rollout status %[2]s", ErrInvalid, r.Name, r.State)
	}
	moved := map[string]bool{} // before format 10, the pins of rollouts were not marked as managed
	for other := range s.Rollouts() {
		if other.Image == r.Image {
			for _, name := range other.Reached() {
				moved[name] = true
			}
		}
	}
	r.Reason = ""
	s.rollouts = s.rollouts.put([]byte(r.Name), &r) // it keeps its revision, which orders the rollouts
	return s.promoteAndUnpin(r, moved, a)
}

// finishPromoting ends a rollout with Promote. The promotion is part of the rollout's last step, so that no change of
// leader can come between them.
func (s State) finishPromoting(r Rollout, a entryContext) State {
	next, err := s.promoteAndUnpin(r, nil, a)
	if current := s.currentBeside(r.Image); err == nil && current != r.Replaces && current != r.Image.Version {
		err = fmt.Errorf("version %d became the current one during the rollout", current)
	}
	if err != nil {
		r.Reason = fmt.Sprintf("%s was not promoted: %v; to promote it: samara rollout promote %s",
			r.Image, err, r.Name)
		return s.storeRollout(r, a.rev, "finish")
	}
	promotion := next.operation
	next = next.storeRollout(r, a.rev, "finish")
	if promotion != nil {
		next.operation.Promoted, next.operation.Was = r.Image, promotion.Was
	}
	return next
}

// currentBeside returns the current version of an image for the architecture of one of its versions, or 0.
func (s State) currentBeside(ref ImageRef) int {
	img, v, _ := s.ImageVersion(ref)
	current, _ := img.CurrentFor(v.Arch)
	return current.Number
}

// promoteAndUnpin promotes the image of r. It unpins the nodes in moved, and all that any rollout has pinned to that
// version, since a rollout that is started again leaves out the nodes of the first attempt. No such node boots another
// version afterwards.
func (s State) promoteAndUnpin(r Rollout, moved map[string]bool, a entryContext) (State, error) {
	s, err := PromoteImage{Image: r.Image.Name, Version: r.Image.Version}.apply(s, a)
	if err != nil {
		return s, err
	}
	taken := s.rolloutsByNode()
	for _, name := range s.nodesWhere(func(n Node) bool { return n.Image == r.Image }) {
		n, _ := s.Node(name)
		pinned := moved[name] || n.Managed["image"].By == ByRollout
		if !pinned || taken[name] != "" && taken[name] != r.Name {
			continue
		}
		if free := s.unpinned(n, r); free.Image != n.Image {
			s = s.storeNode(free, a.rev)
		}
	}
	return s, nil
}

// unpinned returns n without its pin to the image of r, which is the current version. The node gets back the setting
// that it had, or else none, if it boots that version with it. Otherwise it gets the name of the image, unless a
// profile fixes a version: such a node must not start to follow promotions, and keeps its pin.
func (s State) unpinned(n Node, r Rollout) *Node {
	bare := n
	bare.Image, bare.Managed = ImageRef{}, maps.Clone(n.Managed)
	delete(bare.Managed, "image")
	latest, inherited := ImageRef{Name: r.Image.Name}, s.resolve(bare).Image
	switch {
	case n.Managed["image"].Original() == latest.String():
		bare.Image = latest
	case inherited == latest || inherited == r.Image:
	case inherited.Version != 0:
		return &n
	default:
		n.Image = latest
		return s.manageNode(n, Manager{By: ByRollout, Rollout: r.Name})
	}
	bare.Managed = Object{Node: &bare}.stillManaged(nil)
	return &bare
}

// unpinReturned gives the nodes of a finished rollback the setting image back that people gave them, if they boot its
// version with that.
func (s State) unpinReturned(r Rollout, a entryContext) State {
	for _, name := range slices.Concat(r.Waves...) {
		n, _ := s.Node(name)
		pin := n.Managed["image"]
		if n.Image != r.Image || pin.By != ByRollout {
			continue
		}
		n.Image, _ = ParseImageRef(pin.Original()) // none if it was unset
		n.Managed = maps.Clone(n.Managed)
		delete(n.Managed, "image")
		n.Managed = Object{Node: &n}.stillManaged(nil)
		if image, v, err := s.BootVersion(s.WithArchOf(s.resolve(n), r.Image)); err == nil &&
			r.Image == (ImageRef{Name: image, Version: v.Number}) {
			s = s.storeNode(&n, a.rev)
		}
	}
	return s
}
