// Package rootfs reads root filesystems from directories, tars and the layers of container images. A Tree holds one in
// memory without the contents of its files, so that it can be merged and checked before anything is copied, and writes it
// as a tar stream.
package rootfs

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// A File is an inode: all of a file but its names, which are in the directories.
type File struct {
	Type         byte  // as in archive/tar, and never TypeLink: a hard link is another name of the same File
	Mode         int64 // permissions, setuid, setgid and sticky bits
	Uid, Gid     uint32
	Major, Minor uint32 // of a device
	Time         int64  // of the last modification, in seconds since 1970
	Size         int64  // of a regular file, in bytes
	Link         string // target of a symlink
	Xattrs       map[string]string
	Content      Content // of a regular file; nil if it was only passed on

	entries map[string]*File // of a directory
	linked  bool             // it may have several names

	lostXattrs bool // it had extended attributes that a squashfs cannot store
	narrowed   bool // Mode has lost permissions with an ACL
}

// Content is where the contents of a regular file are.
type Content interface {
	// Open returns a reader of exactly size bytes. Its error wraps fs.ErrNotExist if the file was removed meanwhile.
	Open(size int64) (io.ReadCloser, error)
}

// A Section is Content that begins at offset At of From.
type Section struct {
	From io.ReaderAt
	At   int64
}

// Open implements Content.
func (s Section) Open(size int64) (io.ReadCloser, error) {
	return sectionReader{io.NewSectionReader(s.From, s.At, size)}, nil
}

type sectionReader struct{ *io.SectionReader }

func (sectionReader) Close() error { return nil }

// A Tree is a root filesystem in memory. Names are relative paths without "." and "..", "" for the root directory. The
// last name of a path may be a symlink; those before it are followed within the tree, as a kernel would after chroot(2).
type Tree struct {
	root  *File
	owned []io.Closer     // where contents are
	added map[string]bool // names that the present layer has added, and the directories that they are in; else nil
}

// NewTree returns a tree that holds an empty root directory.
func NewTree() *Tree { return &Tree{root: &File{Type: tar.TypeDir, Mode: 0o755}} }

// Clone returns a tree whose names can be changed without changing t. It shares the files, which t still owns.
func (t *Tree) Clone() *Tree { return &Tree{root: cloneDirectories(t.root)} }

func cloneDirectories(f *File) *File {
	if f.Type != tar.TypeDir {
		return f
	}
	dir := *f
	dir.entries = make(map[string]*File, len(f.entries))
	for name, entry := range f.entries {
		dir.entries[name] = cloneDirectories(entry)
	}
	return &dir
}

// Own has Close close c.
func (t *Tree) Own(c io.Closer) { t.owned = append(t.owned, c) }

