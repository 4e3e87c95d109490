package released

import (
	"crypto/sha256"
	"fmt"
	"go/ast"
	"go/types"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// frozenFunctions lists the functions and methods of fleet that are promised, whether or not fleet needs them. No
// program writes the file, and the digest keeps it from growing by hand.
const (
	frozenFunctions = "testdata/fleet-functions.list"
	frozenDigest    = "5d374c5ba454c939bd960ea0921a46dd1e38a5dc14267e0edcc86bcb0178bcc7"
)

// fleetJobs are the functions that replicate the state. Fleet needs whatever they reach.
var fleetJobs = []string{"State.Apply", "State.WriteTo", "ReadState", "EncodeEntry", "DecodeEntry", "Entry.FormatIn"}

// stateReaders read unexported fields of the state, so no other package can have them.
var stateReaders = []string{"State.BootUndrainOf", "State.ReleasedData"}

// standardMethods has the types of the methods that the standard library calls through interfaces, by name.
var standardMethods = map[string][]string{
	"Error":         {"func() string"},
	"Is":            {"func(error) bool"},
	"Unwrap":        {"func() error", "func() []error"},
	"String":        {"func() string"},
	"GoString":      {"func() string"},
	"Format":        {"func(fmt.State, rune)"},
	"LogValue":      {"func() log/slog.Value"},
	"IsZero":        {"func() bool"},
	"MarshalJSON":   {"func() ([]byte, error)"},
	"UnmarshalJSON": {"func([]byte) error"},
	"MarshalText":   {"func() ([]byte, error)"},
	"AppendText":    {"func([]byte) ([]byte, error)"},
	"UnmarshalText": {"func([]byte) error"},
	"Read":          {"func([]byte) (int, error)"},
	"Write":         {"func([]byte) (int, error)"},
	"WriteTo":       {"func(io.Writer) (int64, error)"},
}

func TestFleetExportsOnlyWhatItNeeds(t *testing.T) {
	text, err := os.ReadFile(frozenFunctions)
	if err != nil {
		t.Fatal(err)
	}
	if fmt.Sprintf("%x", sha256.Sum256(text)) != frozenDigest {
		t.Fatalf("%s has changed; it is frozen, so restore it", frozenFunctions)
	}
	frozen := strings.Fields(string(text))
	for _, name := range unneeded(product(t)["fleet"], slices.Concat(fleetJobs, stateReaders)) {
		if !slices.Contains(frozen, name) {
			t.Errorf("fleet.%s could never be removed, and neither Apply nor the encoding of entries and snapshots needs it. "+
				"Make it a function in the package of its subject below internal, with the fleet.State or the object as "+
				"a parameter: see docs/internals.md", name)
		}
	}
}

// unneeded returns the sorted names of the exported functions and methods of p that are reached neither from the roots
// nor from a standard method.
func unneeded(p source, roots []string) (names []string) {
	g := useGraph{info: p.info, declarations: declarations(p), reached: map[types.Object]bool{}}
	for o := range g.declarations {
		if f, ok := o.(*types.Func); ok && (slices.Contains(roots, functionName(f)) || isStandardMethod(f)) {
			g.reach(f)
		}
	}
	for o := range g.declarations {
		if f, ok := o.(*types.Func); ok && f.Exported() && !g.reached[f] {
			names = append(names, functionName(f))
		}
	}
	slices.Sort(names)
	return names
}

// declarations returns the syntax of the functions, methods, variables and constants of p.
func declarations(p source) map[types.Object]ast.Node {
	all := map[types.Object]ast.Node{}
	for _, file := range p.files {
		for node := range ast.Preorder(file) {
			switch d := node.(type) {
			case *ast.FuncDecl:
				all[p.info.Defs[d.Name]] = d
			case *ast.ValueSpec:
				for _, name := range d.Names {
					all[p.info.Defs[name]] = d
				}
			}
		}
	}
	return all
}

// A useGraph finds the declarations of a package that others use.
type useGraph struct {
	info         *types.Info
	declarations map[types.Object]ast.Node
	reached      map[types.Object]bool
}

// reach marks o and all that it uses. The method of an interface uses its implementations.
func (g useGraph) reach(o types.Object) {
	if g.reached[o] {
		return
	}
	g.reached[o] = true
	if f, ok := o.(*types.Func); ok {
		g.reach(f.Origin())
		g.reachImplementations(f)
	}
	if declaration, ok := g.declarations[o]; ok {
		for node := range ast.Preorder(declaration) {
			if name, ok := node.(*ast.Ident); ok && g.info.Uses[name] != nil {
				g.reach(g.info.Uses[name])
			}
		}
	}
}

func (g useGraph) reachImplementations(method *types.Func) {
	of := receiver(method)
	if of == nil || !types.IsInterface(of) {
		return
	}
	for o := range g.declarations {
		f, ok := o.(*types.Func)
		if !ok || f.Name() != method.Name() || receiver(f) == nil {
			continue
		}
		if types.Implements(types.NewPointer(receiver(f)), of.Underlying().(*types.Interface)) {
			g.reach(f)
		}
	}
}

// receiver returns the type that f is a method of, or nil.
func receiver(f *types.Func) types.Type {
	if r := f.Signature().Recv(); r != nil {
		return types.Unalias(pointee(r.Type()))
	}
	return nil
}

// functionName returns "Function" or "Type.Method".
func functionName(f *types.Func) string {
	if of, ok := receiver(f).(*types.Named); ok {
		return of.Obj().Name() + "." + f.Name()
	}
	return f.Name()
}

func isStandardMethod(f *types.Func) bool {
	return receiver(f) != nil && slices.Contains(standardMethods[f.Name()], typeText(f.Type()))
}

func TestUnneededFunctionsAreFound(t *testing.T) {
	const methods = "type T int; func (T) M() {}; type U int; func (*U) M(int) {}; "
	for name, c := range map[string]struct {
		text string
		want []string
	}{
		"a function":         {"func F() {}", []string{"F"}},
		"methods":            {methods, []string{"T.M", "U.M"}},
		"an unneeded caller": {"func F() { g() }; func g() { H() }; func H() { F() }", []string{"F", "H"}},
		"an unused variable": {"var _ = F; func F() {}", []string{"F"}},
		"a needed caller":    {"func Root() { g() }; func g() { F() }; func F() {}", nil},
		"a needed table":     {"func Root() { v[0]() }; var v = []func(){F}; func F() {}", nil},
		"a namesake":         {methods + "func Root(t T) { t.M() }", []string{"U.M"}},
		"an interface":       {methods + "func Root(i interface{ M(int) }) { i.M(1) }", []string{"T.M"}},
		"a generic type":     {"type G[V any] int; func (G[V]) M(V) {}; func Root(g G[int]) { g.M(1) }", nil},
		"a standard method":  {`type T int; func (T) String() string { return "" }`, nil},
		"only its name":      {"type T int; func (T) String(int) {}", []string{"T.String"}},
	} {
		if diff := cmp.Diff(c.want, unneeded(checkSource(t, c.text), []string{"Root"})); diff != "" {
			t.Errorf("%s: unneeded names (-want +got):\n%s", name, diff)
		}
	}
}
