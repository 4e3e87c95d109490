//go:build system

package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const (
	first  = "func first() {\n\tprintln(\"the first function of this file\")\n}\n"
	second = "func second(n int) int {\n\treturn n * len(\"another body, unlike the first\")\n}\n"
	fresh  = "var somethingThatTheBaseLacks = 1\n"
	script = "#!/bin/sh\necho a script that the base has\n"
)

type files map[string]string // an empty text removes the file

func git(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.Command("git", append([]string{"-c", "user.name=test", "-c", "user.email=test@example.org"}, args...)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("git %v: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func write(t *testing.T, dir string, all files) {
	t.Helper()
	for name, text := range all {
		path := filepath.Join(dir, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644))
		if text == "" {
			err = errors.Join(err, os.Remove(path))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func commit(t *testing.T, dir string) string {
	t.Helper()
	git(t, dir, "add", "--all")
	git(t, dir, "commit", "--allow-empty", "--message=change")
	return git(t, dir, "rev-parse", "HEAD")
}

// newRepository returns a repository with one commit, whose user has other colours and prefixes than git's own.
func newRepository(t *testing.T) (dir, base string) {
	t.Helper()
	dir = t.TempDir()
	git(t, dir, "init")
	git(t, dir, "config", "color.diff.new", "red")
	git(t, dir, "config", "diff.mnemonicPrefix", "true")
	write(t, dir, files{"a.go": first + second, "b.go": "package b\n", "run": script, ".gitignore": "out\n"})
	return dir, commit(t, dir)
}

func TestWhatIsNew(t *testing.T) {
	for name, c := range map[string]struct {
		change  files
		lines   []line
		scripts []string
	}{
		"nothing":               {},
		"an added line":         {change: files{"a.go": first + fresh + second}, lines: []line{{"a.go", 4}}},
		"a changed line":        {change: files{"b.go": fresh}, lines: []line{{"b.go", 1}}},
		"a new file":            {change: files{"d/c.go": fresh}, lines: []line{{"d/c.go", 1}}},
		"unusual names":         {change: files{"a b.go": fresh, "ä.go": fresh}, lines: []line{{"a b.go", 1}, {"ä.go", 1}}},
		"an ignored file":       {change: files{"out/c.go": fresh, "out/c.sh": "true\n"}},
		"a move within a file":  {change: files{"a.go": second + first}},
		"a move between files":  {change: files{"a.go": first, "b.go": "package b\n" + second}},
		"a move that indents":   {change: files{"a.go": first, "c.go": "\t" + second}},
		"a line after a move":   {change: files{"a.go": first, "c.go": second + fresh}, lines: []line{{"c.go", 4}}},
		"a copy":                {change: files{"c.go": first}, lines: []line{{"c.go", 1}, {"c.go", 2}, {"c.go", 3}}},
		"a renamed file":        {change: files{"b.go": "", "d/b.go": "package b\n"}},
		"renamed and added to":  {change: files{"a.go": "", "c.go": first + second + fresh}, lines: []line{{"c.go", 7}}},
		"a script by name":      {change: files{"x.sh": "true\n"}, scripts: []string{"x.sh"}},
		"a script by shebang":   {change: files{"d/x": "#!/usr/bin/env bash\n"}, scripts: []string{"d/x"}},
		"another language":      {change: files{"x": "#!/usr/bin/python3\n# not sh\n"}},
		"a script as test data": {change: files{"d/testdata/x.sh": "true\n"}},
		"a changed script":      {change: files{"run": script + "true\n"}},
		"a renamed script":      {change: files{"run": "", "d/run": script}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, base := newRepository(t)
			write(t, dir, c.change)
			want := additions{lines: map[line]bool{}, scripts: c.scripts}
			for _, l := range c.lines {
				want.lines[l] = true
			}
			for _, state := range []string{"uncommitted", "committed"} {
				status := git(t, dir, "status", "--porcelain")
				got, err := addedSince(dir, base)
				if diff := cmp.Diff(want, got, cmp.AllowUnexported(additions{})); err != nil || diff != "" {
					t.Errorf("%s: %v (-want +got):\n%s", state, err, diff)
				}
				if after := git(t, dir, "status", "--porcelain"); after != status {
					t.Errorf("%s: git status is %q afterwards, want %q", state, after, status)
				}
				commit(t, dir)
			}
		})
	}
}

func TestShallowCloneIsToldHowToGetTheBase(t *testing.T) {
	origin, base := newRepository(t)
	commit(t, origin)
	dir := t.TempDir()
	git(t, dir, "clone", "--depth=1", "file://"+origin, ".")
	if _, err := addedSince(dir, base); err == nil || !strings.Contains(err.Error(), "git fetch --unshallow") {
		t.Fatalf("in a shallow clone: %v, want an error that names git fetch --unshallow", err)
	}
	git(t, dir, "fetch", "--unshallow")
	if _, err := addedSince(dir, base); err != nil {
		t.Errorf("after git fetch --unshallow: %v", err)
	}
}

func TestShellcheckFailsOnAFinding(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, files{"good": script, "bad": "#!/bin/sh\nrm $1\n"})
	var out strings.Builder
	if err := shellcheck([]string{filepath.Join(dir, "good")}, &out); err != nil {
		t.Errorf("a good script: %v\n%s", err, &out)
	}
	err := shellcheck([]string{filepath.Join(dir, "bad")}, &out)
	if err == nil || !strings.Contains(out.String(), "SC2086") {
		t.Errorf("an unquoted variable: %v, %q; want an error and SC2086", err, &out)
	}
}

func TestANewNameOfAPackageIsNoNewCode(t *testing.T) {
	const user = "package %s\n\nimport \"github.com/samara-hpc/samara/%s\"\n\nvar a = %s.Value\nvar b = %s.Field\n"
	dir, _ := newRepository(t)
	write(t, dir, files{"old/o.go": first, "u.go": fmt.Sprintf(user, "one", "old", "old", "variable")})
	base := commit(t, dir)
	write(t, dir, files{"old/o.go": "", "sub/new/o.go": first})
	write(t, dir, files{"u.go": fmt.Sprintf(user, "two", "sub/new", "new", "other")})
	got, err := addedSince(dir, base)
	if want := (map[line]bool{{"u.go", 6}: true}); err != nil || !maps.Equal(got.lines, want) {
		t.Errorf("got %v, %v; want only the line with another variable: %v", got.lines, err, want)
	}
}
