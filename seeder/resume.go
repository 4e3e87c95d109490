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
	return c.FetchMissing(ctx, info, blob, file, o, Local{InFile: true, OnChecked: onChecked})
}

// Local describes what this machine may have of a blob already. Its functions are called from several goroutines.
type Local struct {
	// InFile means that the file of the download may hold some pieces.
	InFile bool
	// Base fills b with the piece at off from another source, such as an earlier version of the blob, and reports
	// whether it could. It is asked only for pieces that the file lacks. It may be nil.
	Base func(b []byte, off int64) bool
	// OnChecked is called with the length of each piece that was looked for.
	OnChecked func(length int64)
}

// FetchMissing is Resume for all that this machine may have. A piece of Local.Base that is wrong is downloaded too.
func (c *Client) FetchMissing(ctx context.Context, info []byte, blob fleet.Blob, file File, o FetchOptions,
	local Local,
) (*Download, error) {
	return c.fetch(info, blob, file, o, func(d *Download) error { return d.findLocal(ctx, local) })
}

// findLocal records the pieces that are intact in the file, and adds those of the base. It takes them in order, which
// spares a hard disk long seeks.
func (d *Download) findLocal(ctx context.Context, local Local) error {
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
				if local.InFile {
					_, err := filePiece{d, piece, start}.inspect()
					isShort := errors.Is(err, io.ErrUnexpectedEOF)
					if err != nil && !isShort && unreadable.Add(1) > maxUnreadable {
						cancel(err)
					}
				}
				if local.Base != nil && !d.verified(piece) {
					if err := d.takeFromBase(piece, local.Base); err != nil {
						cancel(err)
					}
				}
				local.OnChecked(length)
			}
		})
	}
	checkers.Wait()
	d.fromFile = d.bytes - d.fromBase.Load()
	return context.Cause(ctx)
}

// takeFromBase writes a piece to the file if the base has it intact. The error is that of the file.
func (d *Download) takeFromBase(piece int, base func(b []byte, off int64) bool) error {
	start, length := d.info.Bounds(piece)
	buf := d.data.buffer(length)
	defer d.data.buffers.Put(buf)
	b := (*buf)[:length]
	if !base(b, start) || d.verify(piece, b) != nil {
		return nil
	}
	_, err := d.storePiece(piece, b, &d.fromBase)
	return err
}
