package selection

import (
	"errors"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// A Membership reports whether a selection has a node of a state. The node must have the settings of its profiles.
type Membership func(fleet.State, fleet.Node) bool

// Membership returns the test for one node, which looks at no other node. Names, racks and groups that do not exist
// match nothing. No node meets a condition on a profile that does not exist, even a negated one: after a rename it
// would otherwise select the nodes that it was meant to spare. A condition on anything else is an error.
func (s Selection) Membership() (Membership, error) {
	for _, c := range s.only {
		if !slices.Contains([]string{profileField, "rack", "group", "groups"}, c.field) {
			return nil, s.errorf("it has a condition on %s; use only names, racks, groups and profiles", c.field)
		}
	}
	isAdded, isExcepted := anyOf(s.from), anyOf(s.without)
	return func(state fleet.State, n fleet.Node) bool {
		fails := func(c condition) bool {
			if c.field == profileField {
				_, exists := state.Profile(c.value)
				return !exists || slices.Contains(state.ProfileOrder(n.Profiles), c.value) == c.not
			}
			return c.isValueOf(&n) == c.not
		}
		return (len(s.from) == 0 || isAdded(n)) && !isExcepted(n) && !slices.ContainsFunc(s.only, fails)
	}, nil
}

// Among is Matches for a user who may see only the nodes of c, and must not learn what else exists. What none of them
// has is no error, and matches nothing.
func (s Selection) Among(c Cluster) (names []string, err error) {
	v, isAdded, isExcepted := newView(c), anyOf(s.from), anyOf(s.without)
	names = slices.DeleteFunc(slices.Clone(v.places[all]), func(name string) bool {
		return len(s.from) > 0 && !isAdded(*v.nodes[name]) || isExcepted(*v.nodes[name])
	})
	for _, condition := range s.only {
		holds, err := v.holds(condition)
		if errors.Is(err, fleet.ErrNotFound) {
			holds = func(*fleet.Node) bool { return false }
		} else if err != nil {
			return nil, err
		}
		names = slices.DeleteFunc(names, func(name string) bool { return holds(v.nodes[name]) == condition.not })
	}
	return names, nil
}

// anyOf returns a function that reports whether any of some sources has a node.
func anyOf(sources []source) func(fleet.Node) bool {
	names, places := map[string]bool{}, map[string]bool{}
	for _, one := range sources {
		for _, name := range one.names {
			names[name] = true
		}
		if one.place != "" {
			places[one.place] = true
		}
	}
	return func(n fleet.Node) bool {
		return names[n.Name] || places[all] || places[n.Rack] ||
			slices.ContainsFunc(n.AllGroups(), func(group string) bool { return places[group] })
	}
}
