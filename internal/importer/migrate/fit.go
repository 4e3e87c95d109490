package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// PutProfiles puts all profiles into the state: first their names, since they refer to each other.
func (e *Editor) PutProfiles() {
	names := slices.Sorted(maps.Keys(e.Profiles))
	for _, name := range names {
		if _, ok := e.State.Profile(name); !ok {
			if r := e.put(fleet.Object{Profile: &fleet.Profile{Name: name}}); r != nil {
				of := fleet.Ref{Kind: fleet.ObjectProfile, Name: name}
				e.Reject(e.PositionOf(of, ""), of, "", r)
				delete(e.Profiles, name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.Profiles)) {
		if r := e.put(fleet.Object{Profile: e.Profiles[name]}); r != nil {
			of := fleet.Ref{Kind: fleet.ObjectProfile, Name: name}
			e.Reject(e.PositionOf(of, ""), of, r.Field, r)
			present, _ := e.before.Profile(name)
			present.Name = name
			e.Profiles[name] = &present // nodes refer to it
		}
	}
}

// resetProfiles undoes PutProfiles, so that no node can use a profile which is no longer to be added.
func (e *Editor) resetProfiles() {
	var undo fleet.Edit
	for p := range e.State.Profiles() {
		if before, ok := e.before.Profile(p.Name); ok {
			undo.Puts = append(undo.Puts, fleet.Object{Profile: &before})
		} else {
			undo.Deletes = append(undo.Deletes, fleet.Ref{Kind: fleet.ObjectProfile, Name: p.Name})
		}
	}
	_ = e.Apply(undo) // which may be empty
}

// accepted returns an edit without the objects for which the cluster would reject all of it. Each was accepted by
// itself, but a node that is left out keeps what it has in the cluster, such as an address that another one is to get.
func (e *Editor) accepted(edit fleet.Edit) fleet.Edit {
	for len(edit.Puts) > 0 {
		var all fleet.Edit
		for _, o := range edit.Puts {
			all.Puts = append(all.Puts, WithoutImage(o))
		}
		_, err := e.before.Apply(fleet.Entry{Command: all}, e.before.Revision()+1)
		if err == nil {
			break
		}
		at := len(edit.Puts) - 1 // if the refusal is about no object of the edit, each is tried
		if r, ok := errors.AsType[*fleet.Refusal](err); ok {
			if i := slices.IndexFunc(edit.Puts, func(o fleet.Object) bool { return o.Ref() == r.Object }); i >= 0 {
				at = i
			}
		}
		of := edit.Puts[at].Ref()
		e.Note(NotTaken, e.PositionOf(of, ""), of, "", fmt.Sprintf("the %s is not imported: %v", of.Kind, err))
		edit.Puts = slices.Delete(edit.Puts, at, at+1)
	}
	return edit
}

// WithoutImage returns a copy of o without its image, which may not be there yet.
func WithoutImage(o fleet.Object) fleet.Object {
	if o.Node != nil || o.Profile != nil {
		o = o.Renamed(o.Ref().Name)
		_ = o.Set("image", "") // the field exists
	}
	return o
}

// applyAll puts profiles and nodes into the state, and changes them until it accepts each of them.
func (e *Editor) applyAll() {
	base := e.State
	for {
		e.State = base
		e.PutProfiles()
		rejected := map[FieldRef][]string{} // fields of profiles, and the nodes that cannot have them
		for _, name := range e.NodeNames() {
			n := e.Nodes[name]
			r := e.put(fleet.Object{Node: n})
			if r == nil {
				continue
			}
			of := fleet.Ref{Kind: fleet.ObjectNode, Name: name}
			if profile := e.ProfileWith(n, r.Field); e.Profiles[profile] != nil {
				field := FieldRef{fleet.Ref{Kind: fleet.ObjectProfile, Name: profile}, r.Field}
				e.Reject(e.PositionOf(field.Ref, r.Field), of, r.Field, r)
				rejected[field] = append(rejected[field], name)
			} else {
				e.Reject(e.PositionOf(of, ""), of, r.Field, fmt.Errorf("the node is not imported: %w", r.Err))
				delete(e.Nodes, name)
			}
		}
		if len(rejected) == 0 {
			return
		}
		e.Exclude(rejected)
	}
}

// Apply changes State, unless it rejects the edit.
func (e *Editor) Apply(c fleet.Edit) error {
	next, err := e.State.Apply(fleet.Entry{Command: c}, e.State.Revision()+1)
	if err == nil {
		e.State = next
	}
	return err
}

// try puts an object into the state, without its image. It returns nil if the state accepts it.
func (e *Editor) try(o fleet.Object) *fleet.Refusal {
	err := e.Apply(fleet.Edit{Puts: []fleet.Object{WithoutImage(o)}})
	var r *fleet.Refusal
	if err != nil && !errors.As(err, &r) {
		r = &fleet.Refusal{Err: err}
	}
	return r
}

// put puts an object into the state without the fields that the state rejects. It returns a refusal if the
// object does not have such a field itself.
func (e *Editor) put(o fleet.Object) *fleet.Refusal {
	for {
		r := e.try(o)
		if r == nil || !HasField(o, r.Field) || e.removeRejected(o, r) != nil {
			return r
		}
	}
}

// HasField reports whether o itself has a field, or one below it.
func HasField(o fleet.Object, path string) bool {
	for field := range o.Values() {
		if path != "" && (field == path || strings.HasPrefix(field, path+".")) {
			return true
		}
	}
	return false
}

// removeRejected removes a field that the state rejects: of a list, only the items that it rejects.
func (e *Editor) removeRejected(o fleet.Object, r *fleet.Refusal) error {
	var items []string
	if f, _ := fleet.FieldByPath(r.Field); f.Kind == fleet.KindList && o.Network == nil {
		items = fleet.SplitList(maps.Collect(o.Values())[r.Field])
	}
	at, kept := e.PositionOf(o.Ref(), r.Field), ""
	for _, item := range items {
		with := strings.TrimSpace(kept + " " + item)
		if err := o.Set(r.Field, with); err != nil {
			return err
		}
		if again := e.try(o); again != nil && again.Field == r.Field {
			e.Reject(at, o.Ref(), r.Field, again)
		} else {
			kept = with
		}
	}
	if items == nil {
		e.Reject(at, o.Ref(), r.Field, r)
	}
	return o.Set(r.Field, kept)
}

// ProfileWith returns the profile that a node has a field of; "" if there is none.
func (e *Editor) ProfileWith(n *fleet.Node, field string) string {
	for _, name := range slices.Backward(e.State.ProfileOrder(n.Profiles)) {
		if p, _ := e.State.Profile(name); HasField(fleet.Object{Profile: &p}, field) {
			return name
		}
	}
	return ""
}

// Exclude keeps fields of profiles from nodes. If other nodes have such a field, it moves to a profile of its own,
// which these nodes exclude. Fields and nodes that were left out of the import meanwhile are skipped.
func (e *Editor) Exclude(nodesByField map[FieldRef][]string) {
	byName := func(a, b FieldRef) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Path, b.Path))
	}
	for _, field := range slices.SortedFunc(maps.Keys(nodesByField), byName) {
		nodes := slices.DeleteFunc(nodesByField[field], func(name string) bool { return e.Nodes[name] == nil })
		if p := e.Profiles[field.Name]; len(nodes) > 0 && p != nil && HasField(fleet.Object{Profile: p}, field.Path) {
			e.exclude(field, nodes)
		}
	}
}

