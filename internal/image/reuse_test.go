//go:build system

package image

import (
	"bytes"
	"crypto/sha1"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/blockindex"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/image/squashfs"
	"github.com/samara-hpc/samara/test/lab/loopfs"
)

// prose returns n bytes that compress to about a half, in a way that depends on the level.
func prose(seed uint64, n int) string {
	r, words := rand.New(rand.NewPCG(seed, 0)), noise(4096)
	var b strings.Builder
	for b.Len() < n {
		b.WriteString(words[r.IntN(4000):][:2+r.IntN(6)])
	}
	return b.String()[:n]
}

// twoVersions returns tars of a root with count files of about 80 KB besides some special ones, before and after one
// of them has changed.
func twoVersions(t *testing.T, base []tarFile, count int) (before, after []byte) {
	t.Helper()
	const block = squashfs.BlockSize
	files := append(base,
		tarFile{name: "opt/plain", text: noise(2 * block)},
		tarFile{name: "opt/holes", text: strings.Repeat("\x00", 2*block) + "end"},
		tarFile{name: "opt/repeats", text: strings.Repeat(prose(1, block), 3)})
	for i := range count {
		files = append(files, tarFile{name: fmt.Sprintf("usr/share/%04d", i), text: prose(uint64(i), i*7919%160_000)})
	}
	before = ordered(t, files)
	files[len(files)-count/2].text = prose(1<<32, 200_000)
	return before, ordered(t, files)
}

func importTar(t *testing.T, store *blob.Store, tar []byte, o Options) Result {
	t.Helper()
	r, err := Import(t.Context(), store, bytes.NewReader(tar), o)
	must(t, err)
	must(t, store.Verify(t.Context(), r.Root.Digest))
	return r
}

// wrapMksquashfs puts a script into PATH, in which $real is the mksquashfs that was there.
func wrapMksquashfs(t *testing.T, script string) {
	t.Helper()
	program, err := exec.LookPath("mksquashfs")
	must(t, err)
	bin := t.TempDir()
	must(t, os.WriteFile(filepath.Join(bin, "mksquashfs"), []byte("#!/bin/sh\nreal="+program+"\n"+script), 0o755))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
}

// countCompressed returns a function that counts the bytes which mksquashfs has read since it was last called.
func countCompressed(t *testing.T) func() int64 {
	t.Helper()
	log := filepath.Join(t.TempDir(), "input")
	wrapMksquashfs(t, `tee -a `+log+` | $real "$@"`)
	return func() int64 {
		info, err := os.Stat(log)
		must(t, err)
		must(t, os.Remove(log))
		return info.Size()
	}
}

func TestImportCompressesOnlyNewBlocks(t *testing.T) {
	for name, base := range map[string][]tarFile{
		"zstd":               bootable(),
		"xz for the kernels": append(withKernels(el8), configAt("boot/config-"+el8, XZ)),
	} {
		t.Run(name, func(t *testing.T) {
			before, after := twoVersions(t, base, 80)
			compressed, store := countCompressed(t), openStore(t)
			want := importTar(t, openStore(t), after, Options{})
			inFull := compressed()
			first := importTar(t, store, before, Options{})
			compressed()
			got := importTar(t, store, after, Options{Previous: first.Root.Digest})
			if got.Root != want.Root || want.Reused != 0 || got.Reused < got.Root.Size*8/10 {
				t.Errorf("got %v with %d bytes reused, want %v with most of it reused", got.Root, got.Reused, want.Root)
			}
			if n := compressed(); n > inFull/3 {
				t.Errorf("mksquashfs got %d bytes, and %d without the previous version", n, inFull)
			}
		})
	}
}

// copyRoot copies a root without its index, as replication does.
func copyRoot(t *testing.T, to, from *blob.Store, root fleet.Blob) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(from.Dir(), root.Digest.String()))
	must(t, err)
	_, err = storeBytes(to, content)
	must(t, err)
}

