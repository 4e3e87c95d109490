package delta

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

const piece = 256 << 10

// letters is a map from "abcdefgh" to "cde\0\0?ab".
var letters = Map{
	Old:  fleet.Blob{Digest: fleet.Digest{1}, Size: 8},
	New:  fleet.Blob{Digest: fleet.Digest{2}, Size: 8},
	Runs: []Run{{0, 2, 3}, {3, Zeros, 2}, {6, 0, 2}},
}

func TestReadReturnsOnlyRangesWithoutAGap(t *testing.T) {
	for name, c := range map[string]struct {
		old  string
		off  int64
		want string
		err  error
	}{
		"within a run":      {"abcdefgh", 1, "d", nil},
		"across runs":       {"abcdefgh", 1, "de\x00\x00", nil},
		"to the end":        {"abcdefgh", 6, "ab", nil},
		"into a gap":        {"abcdefgh", 4, "??", ErrNotMapped},
		"out of a gap":      {"abcdefgh", 5, "??", ErrNotMapped},
		"beyond the end":    {"abcdefgh", 7, "??", ErrNotMapped},
		"a short old image": {"ab", 0, "??", io.EOF},
	} {
		got := bytes.Repeat([]byte("?"), len(c.want))
		if err := letters.Read(strings.NewReader(c.old), got, c.off); !errors.Is(err, c.err) || string(got) != c.want {
			t.Errorf("%s: got %q and %v, want %q and %v", name, got, err, c.want, c.err)
		}
	}
}

func TestAppendJoinsRunsThatContinueInBothBlobs(t *testing.T) {
	var m Map
	for _, r := range []Run{{0, 10, 5}, {5, 15, 5}, {10, 0, 1}, {11, Zeros, 1}, {12, 0, 1}, {14, 1, 1}} {
		m.Append(r)
	}
	if want := []Run{{0, 10, 10}, {10, 0, 1}, {11, Zeros, 1}, {12, 0, 1}, {14, 1, 1}}; !slices.Equal(m.Runs, want) {
		t.Errorf("got %v, want %v", m.Runs, want)
	}
}

func TestTheLargestMapFitsIntoAnAnswer(t *testing.T) {
	var m Map
	for i := range int64(2 * maxRuns) {
		m.Append(Run{2 * i, 0, 1})
	}
	if got := len(m.Encode()); got > fleet.MaxAgentResponse {
		t.Errorf("got %d bytes, want at most %d", got, fleet.MaxAgentResponse)
	}
}

func TestMissingCountsWholePieces(t *testing.T) {
	const size = 3*piece + 10
	for want, runs := range map[int64][]Run{
		size:       nil,
		0:          {{0, 7, piece + 1}, {piece + 1, Zeros, size - piece - 1}},
		10:         {{0, 0, size - 1}},
		2 * piece:  {{0, 0, piece - 1}, {piece + 1, 0, size - piece - 1}},
		piece + 10: {{piece, 0, 2 * piece}},
	} {
		if got := (Map{New: fleet.Blob{Size: size}, Runs: runs}).Missing(); got != want {
			t.Errorf("%v: got %d bytes, want %d", runs, got, want)
		}
	}
}

func TestParseAcceptsOnlyMapsThatFitTheBlobs(t *testing.T) {
	if got, err := Parse(letters.Encode(), letters.Old, letters.New); err != nil || !reflect.DeepEqual(got, letters) {
		t.Errorf("got %v and %v, want %v", got, err, letters)
	}
	with := func(runs ...Run) []byte { return Map{letters.Old, letters.New, runs}.Encode() }
	for name, encoded := range map[string][]byte{
		"nothing":             nil,
		"cut off":             letters.Encode()[:len(letters.Encode())-1],
		"other blobs":         Map{Old: letters.New, New: letters.Old}.Encode(),
		"an overlap":          with(Run{0, 0, 2}, Run{1, 0, 2}),
		"an empty run":        with(Run{0, 0, 0}),
		"beyond the new blob": with(Run{7, 0, 2}),
		"beyond the old blob": with(Run{0, 7, 2}),
		"before the old blob": with(Run{0, -2, 1}),
		"an overflow":         with(Run{1, 1, 1<<63 - 1}),
	} {
		if got, err := Parse(encoded, letters.Old, letters.New); err == nil {
			t.Errorf("%s: got %v, want an error", name, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(letters.Encode())
	f.Fuzz(func(t *testing.T, encoded []byte) {
		m, err := Parse(encoded, letters.Old, letters.New)
		if err != nil {
			return
		}
		for off := range m.New.Size {
			err := m.Read(strings.NewReader("abcdefgh"), make([]byte, m.New.Size-off), off)
			if err != nil && !errors.Is(err, ErrNotMapped) {
				t.Errorf("%v at %d: %v", m, off, err)
			}
		}
	})
}

func TestAFileHoldsOnlyWhatWasWritten(t *testing.T) {
	old := make([]byte, 100*unit)
	_, _ = rand.NewChaCha8([32]byte{}).Read(old) // it never fails
	inserted, end := bytes.Repeat([]byte{7}, 2*unit), []byte("the end")
	want := slices.Concat(old[5:63*unit+5], inserted, old[:unit], end)
	m := Map{New: fleet.Blob{Size: int64(len(want))}, Runs: []Run{{0, 5, 64 * unit}, {65 * unit, 0, unit}}}
	sparse, err := os.Create(filepath.Join(t.TempDir(), "sparse"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sparse.Close() }()
	f, got := NewFile(m, bytes.NewReader(old), sparse), make([]byte, len(want)+1)
	if _, err := f.ReadAt(got[:unit], 64*unit); !errors.Is(err, io.EOF) {
		t.Errorf("bytes that are nowhere yet: got %v, want EOF", err)
	}
	for off, b := range map[int64][]byte{66 * unit: inserted, -unit: inserted} {
		if _, err := f.WriteAt(b, off); err == nil {
			t.Errorf("%d bytes at %d: got no error", len(b), off)
		}
	}
	// A block arrives in parts if its sender is slow. This one replaces mapped bytes.
	for off, b := range map[int64][]byte{63 * unit: inserted[:9], 63*unit + 9: inserted[9:], 66 * unit: end} {
		if _, err := f.WriteAt(b, off); err != nil {
			t.Fatal(err)
		}
	}
	for _, off := range []int{0, 63*unit - 1, 65*unit + 3, len(want)} {
		if n, err := f.ReadAt(got, int64(off)); !errors.Is(err, io.EOF) || !bytes.Equal(got[:n], want[off:]) {
			t.Errorf("from %d: got %d other bytes and %v, want %d and EOF", off, n, err, len(want)-off)
		}
	}
	if _, err := sparse.ReadAt(got[:63*unit], 0); err != nil || slices.Max(got[:63*unit]) != 0 {
		t.Errorf("the sparse file has bytes of the old blob, or %v", err)
	}
}
