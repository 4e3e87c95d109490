package selection

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// A view is a cluster in which names are looked up.
type view struct {
	nodes    map[string]*fleet.Node
	places   map[string][]string // the nodes of each rack and group, and of all, in order
	profiles map[string]*fleet.Profile
	users    map[string]map[string]bool // by a list of profiles, with blanks between: the profiles that it stands for
	observed Observer
}

func newView(c Cluster) *view {
	v := &view{nodes: make(map[string]*fleet.Node, len(c.Nodes)), places: map[string][]string{},
		profiles: make(map[string]*fleet.Profile, len(c.Profiles)), users: map[string]map[string]bool{}, observed: c.Observed}
	names := make([]string, len(c.Nodes))
	for i := range c.Nodes {
		v.nodes[c.Nodes[i].Name], names[i] = &c.Nodes[i], c.Nodes[i].Name
	}
	slices.SortFunc(names, hostlist.Compare)
	for _, name := range names {
		for _, place := range append(v.nodes[name].AllGroups(), v.nodes[name].Rack) {
			v.places[place] = append(v.places[place], name)
		}
	}
	v.places[all] = names
	for i := range c.Profiles {
		v.profiles[c.Profiles[i].Name] = &c.Profiles[i]
	}
	return v
}

func (v *view) errNoPlace(name string) error {
	err := fmt.Errorf("@%s: %w: no node is in a rack or group of that name", name, fleet.ErrNotFound)
	if v.profiles[name] != nil {
		return fmt.Errorf("%w; for the nodes of the profile, write '&profile=%s'", err, name)
	}
	return err
}

// union returns the nodes that sources stand for, each once.
func (v *view) union(of []source) ([]string, error) {
	var out []string
	seen, added := map[string]bool{}, map[string]bool{} // nodes and places
	for _, one := range of {
		names := one.names
		if names == nil && !added[one.place] {
			names, added[one.place] = v.places[one.place], true
			if len(names) == 0 && one.place != all {
				return nil, v.errNoPlace(one.place)
			}
		}
		for _, name := range names {
			if v.nodes[name] == nil {
				return nil, fmt.Errorf("node %s: %w", name, fleet.ErrNotFound)
			}
			if !seen[name] {
				seen[name] = true
				out = append(out, name)
			}
		}
	}
	return out, nil
}

// holds returns whether a condition holds of a node, were it not negated.
func (v *view) holds(c condition) (func(*fleet.Node) bool, error) {
	if c.field == profileField {
		if v.profiles[c.value] == nil {
			return nil, fmt.Errorf("profile %s: %w", c.value, fleet.ErrNotFound)
		}
		return func(n *fleet.Node) bool { return v.uses(n.Profiles)[c.value] }, nil
	}
	if isObserved(c.field) {
		has, err := v.observed(c.field, c.value)
		return func(n *fleet.Node) bool { return has(n.Name) }, err
	}
	if v.observed != nil { // the condition may confirm a guess at a password
		if _, err := v.observed(c.field, c.value); errors.Is(err, fleet.ErrForbidden) {
			return nil, err
		}
	}
	return c.isValueOf, nil
}

// isValueOf reports whether a node has the value in the field. Each of its groups is a value of both their fields.
func (c condition) isValueOf(n *fleet.Node) bool {
	if c.field == "group" || c.field == "groups" {
		return slices.Contains(n.AllGroups(), c.value)
	}
	value, isSet := n.Value(c.field)
	return isSet && value == c.value
}

// uses returns the profiles that a list stands for: those in it and those that they bring, but for those that "~" takes
// away.
func (v *view) uses(list []string) map[string]bool {
	key := strings.Join(list, " ")
	if known, ok := v.users[key]; ok {
		return known
	}
	seen, dropped := map[string]bool{}, []string{}
	var walk func(list []string)
	walk = func(list []string) {
		for _, name := range list {
			if gone, negated := strings.CutPrefix(name, "~"); negated {
				dropped = append(dropped, gone)
			} else if p := v.profiles[name]; p != nil && !seen[name] {
				seen[name] = true
				walk(p.Profiles)
			}
		}
	}
	walk(list)
	for _, name := range dropped {
		delete(seen, name)
	}
	v.users[key] = seen
	return seen
}
