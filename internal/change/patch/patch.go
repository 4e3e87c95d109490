// Package patch turns "these objects, these fields" into an edit of whole objects.
package patch

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
)

// A Patch changes objects of one kind, all or none. It creates, renames or deletes the objects that Select names, or
// sets fields of those that exist.
type Patch struct {
	Kind   string `json:"kind"`             // node, profile, network or cluster
	Select string `json:"select,omitempty"` // nodes as in package selection, or names separated by commas; "" for the cluster
	Create bool   `json:"create,omitempty"` // the objects must not exist
	From   string `json:"from,omitempty"`   // create copies of this object
	Rename string `json:"rename,omitempty"` // the new name of the one selected object, also where profiles are used
	Delete bool   `json:"delete,omitempty"`

	// Remove without a Value comes before Set, and unsets a field or a part such as "interfaces.ib0". With a Value it
	// comes after Set, and removes one item from a list; an item that profiles add is negated with ~. One of the objects
	// at least must have what is removed. An item of the cluster's authorized_keys is a line, or the comment of one.
	// An item of its dns.records is a record, or its first words, which stand for all records that begin with them.
	// An item of a resource is JSON; to remove it, its key, the name of a user or group, or a mount point will do.
	Remove []FieldValue `json:"remove,omitempty"`
	// Add comes last, and adds one item to a list, unless the object has it already, by itself or by its profiles.
	Add []FieldValue `json:"add,omitempty"`
	Set []FieldValue `json:"set,omitempty"`
}

// A FieldValue sets one field of every selected object.
type FieldValue struct {
	Field string `json:"field"` // its path, such as "interfaces.default.ip"; see fleet.Node.Set and fleet.Settings.InterfacePath
	// Value is text; "" unsets the field. MAC addresses and fingerprints of certificates of several nodes are separated by commas,
	// one for each in the order of the selection. IP addresses are too, or the others count up from one.
	Value string `json:"value"`
}

// DefaultProfile is used by nodes that are created without profiles, if it exists.
const DefaultProfile = "default"

// A Result is what a patch changes in a state.
type Result struct {
	Edit     fleet.Edit
	Series   []Series
	Warnings []string
}

// Apply returns what p changes in a state. It stops when ctx ends.
func (p Patch) Apply(ctx context.Context, s fleet.State, observed selection.Observer) (Result, error) {
	if err := p.checkConflicts(); err != nil {
		return Result{}, err
	}
	edit, err := p.selected(s, observed)
	if err != nil || p.Delete || p.Rename != "" {
		return Result{Edit: edit}, err
	}
	e := editor{Patch: p, state: s, objects: edit.Puts, resolve: s.Resolver(), ofProfiles: map[[2]string]string{}}
	e.ctx = ctx
	steps := []func() error{
		e.checkSize, e.removeFields, e.editLines, e.setFields, e.editLists, e.editResources, e.countAddresses,
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return Result{}, err
		}
	}
	edit, idle := DropIdleZeros(s, edit)
	if len(p.Set) > 0 && len(idle) > 0 {
		e.warnf("%s: 0 is not stored, because it is the default and overrides nothing", strings.Join(idle, ", "))
	}
	return Result{Edit: edit, Series: e.series, Warnings: e.warnings}, nil
}

// checkConflicts refuses a patch of which one part would undo another. Its errors have no values, which may be secret.
func (p Patch) checkConflicts() error {
	removed, values := map[FieldValue]bool{}, map[string]string{}
	for _, v := range p.Remove {
		removed[v] = true
	}
	for _, v := range p.Set {
		earlier, repeated := values[v.Field]
		if repeated && earlier != v.Value || v.Value != "" && removed[FieldValue{Field: v.Field}] {
			return fmt.Errorf("%w patch: %.100q is changed in two ways; keep one of them", fleet.ErrInvalid, v.Field)
		}
		values[v.Field] = v.Value
	}
	if at := slices.IndexFunc(p.Add, func(v FieldValue) bool { return removed[v] }); at >= 0 {
		return fmt.Errorf("%w patch: an item of %.100q is both added and removed; keep one of these",
			fleet.ErrInvalid, p.Add[at].Field)
	}
	return nil
}

