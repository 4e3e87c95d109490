package blob

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// rootSums returns the encoded checksums of a root of the store.
func rootSums(t *testing.T, s *Store, d fleet.Digest) []byte {
	t.Helper()
	must(t, s.BuildPieceSums(t.Context(), d, testPiece))
	return s.EncodedRootSums(d)
}

// adoptVerified adopts a file of that content into a new store, as the root with these checksums.
func adoptVerified(t *testing.T, content, encoded []byte, root fleet.Blob) (*Store, error) {
	t.Helper()
	sums, err := ParseRootSums(encoded, root, testPiece)
	must(t, err)
	s := openStore(t, t.TempDir())
	tmp, err := s.TempDir()
	must(t, err)
	defer func() { must(t, tmp.Remove()) }()
	path := filepath.Join(tmp.Path(), "root")
	must(t, os.WriteFile(path, content, 0o600))
	return s, s.AdoptVerified(path, sums)
}

func TestAReplicaGetsAllChecksumsOfARoot(t *testing.T) {
	first, d := putIndexed(t)
	root, err := first.Stat(d)
	must(t, err)
	content, err := readAll(first, d)
	must(t, err)
	want := rootSums(t, first, d)
	s, err := adoptVerified(t, content, want, root)
	must(t, err)
	must(t, s.Verify(t.Context(), d))
	if s = openStore(t, s.Dir()); !bytes.Equal(s.EncodedRootSums(d), want) || s.BlockIndex(d) == nil {
		t.Error("the replica has other checksums than the first store")
	}
}

func TestRootSumsMustFitTheRoot(t *testing.T) {
	s, content, root := putRoot(t)
	encoded := rootSums(t, s, root.Digest)
	for name, c := range map[string]struct {
		encoded     []byte
		root        fleet.Blob
		pieceLength int64
	}{
		"nothing":         {nil, root, testPiece},
		"cut off":         {encoded[:len(encoded)/2], root, testPiece},
		"another root":    {encoded, fleet.Blob{Size: root.Size}, testPiece},
		"another torrent": {encoded, root, 2 * testPiece},
	} {
		if _, err := ParseRootSums(c.encoded, c.root, c.pieceLength); err == nil {
			t.Errorf("%s: got no error", name)
		}
	}
	if s, err := adoptVerified(t, content[1:], encoded, root); !errors.Is(err, ErrMismatch) || s.Has(root.Digest) {
		t.Errorf("a shorter file: got %v, want ErrMismatch and no blob", err)
	}
}

func TestOtherDataThatWasAdoptedAsVerifiedIsNeverReturned(t *testing.T) {
	first, _, root := putRoot(t)
	s, err := adoptVerified(t, noise(2, rootSize), rootSums(t, first, root.Digest), root)
	must(t, err)
	if _, err := readAll(s, root.Digest); !errors.Is(err, ErrCorrupt) {
		t.Errorf("read: got %v, want ErrCorrupt", err)
	}
	if err := s.Verify(t.Context(), root.Digest); !errors.Is(err, ErrCorrupt) {
		t.Errorf("Verify: got %v, want ErrCorrupt", err)
	}
}
