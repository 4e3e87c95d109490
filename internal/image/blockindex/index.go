// Package blockindex lists the blocks of a squashfs with their checksums. Two versions of an image have most of their
// blocks in common, at different offsets, and their indexes show which ones.
package blockindex

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// An Index describes the blocks of one squashfs. The bytes outside its blocks are the superblock at the start, zeros
// that align some blocks, and the tables at the end.
type Index struct {
	Blob   fleet.Blob
	Tables int64   // the offset at which the tables begin
	Blocks []Block // all data and fragment blocks, ordered by offset; they do not overlap

	// Contents has the sum of the unpacked bytes of each block. Only imports need it, so it may be nil.
	Contents []Sum
}

// A Block has the Offset and Length of a block's stored bytes, and their sum.
type Block struct {
	squashfs.Block
	Sum Sum
}

// A Sum is the checksum of a block.
type Sum = piecesum.Sum

// SumOf returns the checksum of some bytes. It uses SHA-256, which every setting of the cluster allows.
func SumOf(b []byte) Sum { return piecesum.SHA256.Sum(b) }

// A header starts an encoded index. The blocks follow, then the sums of their contents, and then the SHA-256 of
// everything before. Numbers are big-endian.
type header struct {
	Magic            [8]byte
	Digest           fleet.Digest
	Size, Tables     int64
	Blocks, Contents uint32 // how many follow
}

const magic = "samblks1"

// MaxEncoded bounds an encoded index, in bytes. It suffices for 400 GiB of files.
const MaxEncoded = 256 << 20

// Encode returns the form in which controllers store an index.
func (x *Index) Encode() []byte {
	h := header{
		Magic:    [8]byte([]byte(magic)),
		Digest:   x.Blob.Digest,
		Size:     x.Blob.Size,
		Tables:   x.Tables,
		Blocks:   uint32(len(x.Blocks)),
		Contents: uint32(len(x.Contents)),
	}
	var b []byte
	for _, part := range []any{h, x.Blocks, x.Contents} {
		b, _ = binary.Append(b, binary.BigEndian, part) // fails only for types without a fixed size
	}
	check := sha256.Sum256(b)
	return append(b, check[:]...)
}

// ErrDamaged is the reason of errors about an encoded index.
var ErrDamaged = errors.New("damaged block index")

// Parse parses what Encode wrote. Its errors are ErrDamaged.
func Parse(b []byte) (*Index, error) {
	var h header
	n, err := binary.Decode(b, binary.BigEndian, &h)
	if err != nil || len(b) < n+sha256.Size || string(h.Magic[:]) != magic {
		return nil, fmt.Errorf("%w: it does not start with a header", ErrDamaged)
	}
	end := len(b) - sha256.Size
	if check := sha256.Sum256(b[:end]); !bytes.Equal(check[:], b[end:]) {
		return nil, fmt.Errorf("%w: its checksum differs", ErrDamaged)
	}
	blocks, contents := int64(h.Blocks)*int64(binary.Size(Block{})), int64(h.Contents)*int64(len(Sum{}))
	if int64(end-n) != blocks+contents || h.Contents != 0 && h.Contents != h.Blocks {
		return nil, fmt.Errorf("%w: %d bytes do not fit %d blocks", ErrDamaged, end-n, h.Blocks)
	}
	x := &Index{Blob: fleet.Blob{Digest: h.Digest, Size: h.Size}, Tables: h.Tables, Blocks: make([]Block, h.Blocks)}
	_, _ = binary.Decode(b[n:], binary.BigEndian, x.Blocks) // the length was checked
	for rest := b[n+int(blocks) : end]; len(rest) > 0; rest = rest[len(Sum{}):] {
		x.Contents = append(x.Contents, Sum(rest))
	}
	return x, nil
}
