package image

import (
	"cmp"
	"context"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/blockindex"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// openEarlier opens the roots that the options name. They only save time, so it leaves out one that is missing or
// damaged; the store reports the damage.
func openEarlier(ctx context.Context, store *blob.Store, o Options) (sources []*source) {
	for _, d := range o.Others {
		if x := store.BlockIndex(d); x != nil && x.Contents != nil {
			if s := openSource(store, d, o); s != nil {
				s.setIndex(x)
				sources = append(sources, s)
			}
		}
	}
	s := openSource(store, o.Previous, o)
	if s == nil {
		return sources
	}
	x := store.BlockIndex(o.Previous)
	if x == nil || x.Contents == nil {
		meter := newMeter(o.Progress, StageIndex)
		meter.report()
		var err error
		if s.index, err = store.BuildBlockIndex(ctx, o.Previous); err == nil {
			err = s.addContents(ctx, sources, meter)
		}
		if err != nil {
			_ = s.file.Close() // it was read only
			return sources
		}
		x = s.index
		store.KeepBlockIndex(x)
	}
	s.setIndex(x)
	return slices.Insert(sources, 0, s)
}

// openSource returns a stored root without its index, or nil if its blocks are of no use to the import.
func openSource(store *blob.Store, d fleet.Digest, o Options) *source {
	r, err := store.Open(d)
	if err != nil {
		return nil
	}
	fsys, err := squashfs.New(r)
	if err != nil || fsys.BlockSize() != squashfs.BlockSize || !slices.Contains(o.compressions(), fsys.Compression()) {
		_ = r.Close() // it was read only
		return nil
	}
	return &source{fsys: fsys, file: r.File(), corrupt: r.ReportCorrupt}
}

func (s *source) setIndex(x *blockindex.Index) {
	s.index, s.byContent = x, make(map[blockindex.Sum]int, len(x.Contents))
	for i, sum := range slices.Backward(x.Contents) {
		s.byContent[sum] = i
	}
}

// hasBlockAt reports whether s is an earlier root whose block at an offset has a sum.
func (s *source) hasBlockAt(offset int64, sum blockindex.Sum) bool {
	if !s.isEarlier() {
		return false
	}
	i, found := slices.BinarySearchFunc(s.index.Blocks, offset, func(b blockindex.Block, offset int64) int {
		return cmp.Compare(b.Offset, offset)
	})
	return found && s.index.Blocks[i].Sum == sum
}

// addContents completes the index of a root that came from another controller or an earlier release. It takes what it
// can from the indexes of others, and unpacks the remaining blocks on all cores.
func (s *source) addContents(ctx context.Context, others []*source, meter *progressMeter) error {
	type stored struct {
		sum   blockindex.Sum
		plain bool
	}
	known := map[stored]blockindex.Sum{}
	for _, other := range others {
		for i, b := range other.index.Blocks {
			known[stored{b.Sum, b.Plain}] = other.index.Contents[i]
		}
	}
	contents := make([]blockindex.Sum, len(s.index.Blocks))
	meter.progress.Total = int64(len(contents)) * squashfs.BlockSize
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(runtime.GOMAXPROCS(0))
	for i, b := range s.index.Blocks {
		meter.add(squashfs.BlockSize)
		if sum, ok := known[stored{b.Sum, b.Plain}]; ok {
			contents[i] = sum
		} else if running.Err() == nil {
			g.Go(func() error {
				block, err := location{s, b}.unpack()
				contents[i] = blockindex.SumOf(block)
				return err
			})
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	s.index.Contents = contents
	return ctx.Err()
}
