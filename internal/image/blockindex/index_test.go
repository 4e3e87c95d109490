package blockindex

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"os"
	"reflect"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// build returns a file that mksquashfs has made of a directory, and its index.
func build(t testing.TB, name string) ([]byte, *Index) {
	t.Helper()
	content, err := os.ReadFile("../squashfs/testdata/" + name + ".squashfs")
	if err != nil {
		t.Fatal(err)
	}
	blob := fleet.Blob{Digest: sha256.Sum256(content), Size: int64(len(content))}
	x, err := Build(t.Context(), bytes.NewReader(content), blob)
	if err != nil {
		t.Fatal(err)
	}
	return content, x
}

func TestBlocksOfMksquashfsFillTheSpaceBeforeTheTables(t *testing.T) {
	const superblock = 96
	for _, name := range []string{"zstd", "xz", "gzip", "plain"} {
		content, x := build(t, name)
		at := int64(superblock)
		for _, b := range x.Blocks {
			if b.Offset != at || b.Sum != SumOf(content[b.Offset:b.End()]) {
				t.Errorf("%s: got the block %v, want one at %d with the sum of its bytes", name, b, at)
			}
			at = b.End()
		}
		if len(x.Blocks) != 4 || at != x.Tables { // three of a text, and a fragment
			t.Errorf("%s: got %d blocks up to %d, want 4 up to %d", name, len(x.Blocks), at, x.Tables)
		}
	}
}

func TestParseAcceptsOnlyWhatEncodeWrote(t *testing.T) {
	_, x := build(t, "zstd")
	for _, x.Contents = range [][]Sum{nil, {{1}, {2}, {3}, {4}}} {
		encoded := x.Encode()
		if got, err := Parse(encoded); err != nil || !reflect.DeepEqual(got, x) {
			t.Errorf("got %v and %v, want %v", got, err, x)
		}
		for i := range encoded {
			changed := bytes.Clone(encoded)
			changed[i] ^= 1
			for _, b := range [][]byte{changed, encoded[:i]} {
				if _, err := Parse(b); !errors.Is(err, ErrDamaged) {
					t.Fatalf("changed or cut at byte %d: got %v, want %v", i, err, ErrDamaged)
				}
			}
		}
	}
}