// selected returns what p deletes or renames, or else the objects whose fields it sets.
func (p Patch) selected(s fleet.State, observed selection.Observer) (fleet.Edit, error) {
	names, err := p.names(s, observed)
	if err != nil {
		return fleet.Edit{}, err
	}
	refs := make([]fleet.Ref, len(names))
	for i, name := range names {
		refs[i] = fleet.Ref{Kind: p.Kind, Name: name}
	}
	switch {
	case p.Delete:
		return fleet.Edit{Deletes: refs}, p.only("delete")
	case p.Rename != "":
		if len(refs) != 1 {
			return fleet.Edit{}, fmt.Errorf("%w patch: rename takes one object, not %d", fleet.ErrInvalid, len(refs))
		}
		edit, err := rename(s, refs[0], p.Rename)
		return edit, cmp.Or(err, p.only("rename"))
	}
	edit := fleet.Edit{Puts: make([]fleet.Object, len(refs))}
	for i, r := range refs {
		if p.Create || p.From != "" {
			edit.Puts[i], err = p.create(s, r)
		} else if o, ok := s.Object(r); ok {
			edit.Puts[i] = o.WithoutSecrets() // which stay as they are
		} else {
			err = &fleet.Refusal{Object: r, Err: fleet.ErrNotFound}
		}
		if err != nil {
			return fleet.Edit{}, err
		}
	}
	return edit, nil
}

// Touches reports whether p sets or removes a field.
func (p Patch) Touches(field string) bool {
	return slices.ContainsFunc(slices.Concat(p.Set, p.Remove), func(v FieldValue) bool { return v.Field == field })
}

// only reports that p asks for more than what it does.
func (p Patch) only(what string) error {
	if p.Create || p.From != "" || len(p.Set)+len(p.Add)+len(p.Remove) > 0 || p.Delete && p.Rename != "" {
		return fmt.Errorf("%w patch: %s goes without anything else", fleet.ErrInvalid, what)
	}
	return nil
}

// names returns the names of the selected objects. Those of nodes that exist are looked up, if that takes a state.
func (p Patch) names(s fleet.State, observed selection.Observer) ([]string, error) {
	check := fleet.CheckName
	switch p.Kind {
	case fleet.ObjectNode:
		return selectNodes(s, observed, p.Select, p.Create || p.From != "")
	case fleet.ObjectProfile:
		check = fleet.CheckLabel
	case fleet.ObjectNetwork:
	case fleet.ObjectCluster:
		if p.Select != "" || p.Create || p.From != "" || p.Rename != "" || p.Delete {
			return nil, fmt.Errorf("%w patch: of the cluster, fields can be set and nothing else", fleet.ErrInvalid)
		}
		return []string{""}, nil
	default:
		return nil, fmt.Errorf("%w patch of a %.40q: want node, profile, network or cluster", fleet.ErrInvalid, p.Kind)
	}
	var names []string
	seen := map[string]bool{}
	for name := range strings.SplitSeq(p.Select, ",") {
		if err := check(p.Kind, name); err != nil {
			return nil, err
		}
		if !seen[name] {
			names, seen[name] = append(names, name), true
		}
	}
	return names, nil
}

// SelectNodes returns the names of the nodes that a selection stands for, at least one. Nodes that it only names may
// not exist.
func SelectNodes(s fleet.State, observed selection.Observer, text string) ([]string, error) {
	return selectNodes(s, observed, text, false)
}

// MatchNodes is SelectNodes for what only reads: it is no error that no node is left.
func MatchNodes(s fleet.State, observed selection.Observer, text string) ([]string, error) {
	chosen, err := selection.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%w selection: %w", fleet.ErrInvalid, err)
	}
	if names, _, _ := chosen.Names(); len(names) > 0 {
		return names, nil
	}
	return chosen.Matches(clusterOf(s, observed))
}

func clusterOf(s fleet.State, observed selection.Observer) selection.Cluster {
	return selection.Cluster{
		Nodes:    slices.Collect(s.ResolveAll()),
		Profiles: slices.Collect(s.Profiles()),
		Observed: observed,
	}
}

