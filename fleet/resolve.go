package fleet

import (
	"fmt"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Resolve returns the node with that name with the settings of its profiles merged in. Its Profiles are as written. The error
// is ErrNotFound if there is no such node.
//
// Profiles are merged in the order of the node's list, and the node's own settings last. A profile's own profiles are merged
// right before it. Each profile counts once, at its first place. "~p" removes p, wherever it stands, but not the profiles of
// p. The last value of a field applies. Lists are appended, and then "~word" removes each equal word. Interfaces, disks,
// partitions, filesystems, tags and resources are merged by name.
//
// A held node that is to enter or leave Kubernetes has the image and the scheduler of its hold.
func (s State) Resolve(name string) (Node, error) {
	n, ok := s.nodes.get([]byte(name))
	if !ok {
		return Node{}, fmt.Errorf("node %s: %w", name, ErrNotFound)
	}
	return *s.resolver()(n), nil
}

// ResolveAll yields all nodes as Resolve returns them, by name. Nodes with the same profiles share memory.
func (s State) ResolveAll() iter.Seq[Node] {
	return func(yield func(Node) bool) {
		resolve := s.resolver()
		for n := range s.nodes.all() {
			if !yield(*resolve(n)) {
				return
			}
		}
	}
}

// Resolver returns a function that returns nodes as Resolve does, faster if there are many; false if there is no such node.
// It is for one goroutine.
func (s State) Resolver() func(name string) (Node, bool) {
	resolve := s.resolver()
	return func(name string) (Node, bool) {
		n, ok := s.nodes.get([]byte(name))
		if !ok {
			return Node{}, false
		}
		return *resolve(n), true
	}
}

// RackOf returns the rack of a node of s, as Resolve does, at less cost.
func (s State) RackOf(n Node) string {
	return lastValue(s, n, func(s Settings) string { return s.Rack })
}

// SeedAfterBootOf returns how long a node of s seeds after boot now.
func (s State) SeedAfterBootOf(n Node) SeedAfterBoot {
	value := lastValue(s, n, func(s Settings) SeedAfterBoot { return s.SeedAfterBoot })
	if value != SeedUntilRollout {
		return value
	}
	for r := range s.Rollouts() {
		if !r.State.Ended() {
			return SeedAlways
		}
	}
	return SeedNever
}

// DriftOf returns what a node of s does about files of overlays that have changed on it.
func (s State) DriftOf(n Node) DriftMode {
	return lastValue(s, n, func(s Settings) DriftMode { return s.Drift })
}

// SeedingOf returns how a node of s seeds: as the cluster's settings say, but with the upload limit of the node or its
// profiles, if they set one, be it none.
func (s State) SeedingOf(n Node) Seeding {
	all := s.settings().Seeding
	own := lastValue(s, n, func(s Settings) (limit *Rate) {
		if s.UploadLimit != 0 || slices.Contains(s.Zeros, "upload_limit") {
			limit = new(s.UploadLimit)
		}
		return limit
	})
	if own != nil {
		all.NodeUpload = *own
	}
	return all
}

// lastValue returns the value of one field of a resolved node. field takes a copy, because a pointer would move each
// node to the heap.
func lastValue[V comparable](s State, n Node, field func(Settings) V) V {
	var unset V
	if v := field(n.Settings); v != unset {
		return v
	}
	maySet := func(name string) bool {
		p, ok := s.profiles.get([]byte(name))
		return ok && (len(p.Profiles) > 0 || field(p.Settings) != unset)
	}
	if !slices.ContainsFunc(n.Profiles, maySet) { // the usual case, in which their order does not matter
		return unset
	}
	for _, name := range slices.Backward(s.ProfileOrder(n.Profiles)) {
		if p, ok := s.profiles.get([]byte(name)); ok && field(p.Settings) != unset {
			return field(p.Settings)
		}
	}
	return unset
}

func (s State) resolve(n Node) Node { return *s.resolver()(&n) }

// resolver returns a function that resolves nodes of s. It caches merged profiles, and each call overwrites the result
// of the last: it is for one goroutine.
func (s State) resolver() func(*Node) *Node {
	type mergedProfiles struct {
		Settings
		ownTags, allTags map[string]string // of the last node; the next one often has the same
	}
	merged := map[string]*mergedProfiles{}
	var resolved Node
	return func(n *Node) *Node {
		resolved = *n
		if len(n.Profiles) > 0 {
			key := strings.Join(n.Profiles, ",")
			profiles, ok := merged[key]
			if !ok {
				profiles = new(mergedProfiles)
				for _, name := range s.ProfileOrder(n.Profiles) {
					p, _ := s.Profile(name) // it exists: Edit checks that
					profiles.merge(&p.Settings)
				}
				merged[key] = profiles
			}
			if !ok || !maps.Equal(n.Tags, profiles.ownTags) {
				profiles.ownTags, profiles.allTags = n.Tags, mergeMaps(profiles.Tags, n.Tags, laterText)
			}
			resolved.Settings = profiles.Settings
			resolved.Tags = nil
			resolved.Settings.merge(&n.Settings)
			resolved.Tags = profiles.allTags
		}
		resolved.Settings.removeNegated()
		s.keepUntilMoved(&resolved)
		return &resolved
	}
}

// ProfileOrder returns the names of the profiles that a list stands for, in the order in which they are merged.
func (s State) ProfileOrder(list []string) []string {
	seen := map[string]bool{}
	order := slices.Grow([]string(nil), len(list))
	var add func(list []string)
	add = func(list []string) {
		for _, name := range list {
			switch {
			case isNegation(name):
				order = append(order, name)
			case !seen[name]:
				seen[name] = true
				if p, ok := s.profiles.get([]byte(name)); ok {
					add(p.Profiles)
				}
				order = append(order, name)
			}
		}
	}
	add(list)
	return withoutNegated(order, nil)
}

// SourceNode is the Source of a node's own values. No profile can have this name.
const SourceNode = "node"

// A Provenance is the value of one field of a node, and where it comes from.
type Provenance struct {
	Field      string    `json:"field"`                // the path, such as "interfaces.default.netmask"
	Value      string    `json:"value"`                // as text; of a list, one item
	Source     string    `json:"source"`               // the profile that sets it, or SourceNode
	Superseded []Setting `json:"superseded,omitempty"` // the values that it overrides, from the latest on
}

// A Setting is the value that a profile or a node has for a field.
type Setting struct {
	Value  string `json:"value"`
	Source string `json:"source"`

	items []string // of a list
}

// Provenance returns the values of the node with that name and where they come from, in the order of Fields. Each item of a list
// is a Provenance of its own, in the order of the list, followed by each "~word" with the words that it removes. Secrets are
// not shown. The error is ErrNotFound if there is no such node.
func (s State) Provenance(name string) ([]Provenance, error) {
	n, ok := s.Node(name)
	if !ok {
		return nil, fmt.Errorf("node %s: %w", name, ErrNotFound)
	}
	sources := map[string][]Setting{}
	addSource := func(source string, n Node) {
		nodeFields.visit(reflect.ValueOf(n), "", n.zeros(), func(_ *Field, path, value string, items []string) {
			sources[path] = append(sources[path], Setting{value, source, items})
		})
	}
	merged := n
	merged.Settings = Settings{}
	for _, profile := range s.ProfileOrder(n.Profiles) {
		p, _ := s.Profile(profile)
		merged.Settings.merge(&p.Settings)
		addSource(profile, Node{Settings: p.Settings})
	}
	merged.Settings.merge(&n.Settings)
	addSource(SourceNode, n)
	var all []Provenance
	nodeFields.visit(reflect.ValueOf(merged), "", merged.zeros(), func(f *Field, path, _ string, items []string) {
		if items != nil && f.Path != "profiles" { // whose order matters
			all = append(all, explainItems(f, path, sources[path])...)
			return
		}
		values := sources[path]
		last := len(values) - 1
		p := Provenance{Field: path, Value: values[last].Value, Source: values[last].Source}
		for _, v := range slices.Backward(values[:last]) {
			p.Superseded = append(p.Superseded, Setting{Value: v.Value, Source: v.Source})
		}
		all = append(all, p)
	})
	return all, nil
}

// explainItems returns the provenance of a list's items, and then of the negated ones.
func explainItems(f *Field, path string, sources []Setting) []Provenance {
	negated := map[string]bool{}
	for _, source := range sources {
		for _, item := range source.items {
			negated[item] = f.negatable && isNegation(item)
		}
	}
	var left, negations []Provenance
	for _, source := range sources {
		for _, item := range source.items {
			switch {
			case negated[item]:
				negations = append(negations, Provenance{Field: path, Value: item, Source: source.Source})
			case !negated["~"+item]:
				left = append(left, Provenance{Field: path, Value: item, Source: source.Source})
			}
		}
	}
	for at := range negations {
		n := &negations[at]
		for _, source := range slices.Backward(sources) {
			for _, item := range slices.Backward(source.items) {
				if "~"+item == n.Value && !negated[item] {
					n.Superseded = append(n.Superseded, Setting{Value: item, Source: source.Source})
				}
			}
		}
	}
	return append(left, negations...)
}
