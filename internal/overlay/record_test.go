package overlay

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab/record"
)

func TestRecordHasTemplateNames(t *testing.T) {
	names := record.Names{}
	for name, f := range new(renderContext).functions() {
		switch {
		case name == checkFunction, name == valueFunction:
		case slices.Contains(unavailable, name):
			names[name] = "unavailable"
		default:
			names[name] = reflect.TypeOf(f).String()
		}
	}
	recordMembers(names, "", reflect.TypeFor[*root](), nil)
	for name, f := range (&renderContext{release: warewulf45}).functions() {
		if signature := reflect.TypeOf(f).String(); name[0] != '_' && names[name] != signature &&
			!slices.Contains(unavailable, name) {
			names["4.5:"+name] = signature
		}
	}
	for prefix, of := range map[string]reflect.Type{
		"4.5:": reflect.TypeFor[*oldRoot](),
		"4.6:": reflect.TypeFor[*importedRoot](),
	} {
		members := record.Names{}
		recordMembers(members, "", of, nil)
		for name, kind := range members {
			repeats := strings.HasPrefix(name, ".ThisNode.") || // the members of .AllNodes
				isEntryMethod(name) && !strings.HasPrefix(name, ".AllNodes[].Id.")
			if !repeats && names[name] != kind { // the others are those of Samara's templates
				names[prefix+name] = strings.ReplaceAll(kind, "github.com/samara-hpc/samara/internal/", "")
			}
		}
	}
	record.Check(t, "templates.txt", names)
}

// recordMembers adds what a template can select from a value, by its path. above are the types on that path.
func recordMembers(names record.Names, path string, t reflect.Type, above []reflect.Type) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	foreign := t.PkgPath() != "" && !strings.HasPrefix(t.PkgPath(), "github.com/samara-hpc/samara/")
	if foreign || slices.Contains(above, t) {
		return
	}
	above = append(above, t)
	// A template cannot tell a field from a method without arguments, nor whether the method may fail.
	add := func(name string, arguments []string, result reflect.Type) {
		names[path+"."+name] = strings.Join(append(arguments, result.String()), " -> ")
		recordMembers(names, path+"."+name, result, above)
	}
	for m := range reflect.PointerTo(t).Methods() {
		var arguments []string
		for i := 1; i < m.Type.NumIn(); i++ {
			arguments = append(arguments, m.Type.In(i).String())
		}
		if m.Type.NumOut() > 0 {
			add(m.Name, arguments, m.Type.Out(0))
		}
	}
	switch t.Kind() {
	case reflect.Slice:
		recordMembers(names, path+"[]", t.Elem(), above)
	case reflect.Map:
		recordMembers(names, path+".*", t.Elem(), above)
	case reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			if f.IsExported() {
				add(f.Name, nil, f.Type)
			}
		}
	}
}

// isEntryMethod reports whether a path ends with a method of entry.
func isEntryMethod(path string) bool {
	_, found := reflect.TypeFor[*entry]().MethodByName(path[strings.LastIndex(path, ".")+1:])
	return found
}
