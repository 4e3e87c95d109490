// Package squashfs reads and makes squashfs 4.0 files, whose format fs/squashfs/squashfs_fs.h of Linux defines.
//
// Reading needs no program and no kernel, so every controller reads what any other one has packed.
package squashfs

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"github.com/klauspost/compress/zlib"
	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz/lzma"
)

// Compressions, by the names that mksquashfs has for them.
const (
	Zstd = "zstd"
	XZ   = "xz"
	Gzip = "gzip"
)

// Compressions returns all compressions, the one that suits an image best first. That is the order of their speed:
// one core reads zstd three times as fast as gzip, and gzip five times as fast as xz.
func Compressions() []string { return []string{Zstd, Gzip, XZ} }

// CheckCompression returns an error unless name is one of Compressions.
func CheckCompression(name string) error {
	if !slices.Contains(Compressions(), name) {
		return fmt.Errorf("compression %q: want %s, %s or %s", name, Zstd, XZ, Gzip)
	}
	return nil
}

// ErrDamaged means that a file is no squashfs, or contradicts itself.
var ErrDamaged = errors.New("the squashfs is damaged")

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

const (
	magic        = 0x73717368
	metadataSize = 8 << 10 // bytes in a block of a table
	plainTable   = 1 << 15 // marks the length of a block of a table that is not compressed
	plainData    = 1 << 24 // marks the length of a data block that is not compressed
	none         = 1<<32 - 1
	noTable      = 1<<64 - 1
	maxLink      = 4095 // Linux's limit of a symlink's target
	maxName      = 255
	maxXattr     = 64 << 10 // Linux's limit of a value
)

type superblock struct {
	Magic, Inodes, Time, BlockSize, Fragments       uint32
	Compression, BlockLog, Flags, IDs, Major, Minor uint16
	Root, BytesUsed                                 uint64
	IDTable, XattrTable, InodeTable, DirectoryTable uint64
	FragmentTable, ExportTable                      uint64
}

// Types of inodes. The extended form of each has the number plus extended.
const (
	typeDir = 1 + iota
	typeFile
	typeSymlink
	typeBlock
	typeChar
	typeFifo
	typeSocket

	extended = 7
)

// fileType returns the type bits for a type of inode, and fs.ModeIrregular for an unknown one.
func fileType(kind uint16) fs.FileMode {
	types := [...]fs.FileMode{
		typeDir: fs.ModeDir, typeFile: 0, typeSymlink: fs.ModeSymlink, typeBlock: fs.ModeDevice,
		typeChar: fs.ModeDevice | fs.ModeCharDevice, typeFifo: fs.ModeNamedPipe, typeSocket: fs.ModeSocket,
	}
	if kind == 0 || int(kind) >= len(types) {
		return fs.ModeIrregular
	}
	return types[kind]
}

type inodeHeader struct {
	Type, Mode, UID, GID uint16 // the owners are indexes into the table of ids
	Time, Number         uint32
}

type dirInode struct {
	Block, Links uint32
	Size, Offset uint16
	Parent       uint32
}

type extendedDirInode struct {
	Links, Size, Block, Parent uint32
	Indexes, Offset            uint16
	Xattr                      uint32
}

type fileInode struct{ Start, Fragment, Offset, Size uint32 }

type extendedFileInode struct {
	Start, Size, Sparse            uint64
	Links, Fragment, Offset, Xattr uint32
}

// A dirHeader comes before Count+1 entries of a directory, whose inodes are in one block.
type dirHeader struct{ Count, Block, Number uint32 }

// A dirRecord comes before a name of Size+1 bytes.
type dirRecord struct {
	Offset     uint16
	Number     int16 // relative to that of the header
	Type, Size uint16
}

type fragmentRecord struct {
	Start          uint64
	Length, Unused uint32
}

type xattrHeader struct {
	Start        uint64
	Sets, Unused uint32
}

type xattrSet struct {
	Ref         uint64
	Count, Size uint32
}

// xattrPrefixes returns the namespaces of extended attributes, by their numbers.
func xattrPrefixes() []string { return []string{"user.", "trusted.", "security."} }

// compressionName returns the name for the number in a superblock.
func compressionName(number uint16) (string, error) {
	switch number {
	case 1:
		return Gzip, nil
	case 4:
		return XZ, nil
	case 6:
		return Zstd, nil
	}
	return "", fmt.Errorf("the squashfs has compression %d, which is none of zstd, xz and gzip", number)
}

// A decompressor unpacks blocks. Its methods are safe for concurrent use.
type decompressor struct {
	name      string
	blockSize int
	zstd      *zstd.Decoder
}

func newDecompressor(super superblock) (*decompressor, error) {
	name, err := compressionName(super.Compression)
	if err != nil {
		return nil, err
	}
	d := &decompressor{name: name, blockSize: max(int(super.BlockSize), metadataSize)}
	if name == Zstd {
		d.zstd, err = zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxWindow(8<<20))
	}
	return d, err
}

// unpack returns the contents of a block, which may have most bytes.
func (d *decompressor) unpack(block []byte, most int) (out []byte, err error) {
	var r io.Reader
	switch d.name {
	case Zstd:
		return d.zstd.DecodeAll(block, make([]byte, 0, most))
	case XZ:
		r, err = d.openXZ(block)
	default:
		r, err = zlib.NewReader(bytes.NewReader(block))
	}
	if err != nil {
		return nil, err
	}
	b := bytes.NewBuffer(make([]byte, 0, most+bytes.MinRead))
	if _, err := b.ReadFrom(io.LimitReader(r, int64(most)+1)); err != nil {
		return nil, err
	}
	if b.Len() > most {
		return nil, fmt.Errorf("it has more than %d bytes", most)
	}
	return b.Bytes(), nil
}

// openXZ reads the only block of an xz stream ("The .xz File Format", 2.1.1 and 3.1). Package xz is not used, since it
// allocates as much memory as the stream asks for, up to 4 GiB.
func (d *decompressor) openXZ(stream []byte) (io.Reader, error) {
	const headerAt, filters = 12, 3
	if len(stream) < headerAt+2 || !bytes.HasPrefix(stream, []byte("\xfd7zXZ\x00")) {
		return nil, errors.New("it is no xz stream")
	}
	dataAt := headerAt + 4*(int(stream[headerAt])+1)
	if dataAt > len(stream) || stream[headerAt+1]&filters != 0 {
		return nil, errors.New("it is cut off, or has filters besides LZMA2")
	}
	return lzma.Reader2Config{DictCap: d.blockSize}.NewReader2(bytes.NewReader(stream[dataAt:]))
}

// decode reads values of a fixed size.
func decode(r io.Reader, values ...any) error {
	for _, v := range values {
		if err := binary.Read(r, binary.LittleEndian, v); err != nil {
			return err
		}
	}
	return nil
}
