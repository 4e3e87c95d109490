package image

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/samara-hpc/samara/internal/image/blockindex"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// A pool knows where the compressed form of each block of an import is. It is a squashfs.Pool. A block that an earlier
// root has stays there, and only the others go to mksquashfs, each of them once.
type pool struct {
	earlier []*source // stored roots, the preferred one first
	scratch []*source // what mksquashfs has made in this import

	blocks map[blockindex.Sum]location // by the sum of the unpacked bytes; the zero location until attach
	order  []blockindex.Sum            // the keys of blocks, in the order of their first use

	stream io.Writer        // the input of the running mksquashfs
	sent   []blockindex.Sum // the blocks in stream
	buf    []byte
}

// A source is a squashfs from which an import copies compressed blocks.
type source struct {
	fsys *squashfs.FS
	file *os.File

	// Only an earlier root has these.
	index     *blockindex.Index
	byContent map[blockindex.Sum]int // the first block with these unpacked bytes
	corrupt   func(offset int64) error
}

func (s *source) isEarlier() bool { return s.index != nil }

// A location is a compressed block. Its Sum is known only in an earlier root.
type location struct {
	source *source
	blockindex.Block
}

// read returns the stored bytes, in buf if they fit. In an earlier root it verifies them, because damage on the disk
// would otherwise become part of an image with a valid digest.
func (l location) read(buf []byte) ([]byte, error) {
	buf = slices.Grow(buf[:0], int(l.Length))[:l.Length]
	_, err := l.source.file.ReadAt(buf, l.Offset)
	if l.source.isEarlier() && (err != nil || blockindex.SumOf(buf) != l.Sum) {
		return nil, l.source.corrupt(l.Offset)
	}
	return buf, err
}

// unpack returns the contents of the block.
func (l location) unpack() ([]byte, error) {
	stored, err := l.read(nil)
	if err != nil {
		return nil, err
	}
	return l.source.fsys.Unpack(l.Block.Block, stored)
}

func newPool() *pool {
	return &pool{blocks: map[blockindex.Sum]location{}, buf: make([]byte, squashfs.BlockSize)}
}

// Put implements squashfs.Pool. A block that is damaged in an earlier root is compressed like a new one.
func (p *pool) Put(block []byte) (blockindex.Sum, error) {
	sum := blockindex.SumOf(block)
	if _, known := p.blocks[sum]; known {
		return sum, nil
	}
	p.order = append(p.order, sum)
	for _, s := range p.earlier {
		i, ok := s.byContent[sum]
		if !ok {
			continue
		}
		l := location{s, s.index.Blocks[i]}
		if _, err := l.read(p.buf); err == nil {
			p.blocks[sum] = l
			return sum, nil
		}
	}
	p.blocks[sum] = location{}
	return sum, p.send(sum, block)
}

// send gives a block to mksquashfs.
func (p *pool) send(sum blockindex.Sum, block []byte) error {
	p.sent = append(p.sent, sum)
	_, err := p.stream.Write(block)
	return err
}

// attach opens the squashfs that mksquashfs has made of the stream. It becomes the location of the blocks in it.
func (p *pool) attach(name string) error {
	file, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	s := &source{file: file}
	p.scratch = append(p.scratch, s)
	if s.fsys, err = squashfs.New(file); err != nil {
		return err
	}
	blocks, err := s.fsys.FileBlocks(streamName)
	if err != nil {
		return err
	}
	if len(blocks) != len(p.sent) { // if mksquashfs cannot read the stream, it packs an empty file and succeeds
		return fmt.Errorf("it has %d blocks of %d", len(blocks), len(p.sent))
	}
	for i, sum := range p.sent {
		p.blocks[sum] = location{s, blockindex.Block{Block: blocks[i]}}
	}
	p.sent = nil
	return nil
}

// latest returns the result of the last mksquashfs.
func (p *pool) latest() *source { return p.scratch[len(p.scratch)-1] }

// Unpack implements squashfs.Pool. It works once the block is attached.
func (p *pool) Unpack(sum blockindex.Sum) ([]byte, error) {
	l := p.blocks[sum]
	block, err := l.unpack()
	if err == nil && blockindex.SumOf(block) != sum {
		err = fmt.Errorf("the block at %d of %s is not the one that was imported: check the disk, and import again",
			l.Offset, l.source.file.Name())
	}
	return block, err
}

// find returns the blocks whose location matches, in the order of their first use.
func (p *pool) find(match func(location) bool) (sums []blockindex.Sum) {
	for _, sum := range p.order {
		if match(p.blocks[sum]) {
			sums = append(sums, sum)
		}
	}
	return sums
}

func (p *pool) close() (err error) {
	for _, s := range slices.Concat(p.earlier, p.scratch) {
		err = errors.Join(err, s.file.Close())
	}
	return err
}
