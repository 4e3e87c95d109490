package squashfs

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// BlockSize is the size of the data blocks that a Layout makes.
const BlockSize = 128 << 10

// StreamName is the name under which mksquashfs must pack the stream of a Layout.
const StreamName = "stream"

// A Layout makes a squashfs with any mksquashfs since 4.3, and without privileges.
//
// Before 4.5, mksquashfs reads files only from a directory, where no ordinary user can create devices, capabilities or
// SELinux labels. So it is only given contents to compress, and no file of an image is ever created on this machine:
//
//  1. Add and Flush write the contents of all files as one stream of whole blocks.
//  2. mksquashfs packs that stream as the only file of a squashfs, with BlockSize and without fragments.
//  3. Attach opens that squashfs, and WriteTables replaces its tables with those of the real files.
//
// The same contents in the same order give the same bytes, which mksquashfs 4.3 does not do for a directory.
type Layout struct {
	out       io.Writer
	spoolDir  string
	blocks    int64   // how many were written
	fragments []int64 // which of them hold the tails of files
	tails     []byte  // for the next fragment
	buf       []byte
	sizes     map[int64]bool
	known     map[[sha256.Size]byte]*extent

	file   string
	packed *FS
	stream contents
}

// NewLayout returns a Layout that writes its stream to out. It may create temporary files in dir.
func NewLayout(out io.Writer, dir string) *Layout {
	return &Layout{
		out:      out,
		spoolDir: dir,
		buf:      make([]byte, BlockSize),
		sizes:    map[int64]bool{},
		known:    map[[sha256.Size]byte]*extent{},
	}
}

// An extent is where the contents of a file are: whole blocks from first on, and the rest at offset in a fragment.
type extent struct {
	layout           *Layout
	first            int64
	fragment, offset uint32
}

// Open implements rootfs.Content. It works after Attach.
func (e *extent) Open(size int64) (io.ReadCloser, error) {
	l := e.layout
	if l.packed == nil {
		return nil, errors.New("the contents are not packed yet")
	}
	parts := []io.Reader{io.NewSectionReader(l.stream, e.first*BlockSize, size-size%BlockSize)}
	if e.fragment != none {
		at := l.fragments[e.fragment]*BlockSize + int64(e.offset)
		parts = append(parts, io.NewSectionReader(l.stream, at, size%BlockSize))
	}
	return io.NopCloser(io.MultiReader(parts...)), nil
}

// Add reads the size bytes of a file, and returns its Content for WriteTables. Equal files share their blocks.
func (l *Layout) Add(in io.Reader, size int64) (_ rootfs.Content, err error) {
	hash := sha256.New()
	hashed := io.TeeReader(in, hash)
	sum := func() [sha256.Size]byte { return [sha256.Size]byte(hash.Sum(nil)) }
	if !l.sizes[size] { // it cannot equal an earlier file
		l.sizes[size] = true
		e, err := l.write(hashed, size)
		l.known[sum()] = e
		return e, err
	}
	spool, err := l.spool(hashed, size)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, spool.Close()) }()
	if l.known[sum()] == nil {
		l.known[sum()], err = l.write(spool, size)
	}
	return l.known[sum()], err
}

// spool returns a copy of size bytes, in a temporary file if they are many.
func (l *Layout) spool(in io.Reader, size int64) (io.ReadCloser, error) {
	if size <= 16<<20 {
		b := make([]byte, size)
		_, err := io.ReadFull(in, b)
		return io.NopCloser(bytes.NewReader(b)), err
	}
	f, err := os.CreateTemp(l.spoolDir, "spool")
	if err != nil {
		return nil, err
	}
	if err = os.Remove(f.Name()); err == nil {
		_, err = io.CopyN(f, in, size)
	}
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (l *Layout) write(in io.Reader, size int64) (*extent, error) {
	e := &extent{layout: l, first: l.blocks, fragment: none}
	for range size / BlockSize {
		if _, err := io.ReadFull(in, l.buf); err != nil {
			return nil, err
		}
		if err := l.writeBlock(l.buf); err != nil {
			return nil, err
		}
	}
	tail := l.buf[:size%BlockSize]
	if len(tail) == 0 {
		return e, nil
	}
	if _, err := io.ReadFull(in, tail); err != nil {
		return nil, err
	}
	if len(l.tails)+len(tail) >= BlockSize {
		if err := l.Flush(); err != nil {
			return nil, err
		}
	}
	e.fragment, e.offset = uint32(len(l.fragments)), uint32(len(l.tails))
	l.tails = append(l.tails, tail...)
	return e, nil
}

func (l *Layout) writeBlock(b []byte) error {
	l.blocks++
	_, err := l.out.Write(b)
	return err
}

// Flush writes the tails that wait for their fragment to fill up.
func (l *Layout) Flush() error {
	if len(l.tails) == 0 {
		return nil
	}
	fragment := append(l.tails, make([]byte, BlockSize-len(l.tails))...)
	fragment[BlockSize-1] = 1 // mksquashfs makes a hole of a block of zeros, and a fragment cannot be one
	l.fragments, l.tails = append(l.fragments, l.blocks), fragment[:0]
	return l.writeBlock(fragment)
}

// Attach opens the squashfs that mksquashfs has made of the stream, in place of an earlier one.
func (l *Layout) Attach(file string) error {
	f, err := Open(file)
	if err != nil {
		return err
	}
	stream := contents{f: f}
	if stream.inode, err = f.lookup("open", StreamName, false); err == nil {
		stream.blocks, err = f.blocks(stream.inode)
	}
	// If mksquashfs cannot read the stream, it packs an empty file and succeeds.
	if err == nil && (stream.inode.Size != l.blocks*BlockSize || int64(len(stream.blocks)) != l.blocks) {
		err = fmt.Errorf("it has %d bytes of %d", stream.inode.Size, l.blocks*BlockSize)
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	err = l.Close()
	l.file, l.packed, l.stream = file, f, stream
	return err
}

// Stream returns the stream again, so that it can be packed with another compression. It works after Attach.
func (l *Layout) Stream() *io.SectionReader {
	return io.NewSectionReader(l.stream, 0, l.blocks*BlockSize)
}

// Close closes what Attach has opened.
func (l *Layout) Close() error {
	if l.packed == nil {
		return nil
	}
	return l.packed.Close()
}
