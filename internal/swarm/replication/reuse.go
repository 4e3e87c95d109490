package replication

// This file fills a root that is being fetched with what another root of this controller has of it.

import (
	"bytes"
	"context"
	"errors"
	"os"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/swarm/delta"
)

// maxBases is how many roots are compared with one that is fetched. The newest is not always the closest: it may be
// for another architecture, or a version that was rolled back.
const maxBases = 4

// bestMap returns the map to a root that leaves the least to fetch. It is empty if no peer has a useful one. A damaged
// file of the root itself is the best base, since most of its pieces are intact.
func (m *Manager) bestMap(ctx context.Context, root ImageBlob, peers []Peer) (best delta.Map) {
	if m.stat(root.Blob) == nil {
		return delta.Map{Old: root.Blob, New: root.Blob, Runs: []delta.Run{{Length: root.Size}}}
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	isMissing := func(b fleet.Blob) bool { return m.stat(b) != nil }
	bases := slices.DeleteFunc(newestRoots(m.Store.State(), root.Image.Name), isMissing)
	least := root.Size
	for _, base := range bases[:min(len(bases), maxBases)] {
		for _, p := range peers {
			encoded, err := p.Client.ImageMap(ctx, p.address(), base.Digest, root.Digest)
			if err != nil {
				continue
			}
			if found, err := delta.Parse(encoded, base, root.Blob); err == nil && found.Missing() < least {
				best, least = found, found.Missing()
			}
			break
		}
	}
	return best
}

// A rootFile is a root that is being fetched.
type rootFile struct {
	*os.File
	prefilled bool // it has bytes of another root, which are not verified
	shared    bool // it shares blocks of the disk with that root
}

// createRoot creates the file of a root, with all that a map finds in another root. That one may have been removed or
// damaged since, which only leaves more to fetch.
func (m *Manager) createRoot(ctx context.Context, tmp *blob.Temp, root fleet.Blob, reuse delta.Map) (rootFile, error) {
	base, err := m.Blobs.Open(reuse.Old.Digest)
	if err != nil {
		f, err := m.create(tmp, "root", root.Size)
		return rootFile{File: f}, err
	}
	defer func() { _ = base.Close() }() // it was read only
	f := rootFile{prefilled: true}
	if f.File, err = tmp.CreateSparse("root", root.Size, reuse.Missing()); err != nil {
		return f, err
	}
	const step = 256 << 20 // bytes between two looks at ctx
	for _, r := range reuse.Runs {
		for done := int64(0); done < r.Length && r.From != delta.Zeros; done += step {
			shared, err := blob.CopyRange(f.File, r.To+done, base.File(), r.From+done, min(step, r.Length-done))
			if isFull(err) || ctx.Err() != nil {
				return f, errors.Join(err, context.Cause(ctx), f.Close())
			}
			if err != nil {
				m.Logger.Warn("cannot read an image, fetching more of its successor",
					"blob", reuse.Old.Digest.Short(), "err", err)
				return f, nil
			}
			f.shared = f.shared || shared > 0
		}
	}
	return f, nil
}

// WriteAt leaves out the blocks of the disk that have these bytes already. Pieces are fetched whole, although most of a
// piece is often unchanged, and a write would end the sharing of those blocks.
func (f rootFile) WriteAt(b []byte, off int64) (int, error) {
	if !f.shared {
		return f.File.WriteAt(b, off)
	}
	const diskBlock = 4 << 10
	present := make([]byte, len(b))
	if _, err := f.ReadAt(present, off); err != nil {
		return f.File.WriteAt(b, off)
	}
	for at := 0; at < len(b); at += diskBlock {
		end := min(at+diskBlock, len(b))
		if bytes.Equal(b[at:end], present[at:end]) {
			continue
		}
		if n, err := f.File.WriteAt(b[at:end], off+int64(at)); err != nil {
			return at + n, err
		}
	}
	return len(b), nil
}
