package piecesum

import (
	"crypto/sha256"
	"encoding/binary"
	_ "unsafe" // for go:linkname

	"github.com/klauspost/cpuid/v2"
	_ "github.com/minio/sha256-simd" // for blockAvx512
	"golang.org/x/sys/cpu"
)

func processorFeatures() features {
	x := &cpu.X86
	return features{
		sha:    x.HasAVX && cpuid.CPU.Has(cpuid.SHA), // crypto/sha256 needs both; package cpu does not report SHA
		avx2:   x.HasAVX2,
		avx512: x.HasAVX512F && x.HasAVX512DQ && x.HasAVX512BW && x.HasAVX512VL,
	}
}

// blockAvx512 runs the compression function of SHA-256 on len(masks) blocks of each input, and returns the new states
// in the form of sums. state has 8 rows, one for each word, of 16 little-endian numbers. A mask selects the lanes that
// have a block. The lengths of the inputs are not checked.
//
// minio/sha256-simd exports this kernel only through Avx512Server, which reads the data in a goroutine of its own and
// polls a timer of 1 µs for as long as the process lives. The linker does not compare the signatures: when you update
// the module, do so, and run this package's tests on a processor with AVX-512.
//
//go:linkname blockAvx512 github.com/minio/sha256-simd.blockAvx512
//go:noescape
func blockAvx512(state *[lanes * sha256.Size]byte, inputs [lanes][]byte, masks []uint64) [lanes][sha256.Size]byte

// sumLanes is sumEach with AVX-512, for slices as sumSHA256 cuts them: none is longer than the one before it.
// The kernel always gets equally many blocks for all lanes, so nothing depends on how it treats idle ones.
func sumLanes(slices [lanes][]byte) (sums [lanes][sha256.Size]byte) {
	const block = sha256.BlockSize
	var state [lanes * sha256.Size]byte
	for word, initial := range [...]uint32{ // FIPS 180-4, 5.3.3
		0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
	} {
		for lane := range lanes {
			binary.LittleEndian.PutUint32(state[4*(word*lanes+lane):], initial)
		}
	}
	var masks [256]uint64 // a call cannot be preempted, and takes about 0.2 ms with this many blocks
	for i := range masks {
		masks[i] = 1<<lanes - 1
	}

	var inputs [lanes][]byte
	common := len(slices[lanes-1]) / block * block
	for at := 0; at < common; at += len(masks) * block {
		n := min(common-at, len(masks)*block)
		for i, s := range slices {
			inputs[i] = s[at : at+n]
		}
		blockAvx512(&state, inputs, masks[:n/block])
	}

	// Slices differ by less than 16 bytes, so the rest of each fits into two blocks with its padding.
	var rests [lanes][2 * block]byte
	var blocks [lanes]int
	for i, s := range slices {
		n := copy(rests[i][:], s[common:])
		rests[i][n] = 0x80
		blocks[i] = (n+8)/block + 1
		binary.BigEndian.PutUint64(rests[i][blocks[i]*block-8:], uint64(len(s))*8)
	}
	for b := range blocks[0] {
		for i := range inputs {
			inputs[i] = rests[i][b*block:][:block]
		}
		for i, sum := range blockAvx512(&state, inputs, masks[:1]) {
			if b < blocks[i] {
				sums[i] = sum
			}
		}
	}
	return sums
}
