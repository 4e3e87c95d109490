package squashfs

import (
	"archive/tar"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// Flags of a superblock.
const (
	plainInodes        = 1 << 0
	alwaysFragments    = 1 << 5
	sharedDuplicates   = 1 << 6
	exportable         = 1 << 7
	plainXattrs        = 1 << 8
	compressionOptions = 1 << 10
)

// tables returns the tables for a tree whose contents are in blocks, and completes the superblock, which says where
// they begin. The root directory belongs to root. The tables are not compressed, which costs 0.3 % of an image.
func (l *Layout) tables(tree *rootfs.Tree, blocks []Block, super *superblock) ([]byte, error) {
	t := &tables{blocks: blocks, inodes: map[*rootfs.File]*place{}, ids: map[uint32]uint16{}, sets: map[string]uint32{}}
	root := *tree.Lookup("")
	root.Uid, root.Gid = 0, 0
	t.number(&root)
	t.exports = make([]uint64, len(t.inodes))
	if err := t.add("/", &root, uint32(len(t.inodes))+1); err != nil {
		return nil, err
	}
	super.Time, super.Inodes, super.Root = 0, uint32(len(t.inodes)), t.inodes[&root].ref
	super.Fragments, super.IDs = uint32(len(l.fragments)), uint16(len(t.ids))
	super.Flags = super.Flags&compressionOptions |
		plainInodes | alwaysFragments | sharedDuplicates | exportable | plainXattrs
	b := t.join(super, l.fragments)
	const sector = 4 << 10 // a loop device drops a partial one
	return append(b, make([]byte, -super.BytesUsed%sector)...), nil
}

// tables are the contents of the tables of a squashfs, before they are cut into blocks.
type tables struct {
	blocks []Block
	inodes map[*rootfs.File]*place
	ids    map[uint32]uint16 // indexes into idTable
	sets   map[string]uint32 // indexes into setTable, by encoded attributes

	inodeTable, dirTable, idTable, xattrTable, setTable []byte
	exports                                             []uint64 // references to inodes, by their numbers
}

// A place is where an inode is.
type place struct {
	number, links uint32
	ref           uint64
	kind          uint16 // 0 until it is in the table
}

// encode appends values of a fixed size.
func encode(b []byte, values ...any) []byte {
	for _, v := range values {
		b, _ = binary.Append(b, binary.LittleEndian, v) // it fails only for other types
	}
	return b
}

// refOf returns the reference to an offset in the contents of a table, each of whose blocks begins with its length.
func refOf(offset int) uint64 {
	return uint64(offset/metadataSize*(metadataSize+2))<<16 | uint64(offset%metadataSize)
}

// number numbers the inodes and counts their links.
func (t *tables) number(f *rootfs.File) {
	if p := t.inodes[f]; p != nil {
		p.links++
		return
	}
	p := &place{links: 1}
	if f.Type == tar.TypeDir {
		p.links++ // "."
	}
	for _, child := range f.Entries() {
		t.number(child)
		if child.Type == tar.TypeDir {
			p.links++ // its ".."
		}
	}
	t.inodes[f] = p
	p.number = uint32(len(t.inodes))
}

// add adds the inode of a file, after all that is in it.
func (t *tables) add(name string, f *rootfs.File, parent uint32) error {
	p := t.inodes[f]
	if p.kind != 0 {
		return nil
	}
	for base, child := range f.Entries() {
		if err := t.add(path.Join(name, base), child, p.number); err != nil {
			return err
		}
	}
	if err := t.addInode(f, p, parent); err != nil {
		return fmt.Errorf("%q %w", name, err)
	}
	return nil
}

func (t *tables) addInode(f *rootfs.File, p *place, parent uint32) error {
	h := inodeHeader{Mode: uint16(f.Mode), Time: uint32(min(max(f.Time, 0), math.MaxUint32)), Number: p.number}
	h.UID, h.GID = t.id(f.Uid), t.id(f.Gid)
	if len(t.ids) > math.MaxUint16 {
		return fmt.Errorf("has one of more than %d users and groups, which a squashfs cannot hold", math.MaxUint16)
	}
	xattr, err := t.xattrSet(f.Xattrs)
	if err != nil {
		return err
	}
	var body []byte
	long := xattr != none
	switch f.Type {
	case tar.TypeDir:
		p.kind = typeDir
		body, long = t.directory(f, extendedDirInode{Links: p.links, Parent: parent, Xattr: xattr})
	case tar.TypeReg:
		e, ok := f.Content.(*extent)
		if !ok {
			return errors.New("has no packed contents")
		}
		p.kind = typeFile
		body, long = t.file(e, extendedFileInode{Size: uint64(f.Size), Links: p.links, Xattr: xattr})
	case tar.TypeSymlink:
		if len(f.Link) > maxLink {
			return fmt.Errorf("is a symlink with a target of %d bytes; it may have %d", len(f.Link), maxLink)
		}
		p.kind, h.Mode = typeSymlink, 0o777
		body = encode(nil, p.links, uint32(len(f.Link)), []byte(f.Link))
	case tar.TypeBlock, tar.TypeChar:
		if f.Major >= 1<<12 || f.Minor >= 1<<20 {
			return fmt.Errorf("is the device %d:%d, which Linux cannot have", f.Major, f.Minor)
		}
		if p.kind = typeChar; f.Type == tar.TypeBlock {
			p.kind = typeBlock
		}
		body = encode(nil, p.links, f.Major<<8|f.Minor&0xff|f.Minor&^0xff<<12)
	default:
		p.kind, body = typeFifo, encode(nil, p.links)
	}
	if h.Type = p.kind; long {
		h.Type += extended
	}
	if long && p.kind > typeFile {
		body = encode(body, xattr)
	}
	p.ref = refOf(len(t.inodeTable))
	t.exports[p.number-1] = p.ref
	t.inodeTable = encode(t.inodeTable, h, body)
	return nil
}

func (t *tables) id(id uint32) uint16 {
	if _, ok := t.ids[id]; !ok {
		t.ids[id] = uint16(len(t.ids))
		t.idTable = encode(t.idTable, id)
	}
	return t.ids[id]
}

// xattrSet returns the index of a set of attributes. Files with equal ones share it.
func (t *tables) xattrSet(xattrs map[string]string) (uint32, error) {
	if len(xattrs) == 0 {
		return none, nil
	}
	var b []byte
	set := xattrSet{Ref: refOf(len(t.xattrTable)), Count: uint32(len(xattrs))}
	for _, name := range slices.Sorted(maps.Keys(xattrs)) {
		value := xattrs[name]
		prefix, rest, _ := strings.Cut(name, ".")
		kind := slices.Index(xattrPrefixes(), prefix+".")
		if kind < 0 || len(name) > maxName || len(value) > maxXattr {
			return 0, fmt.Errorf("has an attribute %.40q of %d bytes, which Linux cannot have", name, len(value))
		}
		b = encode(b, uint16(kind), uint16(len(rest)), []byte(rest), uint32(len(value)), []byte(value))
		set.Size += uint32(len(name) + 1 + len(value))
	}
	if _, ok := t.sets[string(b)]; !ok {
		t.sets[string(b)] = uint32(len(t.sets))
		t.xattrTable, t.setTable = append(t.xattrTable, b...), encode(t.setTable, set)
	}
	return t.sets[string(b)], nil
}

// file returns the body of the inode of a regular file, and whether it has the extended form.
func (t *tables) file(e *extent, n extendedFileInode) (body []byte, long bool) {
	blocks := t.blocks[e.first:][:n.Size/BlockSize]
	lengths := make([]uint32, len(blocks))
	for i, b := range blocks {
		if lengths[i] = b.lengthField(); b.Length == 0 {
			n.Sparse += BlockSize
		}
	}
	if len(blocks) > 0 {
		n.Start = uint64(blocks[0].Offset)
	}
	if n.Sparse == n.Size && n.Size > 0 {
		n.Sparse-- // as mksquashfs does: programs take a file without blocks for empty
	}
	n.Fragment, n.Offset = e.fragment, e.offset
	if n.Xattr != none || n.Links > 1 || n.Sparse > 0 || max(n.Start, n.Size) > math.MaxUint32 {
		return encode(nil, n, lengths), true
	}
	return encode(nil, fileInode{uint32(n.Start), n.Fragment, n.Offset, uint32(n.Size)}, lengths), false
}

// directory adds the entries of a directory. It returns the body of its inode, and whether that has the extended form,
// which has an index with one name for every 8 KiB of entries.
func (t *tables) directory(dir *rootfs.File, n extendedDirInode) (body []byte, long bool) {
	const maxEntries = 256 // after one header
	var index []byte
	var h dirHeader
	start := len(t.dirTable)
	headerAt, indexed := -1, start
	for name, f := range dir.Entries() {
		p := t.inodes[f]
		block, delta := uint32(p.ref>>16), int64(p.number)-int64(h.Number)
		at := len(t.dirTable)
		far := at-indexed >= metadataSize && n.Indexes < math.MaxUint16
		if far {
			index = encode(index, uint32(at-start), uint32(refOf(at)>>16), uint32(len(name)-1), []byte(name))
			n.Indexes, indexed = n.Indexes+1, at
		}
		if headerAt < 0 || far || h.Count+1 == maxEntries || block != h.Block || delta != int64(int16(delta)) {
			h, headerAt, delta = dirHeader{Block: block, Number: p.number}, at, 0
			t.dirTable = encode(t.dirTable, h)
		} else {
			h.Count++
			binary.LittleEndian.PutUint32(t.dirTable[headerAt:], h.Count)
		}
		record := dirRecord{Offset: uint16(p.ref), Number: int16(delta), Type: p.kind, Size: uint16(len(name) - 1)}
		t.dirTable = encode(t.dirTable, record, []byte(name))
	}
	n.Size = uint32(len(t.dirTable)-start) + 3 // which count for "." and ".."
	n.Block, n.Offset = uint32(refOf(start)>>16), uint16(refOf(start))
	if n.Xattr != none || n.Indexes > 0 {
		return encode(nil, n, index), true
	}
	return encode(nil, dirInode{n.Block, n.Links, uint16(n.Size), n.Offset, n.Parent}), false
}

// join returns all tables in the order that Linux and unsquashfs insist on, and enters them in the superblock.
func (t *tables) join(super *superblock, fragmentBlocks []int) (b []byte) {
	here := func() uint64 { return super.InodeTable + uint64(len(b)) }
	blocks := func(table []byte) (starts []uint64) {
		for contents := range slices.Chunk(table, metadataSize) {
			starts = append(starts, here())
			b = encode(b, uint16(len(contents))|plainTable, contents)
		}
		return starts
	}
	indexed := func(table []byte, header ...any) (index uint64) {
		starts := blocks(table)
		index = here()
		b = encode(b, append(header, starts)...)
		return index
	}
	var fragments []byte
	for _, i := range fragmentBlocks {
		block := t.blocks[i]
		fragments = encode(fragments, fragmentRecord{Start: uint64(block.Offset), Length: block.lengthField()})
	}
	blocks(t.inodeTable)
	super.DirectoryTable = here()
	blocks(t.dirTable)
	super.FragmentTable = indexed(fragments)
	super.ExportTable = indexed(encode(nil, t.exports))
	super.IDTable = indexed(t.idTable)
	super.XattrTable = noTable
	if len(t.sets) > 0 {
		header := xattrHeader{Start: here(), Sets: uint32(len(t.sets))}
		blocks(t.xattrTable)
		super.XattrTable = indexed(t.setTable, header)
	}
	super.BytesUsed = here()
	return b
}
