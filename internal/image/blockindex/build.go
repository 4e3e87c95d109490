package blockindex

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// Build returns the index of the squashfs in r, without Contents. It reads the blocks once and unpacks none of them.
// It does not compare the bytes with blob.Digest: the caller vouches for them.
func Build(ctx context.Context, r io.ReaderAt, blob fleet.Blob) (*Index, error) {
	fsys, err := squashfs.New(r)
	if err != nil {
		return nil, fmt.Errorf("index blob %s: %w", blob.Digest.Short(), err)
	}
	blocks, err := fsys.Blocks()
	if err != nil {
		return nil, fmt.Errorf("index blob %s: %w", blob.Digest.Short(), err)
	}
	x := &Index{Blob: blob, Tables: fsys.TablesOffset(), Blocks: make([]Block, len(blocks))}
	var stored []byte
	for i, b := range blocks {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		stored = slices.Grow(stored[:0], int(b.Length))[:b.Length]
		if _, err := r.ReadAt(stored, b.Offset); err != nil {
			return nil, fmt.Errorf("index blob %s: %w", blob.Digest.Short(), err)
		}
		x.Blocks[i] = Block{b, SumOf(stored)}
	}
	return x, nil
}