func TestDigestDoesNotDependOnEarlierRoots(t *testing.T) {
	before, after := twoVersions(t, bootable(), 60)
	want, elsewhere := importTar(t, openStore(t), after, Options{}), openStore(t)
	replicated := importTar(t, elsewhere, before, Options{}).Root
	previous := func(r Result) Options { return Options{Previous: r.Root.Digest} }
	for name, c := range map[string]struct {
		prepare     func(t *testing.T, store *blob.Store) Options
		least, most int64 // percent that are reused
	}{
		"the same contents": {func(t *testing.T, s *blob.Store) Options {
			return previous(importTar(t, s, after, Options{}))
		}, 98, 100},
		"another image": {func(t *testing.T, s *blob.Store) Options {
			unlike := importTar(t, s, ordered(t, bootable()), Options{}).Root.Digest
			return Options{Previous: unlike, Others: []fleet.Digest{{1}, importTar(t, s, before, Options{}).Root.Digest}}
		}, 80, 99},
		"from another controller": {func(t *testing.T, s *blob.Store) Options {
			copyRoot(t, s, elsewhere, replicated)
			return Options{Previous: replicated.Digest}
		}, 80, 99},
		"packed by mksquashfs alone": {func(t *testing.T, s *blob.Store) Options {
			dir, file := t.TempDir(), filepath.Join(t.TempDir(), "root")
			unpackTo(t, dir, []tarFile{{name: "a", text: noise(2*squashfs.BlockSize) + "tail"}})
			must(t, exec.Command("mksquashfs", dir, file, "-comp", Zstd, "-Xcompression-level", "6").Run())
			content, err := os.ReadFile(file)
			must(t, err)
			root, err := storeBytes(s, content)
			must(t, err)
			return Options{Previous: root.Digest}
		}, 1, 20},
		"missing": {func(*testing.T, *blob.Store) Options { return Options{Previous: replicated.Digest} }, 0, 0},
		"another compression": {func(t *testing.T, s *blob.Store) Options {
			return previous(importTar(t, s, before, Options{Compression: Gzip}))
		}, 0, 0},
		"another compressor": {func(t *testing.T, s *blob.Store) (o Options) {
			t.Run("level 1", func(t *testing.T) {
				wrapMksquashfs(t, `case "$*" in *zstd*) set -- "$@" -Xcompression-level 1; esac; exec $real "$@"`)
				o = previous(importTar(t, s, before, Options{}))
			})
			return o
		}, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			store := openStore(t)
			got := importTar(t, store, after, c.prepare(t, store))
			percent := 100 * got.Reused / got.Root.Size
			if got.Root != want.Root || percent < c.least || percent > c.most {
				t.Errorf("got %v with %d%% reused, want %v with %d to %d", got.Root, percent, want.Root, c.least, c.most)
			}
		})
	}
}

func TestContentsOfAReplicatedRootAreDerivedOnce(t *testing.T) {
	before, after := twoVersions(t, bootable(), 30)
	here, elsewhere := openStore(t), openStore(t)
	older := importTar(t, here, before, Options{}).Root.Digest
	replicated := importTar(t, elsewhere, after, Options{}).Root
	copyRoot(t, here, elsewhere, replicated)
	for _, wantStage := range []bool{true, false} {
		indexed := false
		importTar(t, here, before, Options{
			Previous: replicated.Digest,
			Others:   []fleet.Digest{older},
			Progress: func(p Progress) { indexed = indexed || p.Stage == StageIndex },
		})
		same := reflect.DeepEqual(here.BlockIndex(replicated.Digest), elsewhere.BlockIndex(replicated.Digest))
		if !same || indexed != wantStage {
			t.Errorf("the index is that of the import: %t; it was built now: %t, want %t", same, indexed, wantStage)
		}
	}
}

// damageAt changes one byte of a stored root.
func damageAt(t *testing.T, store *blob.Store, root fleet.Blob, offset int64) {
	t.Helper()
	file := filepath.Join(store.Dir(), root.Digest.String())
	content, err := os.ReadFile(file)
	must(t, err)
	must(t, os.WriteFile(file, flipped(content, int(offset)), 0o444))
}

func TestDamageOfAnEarlierRootIsNotCopied(t *testing.T) {
	_, tar := twoVersions(t, bootable(), 120)
	store := openStore(t)
	var reports atomic.Int32
	store.OnCorrupt(func(*blob.CorruptError) { reports.Add(1) })
	want := importTar(t, store, tar, Options{}).Root
	blocks := store.BlockIndex(want.Digest).Blocks
	padded := len(blocks) - 1
	for blocks[padded-1].End() == blocks[padded].Offset {
		padded--
	}
	for name, offset := range map[string]int64{
		"superblock": 20, "block": blocks[len(blocks)/2].Offset, "padding": blocks[padded].Offset - 1,
	} {
		damageAt(t, store, want, offset) // the import replaces the file
		if got := importTar(t, store, tar, Options{Previous: want.Digest}); got.Root != want {
			t.Errorf("damaged %s: got %v, want %v", name, got.Root, want)
		}
	}
	if reports.Load() == 0 {
		t.Error("the store was not told of the damage")
	}
}

