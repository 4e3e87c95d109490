package patch

// This file adds one item to a resource or removes one, such as a user or a mount.

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// resourceName returns the name of the resource at a path; false if the path is not that of a whole resource.
func resourceName(path string) (string, bool) {
	name, ok := strings.CutPrefix(path, "resources.")
	name = strings.Trim(name, `"`)
	return name, ok && path == resourcePath(name)
}

func resourcePath(name string) string { return fleet.FieldPath(fleet.Field{Path: "resources.*"}, name) }

// itemName returns the name of a user or a group, the mount point of a mount, or the device of swap space. Items of
// other resources have no name.
func itemName(resource string, item any) (name string) {
	record, _ := item.(map[string]any)
	switch resource {
	case "localusers", "localgroups":
		name, _ = record["name"].(string)
	case "fstab":
		if name, _ = record["file"].(string); name == "none" || name == "swap" {
			name, _ = record["spec"].(string)
		}
	}
	return name
}

// A resource is the value of one resource of a node or profile: a list, a map, or nil if it is not set.
type resource struct {
	name  string
	value any
}

func resourceOf(o fleet.Object, name string) resource {
	return resource{name, o.Settings().Resources[name].Value()}
}

// matcher returns a test of whether text is the name of an item, or the item itself as JSON or as a plain string.
func (r resource) matcher(text string) func(item any) bool {
	parsed, err := fleet.ParseResource([]byte(text))
	value := parsed.Value()
	valueName := itemName(r.name, value)
	return func(item any) bool {
		name := itemName(r.name, item) // names cost less to compare than whole items
		return item == any(text) || name == text || err == nil && name == valueName && reflect.DeepEqual(item, value)
	}
}

// without returns r without the items that text names, and whether it had one. In a map, text may also be a key.
func (r resource) without(text string) (_ resource, found bool) {
	switch all := r.value.(type) {
	case []any:
		left := slices.DeleteFunc(slices.Clone(all), r.matcher(text))
		return resource{r.name, left}, len(left) < len(all)
	case map[string]any:
		left := maps.Clone(all)
		maps.DeleteFunc(left, func(key string, item any) bool {
			return key == text || itemName(r.name, item) == text
		})
		return resource{r.name, left}, len(left) < len(all)
	}
	return r, false
}

// with returns r with an item, which replaces an item of the same name. A map takes all keys of an item without a name.
func (r resource) with(item any, text string) (resource, error) {
	name, matches := itemName(r.name, item), r.matcher(text)
	switch all := r.value.(type) {
	case nil:
		return resource{r.name, []any{item}}, nil
	case []any:
		at := slices.IndexFunc(all, func(old any) bool {
			return matches(old) || name != "" && itemName(r.name, old) == name
		})
		if at < 0 {
			return resource{r.name, append(all, item)}, nil
		}
		all[at] = item
		return r, nil
	case map[string]any:
		keys, isMap := item.(map[string]any)
		if name != "" {
			r, _ = r.without(name)
			keys = map[string]any{name: item}
		} else if !isMap {
			return r, fmt.Errorf(`%w item %.100s: the resource is a map; want {"KEY": VALUE}`, fleet.ErrInvalid, text)
		}
		maps.Copy(r.value.(map[string]any), keys)
		return r, nil
	}
	return r, fmt.Errorf("%w item: the resource is neither a list nor a map; set its whole value", fleet.ErrInvalid)
}

// An objectResource names one resource of one object.
type objectResource struct {
	object fleet.Object
	name   string
}

// editedResource returns a resource of o, with the items that the patch has added and removed so far.
func (e *editor) editedResource(o fleet.Object, name string) resource {
	if r, ok := e.edited[objectResource{o, name}]; ok {
		return r
	}
	return resourceOf(o, name)
}

// editResource keeps a resource of o for storeResources, since encoding it after each item would take minutes for a
// long list. An empty list or map unsets the resource.
func (e *editor) editResource(o fleet.Object, r resource) {
	if reflect.ValueOf(r.value).Len() == 0 {
		r.value = nil
	}
	e.edited[objectResource{o, r.name}] = r
}

// storeResources sets the fields of the resources whose items have changed.
func (e *editor) storeResources() error {
	for at, r := range e.edited {
		var text fleet.Resource
		if r.value != nil {
			text, _ = fleet.NewResource(r.value) // it was decoded from JSON
		}
		if err := e.set(at.object, resourcePath(r.name), string(text)); err != nil {
			return err
		}
	}
	return nil
}

