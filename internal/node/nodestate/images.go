package nodestate

import (
	"cmp"
	"iter"
	"maps"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// Running returns the image version that a node runs or is booting; none if its agent does not report.
func Running(b fleet.Boot, now time.Time) fleet.ImageRef {
	if b.IsSilent(now) {
		return fleet.ImageRef{}
	}
	return b.Image
}

// Matches reports whether a version is the one that ref names, or any version of its image.
func Matches(ref, version fleet.ImageRef) bool {
	return ref.Name == version.Name && (ref.Version == 0 || ref.Version == version.Version)
}

// NextImages returns the image version that each of some nodes boots next, and why the others cannot boot whose image,
// or the kernel that they ask for, does not exist. The nodes are with what their profiles say. Those without an image
// are left out, since they may not be meant to boot, and those that another server boots.
func NextImages(
	state fleet.State, nodes iter.Seq[fleet.Node], ran fleet.LastImages,
) (next map[string]fleet.ImageRef, missing map[string]string) {
	r := NewRoster(state, nodes)
	maps.DeleteFunc(r.byChoice, func(c imageChoice, _ []string) bool { return c.image.IsZero() })
	return r.nextImages(ran)
}

// ArchOf returns the architecture of a resolved node: the one that it has run, else that of its setting, else that of
// its image. It is "" if there is none of these.
func ArchOf(state fleet.State, n fleet.Node, ran fleet.LastImages) string {
	_, v, _ := state.ImageVersion(n.Image)
	return cmp.Or(state.WithArchOf(n, ran.Of(n.Name)).Arch, v.Arch)
}

// Resolve yields those of some nodes that exist, with the settings of their profiles.
func Resolve(state fleet.State, names []string) iter.Seq[fleet.Node] {
	return func(yield func(fleet.Node) bool) {
		one := state.Resolver()
		for _, name := range names {
			if n, ok := one(name); ok && !yield(n) {
				return
			}
		}
	}
}
