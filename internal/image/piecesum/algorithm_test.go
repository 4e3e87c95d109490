package piecesum

import (
	"crypto/sha1"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"testing"

	"golang.org/x/sys/unix"
	"lukechampine.com/blake3"
)

var algorithms = []Algorithm{SHA256, BLAKE3}

// pattern returns the input of BLAKE3's official test vectors: the bytes 0 to 250, repeated.
func pattern(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i % 251)
	}
	return b
}

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}

// Lists are stored and sent, so the sums must never change. The values for BLAKE3 are from its official test vectors,
// and those for SHA256 were computed with Python's hashlib.
func TestSumsAreFrozen(t *testing.T) {
	for algorithm, sums := range map[Algorithm]map[int]string{
		SHA256: {
			0:       "4e08d3e5182692706e7b518147ddf4e4ba2084a38f06239db6f7229eae0118db",
			1:       "421c87fbb69e674a928989135ca221d614f997928c76f63d1148bdfc4a217d01",
			17:      "64a186f4e80a5bf2fa3f14c7d9910f6ab24d56250226f5d1f381ab95d79f1f17",
			1025:    "b069715188a6537278c24d282a3dea041098018264dc9e59cbf7c16d666eaccb",
			102400:  "bf01c2b4780c8511ac91851e8c6d5085fee6d7a4f5ac5f83f7829b671f76d830",
			262144:  "969616de79b3a245518dade61858a141125c06f49290fe29bc51add1cebc4a73",
			1000001: "ea73170ce5038f7056d495b3e41f197333d82e820d073f66310177476d2379e0",
		},
		BLAKE3: {
			0:      "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262",
			1:      "2d3adedff11b61f14c886e35afa036736dcd87a74d27b5c1510225d0f592e213",
			1025:   "d00278ae47eb27b34faecf67b4fe263f82d5412916c1ffd97c8cb7fb814b8444",
			16384:  "f875d6646de28985646f34ee13be9a576fd515f76b5b0a26bb324735041ddde4",
			31744:  "62b6960e1a44bcc1eb1a611a8d6235b6b4b78f32e7abc4fb4c6cdcce94895c47",
			100000: "d93c23eedaf165a7e0be908ba86f1a7a520d568d2d13cde787c8580c5c72cc54",
		},
	} {
		for length, want := range sums {
			if got := fmt.Sprintf("%x", algorithm.Sum(pattern(length))); got != want {
				t.Errorf("%s of %d bytes: got %s, want %s", algorithm, length, got, want)
			}
		}
	}
}

// plainSHA256 is the definition of SHA256.
func plainSHA256(piece []byte) Sum {
	outer, length := sha256.New(), (len(piece)+15)/16
	for range 16 {
		n := min(length, len(piece))
		sum := sha256.Sum256(piece[:n])
		outer.Write(sum[:])
		piece = piece[n:]
	}
	return Sum(outer.Sum(nil))
}

// The lengths cover every padding of every slice, and both sides of the sizes at which the kernels are called again.
func TestSumsEqualThoseOfTheLibraries(t *testing.T) {
	var lengths []int
	for n := range 3*lanes*sha256.BlockSize + 1 {
		lengths = append(lengths, n)
	}
	for _, n := range []int{16 << 10, 32 << 10, 48 << 10, 256 << 10, 257 << 10, 768 << 10, 4 << 20} {
		lengths = append(lengths, n-1025, n-129, n-17, n-15, n-1, n, n+1, n+881, n+1024)
	}
	data := random(5 << 20)
	for at, n := range lengths {
		piece := data[at%67:][:n] // at any alignment
		if got, want := BLAKE3.Sum(piece), Sum(blake3.Sum256(piece)); got != want {
			t.Fatalf("blake3 of %d bytes: got %x, want %x", n, got, want)
		}
		want := plainSHA256(piece)
		for _, useLanes := range []bool{false, processorFeatures().avx512} {
			if got := sumSHA256(piece, useLanes); got != want {
				t.Fatalf("sha256 of %d bytes, in lanes %t: got %x, want %x", n, useLanes, got, want)
			}
		}
	}
}

