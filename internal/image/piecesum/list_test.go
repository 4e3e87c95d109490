package piecesum

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"reflect"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func blobOf(data []byte) fleet.Blob {
	return fleet.Blob{Digest: sha256.Sum256(data), Size: int64(len(data))}
}

// listOf computes a list without Build.
func listOf(a Algorithm, data []byte, pieceLength int) List {
	l := List{Algorithm: a, Blob: blobOf(data), PieceLength: int64(pieceLength)}
	for piece := range slices.Chunk(data, pieceLength) {
		l.Sums = append(l.Sums, a.Sum(piece))
	}
	return l
}

// frozen is the SHA256 list of pattern(5) in pieces of 3 bytes.
const frozen = "" +
	"73616d7069656331" + // magic
	"01" + // algorithm
	"08bb5e5d6eaac1049ede0893d30ed022b1a4d9b5b48db414871f51c9cb35283d" + // digest
	"0000000000000005" + // size
	"0000000000000003" + // piece length
	"c309f524338f49088f2637e67096fb6ac09d6c2d786d9d63d09ca7457c79fa25" + // first piece
	"bbfbf61037868973d5b2ba9af912556acf91e31ee8fb23d6784c29a5da77ef65" + // second piece
	"d9833913ee0ca936b4d548573ebf86fa3dc24e14581a253261f0fb32bcf40f68" // SHA-256 of all that

func TestEncodingIsFrozen(t *testing.T) {
	list := listOf(SHA256, pattern(5), 3)
	if got := hex.EncodeToString(list.Encode()); got != frozen {
		t.Fatalf("got %s, want %s", got, frozen)
	}
	if got, err := Parse(list.Encode()); err != nil || !reflect.DeepEqual(got, list) {
		t.Errorf("Parse: got %v, %v, want %v", got, err, list)
	}
	if got := listOf(BLAKE3, pattern(5), 3).Encode()[len(magic)]; got != 2 {
		t.Errorf("number of blake3: got %d, want 2", got)
	}
}

func TestParseRejectsDamagedLists(t *testing.T) {
	good := listOf(BLAKE3, pattern(5), 3).Encode()
	for at := range good {
		flipped := slices.Clone(good)
		flipped[at] ^= 1
		for _, b := range [][]byte{flipped, good[:at]} {
			if _, err := Parse(b); !errors.Is(err, ErrList) {
				t.Errorf("%x: got %v, want ErrList", b, err)
			}
		}
	}
}

func TestParseRejectsInconsistentLists(t *testing.T) {
	for name, change := range map[string]func(*List){
		"an unknown algorithm":    func(l *List) { l.Algorithm = 3 },
		"a sum too few":           func(l *List) { l.Sums = l.Sums[:1] },
		"a sum too many":          func(l *List) { l.Sums = append(l.Sums, Sum{}) },
		"an empty blob":           func(l *List) { l.Blob.Size, l.Sums = 0, l.Sums[:1] },
		"a huge blob":             func(l *List) { l.Blob.Size = 1<<63 - 1 },
		"pieces without a length": func(l *List) { l.PieceLength = 0 },
	} {
		l := listOf(SHA256, pattern(5), 3)
		change(&l)
		if _, err := Parse(l.Encode()); !errors.Is(err, ErrList) {
			t.Errorf("%s: got %v, want ErrList", name, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, a := range algorithms {
		b := listOf(a, pattern(5), 3).Encode()
		f.Add(b[:len(b)-sha256.Size])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		check := sha256.Sum256(body) // which a fuzzer would never find
		for _, b := range [][]byte{body, slices.Concat(body, check[:])} {
			if l, err := Parse(b); err != nil && !errors.Is(err, ErrList) {
				t.Errorf("got %v, want ErrList", err)
			} else if err == nil && !bytes.Equal(l.Encode(), b) {
				t.Errorf("%x is encoded again as %x", b, l.Encode())
			}
		}
	})
}

func TestVerifyAcceptsOnlyThePieceItself(t *testing.T) {
	data := pattern(5)
	for _, a := range algorithms {
		l := listOf(a, data, 3)
		if err := l.Verify(1, data[3:]); err != nil {
			t.Errorf("%s: %v", a, err)
		}
		for _, wrong := range [][]byte{data[:3], {3}, {3, 5}, {3, 4, 0}, nil} {
			if err := l.Verify(1, wrong); !errors.Is(err, ErrMismatch) {
				t.Errorf("%s of %v: got %v, want ErrMismatch", a, wrong, err)
			}
		}
	}
}

// A countingReader counts the bytes that were read. It returns io.EOF with the last ones, as an io.ReaderAt may.
type countingReader struct {
	data []byte
	read atomic.Int64
}

func (r *countingReader) ReadAt(p []byte, at int64) (int, error) {
	n := copy(p, r.data[at:])
	r.read.Add(int64(n))
	if int(at)+n == len(r.data) {
		return n, io.EOF
	}
	return n, nil
}

func TestBuildReadsEachPieceOnceForAllLists(t *testing.T) {
	const pieceLength = 4096
	for _, size := range []int{1, pieceLength, 50 * pieceLength, 50*pieceLength + 1} {
		r := &countingReader{data: random(size)}
		got, err := Build(t.Context(), r, blobOf(r.data), pieceLength, BLAKE3, SHA256)
		want := []List{listOf(BLAKE3, r.data, pieceLength), listOf(SHA256, r.data, pieceLength)}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%d bytes: got other lists, or the error %v", size, err)
		}
		if got := r.read.Load(); got != int64(size) {
			t.Errorf("read %d bytes, want %d", got, size)
		}
	}
}

func TestBuildFails(t *testing.T) {
	data := pattern(100)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for name, c := range map[string]struct {
		ctx         context.Context
		data        []byte
		pieceLength int64
		want        error
	}{
		"a short file":            {t.Context(), data[:99], 10, io.ErrUnexpectedEOF},
		"a canceled context":      {canceled, data, 10, context.Canceled},
		"pieces without a length": {t.Context(), data, 0, ErrList},
	} {
		_, err := Build(c.ctx, bytes.NewReader(c.data), blobOf(data), c.pieceLength, SHA256)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
