package orderedset

import (
	"slices"
	"testing"
)

func TestAValueKeepsItsFirstPlace(t *testing.T) {
	if got, want := Add([]int{3, 1}, 2, 3, 2, 0), []int{3, 1, 2, 0}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
