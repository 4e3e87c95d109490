package blob

import (
	"bytes"
	"errors"
	"io"
	"math"
	"os"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
)

const (
	rootSize  = 2*chunkSize + 77
	testPiece = chunkSize / 4
)

// listOf returns the list of content, under the name of b.
func listOf(t *testing.T, content []byte, b fleet.Blob, a piecesum.Algorithm) piecesum.List {
	t.Helper()
	lists, err := piecesum.Build(t.Context(), bytes.NewReader(content), b, testPiece, a)
	must(t, err)
	return lists[0]
}

func mustHavePieceSums(t *testing.T, s *Store, content []byte, b fleet.Blob) {
	t.Helper()
	for _, a := range algorithms {
		if got := s.PieceSums(b.Digest, a); got == nil || !bytes.Equal(got.Encoded, listOf(t, content, b, a).Encode()) {
			t.Fatalf("the %s list is missing or wrong", a)
		}
	}
}

func mustLackPieceSums(t *testing.T, s *Store, b fleet.Blob) {
	t.Helper()
	for _, a := range algorithms {
		if s.PieceSums(b.Digest, a) != nil {
			t.Fatalf("got a %s list, want none", a)
		}
	}
}

// putRoot returns a store with a blob that has piece sums.
func putRoot(t *testing.T) (*Store, []byte, fleet.Blob) {
	t.Helper()
	s, content := openStore(t, t.TempDir()), noise(1, rootSize)
	b := put(t, s, content)
	mustLackPieceSums(t, s, b)
	must(t, s.BuildPieceSums(t.Context(), b.Digest, testPiece))
	return s, content, b
}

func TestPieceSumsStayAsLongAsTheirBlob(t *testing.T) {
	s, content, b := putRoot(t)
	s = openStore(t, s.Dir())
	must(t, s.Verify(t.Context(), b.Digest))
	mustHavePieceSums(t, s, content, b)
	if got, err := s.List(); err != nil || !slices.Equal(got, []fleet.Blob{b}) {
		t.Errorf("List: got %v and %v, want %v", got, err, b)
	}
	must(t, s.Remove(b.Digest))
	mustLackPieceSums(t, s, b)
	if got := names(t, s.Dir()); !slices.Equal(got, []string{"tmp"}) {
		t.Errorf("left behind: %q", got)
	}
}

func TestOpenRemovesPieceSumsThatAnEarlierReleaseLeft(t *testing.T) {
	s, _, b := putRoot(t)
	must(t, errors.Join(os.Remove(s.sumsPath(b.Digest)), os.Remove(s.path(b.Digest))))
	if got := names(t, openStore(t, s.Dir()).Dir()); !slices.Equal(got, []string{"tmp"}) {
		t.Errorf("left behind: %q", got)
	}
}

func TestDamagedPieceSumsAreNotUsed(t *testing.T) {
	replace := func(l piecesum.List) func(*os.File) error {
		return func(f *os.File) error { _, err := f.WriteAt(l.Encode(), 0); return err }
	}
	_, content, b := putRoot(t)
	for name, change := range map[string]func(*os.File) error{
		"a flipped bit":        flip(100),
		"an empty file":        cut(0),
		"no file":              func(f *os.File) error { return os.Remove(f.Name()) },
		"of another blob":      replace(listOf(t, content, fleet.Blob{Size: b.Size}, piecesum.BLAKE3)),
		"of another algorithm": replace(listOf(t, content, b, piecesum.SHA256)),
	} {
		t.Run(name, func(t *testing.T) {
			s, _, _ := putRoot(t)
			damage(t, s.pieceSumsPath(b.Digest, piecesum.BLAKE3), change)
			s = openStore(t, s.Dir())
			mustLackPieceSums(t, s, b)
			must(t, s.BuildPieceSums(t.Context(), b.Digest, testPiece))
			mustHavePieceSums(t, openStore(t, s.Dir()), content, b)
		})
	}
}

func TestDamagedBlobGetsNoPieceSums(t *testing.T) {
	s := openStore(t, t.TempDir())
	b := put(t, s, noise(1, rootSize))
	damage(t, s.path(b.Digest), flip(chunkSize+5))
	if err := s.BuildPieceSums(t.Context(), b.Digest, testPiece); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
	mustLackPieceSums(t, s, b)
}

