//go:build system

package blob

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/test/lab/loopfs"
)

func TestFilesShareBlocksWhereTheFileSystemCan(t *testing.T) {
	for fsType, hasReflinks := range map[string]bool{"xfs": true, "btrfs": true, "ext4": false} {
		t.Run(fsType, func(t *testing.T) {
			s := openStore(t, loopfs.Mount(t, fsType))
			for name, c := range copies {
				if !hasReflinks {
					c.shared = 0
				}
				if shared, err := copyInto(t, s, c.from, c.to, c.length); err != nil || shared != c.shared {
					t.Errorf("%s: got %d shared bytes and %v, want %d", name, shared, err, c.shared)
				}
			}

			s.SetReserve(1 << 20)
			tmp, err := s.TempDir()
			must(t, err)
			defer func() { must(t, tmp.Remove()) }()
			if _, err := tmp.CreateSparse("new", 1<<30, 1<<30); !errors.Is(err, unix.ENOSPC) {
				t.Errorf("more new bytes than the disk has: got %v, want %v", err, unix.ENOSPC)
			}
			f, err := tmp.CreateSparse("shared", 1<<30, 1<<20)
			if err == nil {
				must(t, f.Close())
			}
			if (err == nil) != hasReflinks {
				t.Errorf("a file that fits only if it shares its blocks: got %v", err)
			}
		})
	}
}
