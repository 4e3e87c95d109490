package piecesum

import (
	"crypto/sha256"
	"fmt"

	"golang.org/x/sys/cpu"
	"lukechampine.com/blake3"
)

// A Sum is the hash of one piece.
type Sum [32]byte

// An Algorithm is a way to hash a piece. The numbers are stored and sent.
type Algorithm uint8

// The algorithms.
const (
	// SHA256 cuts a piece into 16 slices, and is the SHA-256 of their SHA-256 sums.
	SHA256 Algorithm = 1
	// BLAKE3 is the BLAKE3 hash of a piece.
	BLAKE3 Algorithm = 2
)

// String returns the name that ParseAlgorithm accepts.
func (a Algorithm) String() string {
	switch a {
	case SHA256:
		return "sha256"
	case BLAKE3:
		return "blake3"
	}
	return fmt.Sprintf("algorithm %d", uint8(a))
}

// ParseAlgorithm returns the algorithm of a name, and false if there is none.
func ParseAlgorithm(name string) (Algorithm, bool) {
	for _, a := range []Algorithm{SHA256, BLAKE3} {
		if a.String() == name {
			return a, true
		}
	}
	return 0, false
}

// Fastest returns the algorithm that takes the least time on this processor.
func Fastest() Algorithm {
	if cpu.X86.HasAVX2 {
		return BLAKE3
	}
	return SHA256
}

// Sum hashes a piece.
func (a Algorithm) Sum(piece []byte) Sum {
	if a == BLAKE3 {
		return blake3.Sum256(piece)
	}
	const slices = 16
	length := (len(piece) + slices - 1) / slices
	var sums [slices * sha256.Size]byte
	for i := range slices {
		sum := sha256.Sum256(piece[min(i*length, len(piece)):min((i+1)*length, len(piece))])
		copy(sums[i*sha256.Size:], sum[:])
	}
	return sha256.Sum256(sums[:])
}
