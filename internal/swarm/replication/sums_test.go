package replication

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/seeder"
)

const sumsRootSize = 1<<20 + 99

// listOf returns the list of the noise of a seed, under the name of root.
func listOf(t *testing.T, seed byte, root fleet.Blob, a piecesum.Algorithm) piecesum.List {
	t.Helper()
	content := bytes.NewReader(noise(seed, int(root.Size)))
	lists, err := piecesum.Build(t.Context(), content, root, seeder.PieceLength(root.Size), a)
	must(t, err)
	return lists[0]
}

// sends reports whether h sends the right lists of a root whose seed is 1.
func (h *head) sends(t *testing.T, root fleet.Blob) func() bool {
	t.Helper()
	sha256, blake3 := listOf(t, 1, root, piecesum.SHA256).Encode(), listOf(t, 1, root, piecesum.BLAKE3).Encode()
	return func() bool {
		return bytes.Equal(h.PieceSums(root.Digest, piecesum.SHA256), sha256) &&
			bytes.Equal(h.PieceSums(root.Digest, piecesum.BLAKE3), blake3)
	}
}

// seedsBy reports whether h's seeder verifies a root by that algorithm.
func (h *head) seedsBy(root fleet.Blob, a piecesum.Algorithm) func() bool {
	return func() bool {
		h.origin.mu.Lock()
		defer h.origin.mu.Unlock()
		s := h.origin.seeded[root.Digest]
		return s != nil && s.sums != nil && s.sums.Algorithm == a
	}
}

// imported writes and seeds a version with its piece sums, as an import does.
func (h *head) imported(t *testing.T) fleet.ImageVersion {
	t.Helper()
	v := h.version(t, 1, sumsRootSize)
	must(t, h.blobs.BuildPieceSums(t.Context(), v.Root.Digest, seeder.PieceLength(v.Root.Size)))
	must(t, h.origin.seed(v.Root.Digest, v.Torrent))
	return v
}

// writeSums writes the files of a root's lists, which the store reads at their first use.
func (h *head) writeSums(t *testing.T, root fleet.Blob, content func(piecesum.Algorithm) []byte) {
	t.Helper()
	for _, a := range []piecesum.Algorithm{piecesum.SHA256, piecesum.BLAKE3} {
		path := filepath.Join(h.blobs.Dir(), root.Digest.String()+".pieces-"+a.String())
		must(t, os.WriteFile(path, content(a), 0o444))
	}
}

// adoptWrong gives h other bytes under the name of a root, with lists that accept them.
func (h *head) adoptWrong(t *testing.T, root fleet.Blob) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(h.blobs.Dir(), root.Digest.String()), noise(9, int(root.Size)), 0o444))
	h.writeSums(t, root, func(a piecesum.Algorithm) []byte { return listOf(t, 9, root, a).Encode() })
}

func TestRootsGetTheirPieceSumsInTheBackground(t *testing.T) {
	for name, given := range map[string]func(*testing.T, *head, fleet.Blob){
		"an earlier release stored none": func(*testing.T, *head, fleet.Blob) {},
		"they are damaged": func(t *testing.T, h *head, root fleet.Blob) {
			h.writeSums(t, root, func(a piecesum.Algorithm) []byte { return listOf(t, 1, root, a).Encode()[:99] })
		},
		"the scrub finds them wrong": func(t *testing.T, h *head, root fleet.Blob) {
			h.writeSums(t, root, func(a piecesum.Algorithm) []byte { return listOf(t, 9, root, a).Encode() })
			h.ScrubAfter = time.Millisecond
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, 1, nil)
			a := s.heads[0]
			v := a.version(t, 1, sumsRootSize)
			s.add(t, v)
			given(t, a, v.Root)
			s.run(t, a)
			eventually(t, "the lists", a.sends(t, v.Root))
			eventually(t, "the seeder to use a list", a.seedsBy(v.Root, piecesum.Fastest()))
		})
	}
}

