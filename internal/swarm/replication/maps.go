package replication

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/blockindex"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/swarm/delta"
)

// maxCachedMaps bounds the pairs of roots whose maps stay in memory. A rollout needs one for each version that its
// nodes run.
const maxCachedMaps = 32

// A mapCache computes the map of each pair of roots once, however many nodes ask for it at the same time.
type mapCache struct {
	mu     sync.Mutex
	byPair map[[2]fleet.Digest]func() *delta.Map
}

// Map returns which bytes of the root next are also in the root old. It returns nil if this controller lacks the block
// index of either. The result is shared, and must not be changed.
func (m *Manager) Map(old, next fleet.Digest) *delta.Map {
	c, pair := &m.maps, [2]fleet.Digest{old, next}
	c.mu.Lock()
	compute := c.byPair[pair]
	if compute == nil {
		if c.byPair == nil || len(c.byPair) >= maxCachedMaps {
			c.byPair = map[[2]fleet.Digest]func() *delta.Map{}
		}
		compute = sync.OnceValue(func() *delta.Map { return m.computeMap(old, next) })
		c.byPair[pair] = compute
	}
	c.mu.Unlock()
	found := compute()
	if found == nil { // the indexes may be there next time
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.byPair, pair)
	}
	return found
}

func (m *Manager) computeMap(old, next fleet.Digest) *delta.Map {
	if from := m.Blobs.BlockIndex(old); from != nil {
		if to := m.Blobs.BlockIndex(next); to != nil {
			return &delta.Map{Old: from.Blob, New: to.Blob, Runs: delta.SharedRuns(blocksOf(from), blocksOf(to))}
		}
	}
	return nil
}

func blocksOf(x *blockindex.Index) []delta.Block {
	blocks := make([]delta.Block, len(x.Blocks))
	for i, b := range x.Blocks {
		blocks[i] = delta.Block{Offset: b.Offset, Length: b.Length, Sum: b.Sum}
	}
	return blocks
}

// watchRoots wakes buildIndexes whenever the state names other roots, until ctx ends. Other changes do not wake it,
// since each pass reads the indexes of all roots.
func (m *Manager) watchRoots(ctx context.Context) error {
	var last []fleet.Blob
	return EachImageChange(ctx, m.Store, func(state fleet.State) {
		if roots := newestRoots(state, ""); !slices.Equal(roots, last) {
			last = roots
			retry.Wake(m.wakeIndex)
		}
	})
}

// buildIndexes builds the block indexes of roots that have none, such as those of earlier releases, until ctx ends.
func (m *Manager) buildIndexes(ctx context.Context) error {
	failed := map[fleet.Digest]bool{}
	for {
		select {
		case <-m.wakeIndex:
		case <-ctx.Done():
			return nil
		}
		for _, root := range newestRoots(m.Store.State(), "") {
			if failed[root.Digest] {
				continue
			}
			_, err := m.Blobs.BuildBlockIndex(ctx, root.Digest)
			if ctx.Err() != nil {
				return nil
			}
			// Corrupt and missing blobs are fetched, and then they are tried again.
			if err != nil && !errors.Is(err, blob.ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
				failed[root.Digest] = true
				m.Logger.Warn("cannot index an image, so nodes download all of it and of its successors",
					"blob", root.Digest.Short(), "err", err)
			}
		}
	}
}

// newestRoots returns the roots of all image versions, each once: first those of one image, and the newest first.
func newestRoots(state fleet.State, image string) (roots []fleet.Blob) {
	var own, others []fleet.ImageVersion
	for img := range state.Images() {
		if img.Name == image {
			own = append(own, img.Versions...)
		} else {
			others = append(others, img.Versions...)
		}
	}
	for _, versions := range [][]fleet.ImageVersion{own, others} {
		slices.SortFunc(versions, func(a, b fleet.ImageVersion) int { return b.Imported.Compare(a.Imported) })
		for _, v := range versions {
			roots = orderedset.Add(roots, v.Root)
		}
	}
	return roots
}