func TestPieceSumsStayInMemoryIfTheDiskTakesNone(t *testing.T) {
	for name, block := range map[string]func(*Store) error{
		"only the reserve is free": func(s *Store) error { s.SetReserve(math.MaxInt64); return nil },
		"no file can be created": func(s *Store) error {
			return errors.Join(os.Remove(s.tmp()), os.WriteFile(s.tmp(), nil, 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, content := openStore(t, t.TempDir()), noise(1, rootSize)
			b := put(t, s, content)
			must(t, block(s))
			must(t, s.BuildPieceSums(t.Context(), b.Digest, testPiece))
			mustHavePieceSums(t, s, content, b)
			if got := names(t, s.Dir()); len(got) != 3 {
				t.Errorf("got the files %q, want only the blob, its checksums and tmp", got)
			}
		})
	}
}

func TestVerifyRemovesPieceSumsThatDoNotFit(t *testing.T) {
	s, _, b := putRoot(t)
	wrong := listOf(t, noise(2, rootSize), b, piecesum.BLAKE3)
	s.writeCached(s.pieceSumsPath(b.Digest, piecesum.BLAKE3), wrong.Encode())
	s = openStore(t, s.Dir())
	must(t, s.Verify(t.Context(), b.Digest))
	mustLackPieceSums(t, s, b)
	mustLackPieceSums(t, openStore(t, s.Dir()), b)
}

func TestVerifyKeepsThePieceSumsThatDetectDamage(t *testing.T) {
	s, content, b := putRoot(t)
	damage(t, s.path(b.Digest), flip(5))
	if err := s.Verify(t.Context(), b.Digest); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
	mustHavePieceSums(t, s, content, b)
}

func TestPathOfABlobWithPieceSumsIsVerified(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*os.File) error
		want   error
	}{
		"intact":        {func(*os.File) error { return nil }, nil},
		"a flipped bit": {flip(rootSize - 1), ErrCorrupt},
		"shorter":       {cut(rootSize - 1), ErrCorrupt},
		"longer":        {cut(rootSize + 1), ErrCorrupt},
	} {
		s, _, b := putRoot(t)
		damage(t, s.path(b.Digest), c.change)
		if _, err := s.Path(t.Context(), b.Digest); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestPieceReaderReturnsOnlyVerifiedData(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*os.File) error
		bytes   int
		err     error
		reports int
	}{
		"intact":        {func(*os.File) error { return nil }, rootSize, nil, 0},
		"a flipped bit": {flip(5*testPiece + 9), 5 * testPiece, ErrCorrupt, 1},
		"cut":           {cut(rootSize - 1), 8 * testPiece, ErrCorrupt, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s, content, b := putRoot(t)
			reports := 0
			s.OnCorrupt(func(*CorruptError) { reports++ })
			r, err := s.OpenPieces(s.PieceSums(b.Digest, piecesum.BLAKE3))
			must(t, err)
			damage(t, s.path(b.Digest), c.change)
			got, err := io.ReadAll(io.NewSectionReader(r, 0, r.Size()))
			if !errors.Is(err, c.err) || !bytes.Equal(got, content[:c.bytes]) || reports != c.reports {
				t.Errorf("got %d bytes, %v, %d reports; want %d, %v, %d",
					len(got), err, reports, c.bytes, c.err, c.reports)
			}
			must(t, r.Close())
		})
	}
}

func TestPieceReaderReturnsTheBytesThatItVerified(t *testing.T) {
	s, content, b := putRoot(t)
	r, err := s.OpenPieces(s.PieceSums(b.Digest, piecesum.SHA256))
	must(t, err)
	got := make([]byte, 100)
	_, err = r.ReadAt(got, 0)
	must(t, err)
	damage(t, s.path(b.Digest), flip(150))
	if _, err := r.ReadAt(got, 100); err != nil || !bytes.Equal(got, content[100:200]) {
		t.Errorf("got other bytes after the file changed, or %v", err)
	}
	must(t, r.Close())
}
