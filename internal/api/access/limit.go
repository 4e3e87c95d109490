package access

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// AllNodes is the selection of a technician without a limit.
const AllNodes = "@all"

// A Limit is the nodes for which a user has a right. The zero value has none.
type Limit struct {
	all     bool
	texts   []string
	members []selection.Membership
}

// Unlimited returns the Limit that has all nodes.
func Unlimited() Limit { return Limit{all: true} }

// limitOf returns the nodes that any of some grants has.
func limitOf(grants []fleet.Grant) (l Limit) {
	for _, g := range grants {
		if g.Role != fleet.UserTechnician || g.Nodes == AllNodes {
			return Unlimited()
		}
		l.texts = append(l.texts, g.Nodes)
		if has, err := parseNodes(g.Nodes); err == nil { // a selection that only a later release reads has no nodes
			l.members = append(l.members, has)
		}
	}
	return l
}

func parseNodes(text string) (selection.Membership, error) {
	s, err := selection.Parse(text)
	if err != nil {
		return nil, err
	}
	return s.Membership()
}

// CheckGrant reports why a holder, such as "user mia", cannot be given a grant. The error wraps fleet.ErrInvalid.
func CheckGrant(holder string, g fleet.Grant) error {
	if err := g.Check(holder); err != nil || g.Nodes == "" {
		return err
	}
	if _, err := parseNodes(g.Nodes); err != nil {
		return fmt.Errorf("%w nodes of %s: %w", fleet.ErrInvalid, holder, err)
	}
	return nil
}

// IsAll reports whether l has every node, whatever its name and settings.
func (l Limit) IsAll() bool { return l.all }

// String returns the selections that l consists of, and "" if it has all nodes.
func (l Limit) String() string { return strings.Join(l.texts, " and ") }

// Has reports whether l has the node with that name. It looks at no other node.
func (l Limit) Has(state fleet.State, name string) bool {
	if l.all {
		return true
	}
	n, err := state.Resolve(name)
	return err == nil && l.Covers(state, n)
}

// Covers is Has for a node that has the settings of its profiles.
func (l Limit) Covers(state fleet.State, n fleet.Node) bool {
	return l.all || slices.ContainsFunc(l.members, func(has selection.Membership) bool { return has(state, n) })
}

// Nodes yields the nodes of l by name, with the settings of their profiles.
func (l Limit) Nodes(state fleet.State) iter.Seq[fleet.Node] {
	return func(yield func(fleet.Node) bool) {
		for n := range state.ResolveAll() {
			if l.Covers(state, n) && !yield(n) {
				return
			}
		}
	}
}

// Set returns the names of the nodes of l, and nil if it has all nodes.
func (l Limit) Set(state fleet.State) map[string]bool {
	if l.all {
		return nil
	}
	names := map[string]bool{}
	for n := range l.Nodes(state) {
		names[n.Name] = true
	}
	return names
}

// Keep returns those of some names that l has.
func (l Limit) Keep(state fleet.State, names []string) []string {
	if l.all {
		return names
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !l.Has(state, name) })
}

// Cluster returns what a user with the limit l selects from.
func (l Limit) Cluster(state fleet.State, o selection.Observer) selection.Cluster {
	return selection.Cluster{
		Nodes: slices.Collect(l.Nodes(state)), Profiles: slices.Collect(state.Profiles()), Observed: o,
	}
}

// Select returns the nodes of l in a selection, which may be none, and warnings. Neither depends on other nodes, so
// they confirm no guess about those. The exception is a warning that a rack or group with nodes of l has further ones.
func (l Limit) Select(state fleet.State, o selection.Observer, text string) (own, warnings []string, err error) {
	s, err := selection.Parse(text)
	if _, onlyNames, _ := s.Names(); l.all || onlyNames || err != nil {
		own, err = patch.MatchNodes(state, o, text)
		return l.Keep(state, own), nil, err
	}
	own, err = s.Among(l.Cluster(state, o))
	if len(own) > 0 && strings.HasPrefix(text, "@") && !strings.Contains(text, ",") {
		if all, _ := patch.MatchNodes(state, o, text); len(all) > len(own) {
			warnings = append(warnings, fmt.Sprintf("%+.200q also has %s outside your limit; they are left out",
				text, phrase.Count(len(all)-len(own), "node")))
		}
	}
	return own, warnings, err
}
