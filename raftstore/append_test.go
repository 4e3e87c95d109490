package raftstore

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestMessagesToFollowersAreBoundedInBytes(t *testing.T) {
	entry := &raft.Log{Data: make([]byte, 10)}
	for limit, want := range map[int]int{5: 1, 19: 1, 20: 2, 100: 3} {
		if got := len(firstEntries([]*raft.Log{entry, entry, entry}, limit)); got != want {
			t.Errorf("%d bytes: got %d entries of 10 bytes, want %d", limit, got, want)
		}
	}
}
