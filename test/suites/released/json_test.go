package released

import (
	"go/ast"
	"go/constant"
	"go/types"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/test/lab/record"
)

// TestRecordHasJSONFields records the bodies of all routes. A struct of an importable package keeps its name, so its
// fields are recorded once, under that name. Those of other structs are recorded by their paths in each body, so that
// such a struct may be renamed or moved.
func TestRecordHasJSONFields(t *testing.T) {
	w := jsonWalker{record.Names{}}
	for _, p := range product(t) {
		if importable(p.Package) {
			w.addTagged(p.Package)
		}
	}
	for route, e := range endpoints(t) {
		w.addBody(route+" request ", e.request)
		w.addBody(route+" answer ", e.answer)
	}
	record.Check(t, "json.txt", w.names)
}

// TestRecordHasJSONOutput records what commands print with -o json: the values of the fields named data and view
// in cmd/samara. Each is recorded under the name of the function that makes it: if you rename that function, rename
// it in output.txt too. The structs of importable packages are in json.txt.
func TestRecordHasJSONOutput(t *testing.T) {
	w := jsonWalker{record.Names{}}
	samara := product(t)["cmd/samara"]
	for _, file := range samara.files {
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok {
				w.addOutput(samara, f)
			}
		}
	}
	for name := range w.names {
		if !strings.Contains(name, " prints ") {
			delete(w.names, name)
		}
	}
	record.Check(t, "output.txt", w.names)
}

// TestRecordHasBootRoutes records the routes of the boot port, which firmware and first stages ask for.
func TestRecordHasBootRoutes(t *testing.T) {
	names := record.Names{}
	netboot := product(t)["internal/boot/netboot"]
	for _, file := range netboot.files {
		for n := range ast.Preorder(file) {
			if call, ok := n.(*ast.CallExpr); ok && strings.HasSuffix(types.ExprString(call.Fun), ".HandleFunc") {
				names[netboot.text(call.Args[0])] = "anyone"
			}
		}
	}
	record.Check(t, "boot-routes.txt", names)
}

// elements returns the values in a literal of a struct by field, and those of a map by constant key.
func (s source) elements(literal *ast.CompositeLit) map[string]ast.Expr {
	all := map[string]ast.Expr{}
	fields, isStruct := s.info.TypeOf(literal).Underlying().(*types.Struct)
	for i, e := range literal.Elts {
		switch pair, keyed := e.(*ast.KeyValueExpr); {
		case keyed && isStruct:
			all[types.ExprString(pair.Key)] = pair.Value
		case keyed:
			all[s.text(pair.Key)] = pair.Value
		case isStruct:
			all[fields.Field(i).Name()] = e
		}
	}
	return all
}

// text returns the value of a string constant, and "*" for any other expression.
func (s source) text(e ast.Expr) string {
	if v := s.info.Types[e].Value; v != nil && v.Kind() == constant.String {
		return constant.StringVal(v)
	}
	return "*"
}

// A jsonWalker lists the values that encoding/json writes for a type, with paths as in jq.
type jsonWalker struct{ names record.Names }

// addBody adds a request or an answer, unless it is not JSON, or OpenAPI defines its fields.
func (w jsonWalker) addBody(path string, t types.Type) {
	others := []string{"None", "Stream", "Bytes", "ImportRequest", "metricsText", "document"}
	if !slices.Contains(others, strings.TrimPrefix(typeText(t), "internal/api.")) {
		w.add(path, t, nil)
	}
}

// addOutput adds the values that a function passes on for printing.
func (w jsonWalker) addOutput(s source, f *ast.FuncDecl) {
	for n := range ast.Preorder(f) {
		literal, ok := n.(*ast.CompositeLit)
		if !ok {
			continue
		}
		for field, value := range s.elements(literal) {
			if field != "data" && field != "view" {
				continue
			}
			path := f.Name.Name + " prints "
			object, isLiteral := value.(*ast.CompositeLit)
			if _, isMap := s.info.TypeOf(value).(*types.Map); !isMap || !isLiteral {
				w.add(path, s.info.TypeOf(value), nil)
				continue
			}
			for key, value := range s.elements(object) {
				w.add(path+"."+key, s.info.TypeOf(value), nil)
			}
		}
	}
}

// addTagged adds the exported structs of a package that have JSON tags.
func (w jsonWalker) addTagged(p *types.Package) {
	for _, name := range p.Scope().Names() {
		o, isType := p.Scope().Lookup(name).(*types.TypeName)
		if !isType || !o.Exported() {
			continue
		}
		if s, ok := o.Type().Underlying().(*types.Struct); ok && strings.Contains(s.String(), "json:") {
			w.addNamed(o.Type(), s)
		}
	}
}

