package download

// This file decides how a node verifies its image. With a list of piece sums from a controller, each piece is compared
// with its sum as it arrives (seeder/verify.go). Without the list, pieces are compared with the torrent's SHA-1, and
// the whole image with the SHA-256 of the manifest.

import (
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/seeder"
)

// ErrSums means that a piece from a controller matches the torrent, but not the list of piece sums. The next Run does
// without the list and verifies the SHA-256 of the whole blob, which is safe whichever of the two is wrong. It should
// get a new seeder.Client: the old one has banned the peers that sent that piece, unless
// Config.DoubtSums is set.
var ErrSums = seeder.ErrSums

// sumsTimeout is how long a download waits for its piece sums before it starts without them.
const sumsTimeout = 5 * time.Second

// fetchSums returns the encoded list of piece sums and its algorithm, or why the download must do without.
func (d *Download) fetchSums(ctx context.Context, info seeder.Info) ([]byte, piecesum.Algorithm, error) {
	if err := d.distrust; err != nil {
		d.distrust = nil // if this attempt fails too, the list may have been right
		return nil, 0, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, sumsTimeout, fmt.Errorf("timeout after %s", sumsTimeout))
	defer cancel()
	sums := d.config.Sums
	var err error
	if d.config.Controllers != nil {
		sums, err = d.config.Controllers.PieceSums(ctx, d.config.Blob.Digest, piecesum.Fastest())
	}
	if errors.Is(err, fleet.ErrForbidden) { // which is how earlier releases refuse a node an unknown route
		return nil, 0, errors.New("the controllers run a release without them")
	}
	if err != nil {
		return nil, 0, err
	}
	list, err := piecesum.Parse(sums)
	if err != nil {
		return nil, 0, err
	}
	if list.Blob != d.config.Blob || list.PieceLength != info.PieceLength {
		return nil, 0, fmt.Errorf("the controllers' list is for blob %s of %d bytes in pieces of %d",
			list.Blob.Digest.Short(), list.Blob.Size, list.PieceLength)
	}
	return sums, list.Algorithm, nil
}

// A sumsChecker is a pieceSink that ends a download whose piece sums are wrong. Such a download stalls, so the HTTPS
// fallback gets to the piece that no peer can deliver.
type sumsChecker struct {
	pieceSink
	info seeder.Info
	fail func(error)
}

// Put calls fail with ErrSums if a piece is rejected although it has the SHA-1 that the torrent states.
func (s sumsChecker) Put(off int64, b []byte) error {
	err := s.pieceSink.Put(off, b)
	if piece := int(off / s.info.PieceLength); errors.Is(err, seeder.ErrPiece) && sha1.Sum(b) == s.info.Sum(piece) {
		err = fmt.Errorf("sum of piece %d: %w; the next attempt verifies the image as a whole", piece, ErrSums)
		s.fail(err)
	}
	return err
}

// watchAndHash is watch for a download without piece sums: it computes the SHA-256 of the whole blob meanwhile. It
// returns how long that took after the last piece.
func (a attempt) watchAndHash(ctx context.Context) (lag time.Duration, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	verified := make(chan error, 1)
	r := a.torrent.Reader(ctx)
	go func() {
		defer r.Close()
		verified <- verify(r, a.config.Blob)
	}()
	if err := a.watch(ctx); err != nil {
		cancel()
		<-verified
		return 0, err
	}
	began := time.Now()
	err = <-verified
	a.forged = a.forged || err != nil && ctx.Err() == nil
	return time.Since(began), err
}

// verify reads an image and compares it with want.
func verify(r io.Reader, want fleet.Blob) error {
	if err := want.Verify(r); err != nil {
		return fmt.Errorf("verify the image: %w; the controllers' copy may be corrupt: samara status", err)
	}
	return nil
}
