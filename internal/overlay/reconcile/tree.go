package reconcile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// A tree is a directory that stands for "/". It is held open, so it stays usable when its mount is moved or detached.
// Paths in a tree are absolute.
type tree struct{ fd int }

func openTree(dir string) (tree, error) {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return tree{-1}, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return tree{fd}, nil
}

// close may be called again.
func (t *tree) close() {
	_ = unix.Close(t.fd) // opened with O_PATH, or not at all
	t.fd = -1
}

// stat is lstat(2) of a resolved path.
func (t tree) stat(resolved string) (s unix.Stat_t, err error) {
	err = unix.Fstatat(t.fd, "."+resolved, &s, unix.AT_SYMLINK_NOFOLLOW)
	return s, err
}

// A place is a name in an open directory. Whatever a user does to the directories above it, it stays the same place.
type place struct {
	dir     int
	name    string
	private bool // other users cannot enter one of the directories above it
}

// inDir returns a path to a file in an open directory. Extended attributes have no system calls that take a directory.
func inDir(fd int, name string) string { return "/proc/self/fd/" + strconv.Itoa(fd) + "/" + name }

func (p place) path() string { return inDir(p.dir, p.name) }

func (p place) close() { _ = unix.Close(p.dir) } // opened with O_PATH: nothing can be lost

// find opens the place of a resolved path, and follows no link on the way. If one of its directories is missing or is
// no directory, it calls mkdir, unless that is nil.
func (t tree) find(resolved string, mkdir func(p place, dir string) error) (place, error) {
	const flags = unix.O_PATH | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC
	fd, err := unix.Openat(t.fd, ".", flags, 0)
	if err != nil {
		return place{}, err
	}
	parts := strings.Split(path.Clean(resolved)[1:], "/")
	p := place{dir: fd, name: path.Clean(parts[0])}
	for i, part := range parts[1:] {
		fd, err := unix.Openat(p.dir, p.name, flags, 0)
		if isMissing(err) && mkdir != nil {
			if err = mkdir(p, "/"+path.Join(parts[:i+1]...)); err == nil {
				fd, err = unix.Openat(p.dir, p.name, flags, 0)
			}
		}
		p.close()
		if err != nil {
			return place{}, err
		}
		var s unix.Stat_t
		p = place{dir: fd, name: part, private: p.private || unix.Fstat(fd, &s) != nil || s.Mode&unix.S_IXOTH == 0}
	}
	return p, nil
}

// inspect returns what is at a resolved path.
func (t tree) inspect(resolved string) (file, error) {
	p, err := t.find(resolved, nil)
	if isMissing(err) {
		return file{}, nil
	}
	if err != nil {
		return file{}, err
	}
	defer p.close()
	return p.inspect()
}

// open opens the regular file or the directory at a resolved path.
func (t tree) open(resolved string) (*os.File, error) {
	p, err := t.find(resolved, nil)
	if err != nil {
		return nil, err
	}
	defer p.close()
	return p.open()
}

// open opens a regular file or a directory. It does not wait for the other end of a FIFO, nor for a lease to end.
func (p place) open() (*os.File, error) {
	fd, err := unix.Openat(p.dir, p.name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), p.name)
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() && !info.IsDir() {
		return nil, errors.Join(errors.New("not a regular file"), err, f.Close())
	}
	return f, nil
}

// maxRead bounds a file that is read into memory, in bytes.
const maxRead = 16 << 20

// read returns the content of a regular file, and follows links. The error for a missing one is fs.ErrNotExist.
func (t tree) read(name string) (content []byte, err error) {
	resolved, err := rootpath.ResolveAt(t.fd, name, rootpath.Limits{})
	if err == nil {
		content, err = readAll(t.open(resolved))
	}
	if isMissing(err) {
		err = fs.ErrNotExist
	}
	return content, err
}

// readAll reads and closes a file that was opened, unless err says otherwise.
func readAll(f *os.File, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(io.LimitReader(f, maxRead+1))
	if len(content) > maxRead {
		err = fmt.Errorf("it has more than %d MiB", maxRead>>20)
	}
	return content, errors.Join(cause(err), f.Close())
}

// isMissing reports whether err says that a file, or one of its directories, is not there.
func isMissing(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) }

// cause returns err without the path that package os adds: a place's path means nothing to a person.
func cause(err error) error {
	if errno := unix.Errno(0); errors.As(err, &errno) {
		return errno
	}
	return err
}

func isBelow(name, dir string) bool {
	return len(name) > len(dir) && name[len(dir)] == '/' && strings.HasPrefix(name, dir)
}

// above yields the directories above a path, the nearest first, without "/".
func above(name string) func(yield func(string) bool) {
	return func(yield func(string) bool) {
		for dir := name; ; {
			dir = dir[:max(strings.LastIndexByte(dir, '/'), 0)]
			if dir == "" || !yield(dir) {
				return
			}
		}
	}
}
