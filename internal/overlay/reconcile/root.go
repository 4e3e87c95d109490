// Package reconcile keeps the files of overlays in a node's root: it writes them, compares the disk with them, repairs
// what differs, and restores what lay below a file that no overlay has any more.
//
// A root has layers. From the top: the runtime overlays, the system overlays that the node booted with, the agent's own
// files, and the image. Each path is as the highest layer that names it says.
package reconcile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/userdb"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// A Config names the directories of a root.
type Config struct {
	Root  string // what the node sees
	Image string // the image alone
	Upper string // the upper layer of the overlayfs that makes Root of Image

	// Originals is an empty directory if Root is a copy that Unpack made of Image, and "" if it is an overlayfs. Upper
	// is then Root without the file systems that are mounted in it. See DropImage.
	Originals string

	// Mounts returns the mount points in Root. What is below them is not compared: it is hidden, or on a server that
	// may hang. It may be nil.
	Mounts func() (map[string]bool, error)
}

// A Root is a node's root and the files that it should have, with their contents. Its methods are safe for concurrent
// use.
type Root struct {
	live, image, upper tree
	mounts             func() (map[string]bool, error)

	mu      sync.Mutex
	own     []fleet.NodeFile  // the agent's
	system  []fleet.NodeFile  // that the node booted with, also those that a runtime overlay covers
	entries map[string]*entry // by key
	order   []*entry          // by key, so that a directory precedes its files
	gone    map[string]*entry // that are in no layer, and have not been restored yet
	made    map[string]bool   // directories that were created for files, by resolved path
	labels  *labels           // nil until Label

	unpacked *unpacked // nil on an overlayfs
}

// An entry is the file that the layers give a path.
type entry struct {
	fleet.NodeFile
	key      string // Path without the image's links: /lib/x and /usr/lib/x may be one file
	uid, gid uint32
	parent   bool // other entries are below it
	onDisk
}

// onDisk is what is known of an entry that has been written.
type onDisk struct {
	written  bool   // false if the last attempt failed
	resolved string // where it was written
	device   uint64 // of the directory there
	want     file
	content  []byte
	accepted bool // want and content are what Accept found

	checked bool     // found holds for as long as the file has the stamp seen
	seen    stamp    // at the last comparison
	found   []string // the differences then
}

// Open opens the directories of a root that has no files of overlays yet.
func Open(c Config) (*Root, error) {
	r := &Root{mounts: c.Mounts, gone: map[string]*entry{}, made: map[string]bool{}}
	var errs [4]error
	r.live, errs[0] = openTree(c.Root)
	r.image, errs[1] = openTree(c.Image)
	r.upper, errs[2] = openTree(c.Upper)
	if c.Originals != "" {
		r.unpacked = &unpacked{saved: map[string]bool{}, copied: time.Now()}
		r.unpacked.originals, errs[3] = openTree(c.Originals)
	}
	if err := errors.Join(errs[:]...); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Close releases the directories, and with them the image.
func (r *Root) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range []*tree{&r.live, &r.image, &r.upper} {
		t.close()
	}
	if r.unpacked != nil {
		r.unpacked.originals.close()
	}
}

// Boot writes the files of a boot. Those in own are the agent's: they lie below the overlays, and are not compared.
// Boot may be called again with other files, also after an error, and then undoes what is no longer wanted.
func (r *Root) Boot(own []fleet.NodeFile, files fleet.NodeFiles) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	system, runtime := split(files)
	r.own, r.system = own, system
	_, err := r.apply(slices.Concat(own, system, runtime))
	return err
}

// An Updated is the result of Update.
type Updated struct {
	Overlays   []string // whose files have changed, also after an error
	SameSystem bool     // the node has the files of the system overlays, although it may have booted with another id
}

// Update gives a running node new files of runtime overlays. It leaves alone the files that have not changed, even if
// they have drifted. If an owner is unknown it changes nothing. After another error, it has done what it could, and
// tries the rest when it is called again.
func (r *Root) Update(files fleet.NodeFiles) (Updated, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	system, runtime := split(files)
	booted, next := byPath(r.system), byPath(system)
	// A file that has moved from a runtime to a system overlay stays as it is until the node boots.
	has := slices.Clone(r.system)
	for _, e := range r.order {
		_, below := booted[e.Path]
		if _, moved := next[e.Path]; moved && !below && e.Runtime {
			has = append(has, e.NodeFile)
		}
	}
	changed, err := r.apply(slices.Concat(r.own, has, runtime))
	same := err == nil && maps.EqualFunc(byPath(has), next, Same)
	if same {
		r.system = has
	}
	return Updated{changed, same}, err
}

// split returns the two layers of a node's files.
func split(files fleet.NodeFiles) (system, runtime []fleet.NodeFile) {
	for _, f := range slices.Concat(files.Shadowed, files.Files) {
		if f.Runtime {
			runtime = append(runtime, f)
		} else {
			system = append(system, f)
		}
	}
	return system, runtime
}

func byPath(files []fleet.NodeFile) map[string]fleet.NodeFile {
	all := make(map[string]fleet.NodeFile, len(files))
	for _, f := range files {
		all[f.Path] = f
	}
	return all
}

