// Command changed prints the packages whose tests a change can affect, for "make test-changed". It reads the names of
// the changed files from its input, and runs at the top of the repository.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
)

const module = "github.com/samara-hpc/samara/"

func main() {
	if err := run(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "changed:", err)
		os.Exit(1)
	}
}

func run(in io.Reader, out io.Writer) error {
	names, err := io.ReadAll(in)
	if err != nil {
		return err
	}
	all, err := listPackages()
	if err != nil {
		return err
	}
	files := strings.FieldsFunc(string(names), func(r rune) bool { return r == '\n' })
	for _, dir := range affected(all, files) {
		fmt.Fprintln(out, module+dir)
	}
	return nil
}

// A pkg has the imports of a package, as go list prints them.
type pkg struct {
	ImportPath                      string
	Deps, TestImports, XTestImports []string
}

// listPackages returns our packages by directory.
func listPackages() (map[string]pkg, error) {
	cmd := exec.Command("go", "list", "-tags=noboltdb,nosqlite,system", "-json=ImportPath,Deps,TestImports,XTestImports",
		"./...")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	all := map[string]pkg{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p pkg
		if err := d.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		all[strings.TrimPrefix(p.ImportPath, module)] = p
	}
	return all, nil
}

// affected returns the directories of the packages to test after some files have changed, sorted.
func affected(all map[string]pkg, files []string) (dirs []string) {
	for dir := range all {
		if slices.ContainsFunc(files, func(file string) bool { return compiles(all, dir, file) || reaches(dir, file) }) {
			dirs = append(dirs, dir)
		}
	}
	slices.Sort(dirs)
	return dirs
}

// compiles reports whether a file is a part of the tests of the package in dir, or of a package that they import.
func compiles(all map[string]pkg, dir, file string) bool {
	owner := path.Dir(file)
	for owner != "." && all[owner].ImportPath == "" {
		owner = path.Dir(owner)
	}
	if owner == dir || isTest(file) {
		return owner == dir
	}
	imported := func(name string) bool {
		return name == module+owner || slices.Contains(all[strings.TrimPrefix(name, module)].Deps, module+owner)
	}
	p := all[dir]
	return slices.ContainsFunc(slices.Concat([]string{p.ImportPath}, p.TestImports, p.XTestImports), imported)
}

func isTest(file string) bool {
	return strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/")
}

// reaches reports whether the tests in dir depend on a file that they do not compile: they run the program, or they
// read the file.
func reaches(dir, file string) bool {
	for _, r := range readers() {
		if strings.HasPrefix(file, r.prefix) && !isTest(file) {
			return slices.ContainsFunc(strings.Fields(r.packages), func(p string) bool { return matches(dir, p) })
		}
	}
	return false
}

func matches(dir, pattern string) bool {
	return strings.HasPrefix(dir, pattern) || dir == "test/suites/"+pattern
}

// A reader names the packages that depend on the files with a prefix, by the beginnings of their directories. A suite
// is named without test/suites.
type reader struct{ prefix, packages string }

// readers returns which tests depend on which files. The first row that matches a file counts.
func readers() []reader {
	const (
		source   = "layers released settings " // these suites read the source of the product
		program  = "test/suites/ cmd/samara"
		anything = "bootagent cmd fleet initramfs internal mesh raftstore seeder test"
	)
	return []reader{
		{"docs/reference/", "docs monitoring shipped cmd/samara internal/api internal/monitor/problem"},
		{"docs/", "docs dashboard e2e ha head monitoring packages swarmlab"},
		{"README.md", "docs"},
		{"CONTRIBUTING.md", "docs"},
		{"SECURITY.md", "docs"},
		{".github/", "docs"},
		{"packaging/", "docs install monitoring packages"},
		{"test/checksite/", "docs"},
		{"test/suites/released/", "cmd/samara internal/api internal/config internal/monitor/problem internal/overlay"},
		{"test/suites/", ""},
		{"test/lab/", ""},
		{"test/fakes/", ""},
		{"test/bench/", ""},
		{"test/demo/", ""},
		{"test/lint/", ""},
		{"test/mergegen/", ""},
		{"test/changed/", ""},
		{"test/tools/dex/", ""}, // only a long test uses it
		{"test/tools/actionlint/", ""},
		{"test/tools/govulncheck/", ""},
		{"test/tools/oapi-codegen/", "docs"},
		{"test/README.md", "docs"},
		{"internal/api/dashboard/", source + "dashboard internal/api"},
		{"internal/importer/prerelease/", source + "releases"},
		{"internal/importer/", source + "head"},
		{"internal/bmc/", source + "coldstart dashboard e2e ha head"},
		{"bootagent/", source + "crowd e2e install netboot swarmlab"},
		{"cmd/", program},
		{"fleet/", program},
		{"initramfs/", program},
		{"internal/", program},
		{"mesh/", program},
		{"raftstore/", program},
		{"seeder/", program},
		{"", anything}, // go.mod, the Makefile, the scripts in test, and whatever is new
	}
}
