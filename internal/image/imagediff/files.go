// Package imagediff finds the packages and the files in which two images differ.
package imagediff

import (
	"archive/tar"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// What has happened to a file or a package.
const (
	Added      = "added"
	Removed    = "removed"
	Changed    = "changed"
	Upgraded   = "upgraded"
	Downgraded = "downgraded"
)

// A File is a name at which two images differ.
type File struct {
	Path   string  `json:"path"`
	Action string  `json:"action"`           // Added, Removed or Changed
	Type   string  `json:"type"`             // in the last image that has it
	Fields []Field `json:"fields,omitempty"` // what has changed
}

// A Field is a property of a file that differs: type, content, size, mode, owner, target, device, or "xattr NAME".
type Field struct {
	Name string `json:"name"`
	Was  string `json:"was,omitempty"`
	Is   string `json:"is,omitempty"`
}

// Files returns how tree b differs from a, ordered by path. Both are from squashfs.FS.Tree. Times do not count. If
// there are paths, which may be patterns of path.Match, only these and what is below them are compared.
func Files(ctx context.Context, a, b *rootfs.Tree, paths []string) ([]File, error) {
	c := comparer{selected: map[string]bool{}, files: []File{}}
	for _, p := range paths {
		names := append(matches(a, p), matches(b, p)...)
		if len(names) == 0 {
			return nil, fmt.Errorf("neither image has %s", p)
		}
		for _, name := range names {
			c.selected[name] = true
		}
	}
	err := c.compare(ctx, "", a.Lookup(""), b.Lookup(""), len(paths) == 0)
	return c.files, err
}

// matches returns the names that a path or a pattern selects. It follows symlinks to directories, such as /lib.
func matches(t *rootfs.Tree, pattern string) (names []string) {
	dir, base := path.Split(path.Clean("/" + pattern))
	dir = path.Clean(dir)
	name, parent := t.Resolve(dir)
	for parent == nil { // dir has wildcards, or does not exist
		dir, base = path.Dir(dir), path.Join(path.Base(dir), base)
		name, parent = t.Resolve(dir)
	}
	name = path.Join(name, base)
	if t.Lookup(name) == nil {
		return t.Glob(name)
	}
	if resolved, f := t.Resolve(name); f != nil && f.Type == tar.TypeDir {
		names = append(names, resolved)
	}
	return append(names, name)
}

type comparer struct {
	selected map[string]bool
	files    []File
}

// compare records how a name and all below it differ. One of a and b may be nil.
func (c *comparer) compare(ctx context.Context, name string, a, b *rootfs.File, selected bool) error {
	switch selected = selected || c.selected[name]; {
	case !selected:
	case a == nil:
		c.files = append(c.files, File{Path: "/" + name, Action: Added, Type: typeName(b)})
	case b == nil:
		c.files = append(c.files, File{Path: "/" + name, Action: Removed, Type: typeName(a)})
	default:
		fields, err := differences(ctx, a, b)
		if err != nil {
			return fmt.Errorf("compare /%s: %w", name, err)
		}
		if len(fields) > 0 {
			c.files = append(c.files, File{Path: "/" + name, Action: Changed, Type: typeName(b), Fields: fields})
		}
	}
	inA, inB := entries(a), entries(b)
	for _, base := range keysOfBoth(inA, inB) {
		if err := c.compare(ctx, path.Join(name, base), inA[base], inB[base], selected); err != nil {
			return err
		}
	}
	return nil
}

func entries(f *rootfs.File) map[string]*rootfs.File {
	if f == nil || f.Type != tar.TypeDir {
		return nil
	}
	return maps.Collect(f.Entries())
}

// keysOfBoth returns the keys that one of two maps has, in order.
func keysOfBoth[V any](a, b map[string]V) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}

func differences(ctx context.Context, a, b *rootfs.File) (fields []Field, _ error) {
	if a.Type != b.Type {
		return []Field{{"type", typeName(a), typeName(b)}}, nil
	}
	if a.Type == tar.TypeReg {
		same, err := squashfs.SameContents(ctx, a, b)
		if err != nil {
			return nil, err
		}
		if !same {
			fields = append(fields, Field{Name: "content"})
		}
	}
	compare := func(name string, value func(*rootfs.File) string) {
		if was, is := value(a), value(b); was != is {
			fields = append(fields, Field{name, was, is})
		}
	}
	compare("size", func(f *rootfs.File) string { return strconv.FormatInt(f.Size, 10) })
	compare("mode", func(f *rootfs.File) string { return fmt.Sprintf("%04o", f.Mode) })
	compare("owner", func(f *rootfs.File) string { return fmt.Sprintf("%d:%d", f.Uid, f.Gid) })
	compare("target", func(f *rootfs.File) string { return f.Link })
	compare("device", func(f *rootfs.File) string { return fmt.Sprintf("%d:%d", f.Major, f.Minor) })
	for _, name := range keysOfBoth(a.Xattrs, b.Xattrs) {
		compare("xattr "+name, func(f *rootfs.File) string { return xattrText(f, name) })
	}
	return fields, nil
}

// xattrText returns an extended attribute as getfattr prints it: quoted or in hexadecimal. It is "" if f lacks it.
func xattrText(f *rootfs.File, name string) string {
	value, ok := f.Xattrs[name]
	if name == "security.selinux" { // a label is the same with and without a NUL at its end
		value = strings.TrimSuffix(value, "\x00")
	}
	switch {
	case !ok:
		return ""
	case strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' }):
		return fmt.Sprintf("%#x", value)
	}
	return strconv.Quote(value)
}

func typeName(f *rootfs.File) string {
	switch f.Type {
	case tar.TypeDir:
		return "directory"
	case tar.TypeSymlink:
		return "symlink"
	case tar.TypeChar:
		return "character device"
	case tar.TypeBlock:
		return "block device"
	case tar.TypeFifo:
		return "fifo"
	}
	return "file"
}
