// Package overlaydiff describes, as text, how the contents of an overlay's files differ between two states. Such
// texts end up in the logs of CI jobs, so the package also decides which contents are hidden.
package overlaydiff

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/textdiff"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A FileDifference is how the content of one of the site's files differs. It has either Diff or Omitted.
type FileDifference struct {
	Path    string `json:"path"`
	Action  string `json:"action"`            // add, set or delete
	Diff    string `json:"diff,omitempty"`    // unified, for people: see textdiff.Unified
	Omitted string `json:"omitted,omitempty"` // why there is no Diff
}

// Limits on what one Comparer reads and returns, in bytes. A file may exceed the last two.
const (
	maxFile   = 1 << 20
	maxRead   = 4 << 20
	maxOutput = 256 << 10
)

// Reasons for FileDifference.Omitted that do not depend on the file.
const (
	forViewers = "contents are hidden from viewers"
	overBudget = "the change is too large to show all contents"
)

// A Comparer compares the overlays of one change, for one goroutine. Its limits hold for all of them together.
type Comparer struct {
	Before, After fleet.State
	// Present is the newest state. A file that is private in it is hidden in earlier states, too: its mode may have
	// been set only after its import.
	Present fleet.State
	// Content returns the content of a site's file. It is not called for a viewer.
	Content func(fleet.Digest) ([]byte, error)
	// Viewer omits all contents.
	Viewer bool

	read, output int
}

// Files returns the regular files of the site's overlay that are added, deleted or have another content, by path.
// Where the site has no file, it compares with the one that comes with Samara.
func (c *Comparer) Files(name string) []FileDifference {
	before, after, present := treeOf(c.Before, name), treeOf(c.After, name), treeOf(c.Present, name)
	paths := map[string]bool{}
	for _, f := range slices.Concat(before.own.Files, after.own.Files) {
		paths[f.Path] = true
	}
	var all []FileDifference
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		old, existed := regularFile(before.own, path)
		next, exists := regularFile(after.own, path)
		d := FileDifference{Path: path, Action: "set"}
		switch {
		case existed == exists && old.Digest == next.Digest:
			continue
		case !existed:
			d.Action = "add"
		case !exists:
			d.Action = "delete"
		}
		var err error
		if d.Diff, err = c.diff(before.version(path), after.version(path), present.version(path)); err != nil {
			d.Omitted = err.Error()
		}
		all = append(all, d)
	}
	return all
}

// diff returns the differences between two versions of a file, or why they are not shown.
func (c *Comparer) diff(old, next, present version) (string, error) {
	switch {
	case c.Viewer:
		return "", errors.New(forViewers)
	case old.Size == 0 && next.Size == 0:
		return "", errors.New("it is empty")
	case old.Digest == next.Digest:
		return "", errors.New("its content is that of the file that comes with Samara")
	case old.private() || next.private() || present.private():
		return "", errors.New("hidden, since not every user of a node may read it")
	case max(old.Size, next.Size) > maxFile:
		return "", fmt.Errorf("too large to compare: %d bytes before, %d after", old.Size, next.Size)
	case c.read >= maxRead || c.output >= maxOutput:
		return "", errors.New(overBudget)
	}
	var contents [2][]byte
	for i, v := range []version{old, next} {
		var err error
		if contents[i], err = c.content(v); err != nil {
			return "", fmt.Errorf("cannot be compared: %w", err)
		}
		if !v.shipped && looksSecret(v.Path, contents[i]) {
			return "", errors.New("hidden, since it seems to hold a key, a password or a token")
		}
	}
	text := textdiff.Unified(old.label(), next.label(), contents[0], contents[1])
	c.output += len(text)
	return text, nil
}

func (c *Comparer) content(v version) (content []byte, err error) {
	switch {
	case v.Size == 0:
		return nil, nil
	case v.shipped:
		return overlay.ShippedContent(v.of.overlayVersion, v.of.name, v.Path)
	}
	content, err = c.Content(v.Digest)
	c.read += len(content)
	if err == nil && int64(len(content)) != v.Size {
		err = fmt.Errorf("content %s has %d bytes, not %d", v.Digest.Short(), len(content), v.Size)
	}
	return content, err
}

// A tree is an overlay in one state.
type tree struct {
	name           string
	overlayVersion int
	own            fleet.Overlay // the site's files
	merged         fleet.Overlay // with those that come with Samara
}

func treeOf(s fleet.State, name string) *tree {
	t := &tree{name: name, overlayVersion: s.OverlayVersion()}
	t.own, _ = s.Overlay(name)
	t.merged = overlay.Merge(overlay.ShippedIn(s)[name], t.own)
	return t
}

// A version is a regular file in a tree. The zero value means that there is none.
type version struct {
	fleet.OverlayFile
	of      *tree
	shipped bool
}

// version returns the site's file with a path, or else the shipped file or template that such a file would replace.
func (t *tree) version(path string) version {
	if f, ok := regularFile(t.own, path); ok {
		return version{OverlayFile: f, of: t}
	}
	plain := strings.TrimSuffix(path, fleet.TemplateSuffix)
	for _, path := range []string{plain, plain + fleet.TemplateSuffix} {
		_, own := t.own.File(path)
		if f, ok := regularFile(t.merged, path); ok && !own {
			return version{OverlayFile: f, of: t, shipped: true}
		}
	}
	return version{}
}

// label returns the name of v in a diff.
func (v version) label() string {
	switch {
	case v.of == nil:
		return "/dev/null"
	case v.shipped:
		return v.of.name + v.Path + " (comes with Samara)"
	}
	return v.of.name + v.Path
}

func regularFile(o fleet.Overlay, path string) (fleet.OverlayFile, bool) {
	if f, ok := o.File(path); ok && f.Type == "" {
		return f, true
	}
	return fleet.OverlayFile{}, false
}
