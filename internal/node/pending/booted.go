package pending

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// WasAppliedBy reports whether a boot has enrolled with the values that t gives to some settings of a resolved node.
// It is false if that is not known.
func (t Target) WasAppliedBy(b fleet.Boot, n fleet.Node, settings ...string) bool {
	booted, ok := parse(b.Settings)
	wanted := t.digests(t.node(n))
	return ok && !slices.ContainsFunc(settings, func(name string) bool { return booted.Get(name) != wanted.Get(name) })
}
