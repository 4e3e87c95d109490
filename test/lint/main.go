// Command lint runs golangci-lint and shellcheck for "make lint", at the top of the repository.
//
// The findings of go vet and staticcheck count on every line. Those of the other linters count only on lines that were
// added since a base commit, and shellcheck reads only scripts that were added since then. One run of golangci-lint
// serves both kinds, because staticcheck takes minutes for the dependencies.
package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	base := flag.String("base", "", "`commit` after which lines are new")
	tags := flag.String("tags", "", "build `tags` besides system and long")
	flag.Parse()
	if err := run(*base, *tags, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "lint:", err)
		os.Exit(1)
	}
}

func run(base, tags string, w io.Writer) error {
	added, err := addedSince(".", base)
	if err != nil {
		return err
	}
	scriptsErr := shellcheck(added.scripts, w)
	fmt.Fprintln(w, "building golangci-lint, which takes minutes the first time")
	linter, err := buildLinter()
	if err != nil {
		return errors.Join(scriptsErr, err)
	}
	fmt.Fprintln(w, "golangci-lint with the tags system and long")
	all, err := analyse(linter, "--build-tags="+tags+",system,long")
	if err != nil {
		return errors.Join(scriptsErr, err)
	}
	// The first run has read this code too, so the slow linters are left out. Helpers of tagged tests are unused here.
	fmt.Fprintln(w, "golangci-lint without them")
	untagged, err := analyse(linter, "--build-tags="+tags, "--disable=staticcheck,unused")
	return errors.Join(scriptsErr, err, report(append(all, untagged...), added, w))
}

// buildLinter builds the golangci-lint that test/tools/golangci-lint/go.mod pins, and returns its path. Unlike go tool,
// go build takes -trimpath, and so shares compiled packages with the product.
func buildLinter() (string, error) {
	path, err := filepath.Abs("bin/golangci-lint")
	if err != nil {
		return "", err
	}
	cmd := exec.Command("go", "build", "-C", "test/tools/golangci-lint", "-trimpath", "-buildvcs=false", "-ldflags=-s -w",
		"-o", path, "github.com/golangci/golangci-lint/v2/cmd/golangci-lint")
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("build golangci-lint: %w", err)
	}
	return path, nil
}

func shellcheck(scripts []string, w io.Writer) error {
	if len(scripts) == 0 {
		return nil
	}
	cmd := exec.Command("shellcheck", append([]string{"--format=gcc", "--external-sources", "--"}, scripts...)...)
	cmd.Stdout, cmd.Stderr = w, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("shellcheck on new scripts: %w", err)
	}
	return nil
}

// A finding is an issue in the JSON output of golangci-lint.
type finding struct {
	FromLinter string
	Text       string
	Pos        struct {
		Filename     string
		Line, Column int
	}
}

// countsOnOldLines reports whether the compiler, go vet or staticcheck with its default checks would report f.
func (f finding) countsOnOldLines() bool {
	switch f.FromLinter {
	case "typecheck", "govet", "unused":
		return true
	case "staticcheck":
		check, _, _ := strings.Cut(f.Text, ":")
		return !strings.HasPrefix(check, "QF") && check != "ST1023" && check != "SA9003"
	}
	return false
}

// analyse returns what golangci-lint finds in all packages.
func analyse(linter string, flags ...string) ([]finding, error) {
	args := []string{"run", "--output.json.path=stdout", "--show-stats=false", "--issues-exit-code=0"}
	cmd := exec.Command(linter, slices.Concat(args, flags, []string{"--allow-serial-runners", "./..."})...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	var result struct{ Issues []finding }
	if err == nil {
		err = json.Unmarshal(out, &result)
	}
	if err != nil {
		return nil, fmt.Errorf("golangci-lint %s: %w", strings.Join(flags, " "), err)
	}
	return result.Issues, nil
}

// report prints each finding that counts, once, and returns an error if there is any.
func report(all []finding, added additions, w io.Writer) error {
	all = slices.DeleteFunc(all, func(f finding) bool {
		return !f.countsOnOldLines() && !added.lines[line{f.Pos.Filename, f.Pos.Line}]
	})
	slices.SortFunc(all, func(a, b finding) int {
		return cmp.Or(cmp.Compare(a.Pos.Filename, b.Pos.Filename), a.Pos.Line-b.Pos.Line, a.Pos.Column-b.Pos.Column,
			cmp.Compare(a.Text, b.Text))
	})
	all = slices.Compact(all)
	for _, f := range all {
		fmt.Fprintf(w, "%s:%d:%d: %s (%s)\n", f.Pos.Filename, f.Pos.Line, max(f.Pos.Column, 1), f.Text, f.FromLinter)
	}
	if len(all) > 0 {
		return fmt.Errorf("findings in Go files: %d; fix them and run make lint again", len(all))
	}
	return nil
}
