package revert

// This file compares and changes objects as trees of JSON values. Unlike fleet.Object.Values, these have everything:
// passwords, the items of resources, and parts that have only a name.

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// A tree is a JSON object.
type tree = map[string]any

// partKey returns the field that names the items of a list of parts, such as interfaces. The items of zeros are paths,
// and so their own names.
func partKey(list string) (key string, ok bool) {
	key, ok = map[string]string{
		"interfaces": "name", "disks": "device", "partitions": "label", "filesystems": "device", "raid": "name",
		"files": "path", "zeros": "",
	}[list]
	return key, ok
}

// toTree returns what people have set in an object, or nil for the zero Object. Lists of parts become trees by name.
func toTree(o fleet.Object) any {
	text, _ := json.Marshal(o) // the objects of a state can be encoded and decoded
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	var byKind map[string]tree
	_ = decoder.Decode(&byKind)
	t, exists := byKind[o.Ref().Kind]
	if !exists {
		return nil
	}
	for _, field := range []string{"revision", "created", "changed", "discover", "managed"} {
		delete(t, field)
	}
	return indexParts(t)
}

func indexParts(t tree) tree {
	for field, value := range t {
		if key, ok := partKey(field); ok {
			byName := tree{}
			for _, item := range value.([]any) {
				if part, ok := item.(tree); ok {
					byName[part[key].(string)] = indexParts(part)
				} else {
					byName[item.(string)] = item
				}
			}
			t[field] = byName
		}
	}
	return t
}

// listParts is the inverse of indexParts.
func listParts(v any) any {
	t, _ := v.(tree)
	for field, value := range t {
		if _, ok := partKey(field); ok {
			var list []any
			for _, name := range slices.Sorted(maps.Keys(value.(tree))) {
				list = append(list, listParts(value.(tree)[name]))
			}
			t[field] = list
		}
	}
	return v
}

// toObject returns the object that an edit must put so that the state has exactly a tree.
func toObject(kind string, t any) (o fleet.Object, err error) {
	text, _ := json.Marshal(tree{kind: listParts(t)}) // it has only decoded values
	err = json.Unmarshal(text, &o)
	if bmc := &o.Settings().BMC; bmc.Password == nil {
		bmc.Password = fleet.Secret{} // nil would keep the present one
	}
	return o, err
}

// A field is a value that a change has replaced. nil is unset. The empty path stands for the whole object.
type field struct {
	path    []string
	was, is any
}

// name returns the path as the command line shows it.
func (f field) name() string { return strings.TrimPrefix(strings.Join(f.path, "."), "zeros.") }

// compare returns the fields that differ between two values at a path. An object, a part or a resource that only one of
// them has is a single field, since half of it would be of no use.
func compare(path []string, was, is any) (fields []field) {
	if reflect.DeepEqual(was, is) {
		return nil
	}
	old, wasTree := was.(tree)
	next, isTree := is.(tree)
	whole := len(path) == 0
	if len(path) > 1 {
		_, isPart := partKey(path[len(path)-2])
		whole = isPart || path[0] == "resources"
	}
	if !wasTree && (was != nil || whole) || !isTree && (is != nil || whole) {
		return []field{{path, was, is}}
	}
	keys := slices.AppendSeq(slices.Collect(maps.Keys(old)), maps.Keys(next))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		fields = append(fields, compare(append(slices.Clip(path), key), old[key], next[key])...)
	}
	return fields
}

// valueAt returns the value at a path below v, or nil.
func valueAt(v any, path []string) any {
	for _, key := range path {
		t, _ := v.(tree)
		v = t[key]
	}
	return v
}

// withValue returns v with another value at a path. It modifies v.
func withValue(v any, path []string, value any) any {
	if len(path) == 0 {
		return value
	}
	t, ok := v.(tree)
	if !ok {
		t = tree{}
	}
	if t[path[0]] = withValue(t[path[0]], path[1:], value); t[path[0]] == nil {
		delete(t, path[0])
	}
	return t
}

// overlaps reports whether f and other change the same value, or the same items of a list.
func (f field) overlaps(other field) bool {
	added, removed, byItems := f.items()
	if more, fewer, ok := other.items(); ok && byItems && f.name() == other.name() {
		ours := slices.Concat(added, removed)
		return len(without(ours, slices.Concat(more, fewer))) < len(ours)
	}
	shared := min(len(f.path), len(other.path))
	return f.name() == other.name() || slices.Equal(f.path[:shared], other.path[:shared])
}

// isUndoneBy reports whether other takes back exactly the items that f has added to a list or removed from it.
func (f field) isUndoneBy(other field) bool {
	added, removed, ok := f.items()
	more, fewer, _ := other.items()
	return ok && reflect.DeepEqual(added, fewer) && reflect.DeepEqual(removed, more)
}

// items returns what f has added to a list and removed from it. ok is false unless that is all that f has done: if it
// is no list, or if it has moved or repeated an item.
func (f field) items() (added, removed []any, ok bool) {
	was, wasList := f.was.([]any)
	is, isList := f.is.([]any)
	added, removed = without(is, was), without(was, is)
	return added, removed, (wasList || f.was == nil) && (isList || f.is == nil) &&
		reflect.DeepEqual(without(was, removed), without(is, added))
}

// undo returns the present value of f without the change. ok is false if the present value lacks a part of the change.
func (f field) undo(present any) (_ any, ok bool) {
	if reflect.DeepEqual(present, f.is) {
		return f.was, true
	}
	if since := (field{f.path, f.is, present}); f.overlaps(since) {
		return nil, false
	}
	added, removed, _ := f.items()
	was, _ := f.was.([]any)
	list, _ := present.([]any)
	list = without(list, added)
	next := 0 // a removed item returns behind the one that it followed
	for _, item := range was {
		if index(removed, item) >= 0 {
			list = slices.Insert(list, next, item)
			next++
		} else if at := index(list, item); at >= 0 {
			next = at + 1
		}
	}
	if len(list) == 0 {
		return nil, true
	}
	return list, true
}

func index(list []any, item any) int {
	return slices.IndexFunc(list, func(other any) bool { return reflect.DeepEqual(item, other) })
}

// without returns the items of a list that others lacks, or nil.
func without(list, others []any) (rest []any) {
	for _, item := range list {
		if index(others, item) < 0 {
			rest = append(rest, item)
		}
	}
	return rest
}
