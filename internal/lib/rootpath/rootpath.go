// Package rootpath resolves symbolic links as a process with another root directory would: an absolute link starts at
// that root, and ".." ends there. A path need not exist. The results are clean and absolute.
package rootpath

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

// MaxLinks limits the symbolic links in a path, as path_resolution(7) does.
const MaxLinks = 40

// Follow resolves name with readLink, which gets each path on the way but "/", and returns the target if that path is
// a link to follow, or else "". After an error of readLink, or too many links, the rest of the result is unresolved.
func Follow(name string, readLink func(at string) (target string, err error)) (string, error) {
	at, rest := "/", strings.Split(name, "/")
	for links := 0; len(rest) > 0; {
		if at, rest = path.Join(at, rest[0]), rest[1:]; at == "/" {
			continue
		}
		target, err := readLink(at)
		if target != "" && links == MaxLinks {
			err = fmt.Errorf("%s: more than %d symbolic links", name, MaxLinks)
		}
		if err != nil {
			return path.Join(at, path.Join(rest...)), err
		}
		if target != "" {
			links, at, rest = links+1, path.Dir(at), append(strings.Split(target, "/"), rest...)
			if path.IsAbs(target) {
				at = "/"
			}
		}
	}
	return at, nil
}

// A MountedError is the mount point at which the resolution of a path stopped.
type MountedError string

func (m MountedError) Error() string { return "another file system is mounted on " + string(m) }

// Limits keep a user who may write to a directory from leading root elsewhere. The zero value has none.
type Limits struct {
	Mounts  map[string]bool                            // the mount points that are not entered
	Trusted func(link, target string, uid uint32) bool // whether a link is followed
}

// ResolveAt resolves name within the open directory root. It looks at nothing below a link that is not trusted.
// openat2(RESOLVE_IN_ROOT) has no such limits, and needs Linux 5.6.
func ResolveAt(root int, name string, l Limits) (string, error) {
	deadEnd := ""
	resolved, err := Follow(name, func(at string) (string, error) {
		if deadEnd != "" && strings.HasPrefix(at, deadEnd+"/") {
			return "", nil
		}
		if l.Mounts[at] {
			return "", MountedError(at)
		}
		var s unix.Stat_t
		err := unix.Fstatat(root, at[1:], &s, unix.AT_SYMLINK_NOFOLLOW)
		if err != nil && err != unix.ENOENT && err != unix.ENOTDIR {
			return "", fmt.Errorf("%s: %w", at, err)
		}
		if s.Mode&unix.S_IFMT == unix.S_IFLNK {
			buffer := make([]byte, unix.PathMax)
			n, err := unix.Readlinkat(root, at[1:], buffer)
			if err != nil {
				return "", fmt.Errorf("%s: %w", at, err)
			}
			if target := string(buffer[:n]); l.Trusted == nil || l.Trusted(at, target, s.Uid) {
				return target, nil
			}
		}
		if s.Mode&unix.S_IFMT != unix.S_IFDIR {
			deadEnd = at
		}
		return "", nil
	})
	if err != nil {
		return "", err
	}
	return resolved, nil
}

// Resolve returns the path that a process with dir as its root directory would reach by name.
func Resolve(dir, name string) (string, error) {
	root, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	resolved, err := ResolveAt(root, name, Limits{})
	return resolved, errors.Join(err, unix.Close(root))
}