// inheritedResources returns a resource as each profile of o has it, by the name of the profile.
func (e *editor) inheritedResources(o fleet.Object, name string) map[string]resource {
	all := map[string]resource{}
	for _, profile := range e.state.ProfileOrder(o.Profiles()) {
		key := [2]string{profile, name}
		if _, known := e.resources[key]; !known {
			p, _ := e.state.Profile(profile)
			e.resources[key] = resourceOf(fleet.Object{Profile: &p}, name)
		}
		all[profile] = e.resources[key]
	}
	return all
}

// profileWith returns a profile of o whose resource has the item that text names, or "".
func (e *editor) profileWith(o fleet.Object, name, text string) string {
	inherited := e.inheritedResources(o, name)
	for _, profile := range slices.Sorted(maps.Keys(inherited)) {
		key := [3]string{profile, name, text}
		if _, known := e.hasItem[key]; !known {
			_, e.hasItem[key] = inherited[profile].without(text)
		}
		if e.hasItem[key] {
			return profile
		}
	}
	return ""
}

// addResourceItem adds an item to a resource of every object.
func (e *editor) addResourceItem(v FieldValue, name string) error {
	item, err := fleet.ParseResource([]byte(v.Value))
	if err != nil {
		err = fmt.Errorf(`%w; want one item as JSON, such as {"name": "ada", "uid": 2001}, or "text" in quotes`, err)
		return &fleet.Refusal{Field: v.Field, Err: err}
	}
	if _, isList := item.Value().([]any); isList {
		err := fmt.Errorf("%w item: it is a list; add its items one by one, without [ and ]", fleet.ErrInvalid)
		return &fleet.Refusal{Field: v.Field, Err: err}
	}
	var inherit []string
	for _, o := range e.objects {
		if e.profileWith(o, name, string(item)) != "" {
			inherit = append(inherit, o.Ref().Name)
			continue
		}
		r := e.editedResource(o, name)
		for _, below := range e.inheritedResources(o, name) {
			if _, isMap := below.value.(map[string]any); isMap && r.value == nil { // a list would replace the map
				r.value = map[string]any{}
			}
		}
		if r, err = r.with(item.Value(), string(item)); err != nil {
			return &fleet.Refusal{Object: o.Ref(), Field: v.Field, Err: err}
		}
		e.editResource(o, r)
	}
	if len(inherit) > 0 {
		e.warnf("%s %s: the item is inherited, and is not added to %s a second time",
			e.Kind, fleet.FoldNames(inherit), v.Field)
	}
	return nil
}

// removeResourceItem removes an item from a resource of every object. One object at least must have it.
func (e *editor) removeResourceItem(v FieldValue, name string) error {
	changed := false
	for _, o := range e.objects {
		r, found := e.editedResource(o, name).without(v.Value)
		if found {
			changed = true
			e.editResource(o, r)
		} else if profile := e.profileWith(o, name, v.Value); profile != "" {
			err := fmt.Errorf("%w item %s: it comes from profile %s; remove it there", fleet.ErrInvalid, v.Value, profile)
			return &fleet.Refusal{Object: o.Ref(), Field: v.Field, Err: err}
		}
	}
	if changed {
		return nil
	}
	return e.errNoItem(v)
}

// warnOfReplacedItems warns if the new value of a resource has none of the users or mounts that an object has now.
func (e *editor) warnOfReplacedItems(v FieldValue, name string) {
	next := resource{name, fleet.Resource(v.Value).Value()}
	var objects, lost []string
	for _, o := range e.objects {
		items, _ := resourceOf(o, name).value.([]any)
		var names []string
		for _, item := range items {
			names = append(names, itemName(name, item))
		}
		kept := slices.ContainsFunc(names, func(one string) bool {
			_, found := next.without(one)
			return found || one == ""
		})
		if len(names) > 0 && !kept {
			objects, lost = append(objects, o.Ref().Name), append(lost, names...)
		}
	}
	if slices.Sort(lost); len(lost) > 0 {
		e.warnf("%s %s: this replaces all of %s, and so removes %s; to add an item and keep the others, use "+
			"--add-resource-item", e.Kind, fleet.FoldNames(objects), v.Field, phrase.List(slices.Compact(lost), 4))
	}
}
