package blob

import (
	"context"
	"os"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blockindex"
)

// blockIndexSuffix follows the digest in the name of a block index's file.
const blockIndexSuffix = ".blocks"

func (s *Store) blockIndexPath(d fleet.Digest) string { return s.path(d) + blockIndexSuffix }

// BlockIndex returns the block index of the root d, or nil if it is missing or damaged; BuildBlockIndex makes it. It
// never reads the blob, but each call reads the index's file, which has about 0.2 % of the blob's size.
func (s *Store) BlockIndex(d fleet.Digest) *blockindex.Index {
	b, err := s.Stat(d)
	if err != nil {
		return nil
	}
	encoded, err := readFile(s.blockIndexPath(d), blockindex.MaxEncoded)
	if err != nil {
		return nil
	}
	x, err := blockindex.Parse(encoded)
	if err != nil || x.Blob != b {
		return nil
	}
	return x
}

// BuildBlockIndex returns the block index of the root d. If the store has none, it computes one from verified data. A
// full or read-only disk is not an error, but BlockIndex still returns nil then. The errors are those of Open, and
// squashfs.ErrDamaged if d is no squashfs.
func (s *Store) BuildBlockIndex(ctx context.Context, d fleet.Digest) (*blockindex.Index, error) {
	if x := s.BlockIndex(d); x != nil {
		return x, nil
	}
	r, err := s.Open(d)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }() // it was read only
	x, err := blockindex.Build(ctx, r, r.Blob())
	if err != nil {
		return nil, err
	}
	s.KeepBlockIndex(x)
	return x, nil
}

// KeepBlockIndex replaces the block index of x.Blob, if the disk takes it. x must have been made from verified data.
func (s *Store) KeepBlockIndex(x *blockindex.Index) {
	d, encoded := x.Blob.Digest, x.Encode()
	if s.checkReserve(int64(len(encoded))) == nil {
		s.writeCached(s.blockIndexPath(d), encoded)
	}
	if !s.Has(d) { // removed meanwhile
		s.dropBlockIndex(d)
	}
}

// dropBlockIndex removes the block index of d. If that fails and the blob is gone, the next Open tries again.
func (s *Store) dropBlockIndex(d fleet.Digest) { _ = os.Remove(s.blockIndexPath(d)) }
