package settings

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// observers returns the functions in our tests that observe a field, by its path in fleet.Fields.
func observers(t *testing.T) map[string][]string {
	t.Helper()
	found := map[string][]string{}
	files := token.NewFileSet()
	err := filepath.WalkDir("../../..", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || !strings.HasSuffix(name, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(files, name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, d := range file.Decls {
			function, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			ast.Inspect(function, func(n ast.Node) bool {
				if path, ok := observed(n); ok {
					f, known := fleet.FieldByPath(path)
					if !known {
						t.Errorf("%s: settings.Observe of %q: want the path of a field, as a literal", files.Position(n.Pos()), path)
					}
					found[f.Path] = append(found[f.Path], function.Name.Name)
				}
				return true
			})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// observed returns the path in a call of Observe, "" if it is no literal.
func observed(n ast.Node) (path string, ok bool) {
	call, ok := n.(*ast.CallExpr)
	if !ok || len(call.Args) != 4 {
		return "", false
	}
	of, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || of.Sel.Name != "Observe" {
		return "", false
	}
	if pkg, ok := of.X.(*ast.Ident); !ok || pkg.Name != "settings" {
		return "", false
	}
	if literal, ok := call.Args[2].(*ast.BasicLit); ok {
		path, _ = strconv.Unquote(literal.Value)
	}
	return path, true
}

// No setting is only stored: a test observes the effect of each.
func TestAppliedSettingsAreThoseThatTestsObserve(t *testing.T) {
	by := observers(t)
	for _, f := range fleet.Fields() {
		if functions := by[f.Path]; !slices.Contains(functions, f.Applied) {
			t.Errorf("%s: its tag \"applied\" is %q, want a test that observes it; these do: %q", f.Path, f.Applied, functions)
		}
	}
}