func TestPieceSumsThatAreNeededAreBuiltFirst(t *testing.T) {
	s := newScene(t, 1, nil)
	a := s.heads[0]
	var roots []fleet.Digest
	for seed := range byte(4) {
		v := a.version(t, 10*seed, 1000)
		s.add(t, v)
		roots = append(roots, v.Root.Digest)
	}
	unused, asked, running, current := roots[0], roots[1], roots[2], roots[3]
	a.runs[running] = true
	a.origin.applyState(s.State())
	if got := a.PieceSums(asked, piecesum.SHA256); got != nil {
		t.Fatalf("got %x before anything was built", got)
	}
	built := 0
	for _, next := range [][]fleet.Digest{{asked}, {running, current}, {unused}} {
		for range next {
			a.buildNextSums(t.Context())
			built++
		}
		for _, root := range next {
			if a.blobs.PieceSums(root, piecesum.SHA256) == nil {
				t.Fatalf("root %s is not among the first %d", root.Short(), built)
			}
		}
	}
}

func TestADamagedRootGetsPieceSumsOnlyAfterItsRepair(t *testing.T) {
	s := newScene(t, 1, nil)
	a := s.heads[0]
	v := a.version(t, 1, sumsRootSize)
	s.add(t, v)
	a.damage(t, v.Root)
	s.run(t, a)
	eventually(t, "the damage to be found", a.is(3, 0, 1))
	eventually(t, "the build to be given up", func() bool { return len(a.origin.withoutSums()) == 0 })
	if got := a.PieceSums(v.Root.Digest, piecesum.SHA256); got != nil {
		t.Errorf("got a list of a damaged root")
	}
	a.written(a.version(t, 1, sumsRootSize).Root)
	eventually(t, "the lists", a.sends(t, v.Root))
}

func TestTheClusterCanRequireSHA256(t *testing.T) {
	s := newScene(t, 1, nil)
	a := s.heads[0]
	v := a.imported(t)
	s.add(t, v)
	s.run(t, a)
	for _, c := range []struct {
		setting    fleet.ImageHash
		sent, used piecesum.Algorithm
	}{
		{fleet.HashSHA256, piecesum.SHA256, piecesum.SHA256},
		{fleet.HashAuto, piecesum.BLAKE3, piecesum.Fastest()},
	} {
		_, err := s.Propose(t.Context(), fleet.Entry{Command: fleet.Put(fleet.ClusterSettings{ImageHash: c.setting})})
		must(t, err)
		got := a.PieceSums(v.Root.Digest, piecesum.BLAKE3)
		if !bytes.Equal(got, listOf(t, 1, v.Root, c.sent).Encode()) {
			t.Errorf("setting %q: a node that prefers blake3 does not get the %s list", c.setting, c.sent)
		}
		eventually(t, "the seeder to use "+c.used.String(), a.seedsBy(v.Root, c.used))
	}
}

func TestARootIsReplicatedByThePieceSumsOfAPeer(t *testing.T) {
	s := newScene(t, 3, nil)
	a, b, c := s.heads[0], s.heads[1], s.heads[2]
	v := a.imported(t)
	must(t, b.Manager.Pull(t.Context(), asked(v), ignore))
	a.old = true // so c asks b
	must(t, c.Manager.Pull(t.Context(), asked(v), ignore))
	for _, h := range []*head{b, c} { // which build nothing, since they do not run
		h.mustHold(t, v)
		if !h.sends(t, v.Root)() || !h.seedsBy(v.Root, piecesum.Fastest())() {
			t.Errorf("controller %s does not send both lists and seed by one", h.ID)
		}
	}
}

func TestARootIsReplicatedWithoutPieceSums(t *testing.T) {
	for name, given := range map[string]func(*testing.T, *head, fleet.Blob){
		"the peer runs an earlier release": func(_ *testing.T, a *head, _ fleet.Blob) { a.old = true },
		"the peer has none yet": func(t *testing.T, a *head, _ fleet.Blob) {
			a.written(a.version(t, 1, sumsRootSize).Root)
		},
		"they do not fit the torrent": func(t *testing.T, a *head, root fleet.Blob) {
			must(t, a.blobs.BuildPieceSums(t.Context(), root.Digest, seeder.MinPieceLength))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, 2, nil)
			a, b := s.heads[0], s.heads[1]
			v := a.imported(t)
			given(t, a, v.Root)
			must(t, b.Manager.Pull(t.Context(), asked(v), ignore))
			b.mustHold(t, v)
			s.run(t, b)
			eventually(t, "the lists", b.sends(t, v.Root))
		})
	}
}

