package replication

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/seeder"
)

// peerTimeout is how long another controller may take to send the checksums of a root, or a map.
const peerTimeout = 15 * time.Second

// allowedAlgorithm returns the preferred algorithm, unless the cluster requires SHA-256.
func allowedAlgorithm(state fleet.State, prefer piecesum.Algorithm) piecesum.Algorithm {
	if cluster, _ := state.Cluster(); cluster.ImageHash == fleet.HashSHA256 {
		return piecesum.SHA256
	}
	return prefer
}

// PieceSums returns the encoded piece sums of a root, of the preferred algorithm if the cluster allows it. If they are
// not ready, it returns nil at once, and they are built before those of roots that nobody asked for.
func (m *Manager) PieceSums(root fleet.Digest, prefer piecesum.Algorithm) []byte {
	if sums := m.Blobs.PieceSums(root, allowedAlgorithm(m.Store.State(), prefer)); sums != nil {
		return sums.Encoded
	}
	if _, seeded := m.origin.hashes.Load(root); seeded {
		m.sumsAsked.Store(root, true)
	}
	return nil
}

// ownSums returns the piece sums by which this controller verifies a root, or nil if it has none.
func (o *origin) ownSums(root fleet.Digest) *blob.PieceSums {
	return o.Blobs.PieceSums(root, allowedAlgorithm(o.Store.State(), piecesum.Fastest()))
}

// applySums gives the seeder the present piece sums of a root, and has missing ones built. The caller holds o.mu.
func (o *origin) applySums(root fleet.Digest) {
	s, sums := o.seeded[root], o.ownSums(root)
	if sums != nil && sums.PieceLength != s.pieceLength { // made for another torrent
		sums = nil
	}
	if sums == nil && !s.sumsFailed {
		retry.Wake(o.lacksSums)
	}
	if sums == s.sums {
		return
	}
	s.sums = sums
	var encoded []byte
	if sums != nil {
		encoded = sums.Encoded
	}
	if err := o.Server.SetSums(s.hash, encoded); err != nil {
		o.Logger.Error("cannot verify an image by its piece sums", "blob", root.Short(), "err", err)
	}
	if sums == nil { // the store removed them, so what they accepted proves nothing
		o.Server.Reverify(s.hash)
	}
}

// withoutSums returns the seeded roots whose piece sums must be built.
func (o *origin) withoutSums() map[fleet.Digest]*seededRoot {
	o.mu.Lock()
	defer o.mu.Unlock()
	roots := map[fleet.Digest]*seededRoot{}
	for root, s := range o.seeded {
		if o.applySums(root); s.sums == nil && !s.sumsFailed {
			roots[root] = s
		}
	}
	return roots
}

// buildSums builds the piece sums of seeded roots that have none, one root at a time, until ctx ends.
func (m *Manager) buildSums(ctx context.Context) error {
	for {
		select {
		case <-m.origin.lacksSums:
			m.buildNextSums(ctx)
		case <-ctx.Done():
			return nil
		}
	}
}

// buildNextSums builds the piece sums that are needed most. After a failure a root is not tried again until it is
// opened again, as after its repair.
func (m *Manager) buildNextSums(ctx context.Context) {
	var root fleet.Digest
	var next *seededRoot
	most := -1
	for d, s := range m.origin.withoutSums() {
		if n := m.sumsPriority(d); n > most {
			root, next, most = d, s, n
		}
	}
	if next == nil {
		return
	}
	err := m.Blobs.BuildPieceSums(ctx, root, next.pieceLength)
	m.sumsAsked.Delete(root)
	// The store reports corrupt blobs itself, and missing ones are fetched.
	if err != nil && ctx.Err() == nil && !errors.Is(err, blob.ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
		m.Logger.Error("cannot build the piece sums of an image, so nodes verify it more slowly",
			"blob", root.Short(), "err", err)
	}
	m.origin.mu.Lock()
	defer m.origin.mu.Unlock()
	next.sumsFailed = err != nil
	if m.origin.seeded[root] != nil {
		m.origin.applySums(root)
	}
}

// sumsPriority is highest for a root whose sums were asked for, and lowest for one that is neither current nor running.
func (m *Manager) sumsPriority(root fleet.Digest) int {
	if _, asked := m.sumsAsked.Load(root); asked {
		return 2
	}
	for img := range m.Store.State().Images() {
		for _, l := range img.CurrentVersion().Layers() {
			if l.Blob.Digest == root {
				return 1
			}
		}
	}
	if m.Running(root) {
		return 1
	}
	return 0
}

// fetchSums returns the checksums by which to fetch a root, from the first peer that has them.
//
// It returns nil if no peer has the sums, or if the last fetch with sums failed. Wrong sums may have been the cause,
// and they would cause the same again.
func (m *Manager) fetchSums(ctx context.Context, root fleet.Blob, info []byte, peers []Peer) *blob.RootSums {
	torrent, err := seeder.ParseInfo(info)
	if _, failed := m.sumsTried.LoadAndDelete(root.Digest); err != nil || failed {
		return nil
	}
	for _, p := range peers {
		asking, cancel := context.WithTimeout(ctx, peerTimeout)
		encoded, err := p.Client.RootSums(asking, p.address(), root.Digest)
		cancel()
		if err != nil {
			continue
		}
		if sums, err := blob.ParseRootSums(encoded, root, torrent.PieceLength); err == nil {
			m.sumsTried.Store(root.Digest, true)
			return sums
		}
	}
	return nil
}
