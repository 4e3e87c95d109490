package squashfs

import (
	"cmp"
	"io/fs"
	"slices"
)

// A Block is a data or fragment block, as a squashfs stores it.
type Block struct {
	Offset int64 // in the squashfs
	Length int64 // of the stored bytes
	Plain  bool  // it is not compressed
}

// End returns the offset of the first byte after the block.
func (b Block) End() int64 { return b.Offset + b.Length }

func (b block) public() Block {
	return Block{Offset: int64(b.at), Length: int64(b.length &^ plainData), Plain: b.length&plainData != 0}
}

// lengthField returns the length as inodes and fragments have it.
func (b Block) lengthField() uint32 {
	if b.Plain {
		return uint32(b.Length) | plainData
	}
	return uint32(b.Length)
}

// Unpack returns the contents of a block with these stored bytes. They may be the same slice.
func (f *FS) Unpack(b Block, stored []byte) ([]byte, error) {
	switch {
	case b.Length == 0:
		return f.zeros, nil
	case b.Plain:
		return stored, nil
	}
	contents, err := f.decompressor.unpack(stored, f.BlockSize())
	if err != nil {
		return nil, damaged("the block at %d: %v", b.Offset, err)
	}
	return contents, nil
}

// FileBlocks returns the data blocks of a regular file in order. That of a hole has no bytes.
func (f *FS) FileBlocks(name string) ([]Block, error) {
	n, err := f.lookup("open", name, false)
	if err != nil {
		return nil, err
	}
	return f.appendBlocks(nil, n)
}

// TablesOffset returns where the tables begin. All blocks come before them.
func (f *FS) TablesOffset() int64 { return int64(f.super.InodeTable) }

// Blocks returns every data and fragment block once, ordered by offset. It reads only the tables.
func (f *FS) Blocks() ([]Block, error) {
	all, err := f.appendBlocks(nil, f.root)
	if err != nil {
		return nil, err
	}
	for i := range f.super.Fragments {
		var fragment fragmentRecord
		if err := f.record(f.super.FragmentTable, i, 16, &fragment); err != nil {
			return nil, err
		}
		all = append(all, block{fragment.Start, fragment.Length}.public())
	}
	all = slices.DeleteFunc(all, func(b Block) bool { return b.Length == 0 }) // holes
	slices.SortFunc(all, func(a, b Block) int { return cmp.Compare(a.Offset, b.Offset) })
	all = slices.Compact(all) // equal files share their blocks
	end := int64(0)
	for _, b := range all {
		if b.Offset < end || b.Length > int64(f.super.BlockSize) || b.Offset > f.TablesOffset()-b.Length {
			return nil, damaged("the block at %d overlaps another one, or the tables", b.Offset)
		}
		end = b.End()
	}
	return all, nil
}

// appendBlocks appends the data blocks of a file, or of all files below a directory.
func (f *FS) appendBlocks(all []Block, n *Inode) ([]Block, error) {
	if n.Mode.IsRegular() {
		blocks, err := f.blocks(n)
		for _, b := range blocks {
			all = append(all, b.public())
		}
		return all, err
	}
	entries, err := f.entries(n)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if e.Type()&^fs.ModeDir != 0 {
			continue
		}
		child, err := f.child(n, e.name)
		if err != nil {
			return nil, err
		}
		if all, err = f.appendBlocks(all, child); err != nil {
			return nil, err
		}
	}
	return all, nil
}
