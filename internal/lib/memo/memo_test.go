package memo

import (
	"slices"
	"sync"
	"testing"
)

func TestValueIsComputedOnlyWhenTheKeyChanges(t *testing.T) {
	var last Last[int, int]
	var computed []int
	for _, key := range []int{0, 0, 1, 1, 1, 0} {
		got := last.Get(key, func() int {
			computed = append(computed, key)
			return key + 10
		})
		if got != key+10 {
			t.Errorf("Get(%d) = %d, want %d", key, got, key+10)
		}
	}
	if want := []int{0, 1, 0}; !slices.Equal(computed, want) {
		t.Errorf("computed the values of %v, want %v", computed, want)
	}
}

func TestConcurrentCallsShareOneComputation(t *testing.T) {
	var last Last[string, int]
	var callers sync.WaitGroup
	computations := 0
	for range 16 {
		callers.Go(func() {
			last.Get("key", func() int {
				computations++
				return computations
			})
		})
	}
	callers.Wait()
	if computations != 1 {
		t.Errorf("got %d computations, want 1", computations)
	}
}
