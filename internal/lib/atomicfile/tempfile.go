package atomicfile

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// Temporary files may hold keys and passwords, so a command that is killed must not leave them behind. They have no
// name where that is possible. The others are locked while they are in use, and the next command removes the rest.
const (
	incompletePrefix = "samara-incomplete-" // of a file that is being written
	scratchPrefix    = "samara-tempfiles-"  // of a directory with files for another program
)

// Replace is Write for a file that a user has named: its directory may have other writers, and the umask does not
// apply. If name is something else than a regular file, the error is fleet.ErrInvalid.
func Replace(name string, mode os.FileMode, write func(io.Writer) error) error {
	return ReplaceAs(name, mode, func(w io.Writer) (string, error) { return name, write(w) })
}

// ReplaceAs is Replace with a function that returns the file's final name: name, or another one in the same directory.
func ReplaceAs(name string, mode os.FileMode, write func(io.Writer) (string, error)) error {
	return replaceWith(openUnnamed, name, mode, write)
}

// A notRegularError is the name of something that Replace leaves alone, such as a device.
type notRegularError string

func (e notRegularError) Error() string {
	return string(e) + " exists and is not a regular file; choose another name"
}

func (notRegularError) Unwrap() error { return fleet.ErrInvalid }

// replaceWith is ReplaceAs with the function that tries to open a file without a name.
func replaceWith(
	unnamed func(dir string) *os.File, name string, mode os.FileMode, write func(io.Writer) (string, error),
) (err error) {
	if info, err := os.Lstat(name); err == nil && !info.Mode().IsRegular() {
		return notRegularError(name)
	}
	dir := filepath.Dir(name)
	removeAbandoned(dir, incompletePrefix)
	temporary := filepath.Join(dir, incompletePrefix+rand.Text())
	f := unnamed(dir)
	named := f == nil
	if named {
		if f, err = os.OpenFile(temporary, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600); err != nil {
			return fmt.Errorf("open %s: %w", name, errors.Unwrap(err))
		}
	}
	defer func() {
		err = errors.Join(err, f.Close())
		_ = os.Remove(temporary) // it exists only after an error
	}()
	lockTemporary(f)
	if name, err = write(f); err != nil {
		return err
	}
	if err := errors.Join(f.Chmod(mode), f.Sync()); err != nil {
		return err
	}
	if !named { // link(2) cannot replace a file
		if err := unix.Linkat(unix.AT_FDCWD, procPath(f), unix.AT_FDCWD, temporary, unix.AT_SYMLINK_FOLLOW); err != nil {
			return fmt.Errorf("write %s: %w", name, err)
		}
	}
	if err := os.Rename(temporary, name); err != nil {
		return err
	}
	return SyncDir(dir)
}

// openUnnamed returns a file in a directory that gets a name only if it is linked; see O_TMPFILE in open(2). It returns
// nil if that is not possible, as on NFS or without /proc.
func openUnnamed(dir string) *os.File {
	f, err := os.OpenFile(dir, unix.O_TMPFILE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil
	}
	if _, err := os.Stat(procPath(f)); err != nil {
		_ = f.Close()
		return nil
	}
	return f
}

func procPath(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// ScratchDir creates a private directory for files that another program must open, and returns how to remove it.
func ScratchDir() (dir string, remove func(), err error) {
	removeAbandoned(os.TempDir(), scratchPrefix)
	if dir, err = os.MkdirTemp("", scratchPrefix); err != nil {
		return "", nil, err
	}
	d, err := os.Open(dir)
	if err != nil {
		return "", nil, errors.Join(err, os.Remove(dir))
	}
	lockTemporary(d)
	return dir, func() {
		_ = os.RemoveAll(dir) // the next command tries again
		_ = d.Close()
	}, nil
}

// lockTemporary keeps removeAbandoned away from a file until it is closed. On a file system without locks it fails,
// and so does removeAbandoned.
func lockTemporary(f *os.File) { _ = unix.Flock(int(f.Fd()), unix.LOCK_EX) }

// removeAbandoned removes this user's temporary files with a prefix from a directory, unless they are in use. It
// ignores errors: they must not stop the command.
func removeAbandoned(dir, prefix string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), prefix) || e.Type()&^fs.ModeDir != 0 {
			continue
		}
		f, err := os.OpenFile(filepath.Join(dir, e.Name()), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
		if err != nil {
			continue
		}
		var info unix.Stat_t
		if fd := int(f.Fd()); unix.Fstat(fd, &info) == nil && int(info.Uid) == os.Geteuid() &&
			unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB) == nil {
			_ = os.RemoveAll(f.Name())
		}
		_ = f.Close()
	}
}
