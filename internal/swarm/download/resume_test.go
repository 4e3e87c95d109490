package download

import (
	"bytes"
	"errors"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/seeder"
)

// resumeFrom makes the download resume a file with that content.
func (n *node) resumeFrom(t *testing.T, content string) *node {
	t.Helper()
	n.config.Resume = true
	if _, err := n.file.WriteString(content); err != nil {
		t.Fatal(err)
	}
	return n
}

func TestResumeFetchesOnlyWhatIsMissing(t *testing.T) {
	i := newImage(t, strings.Repeat("samara ", 3_000_000))
	piece, size := i.info.PieceLength, i.blob.Size
	flipped := func(at int64) string { return i.content[:at] + string(i.content[at]^1) + i.content[at+1:] }
	for sums, c := range map[string]http.HandlerFunc{
		"with sums": i.controller(i.sums(piecesum.BLAKE3).Encode()), "without sums": http.NotFound,
	} {
		for name, tc := range map[string]struct {
			content string
			want    int64
		}{
			"all":                {i.content, 0},
			"a flipped bit":      {flipped(70*piece + 5), piece},
			"one in the last":    {flipped(size - 1), size % piece},
			"a part of the file": {i.content[:77*piece+100], size - 77*piece},
		} {
			t.Run(name+" "+sums, func(t *testing.T) {
				n := newNode(t, i, controllers(t, c), i.origin(t)).resumeFrom(t, tc.content)
				setPeers := n.config.OnNeedPeers
				n.config.OnNeedPeers = func() {
					if n.Checked() != size {
						t.Errorf("peers are wanted after %d of %d bytes were checked", n.Checked(), size)
					}
					setPeers()
				}
				_, p := n.complete(t, openClient(t), i)
				if got := p.FromOrigin + p.FromPeers + p.FromHTTPS; got != tc.want || p.FromFile != size-tc.want {
					t.Errorf("got %+v, want %d bytes from the network", p, tc.want)
				}
			})
		}
	}
}

func TestResumedFileIsSeeded(t *testing.T) {
	i := newImage(t, strings.Repeat("samara ", 200_000))
	swarm, c := openClient(t), controllers(t, http.NotFound)
	newNode(t, i, c).resumeFrom(t, i.content).complete(t, swarm, i)
	newNode(t, i, c, swarm.Addr()).complete(t, openClient(t), i)
}

// A torrent with the SHA-1 sums of other data stands in for a collision.
func TestFileWithOnlyTheRightSHA1SumsIsNotResumedAgain(t *testing.T) {
	i, forged := newImage(t, strings.Repeat("samara ", 200_000)), newImage(t, strings.Repeat("SAMARA ", 200_000))
	torrent := i.torrent
	i.torrent = bytes.Replace(torrent, i.info.Sums, forged.info.Sums, 1)
	n := newNode(t, i, controllers(t, i.controller(nil))).resumeFrom(t, forged.content)
	if _, err := n.Run(t.Context(), openClient(t), n.file); err == nil || !strings.Contains(err.Error(), "SHA-256") {
		t.Fatalf("got %v, want another SHA-256", err)
	}
	n.config.Torrent, n.events = torrent, []string{"first"}
	if n.complete(t, openClient(t), i); n.Checked() != i.blob.Size {
		t.Errorf("%d bytes were checked, want those of the first attempt only", n.Checked())
	}
}

// A rottenDisk is a file with a sector that cannot be read until it is written to.
type rottenDisk struct {
	seeder.File
	at     int64
	mended atomic.Bool
}

func (r *rottenDisk) ReadAt(b []byte, off int64) (int, error) {
	if off <= r.at && r.at < off+int64(len(b)) && !r.mended.Load() {
		return 0, syscall.EIO
	}
	return r.File.ReadAt(b, off)
}

func (r *rottenDisk) WriteAt(b []byte, off int64) (int, error) {
	if off <= r.at && r.at < off+int64(len(b)) {
		r.mended.Store(true)
	}
	return r.File.WriteAt(b, off)
}

func TestUnreadablePieceIsFetchedAgain(t *testing.T) {
	i := newImage(t, strings.Repeat("samara ", 200_000))
	n := newNode(t, i, controllers(t, http.NotFound), i.origin(t)).resumeFrom(t, i.content)
	_, err := n.Run(t.Context(), openClient(t), &rottenDisk{File: n.file, at: 5})
	if p, _ := n.Progress(); err != nil || p.FromFile != i.blob.Size-i.info.PieceLength {
		t.Errorf("got %+v, %v; want all but one piece from the file", p, err)
	}
}

// A failingDisk is a file with errors.
type failingDisk struct {
	file              *os.File
	readErr, flushErr error
	losesWrites       bool
	onFlush           func()
}

func (f failingDisk) ReadAt(b []byte, off int64) (int, error) {
	if f.readErr != nil {
		return 0, f.readErr
	}
	return f.file.ReadAt(b, off)
}

func (f failingDisk) WriteAt(b []byte, off int64) (int, error) {
	if f.losesWrites {
		b = make([]byte, len(b))
	}
	return f.file.WriteAt(b, off)
}

func (f failingDisk) Flush() error {
	f.onFlush()
	return f.flushErr
}

func TestFailingDiskEndsTheDownloadAndBansNobody(t *testing.T) {
	i := newImage(t, strings.Repeat("samara ", 200_000))
	seed, c := openClient(t), controllers(t, i.controller(i.sums(piecesum.BLAKE3).Encode()))
	newNode(t, i, c).resumeFrom(t, i.content).complete(t, seed, i)
	for name, tc := range map[string]struct {
		disk   failingDisk
		resume bool
	}{
		"reading to resume":       {failingDisk{readErr: syscall.EIO}, true},
		"reading a new piece":     {failingDisk{readErr: syscall.EIO}, false},
		"writing in background":   {failingDisk{flushErr: syscall.EIO, losesWrites: true}, false},
		"writing the last pieces": {failingDisk{flushErr: syscall.EIO}, false},
	} {
		t.Run(name, func(t *testing.T) {
			n, swarm := newNode(t, i, c, seed.Addr()), openClient(t)
			n.config.Resume, tc.disk.file = tc.resume, n.file
			tc.disk.onFlush = func() {
				if p, _ := n.Progress(); p.Complete {
					t.Error("the blob is complete before it is durable")
				}
			}
			if _, err := n.Run(t.Context(), swarm, tc.disk); !errors.Is(err, syscall.EIO) {
				t.Errorf("got %v, want the error of the disk", err)
			}
			if banned := swarm.BannedPeers(); len(banned) > 0 {
				t.Errorf("%v are banned", banned)
			}
		})
	}
}
