package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/seeder"
)

const (
	fetchStallTimeout = 2 * time.Minute // without a verified byte, a fetch has failed
	pinReplicated     = time.Hour       // for the state to name blobs that were fetched for an import
)

var errStalled = errors.New("nothing has arrived for two minutes")

// Pull fetches those blobs of r that this controller does not hold whole, and pins them all until they are published,
// for at most an hour. A root is seeded afterwards. After an error, what was fetched is removed.
func (m *Manager) Pull(ctx context.Context, r PullRequest, progress func(Progress)) error {
	if err := checkPull(r); err != nil {
		return err
	}
	all, before := plainBlobs(r.Blobs), m.Store.State().Revision()
	release := m.pins.hold(all...)
	defer release()
	// Progress leaves out what this controller has already, so its total shrinks as such bytes are found.
	done, rest := int64(0), sizeOf(r.Blobs) // bytes fetched for complete blobs, and the size of the other blobs
	var fetched []fleet.Blob
	for todo := r.Blobs; len(todo) > 0; {
		some := todo[:together(todo)]
		todo = todo[len(some):]
		var reused int64
		added, err := m.pullTogether(ctx, r.From, some, func(p seeder.Progress) {
			reused = p.FromFile
			progress(Progress{Step: stepReplicate, Done: done + p.Have - reused, Total: done + rest - reused})
		})
		fetched = append(fetched, added...)
		if err == nil && some[0].IsRoot() {
			err = m.origin.seed(some[0].Digest, some[0].Torrent)
		}
		if err != nil {
			release()
			m.discard(fetched...)
			return err
		}
		for _, b := range added {
			done += b.Size
		}
		done, rest = done-reused, rest-sizeOf(some)
		progress(Progress{Step: stepReplicate, Done: done, Total: done + rest})
	}
	m.pins.holdUntil(time.Now().Add(pinReplicated), before, all...)
	m.pins.endPublished(m.Store.State()) // a slow controller finishes after the import
	return nil
}

// together returns how many of the first blobs are fetched at once: all files of overlays, or one blob of an image.
func together(blobs []ImageBlob) int {
	if i := slices.IndexFunc(blobs, func(b ImageBlob) bool { return b.IsRoot() || !b.Image.IsZero() }); i >= 0 {
		return max(i, 1)
	}
	return len(blobs)
}

// pullTogether makes sure that this controller holds blobs whole, and returns those that had to be fetched.
func (m *Manager) pullTogether(
	ctx context.Context, from string, blobs []ImageBlob, report rootProgress,
) (fetched []fleet.Blob, err error) {
	fetched, err = writeEach(ctx, blobs, func(ctx context.Context, b ImageBlob) (bool, error) {
		return m.pull(ctx, from, b, report)
	})
	if len(fetched) > 0 {
		m.written(fetched...)
	}
	return fetched, err
}

// writeEach calls write for each blob, for parallelBlobs at once. It returns those that write reports as new, also
// after an error.
func writeEach(
	ctx context.Context, blobs []ImageBlob, write func(context.Context, ImageBlob) (isNew bool, err error),
) (added []fleet.Blob, err error) {
	isNew := make([]bool, len(blobs))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(parallelBlobs)
	for i, b := range blobs {
		g.Go(func() (err error) {
			isNew[i], err = write(ctx, b)
			return err
		})
	}
	err = g.Wait()
	for i, b := range blobs {
		if isNew[i] {
			added = append(added, b.Blob)
		}
	}
	return added, err
}

// checkPull rejects requests that nobody can serve.
func checkPull(r PullRequest) error {
	if len(r.Blobs) == 0 {
		return fmt.Errorf("%w request: it names no blob", fleet.ErrInvalid)
	}
	for _, b := range r.Blobs {
		if b.Size <= 0 {
			return fmt.Errorf("%w blob %s: %d bytes", fleet.ErrInvalid, b.Digest.Short(), b.Size)
		}
		if b.Torrent.Size > seeder.MaxInfo {
			return fmt.Errorf("%w request: root %s with a torrent of %d bytes", fleet.ErrInvalid, b.Digest.Short(), b.Torrent.Size)
		}
	}
	return nil
}