// faults reports whether hashing a piece meets a memory fault in the calling goroutine. One in any other ends the test.
func faults(a Algorithm, piece []byte) (faulted bool) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() { _, faulted = recover().(interface{ Addr() uintptr }) }()
	a.Sum(piece)
	return false
}

func TestSumReadsOnlyThePieceAndOnlyInItsGoroutine(t *testing.T) {
	const size = 1 << 20
	mapped, err := unix.Mmap(-1, 0, 2*size, unix.PROT_READ, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Munmap(mapped) })
	if err := unix.Mprotect(mapped[size:], unix.PROT_NONE); err != nil {
		t.Fatal(err)
	}
	for _, a := range algorithms {
		for _, n := range []int{0, 1, 63, 1023, 1025, 3 << 10, 5<<10 + 1, 9 << 10, 21 << 10, size - 1, size} {
			if faults(a, mapped[size-n:size]) {
				t.Errorf("%s reads beyond a piece of %d bytes", a, n)
			}
		}
		for _, from := range []int{1, os.Getpagesize(), size / 2, size} {
			if !faults(a, mapped[from:from+size]) {
				t.Errorf("%s: no fault for a piece with %d bytes that cannot be read", a, from)
			}
		}
	}
}

func TestSumDoesNotAllocate(t *testing.T) {
	piece := random(256 << 10)
	for _, a := range algorithms {
		if got := testing.AllocsPerRun(5, func() { a.Sum(piece) }); got != 0 {
			t.Errorf("%s: got %v allocations, want none", a, got)
		}
	}
}

func TestProcessorDecidesAlgorithmAndKernel(t *testing.T) {
	for name, c := range map[string]struct {
		given    features
		want     Algorithm
		useLanes bool
	}{
		"AVX-512 and SHA":     {features{sha: true, avx2: true, avx512: true}, BLAKE3, true},
		"AVX-512 alone":       {features{avx2: true, avx512: true}, BLAKE3, true},
		"AVX2 and SHA":        {features{sha: true, avx2: true}, BLAKE3, false},
		"AVX2 alone":          {features{avx2: true}, BLAKE3, false},
		"arm64 with SHA2":     {features{sha: true}, SHA256, false},
		"none, on any system": {features{}, BLAKE3, false},
		"FIPS 140 mode":       {features{fips: true, avx2: true, avx512: true}, SHA256, false},
	} {
		if got, useLanes := c.given.fastest(), c.given.useLanes(); got != c.want || useLanes != c.useLanes {
			t.Errorf("%s: got %s, lanes %t; want %s, lanes %t", name, got, useLanes, c.want, c.useLanes)
		}
	}
}

func TestAlgorithmsAreParsedByName(t *testing.T) {
	for name, want := range map[string]Algorithm{"sha256": SHA256, "blake3": BLAKE3, "sha1": 0, "": 0} {
		if got, ok := ParseAlgorithm(name); got != want || ok != (want != 0) {
			t.Errorf("%q: got %s, %t, want %s", name, got, ok, want)
		}
	}
}

// BenchmarkSum hashes pieces that are not in the processor's caches. It also reports CPU time.
func BenchmarkSum(b *testing.B) {
	data := random(64 << 20)
	for _, hash := range []struct {
		name string
		sum  func([]byte)
	}{
		{"blake3", func(p []byte) { BLAKE3.Sum(p) }},
		{"sha256", func(p []byte) { SHA256.Sum(p) }},
		{"crypto-sha256", func(p []byte) { sha256.Sum256(p) }},
		{"crypto-sha1", func(p []byte) { sha1.Sum(p) }},
	} {
		for _, size := range []int{256 << 10, 4 << 20, 1e6 + 1} {
			b.Run(fmt.Sprint(hash.name, "/", size), func(b *testing.B) {
				b.SetBytes(int64(size))
				before := cpuNanoseconds(b)
				for i := 0; b.Loop(); i++ {
					hash.sum(data[i%(len(data)/size)*size:][:size])
				}
				b.ReportMetric(float64(cpuNanoseconds(b)-before)/float64(b.N*size), "cpu-s/GB")
			})
		}
	}
}

func cpuNanoseconds(b *testing.B) int64 {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &now); err != nil {
		b.Fatal(err)
	}
	return now.Nano()
}
