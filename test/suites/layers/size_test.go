package layers

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// maxMethods bounds the types that each new feature would otherwise add to.
const maxMethods = 60

// functionsOf returns the functions of a package without its tests, by the type of their receiver, or "".
func functionsOf(t *testing.T, dir string) map[string][]*ast.FuncDecl {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join("../../..", dir, "*.go"))
	if len(paths) == 0 {
		t.Fatalf("%s has no Go files: %v", dir, err)
	}
	all := map[string][]*ast.FuncDecl{}
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok {
				receiver := ""
				if f.Recv != nil {
					receiver = strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")
				}
				all[receiver] = append(all[receiver], f)
			}
		}
	}
	return all
}

func TestNoTypeGrowsWithEveryFeature(t *testing.T) {
	for _, dir := range []string{"bootagent", "internal/api", "internal/monitor"} {
		for receiver, methods := range functionsOf(t, dir) {
			if receiver != "" && len(methods) > maxMethods {
				t.Errorf("%s: %s has %d methods, want at most %d; give the new feature a type of its own",
					dir, receiver, len(methods), maxMethods)
			}
		}
	}
}

// The handlers share a package with the Server and the Changer, so the compiler lets them reach the fields of those.
func TestHandlersUseOnlyWhatTheyWereGiven(t *testing.T) {
	shortcut := regexp.MustCompile(`\.server$|\.(Changer|Status)\.(Store|View|Swarms|Controllers)$`)
	all := functionsOf(t, "internal/api")
	delete(all, "Server")
	delete(all, "Request")
	for _, f := range slices.Concat(slices.Collect(maps.Values(all))...) {
		for n := range ast.Preorder(f) {
			if s, ok := n.(*ast.SelectorExpr); ok && shortcut.MatchString(types.ExprString(s)) {
				t.Errorf("%s uses %s; give its handler a field for that", f.Name, types.ExprString(s))
			}
		}
	}
}
