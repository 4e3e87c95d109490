// Package released holds the record of released names: see test/lab/record. Its tests list the names that only the
// type checker can find: exported Go names, JSON fields, and the routes of the boot port.
package released

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const (
	module = "github.com/samara-hpc/samara/"
	root   = "../../.."
)

// A source is a package of the product after type checking.
type source struct {
	*types.Package
	files []*ast.File
	info  *types.Info
}

func newInfo() *types.Info {
	return &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{},
		Defs:  map[*ast.Ident]types.Object{},
		Uses:  map[*ast.Ident]types.Object{},
	}
}

// A listed is a package as go list describes it.
type listed struct {
	ImportPath, Dir, Export string
	GoFiles, Imports        []string
}

// A loader checks the product's packages from their source, which has the unexported names. It reads all other
// packages from the compiler's cache.
type loader struct {
	positions *token.FileSet
	listed    map[string]listed
	foreign   types.Importer
	loaded    map[string]source
}

var loadOnce = sync.OnceValues(load)

// product returns the packages outside test/ by their paths in the module.
func product(t *testing.T) map[string]source {
	t.Helper()
	all, err := loadOnce()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func load() (map[string]source, error) {
	ours, err := list("./...")
	if err != nil {
		return nil, err
	}
	imports := []string{"-export"}
	for path, p := range ours {
		if strings.HasPrefix(path, module+"test/") {
			delete(ours, path)
			continue
		}
		imports = append(imports, p.Imports...)
	}
	imports = slices.DeleteFunc(imports, func(path string) bool { return strings.HasPrefix(path, module) })
	compiled, err := list(imports...)
	if err != nil {
		return nil, err
	}
	l := loader{positions: token.NewFileSet(), listed: ours, loaded: map[string]source{}}
	l.foreign = importer.ForCompiler(l.positions, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(compiled[path].Export)
	})
	for path := range ours {
		if _, err := l.Import(path); err != nil {
			return nil, err
		}
	}
	return l.loaded, nil
}

func list(args ...string) (map[string]listed, error) {
	cmd := exec.Command("go", append([]string{"list", "-json=ImportPath,Dir,Export,GoFiles,Imports"}, args...)...)
	cmd.Dir, cmd.Stderr = root, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	all := map[string]listed{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listed
		if err := d.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		all[p.ImportPath] = p
	}
	return all, nil
}

// Import implements types.Importer.
func (l loader) Import(path string) (*types.Package, error) {
	name, ours := strings.CutPrefix(path, module)
	if !ours {
		return l.foreign.Import(path)
	}
	if s, done := l.loaded[name]; done {
		return s.Package, nil
	}
	p := l.listed[path]
	// go test caches a result until a file or directory changes that the test itself has opened.
	if _, err := os.ReadDir(p.Dir); err != nil {
		return nil, err
	}
	s := source{info: newInfo()}
	for _, file := range p.GoFiles {
		f, err := parser.ParseFile(l.positions, filepath.Join(p.Dir, file), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		s.files = append(s.files, f)
	}
	var err error
	s.Package, err = (&types.Config{Importer: l}).Check(path, l.positions, s.files, s.info)
	l.loaded[name] = s
	return s.Package, err
}

// check returns a package with one file that imports nothing.
func check(t *testing.T, text string) *types.Package {
	t.Helper()
	return checkSource(t, text).Package
}

// checkSource is like check, but also returns the syntax.
func checkSource(t *testing.T, text string) source {
	t.Helper()
	positions := token.NewFileSet()
	f, err := parser.ParseFile(positions, "p.go", "package p\n"+text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	s := source{files: []*ast.File{f}, info: newInfo()}
	s.Package, err = new(types.Config).Check(module+"p", positions, s.files, s.info)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// importable reports whether p is one of ours that other modules can import.
func importable(p *types.Package) bool {
	return strings.HasPrefix(p.Path(), module) && p.Name() != "main" && !strings.Contains(p.Path()+"/", "/internal/")
}

// qualifier names a package of ours by its path in the module, and any other by its whole path.
func qualifier(p *types.Package) string { return strings.TrimPrefix(p.Path(), module) }