// pull makes sure that this controller holds b whole, and reports whether it had to be fetched.
func (m *Manager) pull(ctx context.Context, from string, b ImageBlob, report rootProgress) (fetched bool, err error) {
	release, err := m.lockFetch(ctx, b.Digest)
	if err != nil {
		return false, err
	}
	defer release()
	switch err := m.Blobs.Verify(ctx, b.Digest); {
	case err == nil:
		return false, nil
	case ctx.Err() != nil:
		return false, ctx.Err()
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, blob.ErrCorrupt):
		return false, err
	}
	if err := m.fetch(ctx, b, func() []Peer { return preferPeer(m.Peers(), from) }, report); err != nil {
		return false, err
	}
	return true, nil
}

// preferPeer returns the peers to fetch from: the one that asked for the fetch first, then the others that are alive.
func preferPeer(all []Peer, id string) []Peer {
	var first, rest []Peer
	for _, p := range all {
		switch {
		case p.ID == id:
			first = append(first, p)
		case p.Alive:
			rest = append(rest, p)
		}
	}
	return append(first, rest...)
}

// alivePeers returns the peers that answer.
func alivePeers(all []Peer) []Peer {
	return slices.DeleteFunc(slices.Clone(all), func(p Peer) bool { return !p.Alive })
}

// lockFetch waits until nobody fetches a blob. Nobody else fetches it before unlock is called.
func (m *Manager) lockFetch(ctx context.Context, d fleet.Digest) (unlock func(), err error) {
	for {
		unlock, busy := m.tryLockFetch(d)
		if busy == nil {
			return unlock, nil
		}
		select {
		case <-busy:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// tryLockFetch is lockFetch without waiting: if somebody fetches the blob, it returns a channel that is closed afterwards.
func (m *Manager) tryLockFetch(d fleet.Digest) (unlock func(), busy <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if other, ok := m.fetching[d]; ok {
		return nil, other
	}
	done := make(chan struct{})
	m.fetching[d] = done
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.fetching, d)
		close(done)
	}, nil
}

// fetch fetches a blob: a root from the swarm, any other from the first peer that has it. It compares every blob with
// its digest, or a root with its piece sums. It calls report with the progress of a root. The caller has
// locked the fetch.
func (m *Manager) fetch(ctx context.Context, b ImageBlob, peers func() []Peer, report rootProgress) error {
	if b.IsRoot() {
		return m.fetchRoot(ctx, b, peers, report)
	}
	from := peers()
	if len(from) == 0 {
		return fmt.Errorf("fetch blob %s: no other controller answers", b.Digest.Short())
	}
	var failed []error
	for _, p := range from {
		err := m.copyFrom(ctx, p, b.Blob)
		if err == nil || ctx.Err() != nil || isFull(err) {
			return err
		}
		failed = append(failed, fmt.Errorf("from controller %s: %w", p.ID, err))
	}
	return fmt.Errorf("fetch blob %s: %w", b.Digest.Short(), joinErrors(failed))
}

// isFull reports whether err means that this controller's disk is full.
func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// joinErrors is errors.Join on one line.
func joinErrors(errs []error) error {
	var all error
	for _, err := range errs {
		if all == nil {
			all = err
		} else {
			all = fmt.Errorf("%w; %w", all, err)
		}
	}
	return all
}

// copyFrom copies a blob from a peer over TLS. It fails if nothing arrives for stallTimeout.
func (m *Manager) copyFrom(ctx context.Context, p Peer, b fleet.Blob) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(m.stallTimeout, func() { cancel(errStalled) })
	defer stall.Stop()
	r, size, err := p.Client.Blob(ctx, p.address(), b.Digest)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	defer r.Close()
	if size != b.Size {
		return fmt.Errorf("%w: %d bytes instead of %d", blob.ErrMismatch, size, b.Size)
	}
	w, err := m.Blobs.Create()
	if err != nil {
		return err
	}
	defer w.Abort()
	in := readerFunc(func(buf []byte) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		stall.Reset(m.stallTimeout)
		return r.Read(buf)
	})
	if _, err := io.Copy(w, io.LimitReader(in, b.Size+1)); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return w.CommitAs(b)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// stepReplicate is the step of an import in which other controllers fetch its blobs.
const stepReplicate = "replicate"
