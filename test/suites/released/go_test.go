package released

import (
	"go/types"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/test/lab/record"
)

func TestRecordHasGoNames(t *testing.T) {
	names := record.Names{}
	for _, p := range product(t) {
		if importable(p.Package) {
			addExported(names, p.Package)
		}
	}
	record.Check(t, "go.txt", names)
}

// addExported adds the exported names of a package.
func addExported(names record.Names, p *types.Package) {
	for _, name := range p.Scope().Names() {
		o := p.Scope().Lookup(name)
		if !o.Exported() {
			continue
		}
		name = qualifier(p) + "." + name
		switch o := o.(type) {
		case *types.Const:
			names[name] = "const " + typeText(o.Type())
		case *types.Var:
			names[name] = "var " + typeText(o.Type())
		case *types.Func:
			names[name] = typeText(o.Type())
		case *types.TypeName:
			addType(names, name, o.Type())
		}
	}
}

// addType adds a type with its fields and methods, also those that it has by embedding.
func addType(names record.Names, name string, t types.Type) {
	head := "type "
	if n, ok := t.(*types.Named); ok {
		head = "type" + typeParameters(n.TypeParams()) + " "
	}
	switch u := t.Underlying().(type) {
	case *types.Struct:
		names[name] = head + "struct"
		for _, f := range fieldNames(u) {
			if v, ok := lookup(t, f).(*types.Var); ok {
				names[name+"."+f] = "field " + typeText(v.Type())
			}
		}
	case *types.Interface:
		names[name] = head + interfaceText(u)
	default:
		names[name] = head + typeText(u)
	}
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		if m.Obj().Exported() {
			names[name+"."+m.Obj().Name()] = "pointer method " + typeText(m.Type())
		}
	}
	for m := range types.NewMethodSet(t).Methods() {
		if m.Obj().Exported() {
			names[name+"."+m.Obj().Name()] = "method " + typeText(m.Type())
		}
	}
}

// lookup returns the exported field or method of t that has the name, or nil.
func lookup(t types.Type, name string) types.Object {
	o, _, _ := types.LookupFieldOrMethod(t, true, nil, name)
	return o
}

// fieldNames returns the names of the exported fields of s and of the structs that it embeds.
func fieldNames(s *types.Struct) []string {
	var all []string
	for f := range s.Fields() {
		if f.Exported() {
			all = append(all, f.Name())
		}
		if inner, ok := pointee(f.Type()).Underlying().(*types.Struct); ok && f.Embedded() {
			all = append(all, fieldNames(inner)...)
		}
	}
	return all
}

func pointee(t types.Type) types.Type {
	if p, ok := t.Underlying().(*types.Pointer); ok {
		return p.Elem()
	}
	return t
}

// interfaceText lists the methods of an interface that other packages can implement, since a new one breaks them.
func interfaceText(i *types.Interface) string {
	if !i.IsMethodSet() {
		return typeText(i)
	}
	var methods []string
	for m := range i.Methods() {
		if !m.Exported() {
			return "sealed interface"
		}
		methods = append(methods, m.Name())
	}
	slices.Sort(methods)
	return "interface{" + strings.Join(methods, ", ") + "}"
}

// typeText returns a type as Go writes it, without the names of parameters.
func typeText(t types.Type) string {
	text := types.TypeString(withoutNames(t), qualifier)
	if s, ok := t.(*types.Signature); ok {
		return "func" + typeParameters(s.TypeParams()) + strings.TrimPrefix(text, "func")
	}
	return text
}

func typeParameters(list *types.TypeParamList) string {
	var all []string
	for p := range list.TypeParams() {
		all = append(all, p.Obj().Name()+" "+typeText(p.Constraint()))
	}
	if len(all) == 0 {
		return ""
	}
	return "[" + strings.Join(all, ", ") + "]"
}

func withoutNames(t types.Type) types.Type {
	unnamed := func(list *types.Tuple) *types.Tuple {
		var all []*types.Var
		for v := range list.Variables() {
			all = append(all, types.NewParam(0, nil, "", withoutNames(v.Type())))
		}
		return types.NewTuple(all...)
	}
	switch t := t.(type) {
	case *types.Signature:
		return types.NewSignatureType(nil, nil, nil, unnamed(t.Params()), unnamed(t.Results()), t.Variadic())
	case *types.Pointer:
		return types.NewPointer(withoutNames(t.Elem()))
	case *types.Slice:
		return types.NewSlice(withoutNames(t.Elem()))
	case *types.Map:
		return types.NewMap(t.Key(), withoutNames(t.Elem()))
	case *types.Chan:
		return types.NewChan(t.Dir(), withoutNames(t.Elem()))
	}
	return t
}

// brokenBy returns the names of before that after lacks or has with another type.
func brokenBy(before, after record.Names) []string {
	var all []string
	for name, kind := range before {
		if after[name] != kind {
			all = append(all, name)
		}
	}
	slices.Sort(all)
	return all
}

func TestChangesOfGoNamesAreFound(t *testing.T) {
	for name, c := range map[string]struct {
		before, after string
		broken        []string
	}{
		"a removed function":  {"func F() {}", "func f() {}", []string{"p.F"}},
		"another parameter":   {"func F(int) {}", "func F(int64) {}", []string{"p.F"}},
		"renamed parameters":  {"func F(a func(b int)) {}", "func F(x func(y int)) {}", nil},
		"a typed constant":    {"const C = 1", "const C int = 1", []string{"p.C"}},
		"another variable":    {"var V int", "var V string", []string{"p.V"}},
		"another field type":  {"type T struct{ A int }", "type T struct{ A uint }", []string{"p.T.A"}},
		"a new field":         {"type T struct{ A int }", "type T struct{ A, B int }", nil},
		"a promoted field":    {"type T struct{ u }; type u struct{ A int }", "type T struct{}", []string{"p.T.A"}},
		"a pointer receiver":  {"type T int; func (T) M() {}", "type T int; func (*T) M() {}", []string{"p.T.M"}},
		"a grown interface":   {"type I interface{ A() }", "type I interface{ A(); B() }", []string{"p.I"}},
		"a grown sealed one":  {"type I interface{ a() }", "type I interface{ a(); B() }", nil},
		"a narrow constraint": {"func F[T any](T) {}", "func F[T comparable](T) {}", []string{"p.F"}},
	} {
		before, after := record.Names{}, record.Names{}
		addExported(before, check(t, c.before))
		addExported(after, check(t, c.after))
		if diff := cmp.Diff(c.broken, brokenBy(before, after)); diff != "" {
			t.Errorf("%s: broken names (-want +got):\n%s", name, diff)
		}
	}
}
