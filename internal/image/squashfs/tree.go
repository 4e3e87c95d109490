package squashfs

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"path"

	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// Tree returns all files but sockets. Their contents stay in the squashfs, and can be read until it is closed. Files
// with equal extended attributes share one map.
func (f *FS) Tree() (*rootfs.Tree, error) {
	r := treeReader{f: f, tree: rootfs.NewTree(), names: map[uint32]string{}, xattrs: map[uint32]map[string]string{}}
	return r.tree, r.add("", f.root)
}

type treeReader struct {
	f      *FS
	tree   *rootfs.Tree
	names  map[uint32]string            // the first name of each inode that has several, by its number
	xattrs map[uint32]map[string]string // by the index of the set
}

// add adds a file and all that is below it.
func (r treeReader) add(name string, n *Inode) error {
	if n.Mode.Type() == fs.ModeSocket {
		return nil
	}
	if n.Links > 1 && !n.Mode.IsDir() {
		if first, ok := r.names[n.Number]; ok {
			return r.tree.AddLink(name, first)
		}
		r.names[n.Number] = name
	}
	file, err := r.file(n)
	if err == nil {
		err = r.tree.Add(name, file)
	}
	var entries []dirEntry
	if err == nil {
		entries, err = r.f.entries(n)
	}
	if err != nil {
		return fmt.Errorf("/%s: %w", name, err)
	}
	for _, e := range entries {
		child, err := r.f.child(n, e.name)
		if err != nil {
			return fmt.Errorf("/%s: %w", path.Join(name, e.name), err)
		}
		if err := r.add(path.Join(name, e.name), child); err != nil {
			return err
		}
	}
	return nil
}

func (r treeReader) file(n *Inode) (*rootfs.File, error) {
	h, err := tar.FileInfoHeader(fileInfo{inode: *n}, n.Link)
	if err != nil {
		return nil, err
	}
	if r.xattrs[n.xattr] == nil {
		if r.xattrs[n.xattr], err = r.f.xattrs(n); err != nil {
			return nil, err
		}
	}
	file := &rootfs.File{
		Type: h.Typeflag, Mode: h.Mode, Uid: n.UID, Gid: n.GID, Major: n.Major, Minor: n.Minor,
		Time: int64(n.Time), Size: h.Size, Link: n.Link, Xattrs: r.xattrs[n.xattr],
	}
	if n.Mode.IsRegular() {
		file.Content = storedFile{r.f, n}
	}
	return file, nil
}

// A storedFile is the Content of a file of FS.Tree.
type storedFile struct {
	f     *FS
	inode *Inode
}

func (s storedFile) contents() (contents, error) {
	blocks, err := s.f.blocks(s.inode)
	return contents{s.f, s.inode, blocks}, err
}

// Open implements rootfs.Content.
func (s storedFile) Open(size int64) (io.ReadCloser, error) {
	c, err := s.contents()
	return io.NopCloser(io.NewSectionReader(c, 0, size)), err
}

// SameContents reports whether two regular files from FS.Tree have the same bytes. It holds one block of each at a
// time, and does not unpack blocks that are stored alike.
func SameContents(ctx context.Context, a, b *rootfs.File) (bool, error) {
	if a.Size != b.Size {
		return false, nil
	}
	x, err := a.Content.(storedFile).contents()
	if err != nil {
		return false, err
	}
	y, err := b.Content.(storedFile).contents()
	if err != nil {
		return false, err
	}
	step := min(int64(x.f.super.BlockSize), a.Size)
	p, q := make([]byte, step), make([]byte, step)
	for at := int64(0); at < a.Size && ctx.Err() == nil; at += step {
		if x.storedLike(y, int(at/step), p, q) {
			continue
		}
		n := min(step, a.Size-at)
		if _, err := x.ReadAt(p[:n], at); err != nil {
			return false, err
		}
		if _, err := y.ReadAt(q[:n], at); err != nil || !bytes.Equal(p[:n], q[:n]) {
			return false, err
		}
	}
	return ctx.Err() == nil, context.Cause(ctx)
}

// storedLike reports whether block i of c and of other have the same compression and stored bytes. p and q are buffers
// of one size. After an error it returns false, so that the caller unpacks the blocks and meets the error there.
func (c contents) storedLike(other contents, i int, p, q []byte) bool {
	if c.f.super.Compression != other.f.super.Compression || c.f.super.BlockSize != other.f.super.BlockSize ||
		i >= min(len(c.blocks), len(other.blocks)) || c.blocks[i].length != other.blocks[i].length {
		return false
	}
	n := int(c.blocks[i].length &^ plainData)
	if n > len(p) {
		return false
	}
	_, errP := io.ReadFull(c.f.section(c.blocks[i].at), p[:n])
	_, errQ := io.ReadFull(other.f.section(other.blocks[i].at), q[:n])
	return errP == nil && errQ == nil && bytes.Equal(p[:n], q[:n])
}
