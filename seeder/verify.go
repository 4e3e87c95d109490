package seeder

import (
	"crypto/sha1"
	"fmt"

	"github.com/samara-hpc/samara/internal/piecesum"
)

// A pieceVerifier compares data with the sum of a piece. The error is piecesum.ErrMismatch.
type pieceVerifier func(piece int, data []byte) error

// newPieceVerifier returns a verifier for an encoded list of piece sums, or for the SHA-1 sums of i if there is no list.
// The error is ErrInfo.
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
