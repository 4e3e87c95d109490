package piecesum

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
)

// buildMemory bounds the bytes that Build holds in pieces, unless one piece is larger.
const buildMemory = 64 << 20

// Build returns a list for each of the algorithms, in their order. It reads each piece of r once, on all cores.
// It does not compare the bytes with blob.Digest: the caller vouches for them.
func Build(
	ctx context.Context, r io.ReaderAt, blob fleet.Blob, pieceLength int64, algorithms ...Algorithm,
) ([]List, error) {
	if blob.Size <= 0 || pieceLength <= 0 {
		return nil, fmt.Errorf("%w: %d bytes cannot be cut into pieces of %d", ErrList, blob.Size, pieceLength)
	}
	pieces := (blob.Size-1)/pieceLength + 1
	lists := make([]List, len(algorithms))
	for i, a := range algorithms {
		lists[i] = List{a, blob, pieceLength, make([]Sum, pieces)}
	}
	var taken atomic.Int64
	g, ctx := errgroup.WithContext(ctx)
	for range min(int64(runtime.GOMAXPROCS(0)), pieces, max(1, buildMemory/pieceLength)) {
		g.Go(func() error {
			buf := make([]byte, min(pieceLength, blob.Size))
			for i := taken.Add(1) - 1; i < pieces; i = taken.Add(1) - 1 {
				if err := ctx.Err(); err != nil {
					return err
				}
				piece := buf[:min(pieceLength, blob.Size-i*pieceLength)]
				if n, err := r.ReadAt(piece, i*pieceLength); n < len(piece) {
					if err == io.EOF {
						err = io.ErrUnexpectedEOF
					}
					return fmt.Errorf("read piece %d of blob %s: %w", i, blob.Digest, err)
				}
				for _, l := range lists {
					l.Sums[i] = l.Algorithm.Sum(piece)
				}
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	return lists, nil
}
