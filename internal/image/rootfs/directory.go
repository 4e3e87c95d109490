package rootfs

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// ReadDirectory returns the tree below a directory. Reading all of it needs root. Sockets, excluded files and the data of a
// controller are left out. The contents of files are read later, as many bytes as there are now.
func ReadDirectory(ctx context.Context, dir string) (*Tree, error) {
	return new(directoryReader).readTree(ctx, dir)
}

// ReadFilesystem is ReadDirectory, but does not enter the directories on which other filesystems are mounted. It also
// returns their paths in the tree.
func ReadFilesystem(ctx context.Context, dir string) (_ *Tree, mounts []string, _ error) {
	r := &directoryReader{skipsMounts: true}
	tree, err := r.readTree(ctx, dir)
	return tree, r.mounts, err
}

type inode struct{ device, number uint64 }

type directoryReader struct {
	root   string          // ends with a slash, which follows a symlink
	inodes map[inode]*File // with several hard links

	skipsMounts bool
	device      uint64   // the root is on this device
	mounts      []string // these were skipped
}

func (r *directoryReader) readTree(ctx context.Context, dir string) (*Tree, error) {
	r.root, r.inodes = strings.TrimSuffix(dir, "/")+"/", map[inode]*File{}
	f, err := r.read(ctx, "")
	if err != nil {
		return nil, err
	}
	return &Tree{root: f}, nil
}

// read returns a file and everything below it, or nil if it is to be left out.
func (r *directoryReader) read(ctx context.Context, name string) (*File, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	full := r.root + name
	var st unix.Stat_t
	if err := unix.Lstat(full, &st); err != nil {
		if errors.Is(err, fs.ErrNotExist) && name != "" {
			return nil, nil // removed since ReadDir
		}
		return nil, readError(full, err)
	}
	if len(name) > maxName {
		return nil, fmt.Errorf("a name begins with %q and has %d bytes; it may have %d", name[:64], len(name), maxName)
	}
	f := &File{Mode: int64(st.Mode & 0o7777), Uid: st.Uid, Gid: st.Gid, Time: st.Mtim.Sec}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		f.Type, f.Size, f.Content = tar.TypeReg, st.Size, diskFile(full)
	case unix.S_IFDIR:
		f.Type = tar.TypeDir
	case unix.S_IFLNK:
		f.Type = tar.TypeSymlink
	case unix.S_IFCHR:
		f.Type = tar.TypeChar
	case unix.S_IFBLK:
		f.Type = tar.TypeBlock
	case unix.S_IFIFO:
		f.Type = tar.TypeFifo
	default:
		return nil, nil // sockets are useless without their process
	}
	if f.Type == tar.TypeChar || f.Type == tar.TypeBlock {
		f.Major, f.Minor = unix.Major(st.Rdev), unix.Minor(st.Rdev)
	}
	if st.Nlink > 1 && f.Type != tar.TypeDir {
		i := inode{st.Dev, st.Ino}
		if first := r.inodes[i]; first != nil {
			return first, nil
		}
		r.inodes[i], f.linked = f, true
	}
	if err := f.readXattrs(full); err != nil {
		return nil, readError(full, err)
	}
	var err error
	switch f.Type {
	case tar.TypeSymlink:
		f.Link, err = os.Readlink(full)
	case tar.TypeDir:
		if name == "" {
			r.device = st.Dev
		}
		if r.skipsMounts && st.Dev != r.device {
			r.mounts = append(r.mounts, "/"+name)
			return f, nil
		}
		return f, r.readEntries(ctx, name, f)
	}
	if err != nil {
		return nil, readError(full, err)
	}
	return f, nil
}

func (r *directoryReader) readEntries(ctx context.Context, name string, dir *File) error {
	full := r.root + name
	children, err := os.ReadDir(full)
	if err != nil {
		return readError(full, err)
	}
	has := func(file string) bool {
		return slices.ContainsFunc(children, func(c fs.DirEntry) bool { return c.Name() == file })
	}
	if has("controller.json") && has("keys") && has("blobs") { // a controller's data, which holds keys
		return nil
	}
	for _, c := range children {
		child := path.Join(name, c.Name())
		if Excluded(child) {
			continue
		}
		f, err := r.read(ctx, child)
		if err != nil {
			return err
		}
		if f != nil {
			dir.set(c.Name(), f)
		}
	}
	return nil
}

// Attributes are what is kept of a file's mode and extended attributes.
type Attributes struct {
	Mode    int64             // gives nobody more than the file's ACL did
	Xattrs  map[string]string // without those that a squashfs cannot store
	LostACL bool
}

// ReadAttributes returns the attributes of the file that a path leads to. mode is the one that it has on disk.
func ReadAttributes(name string, mode int64) (Attributes, error) {
	f := File{Mode: mode}
	target, err := filepath.EvalSymlinks(name)
	if err == nil {
		err = f.readXattrs(target)
	}
	return Attributes{f.Mode, f.Xattrs, f.lostXattrs}, err
}

// readXattrs sets the extended attributes of the file at a path.
func (f *File) readXattrs(full string) error {
	list, err := readXattr(func(buf []byte) (int, error) { return unix.Llistxattr(full, buf) })
	if errors.Is(err, unix.ENOTSUP) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || len(list) == 0 {
		return err
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(list), "\x00"), "\x00") {
		value, err := readXattr(func(buf []byte) (int, error) { return unix.Lgetxattr(full, name, buf) })
		if errors.Is(err, unix.ENODATA) {
			continue // removed since Llistxattr
		}
		if err != nil {
			return fmt.Errorf("attribute %s: %w", name, err)
		}
		f.setXattr(name, string(value))
	}
	return nil
}

// maxAttribute is the largest extended attribute, and the largest list of names, in Linux.
const maxAttribute = 64 << 10

// readXattr calls read with a buffer that is large enough.
func readXattr(read func([]byte) (int, error)) ([]byte, error) {
	n, err := read(nil)
	if err != nil || n == 0 {
		return nil, err
	}
	buf := make([]byte, maxAttribute)
	if n, err = read(buf); err != nil {
		return nil, err
	}
	return buf[:n:n], nil
}

// readError adds the path and a hint to an error.
func readError(full string, err error) error {
	if _, named := errors.AsType[*fs.PathError](err); !named {
		err = &fs.PathError{Op: "read", Path: full, Err: err}
	}
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: run this as root", err)
	}
	return err
}

// A diskFile is the path of a file, which may change.
type diskFile string

// Open implements Content.
func (d diskFile) Open(size int64) (io.ReadCloser, error) {
	f, err := os.OpenFile(string(d), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, readError(string(d), err)
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s was replaced while it was read: import it again", d)
	}
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	return readCloser{io.LimitReader(f, size), f}, nil
}
