// Package piecesum hashes the pieces of a blob at the strength of SHA-256, so that each piece is verified once, by
// itself and on any core. The SHA-1 sums in a torrent cannot do that: SHA-1 has known collisions.
package piecesum

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
)

// A List has the sum of every piece of a blob.
type List struct {
	Algorithm   Algorithm
	Blob        fleet.Blob
	PieceLength int64 // bytes of every piece but the last
	Sums        []Sum
}

// ErrMismatch means that a piece differs from its sum.
var ErrMismatch = errors.New("checksum mismatch")

// Verify compares data with the sum of a piece. The error is ErrMismatch.
func (l List) Verify(piece int, data []byte) error {
	if got := l.Algorithm.Sum(data); got != l.Sums[piece] {
		return fmt.Errorf("%w: piece %d has the %s sum %x, want %x",
			ErrMismatch, piece, l.Algorithm, got, l.Sums[piece])
	}
	return nil
}

// A header starts an encoded list. The sums follow, and then the SHA-256 of everything before. Numbers are big-endian.
type header struct {
	Magic       [8]byte
	Algorithm   Algorithm
	Digest      fleet.Digest
	Size        int64
	PieceLength int64
}

const magic = "sampiec1"

// MaxEncoded bounds an encoded list, in bytes. It suffices for the largest blob that a torrent can describe.
const MaxEncoded = 4 << 20

// Encode returns the form in which controllers store and send a list.
func (l List) Encode() []byte {
	h := header{[8]byte([]byte(magic)), l.Algorithm, l.Blob.Digest, l.Blob.Size, l.PieceLength}
	b, _ := binary.Append(nil, binary.BigEndian, h) // fails only for types without a fixed size
	for _, s := range l.Sums {
		b = append(b, s[:]...)
	}
	check := sha256.Sum256(b)
	return append(b, check[:]...)
}

// ErrList is the reason of errors about an encoded list.
var ErrList = errors.New("bad list of piece sums")

// Parse parses what Encode wrote. Its errors are ErrList.
func Parse(b []byte) (List, error) {
	var h header
	n, err := binary.Decode(b, binary.BigEndian, &h)
	if err != nil || len(b) < n+sha256.Size || string(h.Magic[:]) != magic {
		return List{}, fmt.Errorf("%w: it does not start with a header", ErrList)
	}
	end := len(b) - sha256.Size
	if check := sha256.Sum256(b[:end]); !bytes.Equal(check[:], b[end:]) {
		return List{}, fmt.Errorf("%w: it is damaged", ErrList)
	}
	if h.Algorithm != SHA256 && h.Algorithm != BLAKE3 {
		return List{}, fmt.Errorf("%w: unknown %s", ErrList, h.Algorithm)
	}
	sums := b[n:end]
	pieces := len(sums) / len(Sum{})
	if h.Size <= 0 || h.PieceLength <= 0 || len(sums)%len(Sum{}) != 0 || int64(pieces) != (h.Size-1)/h.PieceLength+1 {
		return List{}, fmt.Errorf("%w: %d bytes of sums do not fit %d bytes in pieces of %d",
			ErrList, len(sums), h.Size, h.PieceLength)
	}
	l := List{h.Algorithm, fleet.Blob{Digest: h.Digest, Size: h.Size}, h.PieceLength, make([]Sum, pieces)}
	for i := range l.Sums {
		l.Sums[i] = Sum(sums[i*len(Sum{}):])
	}
	return l, nil
}
