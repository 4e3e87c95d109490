// Package overlaydir converts between overlays and directories on the machine that runs the command line.
//
// An import takes contents from any directory, and decides on modes and owners itself, since those of a checkout say
// little about what nodes should get (import.go). An export is a directory that can live in git, with all attributes
// in YAML (export.go, repository.go). Limits are checked before any content is read (limits.go).
package overlaydir

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unicode/utf8"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// A File is a file of an overlay with its content. If it has a digest in place of the content, the cluster has that.
type File struct {
	fleet.OverlayFile
	Content []byte
}

// An entry is a file, directory or link with the attributes that it has on disk. Owners are numbers, and "" for root.
type entry struct {
	File
	name  string // on disk
	empty bool   // a directory with nothing in it but files of version control

	lostACL    bool
	modeListed bool // a file of attributes has its mode
}

// A Tree is the files of one overlay on disk.
type Tree struct {
	entries []entry  // each directory before its files
	leftOut []string // paths of the files of version control
	label   string   // the SELinux label of the tree's root
	files   int      // entries without parent directories
	size    int64    // of all contents, in bytes
}

// A Filter narrows a Scan. The zero value takes all files, and fails at one that an overlay cannot have.
type Filter struct {
	Takes   func(path string) bool       // selects files, links and empty directories by their path on the node
	Refused func(name string, why error) // if it is set, a file that an overlay cannot have is left out
}

var errSpecial = invalidError("neither a file, nor a directory, nor a link")

// treeName is the subdirectory with the files of an overlay, in an export and since Warewulf 4.5.
const treeName = "rootfs"

// Root returns the directory that has the files of the overlay in dir.
func Root(dir string) string {
	if info, err := os.Stat(filepath.Join(dir, treeName)); err == nil && info.IsDir() {
		return filepath.Join(dir, treeName)
	}
	return dir
}

// Scan lists the tree below root without reading a file, and stops at the first limit that it exceeds.
func Scan(root string, filter Filter) (*Tree, error) {
	t := &Tree{label: labelOf(root)}
	_, err := t.scan(root, "/", filter)
	return t, err
}

// scan adds what is in a directory, whose path on the node is at. It reports whether the directory is empty.
func (t *Tree) scan(dir, at string, filter Filter) (empty bool, err error) {
	d, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return false, err
	}
	defer func() { _ = d.Close() }()
	for empty = true; ; {
		names, err := d.Readdirnames(fleet.MaxOverlayFiles + 1) // a directory may have millions
		if errors.Is(err, io.EOF) {
			return empty, nil
		} else if err != nil {
			return false, err
		}
		slices.Sort(names)
		for _, name := range names {
			onNode := path.Join(at, name)
			if ofVersionControl(onNode) {
				t.leftOut = append(t.leftOut, onNode)
				continue
			}
			empty = false
			if err := t.add(filepath.Join(dir, name), onNode, filter); err != nil {
				return false, err
			}
		}
	}
}

// add adds one file, or a directory with its files.
func (t *Tree) add(name, at string, filter Filter) error {
	e, err := statEntry(name, at)
	if err == nil && e.Type == fleet.TypeDirectory {
		first := len(t.entries)
		t.entries = append(t.entries, e)
		if e.empty, err = t.scan(name, at, filter); err != nil || len(t.entries) > first+1 {
			return err
		}
		if t.entries = t.entries[:first]; !e.empty {
			return nil // none of its files is taken
		}
	}
	switch {
	case filter.Takes != nil && !filter.Takes(at):
		return nil
	case err != nil && filter.Refused != nil:
		filter.Refused(name, err)
		return nil
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	}
	return t.append(e)
}

// append adds an entry that counts towards the limits.
func (t *Tree) append(e entry) error {
	t.entries, t.files, t.size = append(t.entries, e), t.files+1, t.size+e.Size
	if err := CheckTotal(t.files, t.size); err != nil {
		return fmt.Errorf("%s: with it there are %w", e.name, err)
	}
	return nil
}

