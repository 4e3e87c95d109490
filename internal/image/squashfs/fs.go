package squashfs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// An FS is a squashfs as a root filesystem: symlinks, also absolute ones, lead to files inside it, as after chroot(2).
// It implements fs.StatFS, fs.ReadDirFS and fs.ReadLinkFS, and takes names that are not UTF-8, too. The Sys of a file's
// info is its *Inode. Its methods are safe for concurrent use.
type FS struct {
	in           io.ReaderAt
	super        superblock
	decompressor *decompressor
	root         *Inode
	zeros        []byte

	tableBlocks cache[uint64, tableBlock]
	dataBlocks  cache[uint64, []byte]
	directories cache[position, []dirEntry]
	ids         cache[uint16, uint32]
}

// Open opens a squashfs. The caller must close it.
func Open(file string) (*FS, error) {
	in, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	f, err := New(in)
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return f, nil
}

// New reads a squashfs from in, which Close closes if it is an io.Closer.
func New(in io.ReaderAt) (*FS, error) {
	var super superblock
	if err := decode(strictReader{io.NewSectionReader(in, 0, 4096)}, &super); err != nil {
		return nil, err
	}
	return newFS(in, super)
}

func newFS(in io.ReaderAt, s superblock) (f *FS, err error) {
	f = &FS{in: in, super: s}
	f.tableBlocks.limit, f.dataBlocks.limit, f.directories.limit, f.ids.limit = 512, 32, 1024, 1024
	if s.Magic != magic || s.Major != 4 || s.BlockLog < 12 || s.BlockLog > 20 || s.BlockSize != 1<<s.BlockLog ||
		int64(s.BytesUsed) < 0 {
		return nil, damaged("it has no superblock of version 4")
	}
	f.zeros = make([]byte, s.BlockSize)
	if f.decompressor, err = newDecompressor(s); err != nil {
		return nil, err
	}
	if f.root, err = f.inode(s.Root); err != nil {
		return nil, err
	}
	if !f.root.Mode.IsDir() {
		return nil, damaged("its root is no directory")
	}
	return f, nil
}

// Close ends access to all files.
func (f *FS) Close() error {
	if c, ok := f.in.(io.Closer); ok {
		return c.Close()
	}
	return nil
}

// Compression returns Zstd, XZ or Gzip.
func (f *FS) Compression() string { return f.decompressor.name }

// BlockSize returns how many bytes an unpacked block has at most.
func (f *FS) BlockSize() int { return int(f.super.BlockSize) }

// compressorOptions returns the bytes between the superblock and the data: nothing, or one block as tables have them.
func (f *FS) compressorOptions() ([]byte, error) {
	if f.super.Flags&compressionOptions == 0 {
		return nil, nil
	}
	r := f.section(uint64(binary.Size(f.super)))
	var head uint16
	if err := decode(r, &head); err != nil {
		return nil, err
	}
	options := make([]byte, head&^plainTable)
	err := decode(r, options)
	return encode(nil, head, options), err
}

// lookup returns the inode of a name. It follows a symlink at the end only with follow.
func (f *FS) lookup(op, name string, follow bool) (*Inode, error) {
	fail := func(err error) (*Inode, error) { return nil, &fs.PathError{Op: op, Path: name, Err: err} }
	if !fs.ValidPath(strings.ToValidUTF8(name, "?")) {
		return fail(fs.ErrInvalid)
	}
	inodes := []*Inode{f.root}
	rest := strings.Split(name, "/")
	for links := 0; len(rest) > 0; {
		part, at := rest[0], inodes[len(inodes)-1]
		rest = rest[1:]
		switch {
		case !at.Mode.IsDir():
			return fail(fs.ErrNotExist)
		case part == ".." && len(inodes) > 1:
			inodes = inodes[:len(inodes)-1]
			continue
		case part == "" || part == "." || part == "..":
			continue
		}
		n, err := f.child(at, part)
		if err != nil {
			return fail(err)
		}
		if n.Mode.Type() != fs.ModeSymlink || !follow && len(rest) == 0 {
			inodes = append(inodes, n)
			continue
		}
		if links++; links > rootpath.MaxLinks {
			return fail(fmt.Errorf("too many levels of symbolic links: %w", fs.ErrNotExist))
		}
		if path.IsAbs(n.Link) {
			inodes = inodes[:1]
		}
		rest = append(strings.Split(n.Link, "/"), rest...)
	}
	return inodes[len(inodes)-1], nil
}

// Stat implements fs.StatFS.
func (f *FS) Stat(name string) (fs.FileInfo, error) { return f.stat("stat", name, true) }

