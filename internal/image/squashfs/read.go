package squashfs

import (
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
)

// An Inode is what a squashfs has about a file, besides its names and contents.
type Inode struct {
	Mode         fs.FileMode
	UID, GID     uint32
	Time         uint32 // of the last modification, in seconds since 1970
	Size         int64  // of a regular file, or of the target of a symlink
	Link         string // target of a symlink
	Major, Minor uint32 // of a device
	Links        uint32
	Number       uint32

	xattr uint32 // index of its set of attributes, or none

	// A directory has listSize bytes of entries at list.
	list     position
	listSize int64
	parent   uint32

	// A regular file has data blocks from start, whose lengths are at list, and its tail at offset in a fragment.
	start            uint64
	fragment, offset uint32
}

// A position is a place in a table: where a block starts in the file, and an offset in its contents.
type position struct {
	block  uint64
	offset int
}

// positionOf returns the position for a reference into the table at start.
func positionOf(start, ref uint64) position { return position{start + ref>>16, int(ref & 0xffff)} }

// A cache keeps up to limit values, and forgets all of them when it is full. It is safe for concurrent use.
type cache[K comparable, V any] struct {
	limit  int
	mu     sync.Mutex
	values map[K]V
}

func (c *cache[K, V]) get(key K, load func() (V, error)) (V, error) {
	c.mu.Lock()
	v, ok := c.values[key]
	c.mu.Unlock()
	if ok {
		return v, nil
	}
	v, err := load()
	if err != nil {
		return v, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.values == nil || len(c.values) >= c.limit {
		c.values = map[K]V{}
	}
	c.values[key] = v
	return v, nil
}

// section returns the part of the squashfs from an offset on.
func (f *FS) section(at uint64) io.Reader {
	at = min(at, f.super.BytesUsed)
	return strictReader{io.NewSectionReader(f.in, int64(at), int64(f.super.BytesUsed-at))}
}

// A strictReader takes the end of its input for damage.
type strictReader struct{ io.Reader }

func (r strictReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if errors.Is(err, io.EOF) {
		err = damaged("it refers to bytes after its end")
	}
	return n, err
}

// readBlock returns the contents of a block, which may have most bytes.
func (f *FS) readBlock(at uint64, length int, plain bool, most int) ([]byte, error) {
	if length == 0 || length > most {
		return nil, damaged("the block at %d has %d bytes", at, length)
	}
	b := make([]byte, length)
	if _, err := io.ReadFull(f.section(at), b); err != nil || plain {
		return b, err
	}
	b, err := f.decompressor.unpack(b, most)
	if err != nil {
		return nil, damaged("the block at %d: %v", at, err)
	}
	return b, nil
}

// dataBlock returns a block of files, by its length as inodes and fragments have it.
func (f *FS) dataBlock(at uint64, length uint32) ([]byte, error) {
	return f.dataBlocks.get(at, func() ([]byte, error) {
		return f.readBlock(at, int(length&^plainData), length&plainData != 0, int(f.super.BlockSize))
	})
}

type tableBlock struct {
	contents []byte
	next     uint64
}

// A tableReader reads a table from a position on. It never returns io.EOF.
type tableReader struct {
	f *FS
	position
}

func (r *tableReader) Read(p []byte) (int, error) {
	b, err := r.f.tableBlocks.get(r.block, func() (tableBlock, error) {
		var head uint16
		if err := decode(r.f.section(r.block), &head); err != nil {
			return tableBlock{}, err
		}
		length := int(head &^ plainTable)
		contents, err := r.f.readBlock(r.block+2, length, head&plainTable != 0, metadataSize)
		return tableBlock{contents, r.block + 2 + uint64(length)}, err
	})
	if err != nil {
		return 0, err
	}
	if r.offset >= len(b.contents) {
		return 0, damaged("the block at %d has no byte %d", r.block, r.offset)
	}
	n := copy(p, b.contents[r.offset:])
	if r.offset += n; r.offset == len(b.contents) {
		r.position = position{block: b.next}
	}
	return n, nil
}

// text reads a string that may have most bytes.
func (r *tableReader) text(length, most uint32) (string, error) {
	if length > most {
		return "", damaged("a name or value in the block at %d has %d bytes", r.block, length)
	}
	b := make([]byte, length)
	_, err := io.ReadFull(r, b)
	return string(b), err
}

// record reads element i of a table whose elements have size bytes, and whose blocks are listed at index.
func (f *FS) record(index uint64, i, size uint32, into any) error {
	at := uint64(i) * uint64(size)
	r := &tableReader{f, position{offset: int(at % metadataSize)}}
	if err := decode(f.section(index+at/metadataSize*8), &r.block); err != nil {
		return err
	}
	return decode(r, into)
}

func (f *FS) id(index uint16) (uint32, error) {
	if index >= f.super.IDs {
		return 0, damaged("it has no owner %d", index)
	}
	return f.ids.get(index, func() (id uint32, err error) {
		err = f.record(f.super.IDTable, uint32(index), 4, &id)
		return id, err
	})
}

// inode reads the inode with a reference.
func (f *FS) inode(ref uint64) (*Inode, error) {
	r := &tableReader{f, positionOf(f.super.InodeTable, ref)}
	var h inodeHeader
	err := decode(r, &h)
	if err != nil {
		return nil, err
	}
	kind, long := h.Type, h.Type > extended
	if long {
		kind -= extended
	}
	n := &Inode{Mode: fileType(kind) | fileMode(h.Mode), Time: h.Time, Number: h.Number, Links: 1, xattr: none}
	if n.UID, err = f.id(h.UID); err != nil {
		return nil, err
	}
	if n.GID, err = f.id(h.GID); err != nil {
		return nil, err
	}
	switch kind {
	case typeDir:
		return n, n.readDir(r, long)
	case typeFile:
		return n, n.readFile(r, long)
	case typeSymlink:
		var size uint32
		if err = decode(r, &n.Links, &size); err == nil {
			n.Link, err = r.text(size, maxLink+1)
		}
		n.Size = int64(size)
	case typeBlock, typeChar:
		var device uint32
		err = decode(r, &n.Links, &device)
		n.Major, n.Minor = device>>8&0xfff, device&0xff|device>>12&0xfff00
	case typeFifo, typeSocket:
		err = decode(r, &n.Links)
	default:
		err = damaged("an inode is of type %d", h.Type)
	}
	if err == nil && long {
		err = decode(r, &n.xattr)
	}
	return n, err
}

// fileMode converts the permissions of stat(2).
func fileMode(mode uint16) fs.FileMode {
	m := fs.FileMode(mode) & fs.ModePerm
	for i, bit := range [...]fs.FileMode{fs.ModeSticky, fs.ModeSetgid, fs.ModeSetuid} {
		if mode&(0o1000<<i) != 0 {
			m |= bit
		}
	}
	return m
}

func (n *Inode) readDir(r *tableReader, long bool) (err error) {
	d := extendedDirInode{Xattr: none}
	if long {
		err = decode(r, &d)
	} else {
		var s dirInode
		err = decode(r, &s)
		d.Links, d.Size, d.Block, d.Parent, d.Offset = s.Links, uint32(s.Size), s.Block, s.Parent, s.Offset
	}
	n.Links, n.parent, n.xattr = d.Links, d.Parent, d.Xattr
	n.list = position{r.f.super.DirectoryTable + uint64(d.Block), int(d.Offset)}
	n.listSize = int64(d.Size) - 3 // which count for "." and ".."
	return err
}

func (n *Inode) readFile(r *tableReader, long bool) (err error) {
	d := extendedFileInode{Links: 1, Xattr: none}
	if long {
		err = decode(r, &d)
	} else {
		var s fileInode
		err = decode(r, &s)
		d.Start, d.Size, d.Fragment, d.Offset = uint64(s.Start), uint64(s.Size), s.Fragment, s.Offset
	}
	n.Links, n.Size, n.xattr = d.Links, int64(d.Size), d.Xattr
	n.start, n.fragment, n.offset, n.list = d.Start, d.Fragment, d.Offset, r.position
	if err == nil && n.Size < 0 {
		return damaged("a file has %d bytes", d.Size)
	}
	return err
}

// entries returns the entries of a directory, in order of their names.
func (f *FS) entries(dir *Inode) ([]dirEntry, error) {
	if dir.listSize <= 0 {
		return nil, nil
	}
	return f.directories.get(dir.list, func() (entries []dirEntry, err error) {
		const headerSize, recordSize = 12, 8
		r := &tableReader{f, dir.list}
		for left := dir.listSize; left > 0; {
			var h dirHeader
			if err := decode(r, &h); err != nil {
				return nil, err
			}
			left -= headerSize
			for range uint64(h.Count) + 1 {
				var rec dirRecord
				if err := decode(r, &rec); err != nil {
					return nil, err
				}
				name, err := r.text(uint32(rec.Size)+1, maxName+1)
				if err != nil {
					return nil, err
				}
				left -= recordSize + int64(len(name))
				if left < 0 || name == "." || name == ".." || strings.ContainsAny(name, "/\x00") ||
					len(entries) > 0 && name <= entries[len(entries)-1].name {
					return nil, damaged("a directory has the entry %q", name)
				}
				ref := uint64(h.Block)<<16 | uint64(rec.Offset)
				entries = append(entries, dirEntry{f: f, name: name, kind: rec.Type, ref: ref})
			}
		}
		return entries, nil
	})
}

// child returns the inode of a name in a directory.
func (f *FS) child(dir *Inode, name string) (*Inode, error) {
	entries, err := f.entries(dir)
	if err != nil {
		return nil, err
	}
	i, found := slices.BinarySearchFunc(entries, name, func(e dirEntry, name string) int {
		return strings.Compare(e.name, name)
	})
	if !found {
		return nil, fs.ErrNotExist
	}
	n, err := f.inode(entries[i].ref)
	if err == nil && n.Mode.IsDir() && (n.parent != dir.Number || n.Number == f.root.Number) {
		return nil, damaged("the directory %q is in two places", name) // a walk might never end
	}
	return n, err
}

// xattrs returns the extended attributes of a file.
func (f *FS) xattrs(n *Inode) (map[string]string, error) {
	const elsewhere = 0x100 // marks a value that is a reference to the real one
	if n.xattr == none || f.super.XattrTable == noTable {
		return nil, nil
	}
	var table xattrHeader
	var set xattrSet
	if err := decode(f.section(f.super.XattrTable), &table); err != nil {
		return nil, err
	}
	if err := f.record(f.super.XattrTable+16, n.xattr, 16, &set); err != nil {
		return nil, err
	}
	if set.Count > maxXattr/4 { // listxattr(2) returns no more
		return nil, damaged("a file has %d attributes", set.Count)
	}
	all := map[string]string{}
	r := &tableReader{f, positionOf(table.Start, set.Ref)}
	for range set.Count {
		var kind, length uint16
		if err := decode(r, &kind, &length); err != nil {
			return nil, err
		}
		name, err := r.text(uint32(length), maxName)
		if err != nil {
			return nil, err
		}
		prefix := int(kind &^ elsewhere)
		if prefix >= len(xattrPrefixes()) {
			return nil, damaged("an attribute is of type %d", kind)
		}
		var size uint32
		value := r
		if kind&elsewhere != 0 {
			var ref uint64
			if err := decode(r, &size, &ref); err != nil {
				return nil, err
			}
			value = &tableReader{f, positionOf(table.Start, ref)}
		}
		if err := decode(value, &size); err != nil {
			return nil, err
		}
		if all[xattrPrefixes()[prefix]+name], err = value.text(size, maxXattr); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// A block is where a data block is. One of length 0 is a hole.
type block struct {
	at     uint64
	length uint32 // with plainData
}

// blocks returns the data blocks of a regular file.
func (f *FS) blocks(n *Inode) ([]block, error) {
	size := int64(f.super.BlockSize)
	count := n.Size / size
	if n.fragment == none && n.Size%size != 0 {
		count++
	}
	var blocks []block // not allocated at once: count may be damaged
	r, at := &tableReader{f, n.list}, n.start
	for range count {
		var length uint32
		if err := decode(r, &length); err != nil {
			return nil, err
		}
		blocks = append(blocks, block{at, length})
		at += uint64(length &^ plainData)
	}
	return blocks, nil
}

// A contents reads a regular file.
type contents struct {
	f      *FS
	inode  *Inode
	blocks []block
}

func (c contents) ReadAt(p []byte, off int64) (n int, err error) {
	size := int64(c.f.super.BlockSize)
	for n < len(p) {
		if off >= c.inode.Size {
			return n, io.EOF
		}
		b, err := c.block(off/size, min(size, c.inode.Size-off/size*size))
		if err != nil {
			return n, err
		}
		copied := copy(p[n:], b[off%size:])
		n, off = n+copied, off+int64(copied)
	}
	return n, nil
}

// block returns block i of the file, which has size bytes.
func (c contents) block(i, size int64) ([]byte, error) {
	var from block
	var offset int64
	if i < int64(len(c.blocks)) {
		if from = c.blocks[i]; from.length == 0 {
			return c.f.zeros[:size], nil
		}
	} else {
		var fragment fragmentRecord
		if err := c.f.record(c.f.super.FragmentTable, c.inode.fragment, 16, &fragment); err != nil {
			return nil, err
		}
		from, offset = block{fragment.Start, fragment.Length}, int64(c.inode.offset)
	}
	b, err := c.f.dataBlock(from.at, from.length)
	if err != nil {
		return nil, err
	}
	if offset+size > int64(len(b)) {
		return nil, damaged("the block at %d is too short", from.at)
	}
	return b[offset : offset+size], nil
}
