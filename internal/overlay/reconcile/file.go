package reconcile

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/image/selinux"
)

// A file is everything about a file but its content. The zero value is no file.
type file struct {
	kind     uint32 // such as unix.S_IFREG
	mode     uint32 // 12 bits
	uid, gid uint32
	target   string            // of a link
	xattrs   map[string]string // without the label
	label    string            // of SELinux
	device   uint64            // that a device file stands for
	modified unix.Timespec     // zero in a file that is to be written: now
	stamp
}

// A stamp changes whenever a file does: the kernel sets ctime for content, mode, owner and extended attributes, and
// users cannot set it back. A missing file has the zero stamp.
type stamp struct {
	inode   uint64
	size    int64
	changed unix.Timespec
}

func stampOf(s *unix.Stat_t) stamp { return stamp{s.Ino, s.Size, s.Ctim} }

const labelAttribute = selinux.Attribute

// isInternal reports whether the kernel maintains an extended attribute for itself.
func isInternal(name string) bool {
	return name == "security.ima" || name == "security.evm" || strings.HasPrefix(name, "trusted.overlay.")
}

// inspect returns what is at p. It follows no link, and opens nothing.
func (p place) inspect() (file, error) { return p.inspectWithout(isInternal) }

// inspectWithout is inspect, and leaves out the extended attributes for which omit returns true.
func (p place) inspectWithout(omit func(name string) bool) (file, error) {
	var s unix.Stat_t
	err := unix.Fstatat(p.dir, p.name, &s, unix.AT_SYMLINK_NOFOLLOW)
	if isMissing(err) {
		return file{}, nil
	}
	if err != nil {
		return file{}, err
	}
	f := file{
		kind:     s.Mode & unix.S_IFMT,
		mode:     s.Mode & 0o7777,
		uid:      s.Uid,
		gid:      s.Gid,
		device:   s.Rdev,
		modified: s.Mtim,
		stamp:    stampOf(&s),
	}
	if f.kind == unix.S_IFLNK {
		if f.target, err = os.Readlink(p.path()); err != nil {
			return file{}, cause(err)
		}
	}
	names, err := sized(func(b []byte) (int, error) { return unix.Llistxattr(p.path(), b) })
	if err != nil {
		return file{}, fmt.Errorf("list attributes: %w", err)
	}
	for name := range strings.SplitSeq(names, "\x00") {
		if name == "" || omit(name) {
			continue
		}
		value, err := p.xattr(name)
		if err != nil {
			return file{}, fmt.Errorf("attribute %s: %w", name, err)
		}
		f.setXattr(name, value)
	}
	return f, nil
}

func (f *file) setXattr(name, value string) {
	if name == labelAttribute {
		f.label = value
		return
	}
	if f.xattrs == nil {
		f.xattrs = map[string]string{}
	}
	f.xattrs[name] = value
}

func (p place) xattr(name string) (string, error) {
	return sized(func(b []byte) (int, error) { return unix.Lgetxattr(p.path(), name, b) })
}

// sized makes a system call that returns the size of its result if it is given no buffer.
func sized(call func([]byte) (int, error)) (string, error) {
	n, err := call(nil)
	if errors.Is(err, unix.ENOTSUP) || errors.Is(err, unix.ENODATA) {
		return "", nil
	}
	if err != nil || n == 0 {
		return "", err
	}
	b := make([]byte, n)
	n, err = call(b)
	return string(b[:max(n, 0)]), err
}

// put makes p the file f, and returns what the file system made of it. A directory that is there keeps its files.
// Anything else is replaced atomically.
func (p place) put(f file, content io.Reader) (file, error) {
	present, err := p.inspect()
	if err != nil {
		return file{}, err
	}
	if present.kind != 0 && (present.kind == unix.S_IFDIR) != (f.kind == unix.S_IFDIR) {
		if err := p.displace(); err != nil {
			return file{}, err
		}
	}
	if f.kind == unix.S_IFDIR {
		return p.putDirectory(f, present)
	}
	temporary := place{dir: p.dir, name: "." + rand.Text() + ".samara"}
	if err = temporary.create(f, content); err == nil {
		f, err = temporary.inspect()
	}
	if err == nil {
		err = unix.Renameat(p.dir, temporary.name, p.dir, p.name)
	}
	if err != nil {
		_ = unix.Unlinkat(p.dir, temporary.name, 0) // it may not have been made
	}
	return f, err
}

// displace frees p, since rename(2) cannot exchange a directory for something else. Data that no overlay names is not
// deleted: it gets a hidden name beside p.
func (p place) displace() error {
	if unix.Unlinkat(p.dir, p.name, unix.AT_REMOVEDIR) == nil {
		return nil
	}
	if err := unix.Renameat(p.dir, p.name, p.dir, ".displaced-"+rand.Text()); err != nil {
		return fmt.Errorf("move away what is in its place: %w", err)
	}
	return nil
}

