package raftstore

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// commitRest is how long no change must follow another before that one is marked as committed. While changes follow
// each other, their trailers do that at no cost.
const commitRest = time.Second

// markCommits calls markCommit whenever changes have come to rest, until the instance ends.
func (i *instance) markCommits() {
	for i.ctx.Err() == nil {
		rev := i.State().Revision()
		select {
		case <-i.ctx.Done():
		case <-time.After(commitRest):
			if i.State().Revision() == rev {
				i.markCommit()
				_, _ = i.wait(i.ctx, rev) // fails only with the instance
			}
		}
	}
}

// markCommit notes on disk that the latest change is committed, so that this controller has it after a start without
// the others. The only voter needs no such note.
func (i *instance) markCommit() {
	if !isOnlyVoter(i.servers(), i.config.ID) {
		_ = i.files.log.markCommitted(uint64(i.State().Revision())) // the disk has ended the instance with the reason
	}
}

// markCommitted writes a committed entry again, with its own index in its trailer. It reads and writes in one turn of
// the disk, so that it cannot bring back an entry that was compacted in between.
func (s *logStore) markCommitted(index uint64) error {
	bolt := s.disk.disk
	return s.disk.write(func() error {
		var l raft.Log
		if err := bolt.GetLog(index, &l); errors.Is(err, raft.ErrLogNotFound) {
			return nil // a snapshot holds it
		} else if err != nil {
			return err
		}
		commit, err := removeTrailer(&l)
		if err != nil {
			return fmt.Errorf("%w: log entry %d: %w", errCorrupt, index, err)
		}
		if commit >= index {
			return nil
		}
		return bolt.StoreLogs([]*raft.Log{addTrailer(&l, index)})
	})
}