func TestDamageDuringTheImportFailsIt(t *testing.T) {
	before, after := twoVersions(t, bootable(), 30)
	store := openStore(t)
	first := importTar(t, store, before, Options{}).Root
	had, err := store.List()
	must(t, err)
	damage := func(p Progress) {
		if p.Stage == StageStore {
			damageAt(t, store, first, 200)
		}
	}
	_, err = Import(t.Context(), store, bytes.NewReader(after), Options{Previous: first.Digest, Progress: damage})
	wantOneLine(t, err, "changed while it was copied")
	if has, err := store.List(); err != nil || !slices.Equal(has, had) {
		t.Errorf("got the blobs %v and %v, want %v", has, err, had)
	}
}

func TestImportLeavesAllSumsOfItsRoot(t *testing.T) {
	const pieceLength = 256 << 10
	files := append(bootable(), tarFile{name: "a", text: noise(2*maxRun + 12345)},
		tarFile{name: "b", text: noise(1 << 20)})
	store := openStore(t)
	r, err := Import(t.Context(), store, bytes.NewReader(ordered(t, files)), Options{
		PieceLength: func(int64) int64 { return pieceLength },
	})
	must(t, err)
	if b, err := os.ReadFile(filepath.Join(mount(t, store, r), "b")); err != nil || string(b) != noise(1<<20) {
		t.Errorf("a file with the first blocks of an earlier one has other contents: %v", err)
	}
	stored, err := store.Open(r.Root.Digest) // which compares with the sums of chunks
	must(t, err)
	defer func() { must(t, stored.Close()) }()
	content := make([]byte, r.Root.Size)
	_, err = stored.ReadAt(content, 0)
	must(t, err)
	var torrent []byte
	for piece := range slices.Chunk(content, pieceLength) {
		sum := sha1.Sum(piece)
		torrent = append(torrent, sum[:]...)
	}
	if !bytes.Equal(r.TorrentSums, torrent) {
		t.Error("the sums for the torrent are wrong")
	}
	lists, err := piecesum.Build(t.Context(), stored, r.Root, pieceLength, piecesum.SHA256, piecesum.BLAKE3)
	must(t, err)
	for _, want := range lists {
		if got := store.PieceSums(r.Root.Digest, want.Algorithm); got == nil || !reflect.DeepEqual(got.List, want) {
			t.Errorf("the %s piece sums are missing or wrong", want.Algorithm)
		}
	}
	want, err := blockindex.Build(t.Context(), stored, r.Root)
	must(t, err)
	if got := store.BlockIndex(r.Root.Digest); got.Tables != want.Tables || !slices.Equal(got.Blocks, want.Blocks) {
		t.Error("the block index is wrong")
	}
}

func TestVersionsShareTheirSpace(t *testing.T) {
	before, after := twoVersions(t, bootable(), 600)
	for _, fsType := range []string{"xfs", "btrfs"} {
		t.Run(fsType, func(t *testing.T) {
			store, err := blob.Open(loopfs.Mount(t, fsType))
			must(t, err)
			first := importTar(t, store, before, Options{})
			used := loopfs.Used(t, store.Dir())
			second := importTar(t, store, after, Options{Previous: first.Root.Digest})
			size, grown := second.Root.Size, loopfs.Used(t, store.Dir())-used
			if grown > size/5 || second.Shared < size*4/5 {
				t.Errorf("a root of %d bytes shares %d, and takes %d of the disk", size, second.Shared, grown)
			}
			if got := store.SharedBytes([]fleet.Blob{first.Root, second.Root}); got != second.Shared {
				t.Errorf("the file system has %d shared bytes, and the import says %d", got, second.Shared)
			}
			must(t, store.Remove(first.Root.Digest))
			must(t, store.Verify(t.Context(), second.Root.Digest))
		})
	}
}
