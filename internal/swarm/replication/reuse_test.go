package replication

import (
	"bytes"
	"os"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blockindex"
	"github.com/samara-hpc/samara/internal/image/squashfs"
	"github.com/samara-hpc/samara/internal/swarm/delta"
	"github.com/samara-hpc/samara/seeder"
)

// rootOf returns a root with a block of noise for each letter of a text, and its index. A dot stands for padding.
func rootOf(text string, blockLength int) (root []byte, index *blockindex.Index) {
	index = &blockindex.Index{}
	for _, letter := range []byte(text) {
		if letter == '.' {
			root = append(root, 0)
			continue
		}
		b := noise(letter, blockLength)
		at := squashfs.Block{Offset: int64(len(root)), Length: int64(len(b))}
		root, index.Blocks = append(root, b...), append(index.Blocks, blockindex.Block{Block: at, Sum: blockindex.SumOf(b)})
	}
	index.Tables = int64(len(root))
	return root, index
}

func TestAMapHasTheBlocksThatBothRootsHave(t *testing.T) {
	run := func(to, from, length int64) delta.Run { return delta.Run{To: to, From: from, Length: length} }
	for name, c := range map[string]struct {
		old, next string
		want      []delta.Run
	}{
		"equal":           {"ab.c", "ab.c", []delta.Run{run(0, 0, 31)}},
		"nothing shared":  {"ab", "cd", nil},
		"a block added":   {"abc", "axbc", []delta.Run{run(0, 0, 10), run(20, 10, 20)}},
		"a block removed": {"abc", "ac", []delta.Run{run(0, 0, 10), run(10, 20, 10)}},
		"blocks moved":    {"abc", "cab", []delta.Run{run(0, 20, 10), run(10, 0, 20)}},
		"a block twice":   {"abac", "bac", []delta.Run{run(0, 10, 30)}},
		"less padding":    {"a..b", "a.b", []delta.Run{run(0, 0, 11), run(11, 12, 10)}},
		"more padding":    {"a.b", "a..b", []delta.Run{run(0, 0, 10), run(10, delta.Zeros, 2), run(12, 11, 10)}},
	} {
		_, old := rootOf(c.old, 10)
		_, next := rootOf(c.next, 10)
		if got := delta.SharedRuns(blocksOf(old), blocksOf(next)); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

const testPiece = 256 << 10

// indexed writes and seeds a version whose root has the blocks of a text, as an import does. Two blocks fill a piece.
func (h *head) indexed(t *testing.T, text string) fleet.ImageVersion {
	t.Helper()
	root, index := rootOf(text, testPiece/2)
	info, err := seeder.MakeInfo(bytes.NewReader(root), int64(len(root)))
	must(t, err)
	v := h.version(t, 1, 1)
	v.Root, v.Torrent = h.put(t, root), h.put(t, info)
	index.Blob = v.Root
	h.blobs.KeepBlockIndex(index)
	must(t, h.blobs.BuildPieceSums(t.Context(), v.Root.Digest, testPiece))
	must(t, h.origin.seed(v.Root.Digest, v.Torrent))
	return v
}

func TestAControllerFetchesOnlyWhatItsOtherRootsLack(t *testing.T) {
	for name, c := range map[string]struct {
		given  func(t *testing.T, a, b *head, old fleet.Blob)
		pieces int64
	}{
		"all is well":             {func(*testing.T, *head, *head, fleet.Blob) {}, 1},
		"the old root is damaged": {func(t *testing.T, _, b *head, old fleet.Blob) { b.damage(t, old) }, 2},
		"the old root is cut off": {func(t *testing.T, _, b *head, old fleet.Blob) { b.cut(t, old) }, 5},
		"the peer lacks the old one": {func(t *testing.T, a, _ *head, old fleet.Blob) {
			must(t, a.blobs.Remove(old.Digest))
		}, 5},
		"the peer's index is wrong": {func(_ *testing.T, a, _ *head, old fleet.Blob) {
			_, index := rootOf("bacdefghi", testPiece/2)
			index.Blob = old
			a.blobs.KeepBlockIndex(index)
		}, 2},
		"the peer runs an earlier release": {func(_ *testing.T, a, _ *head, _ fleet.Blob) { a.old = true }, 5},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, 2, nil)
			a, b := s.heads[0], s.heads[1]
			var roots []fleet.Blob
			for _, text := range []string{"abcdefghi", "zyxw"} { // the newest version is not the closest
				v := a.indexed(t, text)
				b.indexed(t, text)
				s.add(t, v)
				roots = append(roots, v.Root)
			}
			next := a.indexed(t, "abXcdefghi")
			c.given(t, a, b, roots[0])
			want := c.pieces * testPiece
			for _, other := range asked(next).Blobs {
				if !other.IsRoot() && !b.blobs.Has(other.Digest) {
					want += other.Size
				}
			}
			var last Progress
			_, stop, err := a.replicate(t.Context(), asked(next).Blobs, func(p Progress) { last = p })
			must(t, err)
			defer stop()
			if last.Done != want || last.Total != want {
				t.Errorf("the progress ends at %d of %d bytes, want %d", last.Done, last.Total, want)
			}
			b.mustHold(t, next)
			eventually(t, "the peer to count what it sent", func() bool { return a.Seeding().CopiedBytes >= c.pieces*testPiece })
			if got := a.Seeding().CopiedBytes; got != c.pieces*testPiece {
				t.Errorf("the peer sent %d bytes, want %d pieces", got, c.pieces)
			}
		})
	}
}

func TestARepairFetchesOnlyTheDamagedPiece(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.indexed(t, "abcdefghi")
	b.indexed(t, "abcdefghi")
	b.damage(t, v.Root)
	must(t, b.Manager.Pull(t.Context(), asked(v), ignore))
	b.mustHold(t, v)
	eventually(t, "the peer to count what it sent", func() bool { return a.Seeding().CopiedBytes >= testPiece })
	if got := a.Seeding().CopiedBytes; got != testPiece {
		t.Errorf("the peer sent %d bytes, want one piece", got)
	}
}

func TestAReplicaServesMapsAtOnce(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	old, next := a.indexed(t, "abcd"), a.indexed(t, "abcX")
	if m := b.Map(old.Root.Digest, next.Root.Digest); m != nil {
		t.Fatalf("got %v of roots that the controller lacks", m)
	}
	for _, v := range []fleet.ImageVersion{old, next} {
		must(t, b.Manager.Pull(t.Context(), asked(v), ignore))
	}
	if m := b.Map(old.Root.Digest, next.Root.Digest); m == nil || m.Missing() != testPiece {
		t.Errorf("got %v, want a map that leaves one piece", m)
	}
}

func TestStoredRootsAreIndexedInTheBackground(t *testing.T) {
	s := newScene(t, 1, nil)
	a := s.heads[0]
	root, err := os.ReadFile("../../image/squashfs/testdata/xz.squashfs")
	must(t, err)
	info, err := seeder.MakeInfo(bytes.NewReader(root), int64(len(root)))
	must(t, err)
	v := a.version(t, 1, 1)
	v.Root, v.Torrent = a.put(t, root), a.put(t, info)
	s.add(t, v)
	s.add(t, a.version(t, 10, 1000)) // which is no squashfs, and comes first
	s.run(t, a)
	eventually(t, "a map", func() bool { return a.Map(v.Root.Digest, v.Root.Digest) != nil })
}
