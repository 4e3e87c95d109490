package patch

// This file adds items to the value of a resource and removes them, such as users or mounts.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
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

// canonical returns a text that is the same for equal items.
func canonical(item any) string {
	text, _ := json.Marshal(item) // it was decoded from JSON
	return string(text)
}

// labels is a set of the texts by which a patch names items.
type labels map[string]bool

func (l labels) add(texts ...string) {
	for _, text := range texts {
		if text != "" {
			l[text] = true
		}
	}
}

func (l labels) hasAny(texts ...string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return l[text] })
}

// listLabels returns the labels of an item of a list: its name, and the item as a plain string and as JSON.
func (r resource) listLabels(item any) []string {
	plain, _ := item.(string)
	return []string{itemName(r.name, item), plain, canonical(item)}
}

// labels returns the labels of all items. In a map, they are its keys and the names of its values.
func (r resource) labels() labels {
	found := labels{}
	switch all := r.value.(type) {
	case []any:
		for _, item := range all {
			found.add(r.listLabels(item)...)
		}
	case map[string]any:
		for key, item := range all {
			found.add(key, itemName(r.name, item))
		}
	}
	return found
}

// without deletes the items that have one of the labels.
func (r resource) without(l labels) resource {
	switch all := r.value.(type) {
	case []any:
		r.value = slices.DeleteFunc(all, func(item any) bool { return l.hasAny(r.listLabels(item)...) })
	case map[string]any:
		maps.DeleteFunc(all, func(key string, item any) bool { return l.hasAny(key, itemName(r.name, item)) })
	}
	return r
}

// with adds items, each of which replaces an item of the same name. A map takes all keys of an item without a name.
func (r resource) with(items []item) (resource, error) {
	switch all := r.value.(type) {
	case []any:
		return resource{r.name, r.addToList(all, items)}, nil
	case map[string]any:
		return r, r.addToMap(all, items)
	}
	return r, fmt.Errorf("%w item: the resource is neither a list nor a map; set its whole value", fleet.ErrInvalid)
}

func (r resource) addToList(all []any, items []item) []any {
	places := make(map[string]int, len(all)+len(items))
	for at, old := range slices.Backward(all) { // the first of equal items is replaced
		places[cmp.Or(itemName(r.name, old), canonical(old))] = at
	}
	for _, next := range items {
		identity := cmp.Or(itemName(r.name, next.value), next.canonical)
		if at, found := places[identity]; found {
			all[at] = next.value
		} else {
			places[identity], all = len(all), append(all, next.value)
		}
	}
	return all
}

func (r resource) addToMap(all map[string]any, items []item) error {
	replaced := labels{}
	for _, next := range items {
		replaced.add(itemName(r.name, next.value))
	}
	maps.DeleteFunc(all, func(_ string, old any) bool { return replaced[itemName(r.name, old)] })
	for _, next := range items {
		keys, isMap := next.value.(map[string]any)
		switch name := itemName(r.name, next.value); {
		case name != "":
			all[name] = next.value
		case isMap:
			maps.Copy(all, keys)
		default:
			return fmt.Errorf(`%w item %.100s: the resource is a map; want {"KEY": VALUE}`, fleet.ErrInvalid, next.Value)
		}
	}
	return nil
}

// text returns r as the value of a field. An empty list or map unsets the field.
func (r resource) text() string {
	if text := canonical(r.value); text != "[]" && text != "{}" {
		return text
	}
	return ""
}
