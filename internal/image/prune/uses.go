package prune

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// uses has what needs each image version, in the order in which it was found.
type uses map[fleet.ImageRef][]use

// A use is a reason to keep a version. If it has nodes, they follow the text.
type use struct {
	text  string
	nodes []string
}

func (u uses) add(ref fleet.ImageRef, text string, nodes ...string) {
	at := slices.IndexFunc(u[ref], func(other use) bool { return other.text == text })
	if at < 0 {
		at, u[ref] = len(u[ref]), append(u[ref], use{text: text})
	}
	u[ref][at].nodes = append(u[ref][at].nodes, nodes...)
}

func (u uses) describe(ref fleet.ImageRef) (reasons []string) {
	for _, one := range u[ref] {
		if len(one.nodes) > 0 {
			one.text += " " + fleet.NodeRange(slices.Compact(slices.Sorted(slices.Values(one.nodes))))
		}
		reasons = append(reasons, one.text)
	}
	return reasons
}

// InUse returns a function that reports whether a version is current, or one that nodes run or boot next. boots
// returns the observed boots of a node, the newest first.
func InUse(state fleet.State, boots func(node string) []fleet.Boot) func(fleet.ImageRef) bool {
	u := presentUses(state, boots)
	return func(ref fleet.ImageRef) bool {
		img, _ := state.Image(ref.Name)
		return img.IsCurrent(ref.Version) || len(u[ref]) > 0
	}
}

// findUses returns the versions that nodes run, boot next or may return to.
func findUses(state fleet.State, boots func(node string) []fleet.Boot) uses {
	u := presentUses(state, boots)
	u.addHistory(state)
	return u
}

// presentUses returns the versions that the configuration, the boots of nodes and unfinished rollouts name.
func presentUses(state fleet.State, boots func(node string) []fleet.Boot) uses {
	u := uses{}
	for p := range state.Profiles() {
		u.add(p.Image, "set in profile "+p.Name)
	}
	for n := range state.Nodes() {
		u.add(n.Image, "set on", n.Name)
		u.addBoots(n.Name, boots(n.Name))
		if state.HeldAt(n.Name) != 0 {
			held, _ := state.For(n.Name).Resolve(n.Name) // a node is only held at a revision that has it
			u.add(held.Image, "in the held configuration of", n.Name)
		}
	}
	for p := range state.Prefetches() {
		u.add(p.Image, "prefetched by", p.Node)
	}
	for r := range state.Rollouts() {
		if !r.State.Ended() {
			u.addTarget(state, r, r.Target, "target of rollout "+r.Name)
			u.addTarget(state, r, r.Rollback, "rollback target of rollout "+r.Name)
		}
	}
	return u
}

// addBoots adds the version of a node's latest boot, however long ago that was, and those back to the last boot that
// succeeded.
func (u uses) addBoots(node string, boots []fleet.Boot) {
	text := "last booted by"
	for _, b := range boots {
		if b.Image.IsZero() {
			continue
		}
		u.add(b.Image, text, node)
		if b.Reached(fleet.PhaseReady) {
			return
		}
		text = "booted before an unfinished boot by"
	}
}

// addTarget adds the version of a rollout's target, or those that its nodes have at the target's revision.
func (u uses) addTarget(state fleet.State, r fleet.Rollout, t fleet.Target, text string) {
	u.add(t.Image, text)
	if t.Config == 0 {
		return
	}
	then, _ := state.At(t.Config) // the history goes back to the revisions of unfinished rollouts
	resolve := then.Resolver()
	for _, node := range slices.Concat(r.Waves...) {
		n, _ := resolve(node)
		u.add(n.Image, text)
	}
}

// addHistory adds what the last steps have replaced: for each image and architecture the version that was current
// before, and for each node and profile the version that was set before the present one.
func (u uses) addHistory(state fleet.State) {
	type slot struct{ image, arch string }
	promoted, moved := map[slot]bool{}, map[fleet.Ref]bool{}
	for record := range state.History() {
		if ref, ok := record.Operation.Replaced(); ok {
			if _, v, err := state.ImageVersion(ref); err == nil && !promoted[slot{ref.Name, v.Arch}] {
				promoted[slot{ref.Name, v.Arch}] = true
				u.add(ref, "was current last")
			}
		}
		for _, c := range record.Changed {
			was := imageOf(c.Before)
			if moved[c.Ref()] || was == imageOf(c.After) {
				continue
			}
			switch moved[c.Ref()] = true; {
			case c.After.Node != nil:
				u.add(was, "set before on", c.Name)
			case c.After.Profile != nil:
				u.add(was, "set before in profile "+c.Name)
			}
		}
	}
}

// imageOf returns the image that is set on a node or in a profile, or the zero value.
func imageOf(o fleet.Object) fleet.ImageRef {
	switch {
	case o.Node != nil:
		return o.Node.Image
	case o.Profile != nil:
		return o.Profile.Image
	}
	return fleet.ImageRef{}
}
