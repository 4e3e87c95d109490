//go:build system && long

package install

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

const module = "github.com/samara-hpc/samara"

// buildImporter tidies, builds and runs a program of another module that imports packages of the checkout, which lies
// beside it as ../samara. Its go.mod ends with extra.
func buildImporter(t *testing.T, extra string, packages ...string) {
	t.Helper()
	dir := t.TempDir()
	absolute, err := filepath.Abs(checkout)
	if err != nil {
		t.Fatal(err)
	}
	run(t, dir, "ln", "-s", absolute, "samara")
	dir = filepath.Join(dir, "importer")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	program := "package main\n"
	for _, name := range packages {
		program += fmt.Sprintf("import _ %q\n", module+"/"+name)
	}
	write(t, filepath.Join(dir, "main.go"), program+"func main() {}\n")
	write(t, filepath.Join(dir, "go.mod"), "module importer\nreplace "+module+" => ../samara\n"+extra)
	write(t, filepath.Join(dir, "go.sum"), read(t, checkout, "go.sum")) // saves asking the checksum database
	run(t, dir, "go", "mod", "tidy")
	run(t, dir, "go", "run", "-tags=noboltdb,nosqlite", "-ldflags=-s -w", ".")
}

func TestPackagesResolveFromAnotherModule(t *testing.T) {
	t.Parallel()
	buildImporter(t, "", "raftstore", "fleet", "mesh", "initramfs")
}

func TestPackagesResolveWithTheLinesOfTheirComments(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"seeder", "bootagent"} {
		t.Run(name, func(t *testing.T) {
			comment := run(t, checkout, "go", "doc", "./"+name)
			lines := ""
			for _, found := range regexp.MustCompile(`(?m)^\s+(replace .*\n)`).FindAllStringSubmatch(comment, -1) {
				lines += found[1]
			}
			if lines == "" {
				t.Fatalf("the package comment has no replace directive:\n%s", comment)
			}
			buildImporter(t, lines, name)
		})
	}
}
