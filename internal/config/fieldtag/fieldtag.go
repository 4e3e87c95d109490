// Package fieldtag reads the tags of settings that package fleet itself has no use for. fleet.Field lists them.
package fieldtag

import (
	"cmp"
	"maps"
	"reflect"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// ByPath returns the values of a tag for the fields of a node that have it, by fleet.Field.Path. The tag of a part,
// such as bmc or interfaces, applies to all fields within.
func ByPath(key string) map[string]string {
	values := map[string]string{}
	var add func(t reflect.Type, above, inherited string)
	add = func(t reflect.Type, above, inherited string) {
		for f := range t.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			path, value := above+name, cmp.Or(f.Tag.Get(key), inherited)
			switch kind := f.Type.Kind(); {
			case f.Anonymous:
				add(f.Type, above, value)
			case f.Tag.Get("doc") != "" && kind == reflect.Map:
				values[path+".*"] = value
			case f.Tag.Get("doc") != "":
				values[path] = value
			case kind == reflect.Struct:
				add(f.Type, path+".", value)
			case kind == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct:
				add(f.Type.Elem(), path+".*.", value)
			}
		}
	}
	add(reflect.TypeFor[fleet.Node](), "", "")
	maps.DeleteFunc(values, func(_, value string) bool { return value == "" })
	return values
}
