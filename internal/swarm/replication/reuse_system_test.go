//go:build system

package replication

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/test/lab/loopfs"
)

func TestAReplicaSharesTheBlocksOfItsVersions(t *testing.T) {
	for _, fsType := range []string{"xfs", "btrfs"} {
		t.Run(fsType, func(t *testing.T) {
			dir := loopfs.Mount(t, fsType)
			store, err := blob.Open(dir)
			must(t, err)
			s := newScene(t, 2, func(c *Config) {
				if c.Self.ID == "b" {
					c.Blobs = store
				}
			})
			a, b := s.heads[0], s.heads[1]
			b.blobs = store
			old := a.indexed(t, strings.Repeat("abcdefgh", 16))
			must(t, b.Manager.Pull(t.Context(), asked(old), ignore))
			defer b.origin.withdraw(old.Root.Digest) // an open file keeps the file system busy
			s.add(t, old)
			before := loopfs.Used(t, dir)
			// Each new block is half of a piece, which is fetched whole.
			next := a.indexed(t, strings.Repeat("abcXefgh", 16))
			must(t, b.Manager.Pull(t.Context(), asked(next), ignore))
			defer b.origin.withdraw(next.Root.Digest)
			b.mustHold(t, next)
			if got, newBytes := loopfs.Used(t, dir)-before, next.Root.Size/8; got > newBytes*3/2 {
				t.Errorf("the file system has grown by %d bytes for %d new ones", got, newBytes)
			}
			before = loopfs.Used(t, dir)
			b.damage(t, next.Root)
			must(t, b.Manager.Pull(t.Context(), asked(next), ignore))
			b.mustHold(t, next)
			if got := loopfs.Used(t, dir) - before; got > next.Root.Size/8 {
				t.Errorf("a repair has taken %d more bytes, want the versions to go on sharing", got)
			}
		})
	}
}