func TestAFetchThatFailedWithPieceSumsIsRepeatedWithout(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.imported(t)
	a.origin.withdraw(v.Root.Digest)
	b.stallTimeout = 500 * time.Millisecond
	if err := b.Manager.Pull(t.Context(), asked(v), ignore); !errors.Is(err, errStalled) {
		t.Fatalf("got %v, want %v", err, errStalled)
	}
	must(t, a.origin.seed(v.Root.Digest, v.Torrent))
	b.stallTimeout = soon
	must(t, b.Manager.Pull(t.Context(), asked(v), ignore))
	if a.given != 1 {
		t.Errorf("the list was fetched %d times, want once", a.given)
	}
}

func TestARootThatWrongPieceSumsAcceptedIsRepairedByItsDigest(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.imported(t)
	b.version(t, 1, sumsRootSize)
	b.adoptWrong(t, v.Root)
	b.ScrubAfter = time.Millisecond
	s.add(t, v)
	s.run(t, b)
	eventually(t, "the right lists", b.sends(t, v.Root))
	b.mustHold(t, v)
}

func TestARepairDoesNotTrustThePeerThatSentTheWrongPieceSums(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.version(t, 1, sumsRootSize)
	must(t, a.origin.seed(v.Root.Digest, v.Torrent))
	a.writeSums(t, v.Root, func(by piecesum.Algorithm) []byte { return listOf(t, 9, v.Root, by).Encode() })
	b.version(t, 1, sumsRootSize)
	b.adoptWrong(t, v.Root)
	b.ScrubAfter = time.Millisecond
	s.add(t, v)
	s.run(t, b)
	eventually(t, "the right lists", b.sends(t, v.Root))
	b.mustHold(t, v)
	a.set(func() {
		if a.given != 1 {
			t.Errorf("the wrong list was fetched %d times, want once", a.given)
		}
	})
}

func TestRangesOfARootAreVerifiedByItsPieceSums(t *testing.T) {
	s := newScene(t, 1, nil)
	a := s.heads[0]
	v := a.imported(t)
	s.add(t, v)
	a.damage(t, v.Root) // in the third piece, and in the first MiB
	r, err := a.OpenRoot(v.Root.Digest)
	must(t, err)
	got, err := io.ReadAll(io.NewSectionReader(r, 0, r.Size()))
	must(t, r.Close())
	want := noise(1, sumsRootSize)[:2*seeder.PieceLength(v.Root.Size)]
	if !errors.Is(err, blob.ErrCorrupt) || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes and %v, want %d and ErrCorrupt", len(got), err, len(want))
	}
	a.findFaults()
	if !a.is(3, 0, 1)() {
		t.Error("the damage is not reported")
	}
}

func TestWrongPieceSumsOfAPeerBanNoNode(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.version(t, 1, sumsRootSize)
	a.writeSums(t, v.Root, func(a piecesum.Algorithm) []byte { return listOf(t, 9, v.Root, a).Encode() })
	node := newScene(t, 3, nil).heads[2] // any server with the root, at an address that no controller has
	node.version(t, 1, sumsRootSize)
	must(t, node.origin.seed(v.Root.Digest, v.Torrent))
	b.nodes = append(b.nodes, node.server.Addr())
	must(t, b.Manager.Pull(t.Context(), asked(v), ignore))
	b.mustHold(t, v)
	if banned := b.swarm.BannedPeers(); len(banned) > 0 || !strings.Contains(b.logs.String(), "wrong piece sums") {
		t.Errorf("%v are banned, and the log has %q; want no ban and a warning", banned, b.logs)
	}
}
