package replication

import (
	"context"
	"errors"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
)

// parallelBlobs is how many small blobs are written at once. Each waits for the disk three times, and a file system
// serves those that wait together with one flush.
const parallelBlobs = 32

// An Upload stores and replicates the contents that one change of overlays brings. It is for one goroutine, which
// calls End once the outcome of the change is known.
type Upload struct {
	manager  *Manager
	contents map[fleet.Digest][]byte

	holders  []string     // once all contents are replicated
	added    []fleet.Blob // those that this controller had to write
	cleanups []func()
}

// NewUpload returns an Upload of contents, which are given by digest.
func (m *Manager) NewUpload(contents map[fleet.Digest][]byte) *Upload {
	return &Upload{manager: m, contents: contents}
}

// Store returns the controllers that hold the contents, which are a majority. It may be called again.
func (u *Upload) Store(ctx context.Context) ([]string, error) {
	if u.holders != nil {
		return u.holders, nil
	}
	var pulled []ImageBlob
	for d, content := range u.contents {
		pulled = append(pulled, ImageBlob{Blob: fleet.Blob{Digest: d, Size: int64(len(content))}})
	}
	unlock, err := u.manager.pins.lockWriting(ctx) // a collection under way may have found them unneeded
	if err != nil {
		return nil, err
	}
	u.cleanups = append(u.cleanups, u.manager.pins.hold(plainBlobs(pulled)...))
	unlock()
	if err := u.writeAll(ctx, pulled); err != nil {
		return nil, fmt.Errorf("contents of overlays: %w", err)
	}
	holders, stop, err := u.manager.replicate(ctx, pulled, func(Progress) {})
	if err != nil {
		return nil, fmt.Errorf("contents of overlays: %w", err)
	}
	u.holders, u.cleanups = holders, append(u.cleanups, stop)
	return holders, nil
}

// writeAll writes the blobs that this controller does not hold whole.
func (u *Upload) writeAll(ctx context.Context, blobs []ImageBlob) error {
	added, err := writeEach(ctx, blobs, func(ctx context.Context, b ImageBlob) (bool, error) {
		if u.manager.Blobs.Verify(ctx, b.Digest) == nil || ctx.Err() != nil {
			return false, ctx.Err()
		}
		return true, u.write(b.Blob)
	})
	u.added = append(u.added, added...)
	if err == nil {
		u.manager.written(u.added...)
	}
	return err
}

func (u *Upload) write(b fleet.Blob) error {
	w, err := u.manager.Blobs.Create()
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(u.contents[b.Digest]); err != nil {
		return err
	}
	return w.CommitAs(b)
}

// End releases the blobs. If the change has failed for certain, it removes those that it wrote.
func (u *Upload) End(outcome error) {
	for _, cleanup := range u.cleanups {
		cleanup()
	}
	if len(u.added) > 0 && outcome != nil && (u.holders == nil || fleet.IsRefusal(outcome)) &&
		!errors.Is(outcome, fleet.ErrUncertain) {
		// Thousands of them must not delay the answer.
		u.manager.replications.start(func() { u.manager.discard(u.added...) })
	}
}