// addNamed adds the fields of a struct under its name, which it returns.
func (w jsonWalker) addNamed(t types.Type, s *types.Struct) string {
	name := typeText(t)
	if w.names[name] == "" {
		w.names[name] = "object"
		w.addFields(name, s, nil)
	}
	return name
}

// add adds a value and those within it. above are the structs that contain it.
func (w jsonWalker) add(path string, t types.Type, above []*types.Struct) {
	t = types.Unalias(pointee(t))
	kind := "any"
	switch u := t.Underlying(); {
	case lookup(t, "MarshalText") != nil, isBytes(u):
		kind = "string"
	case lookup(t, "MarshalJSON") != nil:
	default:
		kind = w.addByKind(path, t, above)
	}
	if strings.HasSuffix(path, " ") {
		path += "."
	}
	if known := w.names[path]; known != "" { // one function may print values of several types
		kind = strings.Join(slices.Compact(slices.Sorted(strings.SplitSeq(known+" or "+kind, " or "))), " or ")
	}
	w.names[path] = kind
}

// addByKind adds the values within one that has no encoding of its own, and returns its type in JSON.
func (w jsonWalker) addByKind(path string, t types.Type, above []*types.Struct) string {
	switch u := t.Underlying().(type) {
	case *types.Basic:
		return basicText(u)
	case *types.Slice:
		w.add(path+"[]", u.Elem(), above)
		return "array"
	case *types.Array:
		w.add(path+"[]", u.Elem(), above)
		return "array"
	case *types.Map:
		w.add(path+".*", u.Elem(), above)
		return "object"
	case *types.Struct:
		if n, ok := t.(*types.Named); ok && n.Obj().Exported() && importable(n.Obj().Pkg()) {
			return w.addNamed(t, u)
		}
		if !slices.Contains(above, u) {
			w.addFields(path, u, append(above, u))
		}
		return "object"
	}
	return "any"
}

func (w jsonWalker) addFields(path string, s *types.Struct, above []*types.Struct) {
	for name, t := range jsonFields(s) {
		w.add(path+"."+name, t, above)
	}
}

// jsonFields returns the types of a struct's fields by their names in JSON. Its own hide those of embedded structs.
func jsonFields(s *types.Struct) map[string]types.Type {
	all := map[string]types.Type{}
	for i := range s.NumFields() {
		f := s.Field(i)
		name, options, _ := strings.Cut(reflect.StructTag(s.Tag(i)).Get("json"), ",")
		if inner, ok := pointee(f.Type()).Underlying().(*types.Struct); ok && f.Embedded() && name == "" {
			for name, t := range jsonFields(inner) {
				if all[name] == nil {
					all[name] = t
				}
			}
			continue
		}
		if !f.Exported() || name == "-" {
			continue
		}
		if name == "" {
			name = f.Name()
		}
		all[name] = f.Type()
		if slices.Contains(strings.Split(options, ","), "string") {
			all[name] = types.Typ[types.String]
		}
	}
	return all
}

func isBytes(t types.Type) bool {
	s, ok := t.(*types.Slice)
	return ok && types.Identical(s.Elem(), types.Typ[types.Byte])
}

func basicText(b *types.Basic) string {
	switch {
	case b.Info()&types.IsBoolean != 0:
		return "boolean"
	case b.Info()&types.IsInteger != 0:
		return "integer"
	case b.Info()&types.IsFloat != 0:
		return "number"
	}
	return "string"
}

func TestChangesOfJSONFieldsAreFound(t *testing.T) {
	const before = "type t struct{ A int `json:\"a\"`; B []u `json:\"b\"` }; type u struct{ C bool }"
	for name, c := range map[string]struct {
		old, new string
		broken   []string
	}{
		"a renamed key":    {`"a"`, `"z"`, []string{"t.a"}},
		"a hidden field":   {`"a"`, `"-"`, []string{"t.a"}},
		"a quoted number":  {`"a"`, `"a,string"`, []string{"t.a"}},
		"a renamed field":  {"A int", "Z int64", nil},
		"a nested type":    {"C bool", "C string", []string{"t.b[].C"}},
		"a list no longer": {"[]u", "u", []string{"t.b", "t.b[]", "t.b[].C"}},
		"an embedded part": {"struct{ C bool }", "struct{ v }; type v struct{ C bool }", nil},
		"a text encoding": {
			"C bool }", "C bool }; func (u) MarshalText() ([]byte, error) { return nil, nil }",
			[]string{"t.b[]", "t.b[].C"},
		},
	} {
		fields := func(text string) record.Names {
			w := jsonWalker{record.Names{}}
			w.add("t", check(t, text).Scope().Lookup("t").Type(), nil)
			return w.names
		}
		got := brokenBy(fields(before), fields(strings.Replace(before, c.old, c.new, 1)))
		if diff := cmp.Diff(c.broken, got); diff != "" {
			t.Errorf("%s: broken names (-want +got):\n%s", name, diff)
		}
	}
}
