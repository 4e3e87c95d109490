package rollout

// A wave pins its nodes: it writes the rollout's version into their own setting image. This file has what concerns
// those pins after the wave.

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// pinnedNodes returns the nodes that are still pinned to the image of a rollout that is done.
func pinnedNodes(state fleet.State, r fleet.Rollout) []string {
	if r.State != fleet.RolloutDone || r.Image.IsZero() {
		return nil
	}
	return slices.DeleteFunc(slices.Concat(r.Waves...), func(name string) bool {
		n, _ := state.Node(name)
		return n.Image != r.Image || len(r.Undoes) > 0 && state.CanSkip() && n.Managed["image"].By != fleet.ByRollout
	})
}

func isSuperseded(state fleet.State, r fleet.Rollout) bool {
	img, v, _ := state.ImageVersion(r.Image) // an image that is gone has no current version
	current, _ := img.CurrentFor(v.Arch)
	return r.State == fleet.RolloutDone && current.Number > r.Image.Version
}

// PinLines returns which nodes are still pinned, and how to end that.
func (v RolloutView) PinLines() []string {
	if len(v.Pinned) == 0 {
		return nil
	}
	how := "to promote it and remove the pins: " + phrase.Command("rollout", "promote", v.Name)
	if v.Superseded {
		how = "a later version is current; to follow it: " +
			phrase.Command("node", "set", hostlist.Fold(v.Pinned), "--image", v.Image.Name)
	} else if len(v.Undoes) > 0 {
		how = "to follow their profiles again: " + phrase.Command("node", "unset", hostlist.Fold(v.Pinned), "--image")
	} else if v.Promote && v.Reason == "" {
		how = "a profile fixes another version; change that, then run " + phrase.Command("rollout", "promote", v.Name)
	}
	return []string{fmt.Sprintf("%s: pinned to %s; %s", fleet.FoldNames(v.Pinned), v.Image, how)}
}

// PromotionWarnings returns whom the promotion of a rollout's image reaches beside its nodes, and which of its nodes
// stay pinned.
func PromotionWarnings(state fleet.State, r fleet.Rollout) (warnings []string) {
	own := map[string]bool{}
	for _, name := range slices.Concat(r.Waves...) {
		own[name] = !r.LeftOut[name].Keeps
	}
	img, _ := state.Image(r.Image.Name)
	var others, fixed, named []string
	for n := range state.ResolveAll() {
		if !own[n.Name] && n.Image == (fleet.ImageRef{Name: img.Name}) && !img.IsCurrent(r.Image.Version) {
			others = append(others, n.Name)
		}
		if own[n.Name] && staysPinned(state, n.Name, r.Image) {
			fixed = append(fixed, n.Name)
		} else if own[n.Name] && ownership.InheritedImage(state, n).Name != img.Name {
			named = append(named, n.Name)
		}
	}
	if len(others) > 0 {
		warnings = append(warnings, fmt.Sprintf("the promotion also changes the next boot of %s, outside the rollout",
			fleet.NodeRange(others)))
	}
	if len(fixed) > 0 {
		warnings = append(warnings, fmt.Sprintf("the pin to %s stays on %s, because a profile fixes another version",
			r.Image, fleet.NodeRange(fixed)))
	}
	if len(named) > 0 {
		warnings = append(warnings, fmt.Sprintf("%s becomes the own setting of %s, because no profile names that image",
			img.Name, fleet.NodeRange(named)))
	}
	return warnings
}

// staysPinned reports whether a node keeps its pin after a promotion, since its profiles fix another version.
func staysPinned(state fleet.State, name string, image fleet.ImageRef) bool {
	n, _ := state.Node(name)
	inherited, original := ownership.InheritedImage(state, n), n.Image.String()
	if pin, managed := n.Managed["image"]; managed {
		original = pin.Original()
	}
	return inherited.Version != 0 && inherited != image && original != image.Name
}

// checkPromoted returns an error if a request asks for a promotion, and has no rollout whose end would make it.
func (p *planner) checkPromoted(q RolloutRequest) error {
	image := p.target.Image
	if img, _ := p.State.Image(image.Name); !q.Promote || img.IsCurrent(image.Version) {
		return nil
	}
	if image.IsZero() {
		return fmt.Errorf("%w rollout: it has no image to promote", fleet.ErrInvalid)
	}
	fix := phrase.Command("image", "promote", image.String())
	for r := range p.State.Rollouts() {
		if r.Image == image && r.State == fleet.RolloutDone {
			fix = phrase.Command("rollout", "promote", r.Name)
		}
	}
	return fmt.Errorf("%w rollout: all these nodes run %s already; to promote it: %s", fleet.ErrInvalid, image, fix)
}

// withEarlierImage returns a node with the setting image that it had before its wave. If an earlier rollout wrote that
// setting, it is that rollout's again, so that an apply keeps it.
func withEarlierImage(state fleet.State, n fleet.Node, image fleet.ImageRef) fleet.Node {
	n.Image = image
	pin := n.Managed["image"]
	last := len(pin.Replaced) - 1
	if last < 1 || pin.Replaced[last] != image.String() {
		return n
	}
	pin.Rollout, pin.Value, pin.Replaced = "", image.String(), pin.Replaced[:last]
	for r := range state.Rollouts() {
		if r.Image == image && slices.Contains(r.Reached(), n.Name) {
			pin.Rollout = r.Name
		}
	}
	n.Managed = maps.Clone(n.Managed)
	n.Managed["image"] = pin
	return n
}
