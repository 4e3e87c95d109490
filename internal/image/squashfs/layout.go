package squashfs

import (
	"crypto/sha256"
	"hash/crc32"
	"io"

	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// BlockSize is the size of the data blocks that a Layout makes.
const BlockSize = 128 << 10

// Alignment is the multiple of bytes at which a segment starts. It is the unit in which XFS and btrfs share data.
const Alignment = 4 << 10

// segmentSize is the average number of bytes of small files in a segment. A change moves the rest of its segment, and
// each segment costs a partly filled fragment and 2 KiB of padding.
const segmentSize = 2 << 20

// A Pool keeps the blocks of a Layout, which all have BlockSize bytes.
type Pool interface {
	// Put adds a block and returns its checksum. It must not keep the slice.
	Put(block []byte) (piecesum.Sum, error)
	// Unpack returns the block with a checksum.
	Unpack(sum piecesum.Sum) ([]byte, error)
}

// A Layout arranges the contents of files in the blocks of a squashfs. It compresses and writes nothing:
//
//  1. Add and Flush cut the contents into blocks, and put those into a Pool.
//  2. Preview shows the files as a squashfs, for which the blocks need not have their final compression.
//  3. Plan takes the lengths of the compressed blocks, and returns their offsets and all other bytes of the squashfs.
//
// The same contents in the same order give the same bytes, which mksquashfs 4.3 does not do for a directory.
//
// The files form segments, whose first files are chosen by their contents alone. A segment starts a new fragment, at an
// aligned offset. So a changed file alters only its own segment: all others keep their bytes, and move by a multiple of
// Alignment, which lets two versions of an image share them on the disk.
type Layout struct {
	pool      Pool
	blocks    []piecesum.Sum // in the order of the squashfs
	segments  map[int]bool   // which of them start a segment
	fragments []int          // which of them hold the tails of files
	tails     []byte         // for the next fragment
	buf       []byte
	known     map[[sha256.Size]byte]*extent // by the sums of a file's blocks and tail
	unpacked  cache[int64, []byte]
}

// NewLayout returns an empty Layout.
func NewLayout(pool Pool) *Layout {
	l := &Layout{
		pool:     pool,
		segments: map[int]bool{},
		buf:      make([]byte, BlockSize),
		known:    map[[sha256.Size]byte]*extent{},
	}
	l.unpacked.limit = 8
	return l
}

// An extent is where the contents of a file are: whole blocks from first on, and the rest at offset in a fragment.
type extent struct {
	layout           *Layout
	first            int
	fragment, offset uint32
}

// Open implements rootfs.Content. It works once the pool can unpack the blocks.
func (e *extent) Open(size int64) (io.ReadCloser, error) {
	blocks := unpackedBlocks{layout: e.layout}
	parts := []io.Reader{io.NewSectionReader(blocks, int64(e.first)*BlockSize, size-size%BlockSize)}
	if e.fragment != none {
		at := int64(e.layout.fragments[e.fragment])*BlockSize + int64(e.offset)
		parts = append(parts, io.NewSectionReader(blocks, at, size%BlockSize))
	}
	return io.NopCloser(io.MultiReader(parts...)), nil
}

// Add reads the size bytes of a file, and returns its Content for Preview and Plan. Equal files share their blocks.
func (l *Layout) Add(in io.Reader, size int64) (rootfs.Content, error) {
	var blocks []piecesum.Sum
	var tail []byte
	identity := sha256.New()
	for at := int64(0); at < size; at += BlockSize {
		data := l.buf[:min(BlockSize, size-at)]
		_, err := io.ReadFull(in, data)
		if err == nil && at == 0 && startsSegment(data, size) {
			err = l.Flush()
			l.segments[len(l.blocks)] = true
		}
		if err != nil {
			return nil, err
		}
		var sum piecesum.Sum
		if len(data) < BlockSize {
			tail, sum = data, piecesum.SHA256.Sum(data)
		} else {
			if sum, err = l.pool.Put(data); err != nil {
				return nil, err
			}
			blocks = append(blocks, sum)
		}
		identity.Write(sum[:])
	}
	key := [sha256.Size]byte(identity.Sum(nil))
	if e := l.known[key]; e != nil {
		return e, nil
	}
	e := &extent{layout: l, first: len(l.blocks), fragment: none}
	l.known[key], l.blocks = e, append(l.blocks, blocks...)
	return e, l.addTail(e, tail)
}

// startsSegment reports whether a file that begins with head starts a segment. The chance is proportional to its size,
// and a file of segmentSize always does.
func startsSegment(head []byte, size int64) bool {
	return int64(crc32.ChecksumIEEE(head)%segmentSize) < size
}

// addTail puts what follows the whole blocks of a file into a fragment.
func (l *Layout) addTail(e *extent, tail []byte) error {
	if len(tail) == 0 {
		return nil
	}
	if len(l.tails)+len(tail) >= BlockSize {
		if err := l.Flush(); err != nil {
			return err
		}
	}
	e.fragment, e.offset = uint32(len(l.fragments)), uint32(len(l.tails))
	l.tails = append(l.tails, tail...)
	return nil
}

// Flush ends the fragment with the tails that wait for it to fill up.
func (l *Layout) Flush() error {
	if len(l.tails) == 0 {
		return nil
	}
	fragment := append(l.tails, make([]byte, BlockSize-len(l.tails))...)
	fragment[BlockSize-1] = 1 // mksquashfs makes a hole of a block of zeros, and a fragment cannot be one
	sum, err := l.pool.Put(fragment)
	l.fragments, l.tails = append(l.fragments, len(l.blocks)), fragment[:0]
	l.blocks = append(l.blocks, sum)
	return err
}

// Sums returns the checksums of the blocks, in the order of the squashfs. The caller must not change them.
func (l *Layout) Sums() []piecesum.Sum { return l.blocks }

// A Plan describes a squashfs. The bytes that it does not describe are zeros.
type Plan struct {
	Head         []byte  // the superblock and the options of the compressor, at offset 0
	Blocks       []Block // one for each of Layout.Sums; that of a hole has no bytes
	Tables       []byte  // the rest of the file
	TablesOffset int64
}

// Plan returns the squashfs of a tree, whose regular files have their Content from Add. stored returns the Length of a
// compressed block, and whether it is Plain. All blocks must be compressed like those of model.
func (l *Layout) Plan(tree *rootfs.Tree, model *FS, stored func(piecesum.Sum) Block) (Plan, error) {
	options, err := model.compressorOptions()
	if err != nil {
		return Plan{}, err
	}
	p := Plan{Blocks: make([]Block, len(l.blocks))}
	at := int64(len(encode(nil, model.super, options)))
	for i, sum := range l.blocks {
		if l.segments[i] {
			at += -at & (Alignment - 1)
		}
		p.Blocks[i] = stored(sum)
		p.Blocks[i].Offset = at
		at = p.Blocks[i].End()
	}
	super := model.super
	p.TablesOffset, super.InodeTable = at, uint64(at)
	p.Tables, err = l.tables(tree, p.Blocks, &super)
	p.Head = encode(nil, super, options)
	return p, err
}

// Preview returns the files of the squashfs that Plan would describe. It reads their contents from the pool.
func (l *Layout) Preview(tree *rootfs.Tree, model *FS) (*FS, error) {
	blocks := make([]Block, len(l.blocks))
	for i := range blocks {
		blocks[i] = Block{Offset: int64(i) * BlockSize, Length: BlockSize, Plain: true}
	}
	super := model.super
	super.InodeTable = uint64(len(blocks)) * BlockSize
	tables, err := l.tables(tree, blocks, &super)
	if err != nil {
		return nil, err
	}
	return newFS(unpackedBlocks{l, tables}, super)
}

// unpackedBlocks reads the unpacked blocks of a layout, followed by tables.
type unpackedBlocks struct {
	layout *Layout
	tables []byte
}

func (u unpackedBlocks) ReadAt(p []byte, off int64) (n int, err error) {
	l := u.layout
	for ; n < len(p) && off < int64(len(l.blocks))*BlockSize; off += BlockSize - off%BlockSize {
		b, err := l.unpacked.get(off/BlockSize, func() ([]byte, error) { return l.pool.Unpack(l.blocks[off/BlockSize]) })
		if err != nil {
			return n, err
		}
		n += copy(p[n:], b[off%BlockSize:])
	}
	if n < len(p) {
		n += copy(p[n:], u.tables[min(off-int64(len(l.blocks))*BlockSize, int64(len(u.tables))):])
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
