package reconcile

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// An unpacked is what a root without an overlayfs needs in place of its layers.
//
// Its originals stand in for the image after DropImage. They have every file of the image with its attributes, but
// contents only in /etc, which programs change, and where an overlay has covered a file. Other regular files are holes.
type unpacked struct {
	originals tree            // until DropImage makes it Root.image
	dropped   bool            // it has
	saved     map[string]bool // files outside /etc whose originals have their content
	copied    time.Time       // no file whose ctime is earlier differs from the image
}

func alwaysSaved(name string) bool { return isBelow(name, "/etc") }

// lacksContent reports whether Root.image has a hole in the place of a regular file. u may be nil.
func (u *unpacked) lacksContent(name string) bool {
	return u != nil && u.dropped && !u.saved[name] && !alwaysSaved(name)
}

// DropImage releases the image of a root that was opened with Config.Originals, and keeps what is needed to restore
// files. It must not run at the same time as Close or Preview. After an error the root goes on using the image.
func (r *Root) DropImage(ctx context.Context) error {
	u := r.unpacked
	c := treeCopy{from: r.image, to: u.originals, withContent: alwaysSaved, onFile: func(int64) {}}
	if err := c.run(ctx); err != nil {
		return fmt.Errorf("keep the originals of the image: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	image := r.image
	r.image, u.dropped = u.originals, true
	for _, e := range slices.AppendSeq(slices.Clone(r.order), maps.Values(r.gone)) {
		if e.resolved == "" {
			continue // it was never written
		}
		if err := r.saveOriginal(image, e.resolved, e.Type != fleet.TypeDirectory); err != nil {
			r.image, u.dropped = image, false
			return fmt.Errorf("keep the original of %s: %w", e.resolved, err)
		}
	}
	u.originals = tree{-1}
	image.close()
	return nil
}

// saveOriginal copies a file to the originals unless they have its content. With deep, it does so for the files in a
// directory. If the node has changed or removed the file, that state becomes the original.
func (r *Root) saveOriginal(from tree, resolved string, deep bool) error {
	if !r.unpacked.lacksContent(resolved) {
		return nil
	}
	original, err := r.image.inspect(resolved)
	if err == nil && original.kind == unix.S_IFDIR && deep {
		names, err := r.image.names(resolved)
		for i := 0; err == nil && i < len(names); i++ {
			err = r.saveOriginal(from, path.Join(resolved, names[i]), deep)
		}
		return err
	}
	if err != nil || original.kind != unix.S_IFREG {
		return err
	}
	p, err := r.image.find(resolved, nil)
	if err != nil {
		return err
	}
	defer p.close()
	present, err := from.inspect(resolved)
	if err != nil {
		return err
	}
	if present.kind != unix.S_IFREG {
		return unix.Unlinkat(p.dir, p.name, 0)
	}
	source, err := from.open(resolved)
	if err != nil {
		return err
	}
	defer source.Close() //nolint:errcheck // only read
	_, err = p.put(present, source)
	r.unpacked.saved[resolved] = err == nil
	return err
}

// isUntouched reports whether a file that is no directory is as Unpack has left it. That takes two system calls, so
// that Others can look at a whole image.
func (r *Root) isUntouched(name string) bool {
	if r.unpacked == nil {
		return false
	}
	s, err := r.upper.stat(name)
	if err != nil || s.Mode&unix.S_IFMT == unix.S_IFDIR || !time.Unix(s.Ctim.Unix()).Before(r.unpacked.copied) {
		return false
	}
	o, err := r.image.stat(name) // the clock may have been set back
	return err == nil && s.Mode == o.Mode && s.Uid == o.Uid && s.Gid == o.Gid && s.Size == o.Size && s.Mtim == o.Mtim
}