// Lstat implements fs.ReadLinkFS.
func (f *FS) Lstat(name string) (fs.FileInfo, error) { return f.stat("lstat", name, false) }

func (f *FS) stat(op, name string, follow bool) (fs.FileInfo, error) {
	n, err := f.lookup(op, name, follow)
	if err != nil {
		return nil, err
	}
	return fileInfo{path.Base(name), *n}, nil
}

// ReadLink implements fs.ReadLinkFS.
func (f *FS) ReadLink(name string) (string, error) {
	n, err := f.lookup("readlink", name, false)
	if err != nil {
		return "", err
	}
	if n.Mode.Type() != fs.ModeSymlink {
		return "", &fs.PathError{Op: "readlink", Path: name, Err: fs.ErrInvalid}
	}
	return n.Link, nil
}

// Xattrs returns the extended attributes of a file. It does not follow a symlink at the end of the name.
func (f *FS) Xattrs(name string) (map[string]string, error) {
	n, err := f.lookup("getxattr", name, false)
	if err != nil {
		return nil, err
	}
	return f.xattrs(n)
}

// ReadDir implements fs.ReadDirFS.
func (f *FS) ReadDir(name string) ([]fs.DirEntry, error) {
	n, err := f.lookup("readdir", name, true)
	if err != nil {
		return nil, err
	}
	if !n.Mode.IsDir() {
		return nil, &fs.PathError{Op: "readdir", Path: name, Err: errors.New("not a directory")}
	}
	entries, err := f.entries(n)
	if err != nil {
		return nil, &fs.PathError{Op: "readdir", Path: name, Err: err}
	}
	list := make([]fs.DirEntry, len(entries))
	for i, e := range entries {
		list[i] = e
	}
	return list, nil
}

// Open implements fs.FS. A regular file is also an io.ReaderAt and an io.Seeker. Devices and pipes cannot be read.
func (f *FS) Open(name string) (fs.File, error) {
	n, err := f.lookup("open", name, true)
	if err != nil {
		return nil, err
	}
	info := fileInfo{path.Base(name), *n}
	switch {
	case n.Mode.IsDir():
		entries, err := f.ReadDir(name)
		if err != nil {
			return nil, err
		}
		return &directory{otherFile{info}, entries}, nil
	case !n.Mode.IsRegular():
		return otherFile{info}, nil
	}
	blocks, err := f.blocks(n)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return regularFile{io.NewSectionReader(contents{f, n, blocks}, 0, n.Size), info}, nil
}

type regularFile struct {
	*io.SectionReader
	info fileInfo
}

func (f regularFile) Stat() (fs.FileInfo, error) { return f.info, nil }
func (regularFile) Close() error                 { return nil }

// An otherFile is an open file that has no contents.
type otherFile struct{ info fileInfo }

func (f otherFile) Stat() (fs.FileInfo, error) { return f.info, nil }
func (otherFile) Close() error                 { return nil }

func (f otherFile) Read([]byte) (int, error) {
	return 0, &fs.PathError{Op: "read", Path: f.info.name, Err: errors.New("not a regular file")}
}

type directory struct {
	otherFile
	rest []fs.DirEntry
}

func (d *directory) ReadDir(n int) ([]fs.DirEntry, error) {
	if n > 0 && len(d.rest) == 0 {
		return nil, io.EOF
	}
	if n <= 0 || n > len(d.rest) {
		n = len(d.rest)
	}
	entries := d.rest[:n:n]
	d.rest = d.rest[n:]
	return entries, nil
}

type dirEntry struct {
	f    *FS
	name string
	kind uint16
	ref  uint64
}

func (e dirEntry) Name() string      { return e.name }
func (e dirEntry) IsDir() bool       { return e.kind == typeDir }
func (e dirEntry) Type() fs.FileMode { return fileType(e.kind) }

func (e dirEntry) Info() (fs.FileInfo, error) {
	n, err := e.f.inode(e.ref)
	if err != nil {
		return nil, err
	}
	return fileInfo{e.name, *n}, nil
}

type fileInfo struct {
	name  string
	inode Inode
}

func (i fileInfo) Name() string       { return i.name }
func (i fileInfo) Size() int64        { return i.inode.Size }
func (i fileInfo) Mode() fs.FileMode  { return i.inode.Mode }
func (i fileInfo) ModTime() time.Time { return time.Unix(int64(i.inode.Time), 0) }
func (i fileInfo) IsDir() bool        { return i.inode.Mode.IsDir() }
func (i fileInfo) Sys() any           { return &i.inode }
