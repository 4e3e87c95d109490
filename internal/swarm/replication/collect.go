package replication

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/seeder"
)

// collectInterval is the time between two searches for unneeded blobs, if the images do not change.
const collectInterval = time.Minute

// collectUnneeded removes unneeded blobs until ctx ends.
func (m *Manager) collectUnneeded(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failed := make(chan error, 1)
	go func() {
		failed <- EachImageChange(ctx, m.Store, func(state fleet.State) {
			m.pins.endPublished(state)
			retry.Wake(m.wakeCollect)
		})
		cancel()
	}()
	tick := time.NewTicker(min(collectInterval, m.CollectAfter))
	defer tick.Stop()
	for {
		if unlock, err := m.pins.lockWriting(ctx); err == nil {
			m.collect()
			unlock()
		}
		select {
		case <-m.wakeCollect:
		case <-tick.C:
		case <-ctx.Done():
			return <-failed
		}
	}
}

// discard removes the blobs of a change that has failed, except those that something needs or needed before. It does so at
// once, or as soon as nobody writes blobs.
func (m *Manager) discard(blobs ...fleet.Blob) {
	m.collectMu.Lock()
	for _, b := range blobs {
		if _, known := m.unneeded[b.Digest]; !known {
			m.unneeded[b.Digest] = time.Time{}
		}
	}
	m.collectMu.Unlock()
	select {
	case m.pins.writing <- struct{}{}:
		m.collect()
		<-m.pins.writing
	default:
		retry.Wake(m.wakeCollect)
	}
}

// collect removes blobs that nothing has needed for a while; all unneeded ones if the disk is short of space, but not before
// every live node had the time to report which root it runs. The caller has locked writing.
func (m *Manager) collect() {
	all, err := m.Blobs.List()
	if err != nil {
		m.Logger.Error("cannot list blobs to remove unneeded ones", "err", err)
		return
	}
	m.collectMu.Lock()
	defer m.collectMu.Unlock()
	now, needed := m.now(), m.needed(all)
	if m.firstCollect.IsZero() {
		m.firstCollect = now
	}
	short := now.Sub(m.firstCollect) >= m.ReportTimeout && m.Blobs.CheckSpace() != nil
	present := map[fleet.Digest]bool{}
	for _, b := range all {
		present[b.Digest] = true
		if needed[b.Digest] {
			delete(m.unneeded, b.Digest)
			continue
		}
		since, known := m.unneeded[b.Digest]
		if !known {
			since = now
			m.unneeded[b.Digest] = now
		}
		if short || now.Sub(since) >= m.CollectAfter {
			m.pins.unlessPinned(b.Digest, now, func() { m.remove(b) })
		}
	}
	maps.DeleteFunc(m.unneeded, func(d fleet.Digest, _ time.Time) bool { return !present[d] })
	maps.DeleteFunc(m.torrentRoots, func(d, _ fleet.Digest) bool { return !present[d] })
}

func (m *Manager) remove(b fleet.Blob) {
	m.origin.withdraw(b.Digest)
	if err := m.Blobs.Remove(b.Digest); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.Logger.Error("cannot remove an unneeded blob", "blob", b.Digest, "err", err)
		return
	}
	delete(m.unneeded, b.Digest)
}

// needed returns which blobs of all must stay: those that the state names or that are pinned, and each root that a live node
// runs or fetches, with its torrent. The caller holds m.collectMu.
func (m *Manager) needed(all []fleet.Blob) map[fleet.Digest]bool {
	now, needed := m.now(), map[fleet.Digest]bool{}
	for _, b := range blobsIn(m.Store.State()) {
		needed[b.Digest] = true
	}
	for _, b := range all {
		if !needed[b.Digest] && (!m.pins.unlessPinned(b.Digest, now, func() {}) || m.Running(b.Digest)) {
			needed[b.Digest] = true
		}
	}
	for _, b := range all {
		if needed[b.Digest] {
			continue
		}
		root := m.torrentRoot(b)
		if !needed[root] || root.IsZero() {
			continue
		}
		needed[b.Digest] = true
		if m.Running(root) { // and is not seeded after a restart, if the state no longer names it
			_ = m.origin.seed(root, b) // it is logged and kept for failures
		}
	}
	return needed
}

// torrentRoot returns the root that a blob is the torrent of, or zero. The caller holds m.collectMu.
func (m *Manager) torrentRoot(b fleet.Blob) fleet.Digest {
	if root, known := m.torrentRoots[b.Digest]; known || b.Size > seeder.MaxInfo {
		return root
	}
	text, err := m.Blobs.ReadSmall(b)
	if err != nil {
		return fleet.Digest{}
	}
	info, err := seeder.ParseInfo(text)
	if err != nil {
		info.Digest = fleet.Digest{}
	}
	m.torrentRoots[b.Digest] = info.Digest
	return info.Digest
}