// Same reports whether two files are equal, whichever overlays they are of.
func Same(a, b fleet.NodeFile) bool {
	return a.Path == b.Path && a.Type == b.Type && a.Mode == b.Mode && a.Owner == b.Owner && a.Group == b.Group &&
		a.Target == b.Target && a.Xattrs == b.Xattrs && a.Implicit == b.Implicit && bytes.Equal(a.Content, b.Content)
}

// plan returns the entries for files, of which the later ones win.
func (r *Root) plan(files []fleet.NodeFile) (map[string]*entry, error) {
	entries := make(map[string]*entry, len(files))
	for _, f := range files {
		key, err := locate(r.image, f, rootpath.Limits{})
		if err != nil {
			return nil, fileError(f, err)
		}
		if f.Implicit && f.Type == fleet.TypeDirectory {
			inImage, err := r.image.inspect(key)
			if err != nil {
				return nil, fileError(f, err)
			}
			lower := entries[key]
			if inImage.kind == unix.S_IFDIR || lower != nil && lower.Type == fleet.TypeDirectory && !lower.Implicit {
				continue
			}
		}
		entries[key] = &entry{NodeFile: f, key: key}
	}
	users, groups := r.numbers(files, "/etc/passwd"), r.numbers(files, "/etc/group")
	for _, e := range sorted(entries) {
		var userErr, groupErr error
		e.uid, userErr = users(e.Owner)
		e.gid, groupErr = groups(e.Group)
		switch old := r.entries[e.key]; {
		case userErr == nil && groupErr == nil:
		case old != nil && old.Owner == e.Owner && old.Group == e.Group:
			e.uid, e.gid = old.uid, old.gid // the overlay that brought the user has left
		case userErr != nil:
			return nil, fmt.Errorf("overlay %s: owner of %s: %w", e.Overlay, e.Path, userErr)
		default:
			return nil, fmt.Errorf("overlay %s: group of %s: %w", e.Overlay, e.Path, groupErr)
		}
		for dir := range above(e.key) {
			if parent := entries[dir]; parent != nil && e.Type != fleet.TypeAbsent {
				parent.parent = true
			}
		}
	}
	return entries, nil
}

// locate returns the resolved path of a file. A link in the place of a directory is followed, as /lib is; a link in the
// place of anything else is the file itself.
func locate(t tree, f fleet.NodeFile, l rootpath.Limits) (string, error) {
	if f.Type == fleet.TypeDirectory {
		return rootpath.ResolveAt(t.fd, f.Path, l)
	}
	dir, err := rootpath.ResolveAt(t.fd, path.Dir(f.Path), l)
	resolved := path.Join(dir, path.Base(f.Path))
	if err == nil && l.Mounts[resolved] {
		err = rootpath.MountedError(resolved)
	}
	return resolved, err
}

// trusted reports whether a link in the root is followed. A user who owns a directory must not be able to make the
// agent read or write somewhere else.
func (r *Root) trusted(link, target string, uid uint32) bool {
	if e := r.entries[link]; int(uid) == os.Geteuid() || e != nil && e.Target == target {
		return true
	}
	inImage, err := r.image.inspect(link)
	return err == nil && inImage.target == target
}

// Preview returns the content that a file has when files, of which the later ones win, are written over the image.
func (r *Root) Preview(files []fleet.NodeFile, name string) ([]byte, error) {
	return r.preview(byPath(files), name)
}

func (r *Root) preview(all map[string]fleet.NodeFile, name string) ([]byte, error) {
	for range rootpath.MaxLinks {
		switch f, ok := all[name]; {
		case !ok:
			return r.image.read(name)
		case f.Type == "":
			return f.Content, nil
		case f.Type != fleet.TypeLink:
			return nil, fs.ErrNotExist
		case path.IsAbs(f.Target):
			name = path.Clean(f.Target)
		default:
			name = path.Join(path.Dir(name), f.Target)
		}
	}
	return nil, unix.ELOOP
}

// numbers returns a function that looks up users or groups: in the database that the node is to have, and then in the
// one that it has, to which a program may have added.
func (r *Root) numbers(files []fleet.NodeFile, database string) func(name string) (uint32, error) {
	load := sync.OnceValues(func() (map[string]uint32, error) {
		wanted, err := r.Preview(files, database)
		present, _ := r.live.read(database) // it only adds names
		v := r.View(files)
		return userdb.Root{Glob: v.Glob, Read: v.Read}.Numbers(path.Base(database), string(wanted)+"\n"+string(present)), err
	})
	return func(name string) (uint32, error) {
		if name == "" || name == "root" {
			return 0, nil
		}
		if n, err := strconv.ParseUint(name, 10, 32); err == nil {
			return uint32(n), nil
		}
		numbers, err := load()
		if n, ok := numbers[name]; ok && n != userdb.Unassigned {
			return n, nil
		}
		if err != nil && !isMissing(err) {
			return 0, fmt.Errorf("read %s: %w", database, err)
		}
		return 0, fmt.Errorf("%s has no %s: add it to the image, or name the owner by number", database, name)
	}
}

func sorted(entries map[string]*entry) []*entry {
	return slices.SortedFunc(maps.Values(entries), func(a, b *entry) int { return strings.Compare(a.key, b.key) })
}

// fileError says which file an error is about.
func fileError(f fleet.NodeFile, err error) error {
	if f.Overlay == "" {
		return fmt.Errorf("%s: %w", f.Path, err)
	}
	return fmt.Errorf("overlay %s: %s: %w", f.Overlay, f.Path, err)
}
