package blob

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

// copies are ranges to copy, with the bytes that a file system with reflinks shares.
var copies = map[string]struct{ from, to, length, shared int64 }{
	"whole blocks":            {4096, 8192, 8192, 8192},
	"parts of blocks at ends": {100, 4196, 20000, 12288},
	"no whole block":          {100, 100, 8000, 0},
	"offsets that differ":     {1, 2, 20000, 0},
	"the end of the source":   {45056, 0, 4944, 4096},
	"nothing":                 {0, 0, 0, 0},
}

// copyInto copies a range between two new files of 50,000 bytes, checks the result, and returns what CopyRange does.
func copyInto(t *testing.T, s *Store, from, to, length int64) (shared int64, err error) {
	t.Helper()
	content := noise(1, 50000)
	src, err := os.Open(filepath.Join(s.Dir(), put(t, s, content).Digest.String()))
	must(t, err)
	defer func() { must(t, src.Close()) }()
	tmp, err := s.TempDir()
	must(t, err)
	defer func() { must(t, tmp.Remove()) }()
	dst, err := tmp.CreateSparse("copy", int64(len(content)), 0)
	must(t, err)
	defer func() { must(t, dst.Close()) }()
	if shared, err = CopyRange(dst, to, src, from, length); err != nil {
		return 0, err
	}
	want := make([]byte, len(content))
	copy(want[to:], content[from:from+length])
	if got, err := io.ReadAll(dst); err != nil || !bytes.Equal(got, want) {
		t.Errorf("after copying %d bytes from %d to %d, the file has other bytes: %v", length, from, to, err)
	}
	return shared, nil
}

func TestCopyRangeCopiesOnlyItsRange(t *testing.T) {
	s := openStore(t, t.TempDir())
	for name, c := range copies {
		if _, err := copyInto(t, s, c.from, c.to, c.length); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCopyRangeFailsIfTheSourceIsTooShort(t *testing.T) {
	if _, err := copyInto(t, openStore(t, t.TempDir()), 40960, 0, 16384); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want %v", err, io.ErrUnexpectedEOF)
	}
}
