package blob

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blockindex"
	"github.com/samara-hpc/samara/internal/image/piecesum"
)

// RootSums are all checksums that a store keeps beside a root. A controller that replicates the root gets them from
// another one, so that it hashes the root only once.
type RootSums struct {
	chunks checksums
	pieces []piecesum.List   // in the order of algorithms
	blocks *blockindex.Index // nil if the other store has none
}

// EncodedRootSums returns the checksums of the root d for ParseRootSums, or nil if it has no piece sums. They are the
// files of the chunks, of each algorithm's pieces, and of the blocks, each after its length in four bytes.
func (s *Store) EncodedRootSums(d fleet.Digest) (encoded []byte) {
	chunks, err := s.loadSums(d)
	lists := s.allPieceSums(d)
	if err != nil || len(lists) == 0 {
		return nil
	}
	add := func(part []byte) {
		encoded = append(binary.BigEndian.AppendUint32(encoded, uint32(len(part))), part...)
	}
	add(chunks.encode())
	for _, l := range lists {
		add(l.Encoded)
	}
	index, _ := readFile(s.blockIndexPath(d), blockindex.MaxEncoded) // the receiver builds one that is missing
	add(index)
	return encoded
}

// ParseRootSums parses the checksums of a root whose torrent has pieces of that length.
func ParseRootSums(encoded []byte, root fleet.Blob, pieceLength int64) (*RootSums, error) {
	next := func() (part []byte) {
		if len(encoded) >= 4 {
			end := min(4+int64(binary.BigEndian.Uint32(encoded)), int64(len(encoded)))
			part, encoded = encoded[4:end], encoded[end:]
		}
		return part
	}
	chunks, err := decodeSums(next())
	r, fits := &RootSums{chunks: chunks}, chunks.blob == root
	for _, a := range algorithms {
		l, listErr := piecesum.Parse(next())
		r.pieces, err = append(r.pieces, l), errors.Join(err, listErr)
		fits = fits && l.Algorithm == a && l.Blob == root && l.PieceLength == pieceLength
	}
	if err == nil && !fits {
		err = errors.New("they are for another blob, or another torrent")
	}
	if err != nil {
		return nil, fmt.Errorf("checksums of root %s: %w", root.Digest.Short(), err)
	}
	if x, err := blockindex.Parse(next()); err == nil && x.Blob == root {
		r.blocks = x
	}
	return r, nil
}

// Pieces returns the encoded piece sums of an algorithm.
func (r *RootSums) Pieces(a piecesum.Algorithm) []byte {
	for _, l := range r.pieces {
		if l.Algorithm == a {
			return l.Encode()
		}
	}
	return nil
}

// AdoptVerified is AdoptAs for a file that the caller has compared with one of the lists of piece sums. It reads
// nothing, so sums must have come from a controller over TLS. Verify finds any of them that are wrong.
func (s *Store) AdoptVerified(path string, sums *RootSums) error {
	f, size, err := s.openTemp(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // commit has synced it
	b := sums.chunks.blob
	if size != b.Size {
		return fmt.Errorf("blob %s of %d bytes: %w: %d bytes", b.Digest.Short(), b.Size, ErrMismatch, size)
	}
	if err := s.commit(f, sums.chunks); err != nil {
		return err
	}
	s.keepPieceSums(b.Digest, sums.pieces)
	if sums.blocks != nil {
		s.KeepBlockIndex(sums.blocks)
	}
	return nil
}
