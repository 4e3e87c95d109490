package patch

// This file applies the items of a patch to the resources of its objects. All items of a resource are applied in one
// pass over it, so that the time grows with their number and not with its square.

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// An item is what a patch adds to a resource or removes from it.
type item struct {
	FieldValue
	value     any
	canonical string // "" if the text is no JSON
}

// A resourceEdit has all items of a patch for one resource, and what has become of them so far.
type resourceEdit struct {
	name          string
	removes, adds []item
	profiles      map[string]inheritedResource // cache of editor.inherited
	found         map[int]bool                 // the removes that an object had
	inheritors    map[int][]string             // for each of adds, the objects that have it from a profile
}

// An inheritedResource is a resource as a profile has it.
type inheritedResource struct {
	profile string
	isMap   bool
	labels  labels
}

// editResources removes items from resources and then adds items.
func (e *editor) editResources() error {
	edits, err := e.resourceEdits()
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(edits)) {
		edit := edits[name]
		for _, o := range e.objects {
			if err := e.editResource(o, edit); err != nil {
				return err
			}
		}
		for i, removed := range edit.removes {
			if !edit.found[i] {
				return e.errNoItem(removed.FieldValue)
			}
		}
		e.warnOfInheritedItems(edit)
	}
	return nil
}

// warnOfInheritedItems gives one warning for all items that the same objects inherit.
func (e *editor) warnOfInheritedItems(edit *resourceEdit) {
	counts := map[string]int{}
	for _, objects := range edit.inheritors {
		counts[fleet.FoldNames(objects)]++
	}
	for _, objects := range slices.Sorted(maps.Keys(counts)) {
		what := "the item is inherited, and is"
		if counts[objects] > 1 {
			what = fmt.Sprintf("%d items are inherited, and are", counts[objects])
		}
		e.warnf("%s %s: %s not added to %s a second time", e.Kind, objects, what, resourcePath(edit.name))
	}
}

// isResource reports whether the objects have a whole resource at a path.
func (e *editor) isResource(path string) bool {
	_, ok := resourceName(path)
	return ok && e.hasSettings()
}

// resourceEdits returns the items of the patch by the name of their resource.
func (e *editor) resourceEdits() (map[string]*resourceEdit, error) {
	edits := map[string]*resourceEdit{}
	for at, v := range slices.Concat(e.Remove, e.Add) {
		removes := at < len(e.Remove)
		if !e.isResource(v.Field) || removes && v.Value == "" {
			continue
		}
		name, _ := resourceName(v.Field)
		if edits[name] == nil {
			edits[name] = &resourceEdit{
				name: name, profiles: map[string]inheritedResource{}, found: map[int]bool{}, inheritors: map[int][]string{},
			}
		}
		next, err := parseItem(v)
		switch edit := edits[name]; {
		case removes: // any text may be the name of an item
			edit.removes = append(edit.removes, next)
		case err != nil:
			return nil, &fleet.Refusal{Field: v.Field, Err: err}
		default:
			edit.adds = append(edit.adds, next)
		}
	}
	return edits, nil
}

// parseItem returns the item of v, and an error if it cannot be added.
func parseItem(v FieldValue) (item, error) {
	value := fleet.Resource(v.Value).Value()
	if value == nil { // the text is null, or no JSON
		if _, err := fleet.ParseResource([]byte(v.Value)); err != nil {
			return item{FieldValue: v}, fmt.Errorf(`%w in %s; want one item as JSON, such as `+
				`{"name": "ada", "uid": 2001}, or "text" in quotes`, err, phrase.Abbreviate(v.Value, 60, "..."))
		}
	}
	parsed := item{v, value, canonical(value)}
	if _, isList := value.([]any); isList {
		return parsed, fmt.Errorf("%w item: it is a list; add its items one by one, without [ and ]", fleet.ErrInvalid)
	}
	return parsed, nil
}

// editResource applies the items of one resource to one object.
func (e *editor) editResource(o fleet.Object, edit *resourceEdit) error {
	if err := e.ctx.Err(); err != nil {
		return err
	}
	r, inherited := resourceOf(o, edit.name), e.inherited(o, edit)
	refuse := func(err error) error { return &fleet.Refusal{Object: o.Ref(), Field: resourcePath(r.name), Err: err} }
	own, removes := r.labels(), labels{}
	for i, old := range edit.removes {
		if own.hasAny(old.Value, old.canonical) {
			edit.found[i] = true
			removes.add(old.Value, old.canonical)
		} else if profile := profileWith(inherited, old.Value, old.canonical); profile != "" {
			return refuse(fmt.Errorf("%w item %s: it comes from profile %s; remove it there",
				fleet.ErrInvalid, old.Value, profile))
		}
	}
	adds := make([]item, 0, len(edit.adds))
	for i, next := range edit.adds {
		if profileWith(inherited, next.canonical) != "" {
			edit.inheritors[i] = append(edit.inheritors[i], o.Ref().Name)
		} else {
			adds = append(adds, next)
		}
	}
	if len(removes)+len(adds) == 0 {
		return nil
	}
	if len(removes) > 0 {
		r = r.without(removes)
	}
	if r.value == nil {
		r.value = []any{}
		if slices.ContainsFunc(inherited, func(below inheritedResource) bool { return below.isMap }) {
			r.value = map[string]any{} // a list would replace the map
		}
	}
	r, err := r.with(adds)
	if err != nil {
		return refuse(err)
	}
	text := r.text()
	if len(text) > fleet.MaxResource { // refuse it now, and not after the same work for all other objects
		return refuse(fmt.Errorf("%w value: %d bytes as JSON, at most %d; add fewer items, or put the rest into a file "+
			"of an overlay", fleet.ErrInvalid, len(text), fleet.MaxResource))
	}
	return e.set(o, resourcePath(r.name), text)
}

// inherited returns a resource as each profile of o has it, in the order of their names.
func (e *editor) inherited(o fleet.Object, edit *resourceEdit) (all []inheritedResource) {
	for _, profile := range slices.Sorted(slices.Values(e.state.ProfileOrder(o.Profiles()))) {
		if _, known := edit.profiles[profile]; !known {
			p, _ := e.state.Profile(profile)
			r := resourceOf(fleet.Object{Profile: &p}, edit.name)
			_, isMap := r.value.(map[string]any)
			edit.profiles[profile] = inheritedResource{profile, isMap, r.labels()}
		}
		all = append(all, edit.profiles[profile])
	}
	return all
}

// profileWith returns the first profile that has an item with one of the labels, or "".
func profileWith(inherited []inheritedResource, texts ...string) string {
	for _, r := range inherited {
		if r.labels.hasAny(texts...) {
			return r.profile
		}
	}
	return ""
}

// warnOfReplacedItems warns if the new value of a resource has none of the users or mounts that an object has now.
func (e *editor) warnOfReplacedItems(v FieldValue, name string) {
	next := resource{name, fleet.Resource(v.Value).Value()}.labels()
	var objects, lost []string
	for _, o := range e.objects {
		items, _ := resourceOf(o, name).value.([]any)
		var names []string
		for _, item := range items {
			names = append(names, itemName(name, item))
		}
		if len(names) > 0 && !next.hasAny(names...) && !slices.Contains(names, "") {
			objects, lost = append(objects, o.Ref().Name), append(lost, names...)
		}
	}
	if slices.Sort(lost); len(lost) > 0 {
		e.warnf("%s %s: this replaces all of %s, and so removes %s; to add an item and keep the others, use "+
			"--add-resource-item", e.Kind, fleet.FoldNames(objects), v.Field, phrase.List(slices.Compact(lost), 4))
	}
}
