package fleet

import (
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
)

// A Profile is a set of settings that nodes share.
type Profile struct {
	Name     string   `json:"name"`
	Comment  string   `json:"comment,omitempty" warewulf:"comment" doc:"free text"`
	Profiles []string `json:"profiles,omitempty" warewulf:"profiles" doc:"profiles whose settings apply below its own; ~NAME removes one"`
	Settings
	Revision Revision `json:"revision,omitempty"` // of the last change to this profile

	// Managed is as in Node.
	Managed map[string]ManagedField `json:"managed,omitempty" since:"10" field:"-"`
}

// WithoutSecrets returns p without the fields that can be written and not read.
func (p Profile) WithoutSecrets() Profile {
	p.BMC.Password = nil
	return p
}

// clone returns a copy of p that shares no memory with it.
func (p Profile) clone() Profile {
	p.Profiles = append([]string(nil), p.Profiles...) // nil if it is empty
	p.Settings = p.Settings.clone()
	return p
}

// MaxProfiles bounds the profiles of a cluster.
const MaxProfiles = 1000

// check validates p without the rest of the state.
func (p Profile) check() error {
	if err := CheckLabel("profile", p.Name); err != nil {
		return err
	}
	if p.Name == SourceNode {
		return fmt.Errorf("%w profile name %q: it is reserved for the node itself, as a source of values", ErrInvalid, p.Name)
	}
	err := p.Settings.check()
	if err == nil {
		err = checkCommentAndProfiles(p.Comment, p.Profiles)
	}
	profileFields.visit(reflect.ValueOf(p), "", nil, func(f *Field, path, _ string, _ []string) {
		if f.NodeOnly && err == nil {
			err = inField(path, fmt.Errorf("%w field of a profile: it is each node's own; set it on the nodes", ErrInvalid))
		}
	})
	return err
}

func (s State) storeProfile(p Profile, rev Revision) State {
	p.Revision = rev
	s = s.recordBefore(Ref{ObjectProfile, p.Name})
	s.profiles = s.profiles.put([]byte(p.Name), &p)
	return s
}

func (s State) deleteProfile(name string) State {
	s = s.recordBefore(Ref{ObjectProfile, name})
	s.profiles = s.profiles.drop([]byte(name))
	return s
}

// Keys of State.profileNodes are the profile's name, 0, and the name of a node whose Profiles has the profile, with "~" or
// without.

func profilePrefix(profile string) []byte { return append([]byte(profile), 0) }

func profileKey(profile, node string) []byte { return append(profilePrefix(profile), node...) }

// indexProfiles adds the profiles of n to the index.
func (s State) indexProfiles(n Node) State {
	for _, p := range n.Profiles {
		s.profileNodes = s.profileNodes.put(profileKey(strings.TrimPrefix(p, "~"), n.Name), n.Name)
	}
	return s
}

// unindexProfiles removes them.
func (s State) unindexProfiles(n Node) State {
	for _, p := range n.Profiles {
		s.profileNodes = s.profileNodes.drop(profileKey(strings.TrimPrefix(p, "~"), n.Name))
	}
	return s
}

// NodesUsing returns the sorted names of the nodes that have one of these profiles, directly or through other profiles.
func (s State) NodesUsing(profiles ...string) []string {
	return slices.Compact(slices.Sorted(s.nodesUsing(profiles)))
}

// nodesUsing yields those names in any order, some more than once.
func (s State) nodesUsing(profiles []string) iter.Seq[string] {
	reached := map[string]bool{}
	for _, p := range profiles {
		reached[p] = true
	}
	for more := true; more; {
		more = false
		for p := range s.profiles.all() {
			if !reached[p.Name] && slices.ContainsFunc(p.Profiles, func(name string) bool { return reached[strings.TrimPrefix(name, "~")] }) {
				reached[p.Name], more = true, true
			}
		}
	}
	return func(yield func(string) bool) {
		for profile := range reached {
			for node := range s.profileNodes.under(profilePrefix(profile)) {
				if !yield(node) {
					return
				}
			}
		}
	}
}

// checkProfileUnused reports which nodes and profiles have a profile.
func (s State) checkProfileUnused(profile string) error {
	var users []string
	if nodes := slices.Collect(s.profileNodes.under(profilePrefix(profile))); len(nodes) > 0 {
		users = append(users, describeNames("node", nodes))
	}
	var parents []string
	for p := range s.profiles.all() {
		if slices.Contains(p.Profiles, profile) || slices.Contains(p.Profiles, "~"+profile) {
			parents = append(parents, p.Name)
		}
	}
	if len(parents) > 0 {
		users = append(users, describeNames("profile", parents))
	}
	if len(users) > 0 {
		return fmt.Errorf("%w by %s; remove it from their profiles first", ErrInUse, strings.Join(users, " and "))
	}
	return nil
}

// checkProfiles reports which of an object's profiles do not exist.
func (s State) checkProfiles(profiles []string) error {
	for _, p := range profiles {
		p = strings.TrimPrefix(p, "~")
		if _, ok := s.Profile(p); !ok {
			return inField("profiles", fmt.Errorf("profile %q: %w; samara profile list shows them", p, ErrNotFound))
		}
	}
	return nil
}

// checkCycle reports whether a profile contains itself, and through which other profiles.
func (s State) checkCycle(name string) error {
	seen := map[string]bool{}
	var chain []string
	var find func(in string) bool
	find = func(in string) bool {
		chain = append(chain, in)
		p, _ := s.Profile(in)
		for _, next := range p.Profiles {
			if next == name {
				return true
			}
			if !isNegation(next) && !seen[next] {
				seen[next] = true
				if find(next) {
					return true
				}
			}
		}
		chain = chain[:len(chain)-1]
		return false
	}
	if find(name) {
		return inField("profiles", fmt.Errorf("%w list: the profile contains itself: %s -> %s; remove one from the profiles of another", ErrInvalid, strings.Join(chain, " -> "), name))
	}
	return nil
}
