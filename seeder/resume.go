package seeder

import (
	"context"
	"errors"
	"io"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/samara-hpc/samara/fleet"
)

// maxCheckers limits the pieces that Resume reads and hashes at once, each with its buffer. Eight cores keep up with an
// NVMe drive.
const maxCheckers = 8

// maxUnreadable limits the pieces that Resume takes for missing because they cannot be read. A drive replaces a bad
// sector when that is written to, but one with many is dying, and takes seconds for each.
const maxUnreadable = 8

// Resume is FetchWith for a file that may hold a part of the blob. It verifies all pieces before any peer can connect,
// and downloads only those that are missing or damaged. It calls onChecked with the length of each piece that it has
// read, from several goroutines. The error is also that of the file, or of ctx.
func (c *Client) Resume(ctx context.Context, info []byte, blob fleet.Blob, file File, o FetchOptions,
	onChecked func(length int64),
) (*Download, error) {
	return c.fetch(info, blob, file, o, func(d *Download) error { return d.checkAll(ctx, onChecked) })
}

// checkAll records the pieces that are intact in the file. It takes them in order, which spares a hard disk long seeks.
func (d *Download) checkAll(ctx context.Context, onChecked func(length int64)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next, unreadable atomic.Int64
	var checkers sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0)+1, maxCheckers) { // one more, which waits for the disk
		checkers.Go(func() {
			for ctx.Err() == nil {
				piece := int(next.Add(1) - 1)
				if piece >= d.info.Pieces() {
					return
				}
				start, length := d.info.Bounds(piece)
				_, err := filePiece{d, piece, start}.inspect()
				isShort := errors.Is(err, io.ErrUnexpectedEOF)
				if err != nil && !isShort && unreadable.Add(1) > maxUnreadable {
					cancel(err)
				}
				onChecked(length)
			}
		})
	}
	checkers.Wait()
	d.fromFile = d.bytes
	return context.Cause(ctx)
}
