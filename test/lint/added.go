package main

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// A line is a line of a file, whose path is relative to the top of the repository. The first line has the number 1.
type line struct {
	file   string
	number int
}

// additions is what a working tree has and a commit had not. Moved lines and renamed files are not part of it,
// nor are lines in which only an import or the name of a package has changed.
type additions struct {
	lines   map[line]bool // of Go files
	scripts []string
}

// addedSince compares the working tree in dir, with its uncommitted and untracked files, to the commit base.
func addedSince(dir, base string) (additions, error) {
	temp, err := os.MkdirTemp("", "samara-lint-")
	if err != nil {
		return additions{}, err
	}
	defer os.RemoveAll(temp)
	// git diff sees only files that are in the index. A private index leaves the user's as it is.
	git := repository{dir: dir, index: filepath.Join(temp, "index")}
	if _, err := git.run("cat-file", "-e", base+"^{commit}"); err != nil {
		return additions{}, fmt.Errorf("cannot tell which lines are new without commit %s (%w); "+
			"in a shallow clone run git fetch --unshallow, and in place of a source archive use git clone", base, err)
	}
	for _, args := range [][]string{{"read-tree", "HEAD"}, {"add", "--intent-to-add", "."}} {
		if _, err := git.run(args...); err != nil {
			return additions{}, err
		}
	}
	var a additions
	if a.lines, err = git.addedLines(base); err != nil {
		return additions{}, err
	}
	a.scripts, err = git.addedScripts(base)
	return a, err
}

type repository struct{ dir, index string }

func (r repository) run(args ...string) (string, error) {
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Env = r.dir, append(os.Environ(), "GIT_INDEX_FILE="+r.index)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git: %w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), nil
}

// How the lines of the diff in addedLines begin. Git marks moved lines by their colour only.
const (
	fileMark    = "\x1b[1m+++ " // bold
	hunkMark    = "\x1b[34m@@ " // blue
	addedMark   = "\x1b[32m+"   // green
	movedMark   = "\x1b[36m+"   // cyan
	removedMark = "\x1b[31m-"   // red
)

// addedLines returns the new lines of Go files. For git, a block is moved if it was removed elsewhere, apart from white
// space, and has at least 20 letters and digits.
func (r repository) addedLines(base string) (map[line]bool, error) {
	diff, err := r.run("-c", "color.diff.meta=bold", "-c", "color.diff.frag=blue", "-c", "color.diff.new=green",
		"-c", "color.diff.newMoved=cyan", "-c", "color.diff.old=red", "-c", "color.diff.oldMoved=magenta",
		"diff", "--color=always", "--color-moved=blocks",
		"--color-moved-ws=ignore-all-space", "--ignore-space-change", "--find-renames", "-l0", "--unified=0",
		"--inter-hunk-context=0", "--no-prefix", "--no-ext-diff", "--no-textconv", base, "--", "*.go")
	if err != nil {
		return nil, err
	}
	renamed, err := r.findRenamed(base, diff)
	if err != nil {
		return nil, err
	}
	added := map[line]bool{}
	var next line
	for text := range strings.Lines(diff) {
		switch {
		case strings.HasPrefix(text, fileMark):
			name, _, _ := strings.Cut(text[len(fileMark):], "\x1b")
			unquoted, _ := strconv.Unquote(name) // git quotes only unusual names
			next.file = cmp.Or(unquoted, name)
		case strings.HasPrefix(text, hunkMark): // @@ -7,2 +9,3 @@
			_, after, _ := strings.Cut(text, "+")
			if _, err := fmt.Sscanf(after, "%d", &next.number); err != nil {
				return nil, fmt.Errorf("git diff of %s: hunk header %q: %w", next.file, text, err)
			}
		case strings.HasPrefix(text, addedMark):
			if !renamed(code(text)) {
				added[next] = true
			}
			next.number++
		case strings.HasPrefix(text, movedMark):
			next.number++
		}
	}
	return added, nil
}

var (
	colour    = regexp.MustCompile("\x1b\\[[0-9;]*m")
	qualifier = regexp.MustCompile(`\b[a-z][a-z0-9]*\.[A-Z]`)
	// declaration matches a package clause, and the import of one of our packages.
	declaration = regexp.MustCompile(`^(package \w+|(import )?"github.com/samara-hpc/samara/[\w/]+")$`)
)

// code returns a line of a diff without its colours and its sign, and with single spaces.
func code(diffLine string) string {
	return strings.Join(strings.Fields(colour.ReplaceAllString(diffLine, "")[1:]), " ")
}

// findRenamed returns a function that reports whether an added line differs only in the names of our packages from a
// line that the diff removes.
func (r repository) findRenamed(base, diff string) (func(added string) bool, error) {
	files, err := r.run("ls-files", "--with-tree="+base, "--", "*.go")
	if err != nil {
		return nil, err
	}
	packages := map[string]bool{}
	for name := range strings.Lines(files) {
		packages[filepath.Base(filepath.Dir(name))] = true
	}
	withoutPackages := func(text string) string {
		if declaration.MatchString(text) {
			return "package"
		}
		return qualifier.ReplaceAllStringFunc(text, func(selector string) string {
			if name, rest, _ := strings.Cut(selector, "."); packages[name] {
				return rest
			}
			return selector
		})
	}
	removed := map[string]string{}
	for text := range strings.Lines(diff) {
		if strings.HasPrefix(text, removedMark) {
			removed[withoutPackages(code(text))] = code(text)
		}
	}
	return func(added string) bool {
		old, ok := removed[withoutPackages(added)]
		return ok && old != added
	}, nil
}

var shebang = regexp.MustCompile(`\A#!.*\b(ba|da|k)?sh\b`)

// addedScripts returns the new files that are shell scripts by their name or their first line, except test data.
func (r repository) addedScripts(base string) (scripts []string, err error) {
	names, err := r.run("diff", "--name-only", "-z", "--find-renames", "-l0", "--diff-filter=A", base, "--",
		":(exclude,glob)**/testdata/**")
	if err != nil {
		return nil, err
	}
	for name := range strings.FieldsFuncSeq(names, func(r rune) bool { return r == 0 }) {
		path := filepath.Join(r.dir, name)
		if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		if ext := filepath.Ext(name); ext == ".sh" || ext == ".bash" || shebang.Match(text) {
			scripts = append(scripts, name)
		}
	}
	return scripts, nil
}
