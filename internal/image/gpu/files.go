package gpu

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"

	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// files reads an image. A file that cannot be read looks empty, and err keeps the first reason but its absence.
type files struct {
	ctx  context.Context
	fsys fs.FS
	err  error
}

func (f *files) note(err error) {
	if f.err == nil && !errors.Is(err, fs.ErrNotExist) {
		f.err = err
	}
}

// exists reports whether a name leads to a regular file.
func (f *files) exists(name string) bool { return f.size(name) >= 0 }

// size returns the size of a regular file, and -1 for anything else.
func (f *files) size(name string) int64 {
	info, err := fs.Stat(f.fsys, name)
	if f.note(err); err != nil || !info.Mode().IsRegular() {
		return -1
	}
	return info.Size()
}

// maxText limits a file that is read whole, in bytes. The largest is dpkg's status, with a few MB.
const maxText = 64 << 20

func (f *files) text(name string) string {
	switch size := f.size(name); {
	case size < 0:
		return ""
	case size > maxText:
		f.note(fmt.Errorf("/%s has more than %d MiB", name, maxText>>20))
		return ""
	}
	content, err := fs.ReadFile(f.fsys, name)
	f.note(err)
	return string(content)
}

// glob returns the names that match each pattern in turn.
func (f *files) glob(patterns ...string) (names []string) {
	for _, pattern := range patterns {
		found, _ := fs.Glob(f.fsys, pattern) // a directory of ld.so.conf may be no valid pattern
		names = append(names, found...)
	}
	return names
}

// follow returns the name of a target that is absolute or relative to a directory.
func follow(dir, target string) string {
	if path.IsAbs(target) {
		dir = ""
	}
	return path.Clean("." + path.Join("/", dir, target))
}

// resolve follows a name for as long as it is a symbolic link. The result need not exist. Unlike rootpath.Follow,
// it leaves the links in directories, so that messages have the paths that modules.dep has.
func (f *files) resolve(name string) string {
	for range rootpath.MaxLinks {
		target, err := fs.ReadLink(f.fsys, name)
		if err != nil {
			break
		}
		name = follow(path.Dir(name), target)
	}
	return name
}

// scan returns the different texts that the first group of a pattern matches in a file of any size.
func (f *files) scan(name string, pattern *regexp.Regexp) []string {
	const chunk, longestMatch = 1 << 20, 256
	file, err := f.fsys.Open(name)
	if f.note(err); err != nil {
		return nil
	}
	defer func() { _ = file.Close() }() // it is only read
	found, buf := map[string]bool{}, make([]byte, longestMatch+chunk)
	for f.ctx.Err() == nil {
		n, err := io.ReadFull(file, buf[longestMatch:])
		for _, m := range pattern.FindAllSubmatch(buf[:longestMatch+n], -1) {
			found[string(m[1])] = true
		}
		if err != nil {
			if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
				f.note(err)
			}
			break
		}
		copy(buf, buf[chunk:])
	}
	return slices.Sorted(maps.Keys(found))
}
