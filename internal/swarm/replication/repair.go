package replication

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/seeder"
)

// repairBackoff is the delay between attempts to fetch a blob.
var repairBackoff = retry.Backoff{Base: 5 * time.Second, Max: 5 * time.Minute}

const (
	repairInterval = time.Minute    // between two searches for missing blobs, if the images do not change
	scrubInterval  = 24 * time.Hour // between two scrubs
	scrubRate      = 50 << 20       // bytes per second
	scrubBurst     = 1 << 20        // bytes that a scrub reads at once
)

// A blobFault records a missing or corrupt blob, and its retry state.
type blobFault struct {
	err      error // what is wrong
	corrupt  bool  // otherwise it is missing
	verified bool  // it was read again since it was found corrupt
	fetchErr error // of the last attempt to fetch it
	failures int
	next     time.Time          // when to try next
	cancel   context.CancelFunc // ends the present attempt; nil if there is none
}

// Counts are how many of the blobs that the state names a controller holds, lacks, and holds damaged.
type Counts struct {
	Have, Missing, Corrupt int
	revision               fleet.Revision // of that state; zero before the first count
}

// repair fetches missing and corrupt blobs, and scrubs all, until ctx ends. Roots and other blobs are repaired side by side, one
// of each at a time.
func (m *Manager) repair(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return EachImageChange(ctx, m.Store, func(fleet.State) { m.wakeRepairs() }) })
	g.Go(func() error { return m.repairBlobs(ctx, false) })
	g.Go(func() error { return m.repairBlobs(ctx, true) })
	g.Go(func() error { return m.scrub(ctx) })
	return g.Wait()
}

func (m *Manager) wakeRepairs() {
	for _, c := range m.wakeRepair {
		retry.Wake(c)
	}
}

// reportCorrupt records a corrupt blob that any reader found.
func (m *Manager) reportCorrupt(e *blob.CorruptError) {
	m.mu.Lock()
	f := m.faults[e.Digest]
	known := f != nil && f.corrupt
	if !known {
		m.faults[e.Digest] = &blobFault{err: e, corrupt: true}
	}
	m.mu.Unlock()
	if !known {
		m.origin.recheck(e.Digest)
		m.Logger.Error("blob is corrupt", "blob", e.Digest.Short(), "err", e)
		m.wakeRepairs()
	}
}

// clearFaults forgets the faults of blobs that were written again.
func (m *Manager) clearFaults(blobs ...fleet.Blob) {
	m.mu.Lock()
	for _, b := range blobs {
		if f := m.faults[b.Digest]; f != nil && f.cancel != nil {
			f.cancel()
		}
		delete(m.faults, b.Digest)
	}
	m.mu.Unlock()
	m.findFaults()
}

// Counts returns how many blobs this controller holds, lacks, and holds damaged. It counts again if the state has
// changed.
func (m *Manager) Counts() Counts {
	counted := func() Counts {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.counted
	}
	if c := counted(); c.revision == m.Store.State().Revision() {
		return c
	}
	m.findFaults()
	return counted()
}

