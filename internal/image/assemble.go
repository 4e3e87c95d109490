package image

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/blockindex"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// An assembledRoot is the squashfs of an import, before it is a blob.
type assembledRoot struct {
	path           string
	size           int64
	index          *blockindex.Index // without Blob; only blocks from earlier roots have their Sum
	reused, shared int64             // as in Result
}

// A run is a range of a source that is copied at once.
type run struct {
	source           *source
	from, to, length int64
	keep             int64 // the runs before it need this many bytes of the source
}

// maxRun is the length at which a run ends, in bytes. The context and the free space are checked between runs.
const maxRun = 32 << 20

// assemble writes the squashfs of the tree, from the blocks in the pool. All must have their final compression.
func (p *packer) assemble(ctx context.Context, store *blob.Store) (*assembledRoot, error) {
	plan, err := p.layout.Plan(p.tree, p.pool.latest().fsys, func(sum blockindex.Sum) squashfs.Block {
		return p.pool.blocks[sum].Block.Block
	})
	if err != nil {
		return nil, err
	}
	root := &assembledRoot{
		path:  filepath.Join(p.dir, "root"),
		size:  plan.TablesOffset + int64(len(plan.Tables)),
		index: &blockindex.Index{Tables: plan.TablesOffset},
	}
	var runs []run
	needed := map[*source]int64{}
	for i, content := range p.layout.Sums() {
		b, from := plan.Blocks[i], p.pool.blocks[content]
		if b.Length == 0 {
			continue
		}
		root.index.Blocks = append(root.index.Blocks, blockindex.Block{Block: b, Sum: from.Sum})
		root.index.Contents = append(root.index.Contents, content)
		if from.source.isEarlier() {
			root.reused += b.Length
		}
		if len(runs) == 0 || !runs[len(runs)-1].extend(b, from, p.pool.buf) {
			runs = append(runs, run{from.source, from.Offset, b.Offset, b.Length, needed[from.source]})
		}
		needed[from.source] = max(needed[from.source], from.End())
	}
	return root, root.write(ctx, store, plan, runs)
}

// extend adds the block b, which the pool has at from, if the run's source continues with the same bytes. Longer runs
// share more with an earlier root, since a reflink leaves out the partial 4 KiB at both ends.
func (r *run) extend(b squashfs.Block, from location, buf []byte) bool {
	next, end := b.Offset-r.to+r.from, r.from+r.length // in the source
	if from.source != r.source || r.length >= maxRun {
		return false
	}
	if from.Offset != next { // a root may have a block several times, and the pool knows only the first
		if !r.source.hasBlockAt(next, from.Sum) {
			return false
		}
		from.Offset = next
		if _, err := from.read(buf); err != nil {
			return false
		}
	}
	if padding := buf[:next-end]; len(padding) > 0 {
		if _, err := r.source.file.ReadAt(padding, end); err != nil || len(bytes.Trim(padding, "\x00")) > 0 {
			return false
		}
	}
	r.length = b.End() - r.to
	return true
}

// write creates the file. It goes from the end to the start, so that it can cut off the output of mksquashfs as it
// goes, and the disk never holds the image twice.
func (a *assembledRoot) write(ctx context.Context, store *blob.Store, plan squashfs.Plan, runs []run) (err error) {
	f, err := os.Create(a.path)
	if err != nil {
		return store.AddSpaceHint(err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if _, err := f.WriteAt(plan.Tables, plan.TablesOffset); err != nil {
		return store.AddSpaceHint(err)
	}
	for _, r := range slices.Backward(runs) {
		if err := cmp.Or(ctx.Err(), store.CheckSpace()); err != nil {
			return err
		}
		shared, err := blob.CopyRange(f, r.to, r.source.file, r.from, r.length)
		if err != nil {
			return store.AddSpaceHint(err)
		}
		if r.source.isEarlier() {
			a.shared += shared
		} else if r.keep/maxRun < (r.from+r.length)/maxRun {
			err = r.source.file.Truncate(r.keep)
		}
		if err != nil {
			return err
		}
	}
	_, err = f.WriteAt(plan.Head, 0)
	return store.AddSpaceHint(err)
}

// adopt makes the file a blob with a block index, and returns the SHA-1 of each piece for its torrent.
func (a *assembledRoot) adopt(ctx context.Context, store *blob.Store, pieceLength int64) (fleet.Blob, []byte, error) {
	pieces := blob.NewSummer(pieceLength, sha1.Sum)
	root, err := store.AdoptRoot(ctx, a.path, pieceLength, pieces, &blockHasher{blocks: a.index.Blocks})
	if err != nil {
		return fleet.Blob{}, nil, err
	}
	a.index.Blob = root
	store.KeepBlockIndex(a.index)
	var sums []byte
	for _, sum := range pieces.Sums {
		sums = append(sums, sum[:]...)
	}
	return root, sums, nil
}

// A blockHasher sets the sums of the blocks of the squashfs that is written to it. It fails if a block had another sum
// in the root that it was copied from.
type blockHasher struct {
	blocks  []blockindex.Block // those that have not ended yet
	offset  int64              // where the next write begins
	partial []byte             // the start of blocks[0], if it was in an earlier write
}

func (h *blockHasher) Write(p []byte) (int, error) {
	start, end := h.offset, h.offset+int64(len(p))
	for h.offset = end; len(h.blocks) > 0 && h.blocks[0].Offset < end; h.blocks = h.blocks[1:] {
		b := &h.blocks[0]
		stored := p[max(b.Offset, start)-start : min(b.End(), end)-start]
		if b.Offset < start || b.End() > end {
			h.partial = append(h.partial, stored...)
			stored = h.partial
		}
		if b.End() > end {
			break
		}
		sum := blockindex.SumOf(stored)
		if b.Sum != (blockindex.Sum{}) && b.Sum != sum {
			return 0, fmt.Errorf("the block at %d changed while it was copied: check the disk, and import again",
				b.Offset)
		}
		b.Sum, h.partial = sum, h.partial[:0]
	}
	return len(p), nil
}
