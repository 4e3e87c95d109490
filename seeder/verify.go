package seeder

// This file verifies each piece that a Download receives, before anybody can read it. A Server checks what it sends in
// sendcheck.go.

import (
	"crypto/sha1"
	"errors"
	"fmt"

	"github.com/anacrolix/torrent/metainfo"

	"github.com/samara-hpc/samara/internal/image/piecesum"
)

// A pieceVerifier compares data with the sum of a piece. The error is piecesum.ErrMismatch.
type pieceVerifier func(piece int, data []byte) error

// newPieceVerifier returns a verifier for an encoded list of piece sums, or for the SHA-1 sums of i if there is no
// list. The error is ErrInfo.
func newPieceVerifier(i Info, sums []byte) (pieceVerifier, error) {
	if len(sums) == 0 {
		return i.verifySHA1, nil
	}
	l, err := piecesum.Parse(sums)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInfo, err)
	}
	if l.Blob.Digest != i.Digest || l.Blob.Size != i.Size || l.PieceLength != i.PieceLength {
		return nil, fmt.Errorf("%w: the piece sums are those of blob %s of %d bytes in pieces of %d", ErrInfo,
			l.Blob.Digest.Short(), l.Blob.Size, l.PieceLength)
	}
	return l.Verify, nil
}

func (i Info) verifySHA1(piece int, data []byte) error {
	if got := sha1.Sum(data); got != i.Sum(piece) {
		return fmt.Errorf("%w: the SHA-1 of piece %d is %x, want %x", piecesum.ErrMismatch, piece, got, i.Sum(piece))
	}
	return nil
}

// ErrSums means that a piece has the SHA-1 that the torrent states, but not the sum that FetchOptions.Sums does.
var ErrSums = errors.New("the controllers' list contradicts the torrent")

// check is inspect for a piece that peers have sent. If the file or the list of sums is at fault it fails the download,
// and returns an error: the library then bans nobody.
func (p filePiece) check() (intact bool, err error) {
	intact, err = p.inspect()
	if f, ok := p.d.file.(Flusher); ok && !intact && err == nil {
		err = f.Flush()
	}
	if p.d.doubtSums && !intact && err == nil {
		_, length := p.d.info.Bounds(p.index)
		err = p.d.data.inspect(p.start, length, func(b []byte) error {
			if p.d.info.verifySHA1(p.index, b) == nil {
				return fmt.Errorf("sum of piece %d: %w", p.index, ErrSums)
			}
			return nil
		})
	}
	if err != nil {
		p.d.fail(err)
	}
	return intact, err
}

// inspect verifies the piece as it is in the file, and records it if it is intact. No block is written between the two.
func (p filePiece) inspect() (intact bool, err error) {
	d := p.d
	d.fileLock.RLock()
	defer d.fileLock.RUnlock()
	if d.closed {
		return false, ErrDropped
	}
	d.pieceLocks[p.index].Lock()
	defer d.pieceLocks[p.index].Unlock()
	if d.verified(p.index) {
		return true, nil
	}
	_, length := d.info.Bounds(p.index)
	err = d.data.inspect(p.start, length, func(b []byte) error {
		intact = d.verify(p.index, b) == nil
		if intact {
			d.banSuspects(p.index, b)
		} else {
			d.noteSuspects(p.index, b)
		}
		return nil
	})
	if intact {
		d.markVerified(p.index)
	}
	return intact, err
}

// MarkComplete fails unless the piece is verified. The library's verdict alone never makes it so.
func (p filePiece) MarkComplete() error {
	if !p.d.verified(p.index) {
		return fmt.Errorf("%w: piece %d is not verified", ErrPiece, p.index)
	}
	return nil
}

// SelfHash verifies the piece. It returns the SHA-1 that the library expects if the piece is intact, and another one if
// not.
func (p filePiece) SelfHash() (metainfo.Hash, error) {
	sum := p.d.info.Sum(p.index)
	intact, err := p.d.client.machine.checkPiece(p)
	if !intact {
		sum[0] = ^sum[0]
	}
	return sum, err
}
