// Package docs tests the documentation: the links of all Markdown files, and the examples of the REST API.
package docs

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

const root = "../../.."

var (
	fenced      = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	inlineCode  = regexp.MustCompile("`[^`\n]*`")
	link        = regexp.MustCompile(`(?m)(?:\]\(|^\[[^\]]+\]: )([^)\s]+)`) // inline, or the definition of a label
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
)

func TestLinksResolve(t *testing.T) {
	dead, links, err := deadLinks(os.DirFS(root))
	if err != nil || links == 0 {
		t.Fatalf("found %d links: %v", links, err)
	}
	for _, problem := range dead {
		t.Error(problem)
	}
}

func TestDeadLinksAreFound(t *testing.T) {
	dead, _, err := deadLinks(fstest.MapFS{
		"README.md": {Data: []byte("[a](docs/a.md#the-image-name-1) [b](docs/b.md) [c](docs/a.md#code) [d](docs)\n" +
			"[e](https://example.org/e) `[f](f.md)`\n\n[g]: g.md\n")},
		"docs/a.md": {Data: []byte("# The `image`, name\n## The image name\n```\n# code\n```\n" +
			"[up](../README.md#up)\n")},
	})
	want := []string{
		"README.md: the link to docs/b.md names no file",
		"README.md: the link to docs/a.md#code names no heading",
		"README.md: the link to g.md names no file",
		"docs/a.md: the link to ../README.md#up names no heading",
	}
	if diff := cmp.Diff(want, dead); err != nil || diff != "" {
		t.Errorf("%v; dead links (-want +got):\n%s", err, diff)
	}
}

// deadLinks returns the problems with the relative links of all Markdown files, and the number of such links.
func deadLinks(files fs.FS) (dead []string, links int, err error) {
	known := map[string][]string{}
	err = fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (name == "out" || name == "bin" || name == ".git" || d.Name() == "testdata"):
			return fs.SkipDir
		case name == "test/node_modules":
			return fs.SkipDir
		case path.Ext(name) != ".md":
			return nil
		}
		text, err := fs.ReadFile(files, name)
		prose := inlineCode.ReplaceAll(fenced.ReplaceAll(text, nil), nil)
		for _, m := range link.FindAllStringSubmatch(string(prose), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			links++
			if missing := missingTarget(files, known, name, m[1]); missing != "" {
				dead = append(dead, fmt.Sprintf("%s: the link to %s names no %s", name, m[1], missing))
			}
		}
		return err
	})
	return dead, links, err
}

// missingTarget returns "file" or "heading" if the target of a link in a page lacks that, and otherwise "".
// known has the anchors of the pages that were read before.
func missingTarget(files fs.FS, known map[string][]string, page, target string) string {
	file, anchor, _ := strings.Cut(target, "#")
	if file != "" {
		page = path.Join(path.Dir(page), file)
	}
	if _, err := fs.Stat(files, page); err != nil {
		return "file"
	}
	if anchor == "" {
		return ""
	}
	if _, ok := known[page]; !ok {
		text, _ := fs.ReadFile(files, page) // a directory has no headings
		known[page] = anchors(text)
	}
	if !slices.Contains(known[page], anchor) {
		return "heading"
	}
	return ""
}

// anchors returns the anchors that GitHub gives to the headings of a page.
func anchors(page []byte) []string {
	var all []string
	seen := map[string]int{}
	for _, m := range heading.FindAllStringSubmatch(string(fenced.ReplaceAll(page, nil)), -1) {
		anchor := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprintf("%s-%d", anchor, seen[anchor]-1)
		}
		all = append(all, anchor)
	}
	return all
}