// findFaults compares the blobs on disk with those that the state names, without reading them, and records missing ones. It
// returns the blobs that the state names.
func (m *Manager) findFaults() []ImageBlob {
	state := m.Store.State()
	all := blobsIn(state)
	found := make(map[fleet.Digest]error, len(all))
	for _, b := range all {
		found[b.Digest] = m.stat(b.Blob)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counted = Counts{revision: state.Revision()}
	for _, b := range all {
		err, f := found[b.Digest], m.faults[b.Digest]
		switch {
		case err == nil && (f == nil || !f.corrupt):
			delete(m.faults, b.Digest)
			m.counted.Have++
		case f != nil && f.corrupt:
			m.counted.Corrupt++
		case errors.Is(err, blob.ErrCorrupt):
			m.counted.Corrupt++
			m.faults[b.Digest] = &blobFault{err: err, corrupt: true, verified: true}
		default:
			m.counted.Missing++
			if f == nil {
				m.faults[b.Digest] = &blobFault{err: err}
			}
		}
	}
	for d := range m.faults {
		if _, named := found[d]; !named {
			delete(m.faults, d)
		}
	}
	return all
}

// stat returns why a blob is missing or has a wrong size. It does not read it.
func (m *Manager) stat(b fleet.Blob) error {
	got, err := m.Blobs.Stat(b.Digest)
	if err == nil && got.Size != b.Size {
		return m.Blobs.CorruptAt(b.Digest, min(got.Size, b.Size))
	}
	return err
}

// repairBlobs repairs the roots, or all other blobs, one at a time, until ctx ends.
func (m *Manager) repairBlobs(ctx context.Context, roots bool) error {
	for {
		next := time.Now().Add(repairInterval)
		for _, b := range m.findFaults() {
			if b.IsRoot() != roots || roots && m.stat(b.Torrent) != nil { // the torrent's repair wakes this one
				continue
			}
			if at, faulty := m.nextAttempt(b.Digest); faulty && !time.Now().Before(at) {
				m.repairBlob(ctx, b)
			}
			if ctx.Err() != nil {
				return nil
			}
			if at, faulty := m.nextAttempt(b.Digest); faulty && !at.IsZero() && at.Before(next) {
				next = at
			}
		}
		select {
		case <-m.wakeRepair[roots]:
		case <-time.After(time.Until(next)):
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// nextAttempt returns when to repair a blob next, and whether it is faulty at all.
func (m *Manager) nextAttempt(d fleet.Digest) (time.Time, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.faults[d]
	if f == nil {
		return time.Time{}, false
	}
	return f.next, true
}

// repairBlob tries once to repair a blob.
func (m *Manager) repairBlob(ctx context.Context, b ImageBlob) {
	unlock, busy := m.tryLockFetch(b.Digest)
	if busy != nil {
		m.repairFailed(b, nil) // an import or a pull fetches it
		return
	}
	defer unlock()
	attempt, cancel := context.WithCancel(ctx)
	defer cancel()
	m.mu.Lock()
	f := m.faults[b.Digest]
	if f == nil {
		m.mu.Unlock()
		return
	}
	f.cancel = cancel
	corrupt, verify, fault := f.corrupt, f.corrupt && !f.verified, f.err
	m.mu.Unlock()
	if verify && m.verifyAgain(attempt, b) {
		return
	}
	peers := func() []Peer { return alivePeers(m.Peers()) }
	if len(peers()) == 0 && (!b.IsRoot() || len(m.Nodes(b.Digest)) == 0) {
		m.repairFailed(b, nil) // there is nobody to ask
		return
	}
	err := m.fetch(attempt, b, peers, func(seeder.Progress) {})
	switch {
	case ctx.Err() != nil:
	case err != nil:
		m.repairFailed(b, err) // which does nothing if an import has written the blob meanwhile
	case !corrupt: // as on a controller that has joined, or that was down during an import
		m.Logger.Info("blob fetched from other controllers or nodes", "image", b.Image, "blob", b.Digest.Short())
		m.repaired(b)
	default:
		m.Logger.Info("blob repaired from other controllers or nodes", "image", b.Image, "blob", b.Digest.Short(), "fault", fault)
		m.repaired(b)
	}
}

// verifyAgain reads a corrupt blob once more, and reports whether it is intact: it may have been written again while somebody
// still read the old file.
func (m *Manager) verifyAgain(ctx context.Context, b ImageBlob) bool {
	if m.Blobs.Verify(ctx, b.Digest) == nil {
		m.repaired(b)
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if f := m.faults[b.Digest]; f != nil {
		f.verified = true
	}
	return false
}

// repaired records that a blob is intact, and seeds the roots that waited for it.
func (m *Manager) repaired(b ImageBlob) {
	if b.Image.IsZero() && !b.IsRoot() { // a file of an overlay, of which there may be thousands: the next pass counts
		m.mu.Lock()
		delete(m.faults, b.Digest)
		m.mu.Unlock()
		retry.Wake(m.wakeRepair[false])
		return
	}
	m.written(b.Blob)
	m.origin.applyState(m.Store.State())
	retry.Wake(m.wakeIndex)
	m.wakeRepairs() // a root may have waited for its torrent
}

// repairFailed schedules the next attempt. A nil error means that there was no attempt.
func (m *Manager) repairFailed(b ImageBlob, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.faults[b.Digest]
	if f == nil {
		return
	}
	f.cancel = nil
	if err == nil {
		f.next = time.Now().Add(m.retryDelay)
		return
	}
	if f.failures == 0 {
		m.Logger.Warn("cannot fetch blob, retrying", "image", b.Image, "blob", b.Digest.Short(), "err", err)
	}
	f.next = time.Now().Add(retry.Backoff{Base: m.retryDelay, Max: repairBackoff.Max}.Delay(f.failures))
	f.fetchErr = err
	f.failures++
}

// Faults returns why this controller cannot serve image versions, for each blob.
func (m *Manager) Faults() (all []problem.ImageFault) {
	unseeded := m.origin.failures()
	for img := range m.Store.State().Images() {
		for _, v := range img.Versions {
			ref := fleet.ImageRef{Name: img.Name, Version: v.Number}
			for _, b := range v.Blobs() {
				if pending, err := m.faultOf(b.Digest, unseeded[b.Digest]); err != nil {
					all = append(all, problem.ImageFault{Image: ref, Err: err, Pending: pending})
				}
			}
		}
	}
	return all
}

// faultOf returns what is wrong with a blob: its fault, or else why it is not seeded. See problem.ImageFault for
// pending.
func (m *Manager) faultOf(d fleet.Digest, unseeded error) (pending bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.faults[d]
	switch {
	case f == nil:
		return false, unseeded
	case f.fetchErr != nil:
		return false, fmt.Errorf("%w; it could not be fetched: %w", f.err, f.fetchErr)
	}
	return !f.corrupt, f.err
}

// scrub verifies every blob that the state names, soon after the start and then daily, until ctx ends. It reads at the lowest
// priority.
func (m *Manager) scrub(ctx context.Context) error {
	runtime.LockOSThread() // the thread ends with this goroutine, and its priority with it
	setIdleIOPriority()
	limit := rate.NewLimiter(scrubRate, scrubBurst)
	for pause := m.ScrubAfter; retry.Sleep(ctx, pause) == nil; pause = scrubInterval {
		for _, b := range blobsIn(m.Store.State()) {
			err := m.Blobs.Scrub(ctx, b.Digest, limit.WaitN) // which calls reportCorrupt
			if ctx.Err() != nil {
				return nil
			}
			if err != nil && !errors.Is(err, blob.ErrCorrupt) && !errors.Is(err, fs.ErrNotExist) {
				m.Logger.Error("cannot read blob", "image", b.Image, "blob", b.Digest.Short(), "err", err)
			}
		}
	}
	return nil
}

// setIdleIOPriority gives this thread's reads the lowest priority, if the kernel and the disk support priorities.
func setIdleIOPriority() {
	const ofProcess, idleClass, classShift = 1, 3, 13 // linux/ioprio.h
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ofProcess, 0, idleClass<<classShift)
}
