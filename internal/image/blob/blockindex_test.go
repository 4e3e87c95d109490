package blob

import (
	"errors"
	"os"
	"reflect"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// putIndexed returns a store with a squashfs and its block index.
func putIndexed(t *testing.T) (*Store, fleet.Digest) {
	t.Helper()
	content, err := os.ReadFile("../squashfs/testdata/xz.squashfs")
	must(t, err)
	s := openStore(t, t.TempDir())
	d := put(t, s, content).Digest
	if s.BlockIndex(d) != nil {
		t.Fatal("a new blob has a block index")
	}
	built, err := s.BuildBlockIndex(t.Context(), d)
	must(t, err)
	if got := openStore(t, s.Dir()).BlockIndex(d); len(built.Blocks) == 0 || !reflect.DeepEqual(got, built) {
		t.Fatalf("got the index %v, want %v", got, built)
	}
	return s, d
}

func TestBlockIndexIsRemovedWithItsBlob(t *testing.T) {
	for name, remove := range map[string]func(*Store, fleet.Digest){
		"by this release": func(s *Store, d fleet.Digest) { must(t, s.Remove(d)) },
		"by an earlier release": func(s *Store, d fleet.Digest) {
			must(t, errors.Join(os.Remove(s.path(d)), os.Remove(s.sumsPath(d))))
			openStore(t, s.Dir())
		},
	} {
		s, d := putIndexed(t)
		remove(s, d)
		if left := names(t, s.Dir()); len(left) != 1 {
			t.Errorf("%s: got the files %q, want only tmp", name, left)
		}
	}
}

func TestDamagedBlockIndexIsBuiltAgain(t *testing.T) {
	s, d := putIndexed(t)
	damage(t, s.blockIndexPath(d), flip(70))
	if s.BlockIndex(d) != nil {
		t.Error("the damaged index was loaded")
	}
	if _, err := s.BuildBlockIndex(t.Context(), d); err != nil || s.BlockIndex(d) == nil {
		t.Errorf("the index was not built again: %v", err)
	}
}

func TestBlockIndexNeedsAnIntactSquashfs(t *testing.T) {
	s, d := putIndexed(t)
	s.dropBlockIndex(d)
	damage(t, s.path(d), flip(120))
	s = openStore(t, s.Dir()) // without the cache of verified chunks
	for want, d := range map[error]fleet.Digest{ErrCorrupt: d, squashfs.ErrDamaged: put(t, s, noise(1, 5000)).Digest} {
		if _, err := s.BuildBlockIndex(t.Context(), d); !errors.Is(err, want) || s.BlockIndex(d) != nil {
			t.Errorf("got %v, want %v and no index", err, want)
		}
	}
}