// Close ends access to the contents of files.
func (t *Tree) Close() error {
	var errs []error
	for _, c := range t.owned {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// Lookup returns the file with exactly this name, and nil if there is none or a symlink leads to it.
func (t *Tree) Lookup(name string) *File {
	f := t.root
	for part := range strings.SplitSeq(name, "/") {
		if part != "" && f != nil {
			f = f.entries[part]
		}
	}
	return f
}

// Resolve follows all symlinks in a path. It returns the name of the file that they lead to, and nil if there is none.
func (t *Tree) Resolve(name string) (string, *File) { return t.resolve(name, false) }

// Has reports whether a path leads to a file. It follows all symlinks.
func (t *Tree) Has(name string) bool {
	_, f := t.Resolve(name)
	return f != nil
}

// resolve is Resolve, and with create it creates the directories that are missing.
func (t *Tree) resolve(name string, create bool) (string, *File) {
	resolved, err := rootpath.Follow(name, func(at string) (string, error) {
		parent, base := path.Split(at)
		dir := t.Lookup(parent)
		switch f := dir.entries[base]; {
		case f == nil && create && dir.Type == tar.TypeDir:
			dir.set(base, &File{Type: tar.TypeDir, Mode: 0o755})
		case f == nil:
			return "", fs.ErrNotExist
		case f.Type == tar.TypeSymlink:
			return cmp.Or(f.Link, "."), nil // a tar may have a symlink without a target
		}
		return "", nil
	})
	if err != nil {
		return "", nil
	}
	return resolved[1:], t.Lookup(resolved)
}

// List returns the names in a directory in order.
func (t *Tree) List(dir string) []string {
	if _, f := t.Resolve(dir); f != nil {
		return slices.Sorted(maps.Keys(f.entries))
	}
	return nil
}

// Glob returns the names that match a pattern of path.Match, in order. It does not follow symlinks.
func (t *Tree) Glob(pattern string) []string {
	found := []string{""}
	for part := range strings.SplitSeq(pattern, "/") {
		var next []string
		for _, dir := range found {
			for name := range t.Lookup(dir).entries {
				if ok, _ := path.Match(part, name); ok {
					next = append(next, path.Join(dir, name))
				}
			}
		}
		found = next
	}
	slices.Sort(found)
	return found
}

// Read returns the contents of a regular file of at most most bytes. It follows symlinks.
func (t *Tree) Read(name string, most int64) ([]byte, error) {
	_, f := t.Resolve(name)
	if f == nil || f.Content == nil || f.Size > most {
		return nil, fmt.Errorf("/%s is no file of at most %d bytes", name, most)
	}
	r, err := f.Content.Open(f.Size)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

// Entries returns the entries of a directory in order of their names.
func (f *File) Entries() iter.Seq2[string, *File] {
	return func(yield func(string, *File) bool) {
		for _, name := range slices.Sorted(maps.Keys(f.entries)) {
			if !yield(name, f.entries[name]) {
				return
			}
		}
	}
}

// Remove removes a name, with all that is below it.
func (t *Tree) Remove(name string) {
	parent, base := path.Split(name)
	if _, dir := t.Resolve(parent); dir != nil {
		delete(dir.entries, base)
	}
}

func (f *File) set(name string, entry *File) {
	if f.entries == nil {
		f.entries = map[string]*File{}
	}
	f.entries[name] = entry
}

// Add puts a file under a name. It replaces what is there, except that a directory keeps its entries.
func (t *Tree) Add(name string, f *File) error {
	if name == "" {
		if f.Type != tar.TypeDir {
			return fmt.Errorf("the root of the filesystem is no directory")
		}
		f.entries, t.root = t.root.entries, f
		return nil
	}
	parent, base := path.Split(name)
	real, dir := t.resolve(parent, true)
	if dir == nil || dir.Type != tar.TypeDir {
		return fmt.Errorf("%q is in %q, which is no directory", name, parent)
	}
	for up := path.Join(real, base); t.added != nil && up != "." && !t.added[up]; up = path.Dir(up) {
		t.added[up] = true
	}
	if old := dir.entries[base]; old != nil && old.Type == tar.TypeDir && f.Type == tar.TypeDir {
		f.entries = old.entries
	}
	dir.set(base, f)
	return nil
}

// AddLink puts the file called target under another name, too.
func (t *Tree) AddLink(name, target string) error {
	parent, base := path.Split(target)
	_, dir := t.Resolve(parent)
	if dir == nil || dir.entries[base] == nil || dir.entries[base].Type == tar.TypeDir {
		return fmt.Errorf("%q is a hard link to %q, which is no file before it", name, target)
	}
	dir.entries[base].linked = true
	return t.Add(name, dir.entries[base])
}

// Compare returns the names that were added to old, changed in it and removed from it, in order. The time of a directory does not
// count.
func (t *Tree) Compare(old *Tree) (added, changed, removed []string) {
	_ = t.walk(func(name string, f *File) error {
		switch previous := old.Lookup(name); {
		case previous == nil:
			added = append(added, name)
		case !f.equal(previous):
			changed = append(changed, name)
		}
		return nil
	})
	_ = old.walk(func(name string, _ *File) error {
		if t.Lookup(name) == nil {
			removed = append(removed, name)
		}
		return nil
	})
	return added, changed, removed
}

// equal reports whether all but the contents is equal, as rsync does to find out whether a file has changed.
func (f *File) equal(g *File) bool {
	a, b := f.Header(""), g.Header("")
	if f.Type == tar.TypeDir {
		a.ModTime = b.ModTime
	}
	return reflect.DeepEqual(a, b) && f.lostXattrs == g.lostXattrs
}

// Revert gives a name the file that it has in old. If there is none, it is removed, together with the directories that old lacks and
// that are then empty.
func (t *Tree) Revert(old *Tree, name string) {
	parent, base := path.Split(name)
	parent, dir := t.Resolve(parent)
	_, previous := old.Resolve(parent)
	switch {
	case dir == nil:
	case previous != nil && previous.entries[base] != nil:
		dir.set(base, previous.entries[base])
	default:
		delete(dir.entries, base)
		if previous == nil && len(dir.entries) == 0 {
			t.Revert(old, parent)
		}
	}
}

// RestoreWhiteouts is for a tree that was read through an overlayfs over lower. It adds what the overlayfs has hidden:
// the whiteouts and the attributes trusted.overlay.* of lower, which the layers of container images in it have.
// Without them, the files that a layer has deleted would be back in its containers.
func (t *Tree) RestoreWhiteouts(lower *Tree) { restoreWhiteouts(t.root, lower.root) }

func restoreWhiteouts(f, lower *File) {
	if f.Type != lower.Type {
		return
	}
	for name, value := range lower.Xattrs {
		if strings.HasPrefix(name, "trusted.overlay.") {
			f.setXattr(name, value)
		}
	}
	for name, below := range lower.entries {
		if present := f.entries[name]; present != nil {
			restoreWhiteouts(present, below)
		} else if below.Type == tar.TypeChar && below.Major == 0 && below.Minor == 0 {
			f.set(name, below)
		}
	}
}