// statEntry describes a file on disk whose path on the node is at. A link with the name of a template stands for the
// file that it points to, as in Warewulf.
func statEntry(name, at string) (entry, error) {
	if !utf8.ValidString(at) || fleet.CheckFilePath(at) != nil {
		return entry{}, invalidf("a path has at most %d bytes of UTF-8, without control characters; rename it",
			fleet.MaxFilePath)
	}
	info, err := os.Lstat(name)
	if err == nil && info.Mode().Type() == fs.ModeSymlink && strings.HasSuffix(at, fleet.TemplateSuffix) {
		if info, err = os.Stat(name); err == nil && info.IsDir() {
			err = invalidError("a link with the name of a template points to a directory; rename it")
		}
	}
	if err != nil {
		return entry{}, err
	}
	return newEntry(name, at, info)
}

func newEntry(name, at string, info fs.FileInfo) (e entry, err error) {
	e.name, e.Path = name, at
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		e.Mode, e.Owner, e.Group = fleet.Permissions(s.Mode&0o7777), ownerNumber(s.Uid), ownerNumber(s.Gid)
	}
	switch info.Mode().Type() {
	case fs.ModeSymlink:
		e.Type, e.Mode = fleet.TypeLink, 0
		e.Target, err = os.Readlink(name)
		return e, err
	case fs.ModeDir:
		e.Type = fleet.TypeDirectory
	case 0:
		e.Size = info.Size()
	default:
		return e, errSpecial
	}
	kept, err := rootfs.ReadAttributes(name, int64(e.Mode))
	e.Mode = cmp.Or(fleet.Permissions(kept.Mode), 0o400) // in an overlay, 0000 stands for the default
	e.Xattrs, e.lostACL = fleet.FormatXattrs(kept.Xattrs), kept.LostACL
	return e, cmp.Or(err, CheckSize(e.OverlayFile))
}

// ownerNumber returns the number of a user or group, or "" for root.
func ownerNumber(id uint32) string {
	if id == 0 {
		return ""
	}
	return strconv.FormatUint(uint64(id), 10)
}

const selinuxLabel = "security.selinux"

// labelOf returns the SELinux label of a directory, or "".
func labelOf(dir string) string {
	kept, _ := rootfs.ReadAttributes(dir, 0) // who reads the directory reports what is wrong with it
	return kept.Xattrs[selinuxLabel]
}

// ofVersionControl reports whether the file at a path on the node belongs to the checkout. Below the top, a file such
// as /etc/skel/.gitignore is meant for nodes.
func ofVersionControl(at string) bool {
	switch path.Base(at) {
	case ".git", ".hg", ".svn", ".bzr", ".jj", "_darcs", "CVS", ".gitkeep":
		return true
	case ".gitignore", ".gitattributes", ".gitmodules", ".github", ".gitlab-ci.yml", ".hgignore", ".hgtags":
		return path.Dir(at) == "/"
	}
	return false
}

// Content returns the content of the one file of a tree that ReadFile or ReadStream has returned.
func (t *Tree) Content() []byte { return t.entries[0].Content }

// Read reads the contents of all files.
func (t *Tree) Read() error {
	for i := range t.entries {
		if e := &t.entries[i]; e.Type == "" {
			content, err := readRegular(e.name, e.OverlayFile)
			if err != nil {
				return err
			}
			e.Content, e.Size = content, 0 // controllers compute digest and size
		}
	}
	return nil
}

// ReadFile returns the tree of one file, with its content, whose path on the node is at. The file may be a pipe.
func ReadFile(name, at string) (*Tree, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if info.Mode().IsRegular() {
		e, err := newEntry(name, at, info)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		t := &Tree{entries: []entry{e}, label: labelOf(filepath.Dir(name))}
		return t, t.Read()
	}
	in, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = in.Close() }()
	return ReadStream(in, name, at)
}

// ReadStream is ReadFile for a content without attributes. name is what messages call it.
func ReadStream(r io.Reader, name, at string) (*Tree, error) {
	e := entry{name: name}
	e.Path = at
	content, err := readContent(r, name, e.OverlayFile)
	e.Content = content
	return &Tree{entries: []entry{e}}, err
}