func (p place) putDirectory(f, present file) (file, error) {
	if err := unix.Mkdirat(p.dir, p.name, 0o700); err != nil && !errors.Is(err, unix.EEXIST) {
		return file{}, err
	}
	dir, err := p.open()
	if err != nil {
		return file{}, err
	}
	for name := range present.xattrs {
		if _, wanted := f.xattrs[name]; !wanted && present.kind == unix.S_IFDIR {
			err = errors.Join(err, unix.Fremovexattr(int(dir.Fd()), name))
		}
	}
	if err := errors.Join(err, f.applyTo(int(dir.Fd())), dir.Close()); err != nil {
		return file{}, err
	}
	return p.inspect()
}

// create makes a file that is no directory.
func (p place) create(f file, content io.Reader) error {
	var err error
	switch f.kind {
	case unix.S_IFREG:
		err = p.createRegular(f, content)
	case unix.S_IFLNK:
		if err = unix.Symlinkat(f.target, p.dir, p.name); err == nil {
			err = f.applyAt(p)
		}
	default:
		if err = unix.Mknodat(p.dir, p.name, f.kind, int(f.device)); err == nil {
			err = errors.Join(f.applyAt(p), unix.Fchmodat(p.dir, p.name, f.mode, 0))
		}
	}
	if err != nil || f.modified == (unix.Timespec{}) {
		return err
	}
	return unix.UtimesNanoAt(p.dir, p.name, []unix.Timespec{f.modified, f.modified}, unix.AT_SYMLINK_NOFOLLOW)
}

func (p place) createRegular(f file, content io.Reader) error {
	out, err := os.OpenFile(p.path(), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return cause(err)
	}
	_, err = io.Copy(out, content)
	return errors.Join(cause(err), f.applyTo(int(out.Fd())), cause(out.Close()))
}

// applyTo gives an open file the attributes of f. A change of the owner clears setuid and capabilities, so it is first.
func (f file) applyTo(fd int) error {
	return errors.Join(unix.Fchown(fd, int(f.uid), int(f.gid)), unix.Fchmod(fd, f.mode),
		f.setXattrs(func(name string, value []byte) error { return unix.Fsetxattr(fd, name, value, 0) }))
}

// applyAt gives the owner and the extended attributes of f to a file that cannot be opened.
func (f file) applyAt(p place) error {
	return errors.Join(unix.Fchownat(p.dir, p.name, int(f.uid), int(f.gid), unix.AT_SYMLINK_NOFOLLOW),
		f.setXattrs(func(name string, value []byte) error { return unix.Lsetxattr(p.path(), name, value, 0) }))
}

func (f file) setXattrs(set func(name string, value []byte) error) error {
	if f.label != "" {
		_ = set(labelAttribute, []byte(f.label)) // as far as the policy allows it
	}
	for name, value := range f.xattrs {
		if err := set(name, []byte(value)); err != nil {
			return fmt.Errorf("attribute %s: %w", name, err)
		}
	}
	return nil
}

// differences returns how f differs from want, apart from content and times.
func (f file) differences(want file) []string {
	switch f.kind {
	case want.kind:
	case 0:
		return []string{"missing"}
	default:
		return []string{fmt.Sprintf("%s, want %s", kindName(f.kind), kindName(want.kind))}
	}
	var all []string
	add := func(differs bool, format string, args ...any) {
		if differs {
			all = append(all, fmt.Sprintf(format, args...))
		}
	}
	add(f.target != want.target, "link to %q, want %q", f.target, want.target)
	add(f.mode != want.mode, "mode %04o, want %04o", f.mode, want.mode)
	add(f.uid != want.uid, "owner %d, want %d", f.uid, want.uid)
	add(f.gid != want.gid, "group %d, want %d", f.gid, want.gid)
	// Labels are stored with and without the NUL that ends them.
	label, wanted := strings.TrimSuffix(f.label, "\x00"), strings.TrimSuffix(want.label, "\x00")
	add(wanted != "" && label != wanted, "label %q, want %q", label, wanted)
	for _, name := range slices.Sorted(maps.Keys(want.xattrs)) {
		value, has := f.xattrs[name]
		add(!has, "attribute %s is missing", name)
		add(has && value != want.xattrs[name], "attribute %s has another value", name)
	}
	for _, name := range slices.Sorted(maps.Keys(f.xattrs)) {
		_, wanted := want.xattrs[name]
		add(!wanted, "attribute %s was added", name)
	}
	return all
}

func kindName(kind uint32) string {
	switch kind {
	case 0:
		return "no file"
	case unix.S_IFREG:
		return "a regular file"
	case unix.S_IFDIR:
		return "a directory"
	case unix.S_IFLNK:
		return "a link"
	case unix.S_IFIFO:
		return "a FIFO"
	case unix.S_IFSOCK:
		return "a socket"
	}
	return "a device"
}