// selectNodes returns the names of the nodes that a selection stands for. New ones must be named.
func selectNodes(s fleet.State, observed selection.Observer, text string, create bool) ([]string, error) {
	chosen, err := selection.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%w selection: %w", fleet.ErrInvalid, err)
	}
	names, fixed, err := chosen.Names()
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w selection: %w", fleet.ErrInvalid, err)
	case fixed:
		return names, nil
	case create:
		return nil, fmt.Errorf("%w selection %.100q: new nodes take names, such as n1 or n[001-100]", fleet.ErrInvalid, text)
	}
	return chosen.Of(clusterOf(s, observed))
}

// create returns a new object, or a copy of From without what is each node's own.
func (p Patch) create(s fleet.State, r fleet.Ref) (fleet.Object, error) {
	if _, exists := s.Object(r); exists {
		return fleet.Object{}, &fleet.Refusal{Object: r, Err: fleet.ErrExists}
	}
	if p.From == "" {
		o := fleet.NewObject(r)
		sets := func(v FieldValue) bool { return v.Field == "profiles" }
		if _, ok := s.Profile(DefaultProfile); ok && o.Node != nil && !slices.ContainsFunc(p.Set, sets) {
			o.Node.Profiles = []string{DefaultProfile}
		}
		return o, nil
	}
	from, ok := s.Object(fleet.Ref{Kind: p.Kind, Name: p.From})
	if !ok {
		return fleet.Object{}, &fleet.Refusal{Object: fleet.Ref{Kind: p.Kind, Name: p.From}, Err: fleet.ErrNotFound}
	}
	o := from.Renamed(r.Name).WithManaged(nil)
	if o.Node == nil {
		return o, nil
	}
	o.Node.Discover = time.Time{}
	for path := range from.Node.Values() {
		if f, ok := fleet.FieldByPath(path); ok && f.NodeOnly && f.Kind != fleet.KindTime {
			if err := o.Set(path, ""); err != nil {
				return fleet.Object{}, err
			}
		}
	}
	return o, nil
}

// rename returns the edit that gives an object another name. The users of a profile use the new one.
func rename(s fleet.State, r fleet.Ref, name string) (fleet.Edit, error) {
	o, ok := s.Object(r)
	if !ok {
		return fleet.Edit{}, &fleet.Refusal{Object: r, Err: fleet.ErrNotFound}
	}
	to := fleet.Ref{Kind: r.Kind, Name: name}
	if _, exists := s.Object(to); exists {
		return fleet.Edit{}, &fleet.Refusal{Object: to, Err: fleet.ErrExists}
	}
	edit := fleet.Edit{Puts: []fleet.Object{o.Renamed(name)}, Deletes: []fleet.Ref{r}}
	if r.Kind != fleet.ObjectProfile {
		return edit, nil
	}
	replaced := func(profiles []string) ([]string, bool) {
		out := slices.Clone(profiles)
		for i, p := range out {
			if plain := strings.TrimPrefix(p, "~"); plain == r.Name {
				out[i] = strings.TrimSuffix(p, plain) + name
			}
		}
		return out, !slices.Equal(out, profiles)
	}
	for n := range s.Nodes() {
		if profiles, uses := replaced(n.Profiles); uses {
			n = n.WithoutSecrets()
			n.Profiles = profiles
			edit.Puts = append(edit.Puts, fleet.Object{Node: &n})
		}
	}
	for p := range s.Profiles() {
		if profiles, uses := replaced(p.Profiles); uses && p.Name != r.Name {
			p = p.WithoutSecrets()
			p.Profiles = profiles
			edit.Puts = append(edit.Puts, fleet.Object{Profile: &p})
		}
	}
	return edit, nil
}

// Prune returns an edit that also deletes the objects of a state that it does not have, of the kinds that it has.
func Prune(e fleet.Edit, state fleet.State) fleet.Edit {
	has, kinds := map[fleet.Ref]bool{}, map[string]bool{}
	for _, o := range e.Puts {
		has[o.Ref()], kinds[o.Ref().Kind] = true, true
	}
	e.Deletes = slices.Clone(e.Deletes)
	remove := func(o fleet.Object) {
		if ref := o.Ref(); kinds[ref.Kind] && !has[ref] {
			e.Deletes = append(e.Deletes, ref)
		}
	}
	for n := range state.Networks() {
		remove(fleet.Object{Network: &n})
	}
	for p := range state.Profiles() {
		remove(fleet.Object{Profile: &p})
	}
	for n := range state.Nodes() {
		remove(fleet.Object{Node: &n})
	}
	return e
}
