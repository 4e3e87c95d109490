package reconcile

import (
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

// Bounds of Others.
const (
	maxOthers  = 2000    // differences
	maxListed  = 500     // of them in one directory, so that a full /tmp leaves room for /usr
	maxVisited = 100_000 // files
)

// Others returns what was written over the image apart from the files of overlays: added, changed and deleted files.
// A new directory stands for everything in it. Contents are not shown, since nobody knows which ones are secret.
func (r *Root) Others() (all []drift.Difference, complete bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := upperWalk{Root: r, ours: map[string]*entry{}, needed: map[string]bool{}, complete: true}
	for _, e := range r.order {
		if e.Overlay != "" && !e.accepted {
			w.ours[e.resolved] = e
		}
		for dir := range above(e.resolved) {
			w.needed[dir] = true
		}
	}
	err = w.directory("/", r.unpacked != nil)
	slices.SortFunc(w.found, func(a, b drift.Difference) int { return strings.Compare(a.Path, b.Path) })
	return w.found, w.complete, err
}

// An upperWalk reads the upper layer as Documentation/filesystems/overlayfs.rst of Linux describes it. An unpacked
// root is one opaque layer.
type upperWalk struct {
	*Root
	ours     map[string]*entry // by resolved path
	needed   map[string]bool   // directories that hold entries
	found    []drift.Difference
	visited  int
	complete bool
}

// directory lists a directory. If it is opaque, it hides all that the image has in it.
func (w *upperWalk) directory(dir string, opaque bool) error {
	names, err := w.upper.names(dir)
	if err == nil && opaque {
		var hidden []string
		hidden, err = w.image.names(dir)
		names = append(names, hidden...)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	slices.Sort(names)
	listed := 0
	for _, name := range slices.Compact(names) {
		name = path.Join(dir, name)
		if w.isUntouched(name) {
			continue
		}
		if w.visited++; w.visited > maxVisited || len(w.found) >= maxOthers || listed == maxListed {
			w.complete = false
			break
		}
		what, err := w.file(name, opaque)
		if err != nil && !isMissing(err) { // the node goes on working
			return err
		}
		if len(what) > 0 && w.ours[name] == nil {
			w.found = append(w.found, drift.Difference{Path: name, Kind: drift.Other, What: what})
			listed++
		}
	}
	return nil
}

func (t tree) names(dir string) ([]string, error) {
	f, err := t.open(dir)
	if isMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	names, err := f.Readdirnames(maxVisited)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return names, err
}

// file returns how a file differs from that of the image, and lists it if it is a directory.
func (w *upperWalk) file(name string, opaque bool) ([]string, error) {
	p, err := w.upper.find(name, nil)
	if err != nil {
		return nil, err
	}
	defer p.close()
	present, err := p.inspect()
	if err != nil {
		return nil, err
	}
	inImage, err := w.below(name)
	if err != nil {
		return nil, err
	}
	e := w.ours[name]
	switch {
	case present.kind == 0, present.kind == unix.S_IFCHR && present.device == 0: // a whiteout
		if inImage.kind == 0 {
			return nil, nil
		}
		return []string{"deleted"}, nil
	case present.kind != unix.S_IFDIR && e != nil:
		return nil, nil
	case present.kind != unix.S_IFDIR:
		return w.changes(p, name, present, inImage)
	case inImage.kind == unix.S_IFDIR:
		mark, err := p.xattr("trusted.overlay.opaque")
		if err != nil {
			return nil, err
		}
		return changedIn(present.differences(inImage)), w.directory(name, opaque || mark == "y")
	case w.needed[name] || e != nil && e.Type == fleet.TypeDirectory:
		return nil, w.directory(name, false)
	}
	return []string{"added, a directory"}, nil
}

// changes compares a file that is no directory with that of the image. One that was only opened for writing, or was
// restored, is in the upper layer and has not changed.
func (w *upperWalk) changes(p place, name string, present, inImage file) ([]string, error) {
	if inImage.kind == 0 {
		return []string{"added"}, nil
	}
	what := present.differences(inImage)
	if present.kind != unix.S_IFREG || inImage.kind != unix.S_IFREG {
		return changedIn(what), nil
	}
	same := present.size == inImage.size
	if w.unpacked.lacksContent(name) {
		same = same && present.modified == inImage.modified
	} else if same {
		original, err := w.image.open(name)
		if err != nil {
			return nil, err
		}
		defer original.Close() //nolint:errcheck // only read
		if same, err = p.holds(original); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	if !same {
		what = append(what, "content")
	}
	return changedIn(what), nil
}

// changedIn words differences from the image, which nobody has asked to stay as it is.
func changedIn(differences []string) []string {
	for i, d := range differences {
		differences[i] = "changed: " + strings.Replace(d, ", want ", ", in the image ", 1)
	}
	return differences
}
