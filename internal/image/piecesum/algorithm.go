package piecesum

import (
	"crypto/fips140"
	"crypto/sha256"
	"fmt"
	"math/bits"

	"lukechampine.com/blake3/guts"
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

// features are what decides the speed of the algorithms in a process.
type features struct {
	fips   bool // only the validated module of the standard library may hash
	sha    bool // crypto/sha256 uses SHA instructions
	avx2   bool
	avx512 bool
}

func currentFeatures() features {
	f := processorFeatures()
	f.fips = fips140.Enabled()
	return f
}

// Fastest returns the algorithm that takes the least time on this processor, or SHA256 in FIPS 140 mode.
func Fastest() Algorithm { return currentFeatures().fastest() }

// fastest prefers BLAKE3, unless SHA instructions compete with vectors of 128 bits. Rates of one core, in GB/s:
//
//	processor         BLAKE3  SHA256      source
//	AVX-512 and SHA   5.6     3.5         measured on a Sapphire Rapids Xeon
//	AVX2 and SHA      4.5     2.1         github.com/BLAKE3-team/BLAKE3/issues/140 (other implementations)
//	arm64 with SHA2   1.7     1.9         github.com/BLAKE3-team/BLAKE3/issues/315 (Apple; other implementations)
//	AVX-512 alone     2.5     1 to 1.7    measured on a Skylake Xeon of 2 GHz
//	AVX2 alone        2.1     0.25        the same, with AVX-512 off
//	neither           0.55    0.11        the same, with AVX2 off as well
//
// arm64 without SHA2 counts as neither: BLAKE3 has NEON code, and SHA-256 has only plain Go.
func (f features) fastest() Algorithm {
	if f.fips || f.sha && !f.avx2 {
		return SHA256
	}
	return BLAKE3
}

// useLanes reports whether the slices of SHA256 are hashed in vector lanes and not by crypto/sha256. Lanes are
// also faster than SHA instructions: 3.5 against 1.5 GB/s on a Sapphire Rapids Xeon.
func (f features) useLanes() bool { return f.avx512 && !f.fips }

// Sum hashes a piece. It reads the piece in the calling goroutine only, so debug.SetPanicOnFault covers a piece of a
// mapped file. It reads nothing beyond len(piece).
func (a Algorithm) Sum(piece []byte) Sum {
	if a == BLAKE3 {
		return sumBLAKE3(piece)
	}
	return sumSHA256(piece, currentFeatures().useLanes())
}

// sumBLAKE3 is blake3.Sum256 without the goroutines that it starts for large inputs.
func sumBLAKE3(piece []byte) Sum {
	root := blake3Tree(piece, 0)
	root.Flags |= guts.FlagRoot
	out := guts.WordsToBytes(guts.CompressNode(root))
	return Sum(out[:])
}

// blake3Tree returns the top node of the subtree of b, whose first chunk has that number.
func blake3Tree(b []byte, chunk uint64) guts.Node {
	const buffer = guts.MaxSIMD * guts.ChunkSize
	if len(b) <= buffer {
		return guts.CompressSlice(b[:len(b):len(b)], &guts.IV, chunk, 0) // it would read spare capacity
	}
	if len(b) == guts.MaxSIMD*buffer { // merging the parents in vectors as well saves a tenth of the time
		var values [guts.MaxSIMD][8]uint32
		for i := range values {
			values[i] = guts.ChainingValue(blake3Tree(b[i*buffer:][:buffer], chunk+uint64(i*guts.MaxSIMD)))
		}
		return guts.MergeEigentree(values[:], &guts.IV, 0)
	}
	split := 1 << (bits.Len(uint(len(b)-1)) - 1) // the largest power of two below the length
	left := guts.ChainingValue(blake3Tree(b[:split], chunk))
	right := guts.ChainingValue(blake3Tree(b[split:], chunk+uint64(split/guts.ChunkSize)))
	return guts.ParentNode(left, right, &guts.IV, 0)
}

// lanes is the number of slices in a piece for SHA256.
const lanes = 16

// sumSHA256 cuts a piece into slices of a sixteenth of its length, rounded up. The last ones may be shorter or empty.
func sumSHA256(piece []byte, useLanes bool) Sum {
	length := (len(piece) + lanes - 1) / lanes
	var slices [lanes][]byte
	for i := range slices {
		slices[i] = piece[min(i*length, len(piece)):min((i+1)*length, len(piece))]
	}
	var sums [lanes][sha256.Size]byte
	if useLanes {
		sums = sumLanes(slices)
	} else {
		sums = sumEach(slices)
	}
	var joined [lanes * sha256.Size]byte
	for i, sum := range sums {
		copy(joined[i*sha256.Size:], sum[:])
	}
	return sha256.Sum256(joined[:])
}

// sumEach returns the SHA-256 sums of the slices, computed one after the other.
func sumEach(slices [lanes][]byte) (sums [lanes][sha256.Size]byte) {
	for i, s := range slices {
		sums[i] = sha256.Sum256(s)
	}
	return sums
}