func (e *Editor) exclude(field FieldRef, nodes []string) {
	if !slices.ContainsFunc(e.NodeNames(), func(name string) bool {
		return !slices.Contains(nodes, name) && e.ProfileWith(e.Nodes[name], field.Path) == field.Name
	}) {
		_ = e.Profiles[field.Name].Set(field.Path, "") // it has the field
		return
	}
	part := e.Split(field)
	for _, name := range nodes {
		e.Nodes[name].Profiles = orderedset.Add(slices.Clip(e.Nodes[name].Profiles), "~"+part)
	}
}

// Split moves a field of a profile to a profile of its own that the former uses, and returns its name.
func (e *Editor) Split(field FieldRef) string {
	from, to := e.Profiles[field.Name], &fleet.Profile{Name: PlainName(field.Name + "-" + field.Path)}
	for e.Profiles[to.Name] != nil {
		to.Name += "-part"
	}
	for path := range from.Values() {
		if path == field.Path || strings.HasPrefix(path, field.Path+".") {
			fleet.Object{Profile: to}.CopyField(fleet.Object{Profile: from}, path)
		}
	}
	_ = from.Set(field.Path, "")
	from.Profiles = orderedset.Add(slices.Clip(from.Profiles), to.Name) // an earlier import may have added it
	e.Profiles[to.Name] = to
	at := e.PositionOf(field.Ref, field.Path)
	e.Locate(at, fleet.Ref{Kind: fleet.ObjectProfile, Name: to.Name}, "")
	e.Note(Changed, at, field.Ref, field.Path, "moved to profile "+to.Name+", which nodes that do not inherit it exclude")
	return to.Name
}

// PlainName returns letters, digits and hyphens for a name.
func PlainName(name string) string {
	name = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			return r
		}
		return '-'
	}, strings.ToLower(name))
	name = strings.Trim(name[:min(len(name), 50)], "-")
	return cmp.Or(name, "unnamed")
}

// FullName returns the name that a node had in lower case, and whether that is its new name with a domain, which the
// node can keep as its host name.
func FullName(oldName, name string) (string, bool) {
	full := strings.ToLower(oldName)
	domain, hasDomain := strings.CutPrefix(full, name+".")
	return full, hasDomain && domain != "" && fleet.CheckDomain(domain) == nil && len(full) <= hostnames.MaxHostname
}

// CheckProfileName returns an error unless an imported profile can have a name.
func CheckProfileName(name string) error {
	if name == fleet.SourceNode {
		return fleet.ErrInvalid
	}
	return fleet.CheckLabel(fleet.ObjectProfile, name)
}
