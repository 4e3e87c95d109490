// Package randomtest gives tests random numbers that can be repeated. It reads the seed from RAPID_SEED, as the
// property tests do, so that one variable fixes the input of all tests.
package randomtest

import (
	"cmp"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// Seed returns the number in RAPID_SEED, or a new one if that is 0 or not set. It logs the seed, which a failure of the
// test then shows.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("RAPID_SEED"), "0"), 0, 64)
	if err != nil {
		t.Fatalf("RAPID_SEED: %v; set it to a number, or unset it", err)
	}
	seed = cmp.Or(seed, 1+rand.Uint64N(1e9))
	t.Logf("RAPID_SEED=%d repeats the random input of this test", seed)
	return seed
}

// New returns a generator that starts from Seed. It is not safe for concurrent use.
func New(t testing.TB) *rand.Rand {
	t.Helper()
	return rand.New(rand.NewPCG(Seed(t), 0))
}
