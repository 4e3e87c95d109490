package seeder

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
)

// testSums returns the encoded list of a blob's piece sums.
func testSums(t testing.TB, a piecesum.Algorithm, blob []byte, ref fleet.Blob) []byte {
	t.Helper()
	l := piecesum.List{Algorithm: a, Blob: ref, PieceLength: PieceLength(ref.Size)}
	for piece := range slices.Chunk(blob, int(l.PieceLength)) {
		l.Sums = append(l.Sums, a.Sum(piece))
	}
	return l.Encode()
}

// ramFile returns an empty file on a tmpfs, as nodes have it.
func ramFile(t testing.TB) *os.File {
	t.Helper()
	f, err := os.CreateTemp("/dev/shm", "seeder")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(f.Name()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// fetchFast starts a download as a node on a fast link does.
func fetchFast(t *testing.T, host byte, info []byte, ref fleet.Blob, sums []byte) node {
	t.Helper()
	c, f := openClient(t, host, nil), ramFile(t)
	d, err := c.FetchWith(info, ref, f, FetchOptions{Sums: sums, LinkSpeed: 25e9 / 8})
	if err != nil {
		t.Fatal(err)
	}
	return node{c, d, f}
}

// doctored returns a forgery of a blob that differs in piece 1, and an info dictionary that names the blob and has the
// SHA-1 sums of the forgery. That is what a collision of SHA-1 looks like to the library.
func doctored(t *testing.T, blob []byte) (forged, info []byte, ref fleet.Blob) {
	t.Helper()
	_, ref = testInfo(t, blob)
	forged = slices.Clone(blob)
	forged[PieceLength(ref.Size)+5] ^= 1
	info, _ = testInfo(t, forged)
	i, err := ParseInfo(info)
	if err != nil {
		t.Fatal(err)
	}
	i.Digest = ref.Digest
	return forged, i.encode(), ref
}

func TestNodesWithAnySumsShareOneSwarm(t *testing.T) {
	blob := testBlob(6<<20 + 77)
	info, ref := testInfo(t, blob)
	s := seeding(t, 1, info, onDisk(t, blob), ServerConfig{})
	if err := s.SetSums(InfoHash(info), testSums(t, piecesum.BLAKE3, blob, ref)); err != nil {
		t.Fatal(err)
	}
	nodes := []node{
		fetchFast(t, 2, info, ref, testSums(t, piecesum.BLAKE3, blob, ref)),
		fetchFast(t, 3, info, ref, testSums(t, piecesum.SHA256, blob, ref)),
		fetch(t, 4, info, ref),
	}
	for _, n := range nodes {
		feed(t, n.Download, s.Addr(), nodes[0].Addr(), nodes[1].Addr(), nodes[2].Addr())
	}
	for _, n := range nodes {
		n.mustComplete(t, blob)
	}
}

func TestRightSHA1WithWrongContentIsRejected(t *testing.T) {
	for _, a := range []piecesum.Algorithm{piecesum.SHA256, piecesum.BLAKE3} {
		t.Run(a.String(), func(t *testing.T) {
			blob := testBlob(1 << 20)
			forged, info, ref := doctored(t, blob)
			length := PieceLength(ref.Size)
			n := fetchFast(t, 2, info, ref, testSums(t, a, blob, ref))
			if err := n.Put(length, forged[length:2*length]); !errors.Is(err, ErrPiece) {
				t.Errorf("Put of the forged piece: got %v, want %v", err, ErrPiece)
			}
			// The second forger meets a piece that has failed before.
			for host := byte(3); host <= 4; host++ {
				forger := holder(t, host, info, forged)
				feed(t, n.Download, forger.Addr())
				eventually(t, func() bool { return slices.Contains(n.BannedPeers(), forger.Addr().Addr()) },
					func() string { return fmt.Sprintf("forger %d is not banned: %+v", host, n.Progress()) })
				if n.verified(1) {
					t.Fatalf("the piece of forger %d was accepted", host)
				}
			}
			fill(t, n, n.info, blob)
			n.mustHold(t, blob)
		})
	}
}

func TestServerWithSumsSendsNoForgedPiece(t *testing.T) {
	blob := testBlob(1 << 20)
	forged, info, ref := doctored(t, blob)
	log := new(tally)
	s := seeding(t, 1, info, onDisk(t, forged), ServerConfig{Logger: slog.New(slog.NewTextHandler(log, nil))})
	if err := s.SetSums(InfoHash(info), testSums(t, piecesum.SHA256, blob, ref)); err != nil {
		t.Fatal(err)
	}
	n := fetch(t, 2, info, ref) // which would accept it
	feed(t, n.Download, s.Addr())
	good := ref.Size - PieceLength(ref.Size)
	eventually(t, func() bool { return n.Progress().Have >= good && len(log.with("piece=1")) > 0 },
		func() string { return fmt.Sprint(n.Progress()) })
	if n.verified(1) {
		t.Error("the forged piece was sent")
	}
}

func TestDamageAfterTheFirstCopyIsNotSent(t *testing.T) {
	blob := testBlob(1 << 20)
	info, ref := testInfo(t, blob)
	file, log := onDisk(t, blob), new(tally)
	s := seeding(t, 1, info, file, ServerConfig{Logger: slog.New(slog.NewTextHandler(log, nil))})
	first := fetch(t, 2, info, ref)
	feed(t, first.Download, s.Addr())
	first.mustComplete(t, blob)
	first.Close()
	spoil(t, file)
	n := fetch(t, 3, info, ref)
	feed(t, n.Download, s.Addr())
	good := ref.Size - PieceLength(ref.Size)
	eventually(t, func() bool { return n.Progress().Have == good && len(log.with("piece=0")) > 0 },
		func() string { return fmt.Sprint(n.Progress()) })
	if got := n.Progress().FromOrigin; got != good {
		t.Errorf("got %d bytes from the origin, want the %d of the intact pieces", got, good)
	}
}

// On a busy machine, the goroutine that verifies a piece ahead can get its turn after the piece was sent.
func TestLateVerificationDoesNotVouchForTheNextCopy(t *testing.T) {
	blob := testBlob(1 << 20)
	info, _ := testInfo(t, blob)
	i, err := ParseInfo(info)
	if err != nil {
		t.Fatal(err)
	}
	file := onDisk(t, blob)
	s := newVerifiedBlob(i, file, make(chan struct{}, 1))
	late := s.verifyLater(0, nil)
	if err := s.verifyLater(0, nil)(); err != nil || !s.verified(0) {
		t.Fatalf("the piece is not verified ahead of its first copy (error %v)", err)
	}
	s.countSent(0, i.PieceLength)
	if err := late(); err != nil {
		t.Fatal(err)
	}
	spoil(t, file)
	if intact, err := s.verify(0, nil); intact || err == nil {
		t.Errorf("got %v, %v for the second copy, want an error for the damage", intact, err)
	}
}

func TestSumsOfAnotherBlobAreRefused(t *testing.T) {
	blob, other := testBlob(1<<20), testBlob(1<<20+1)
	info, ref := testInfo(t, blob)
	_, otherRef := testInfo(t, other)
	s, c := seeding(t, 1, info, bytes.NewReader(blob), ServerConfig{}), openClient(t, 2, nil)
	for name, sums := range map[string][]byte{
		"another blob": testSums(t, piecesum.SHA256, other, otherRef),
		"cut short":    testSums(t, piecesum.SHA256, blob, ref)[:100],
	} {
		if _, err := c.FetchWith(info, ref, tempFile(t), FetchOptions{Sums: sums}); !errors.Is(err, ErrInfo) {
			t.Errorf("%s: FetchWith: got %v, want %v", name, err, ErrInfo)
		}
		if err := s.SetSums(InfoHash(info), sums); !errors.Is(err, ErrInfo) {
			t.Errorf("%s: SetSums: got %v, want %v", name, err, ErrInfo)
		}
	}
}

// A late block must not land between the hash of its piece and the record of the result, nor afterwards.
func TestNoBlockChangesAPieceOnceItsCheckBegins(t *testing.T) {
	blob := testBlob(1 << 20)
	info, ref := testInfo(t, blob)
	n := fetchFast(t, 2, info, ref, nil)
	piece, want := filePiece{d: n.Download}, blob[:n.info.PieceLength]
	if err := piece.store(want, 0); err != nil {
		t.Fatal(err)
	}
	written := make(chan error, 1)
	n.verify = func(index int, data []byte) error {
		if n.pieceLocks[index].TryRLock() {
			t.Error("a block can be written while its piece is hashed")
			n.pieceLocks[index].RUnlock()
		}
		go func() {
			piece.withMapped(0, 4, func(mem []byte) { copy(mem, "late") })
			written <- piece.store([]byte("late"), 0)
		}()
		return n.info.verifySHA1(index, data)
	}
	if intact, err := piece.check(); !intact || <-written != nil {
		t.Fatalf("got %v, %v, want an intact piece", intact, err)
	}
	got := make([]byte, len(want))
	if _, err := n.file.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the verified piece has changed (error %v)", err)
	}
}
