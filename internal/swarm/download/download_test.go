package download

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/test/fakes/clustertest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func quietLog() *slog.Logger { return slog.New(slog.DiscardHandler) }

// An image is a blob with its torrent.
type image struct {
	content string
	blob    fleet.Blob
	torrent []byte
	info    seeder.Info
}

func newImage(t *testing.T, content string) image {
	t.Helper()
	torrent, err := seeder.MakeInfo(strings.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatal(err)
	}
	info, err := seeder.ParseInfo(torrent)
	if err != nil {
		t.Fatal(err)
	}
	return image{content, fleet.Blob{Digest: info.Digest, Size: info.Size}, torrent, info}
}

func (i image) sums(a piecesum.Algorithm) piecesum.List {
	l := piecesum.List{Algorithm: a, Blob: i.blob, PieceLength: i.info.PieceLength}
	for piece := range slices.Chunk([]byte(i.content), int(i.info.PieceLength)) {
		l.Sums = append(l.Sums, a.Sum(piece))
	}
	return l
}

// origin seeds the image as a controller does, until the test ends.
func (i image) origin(t *testing.T) netip.AddrPort {
	t.Helper()
	s, err := seeder.OpenServer(seeder.ServerConfig{Listen: netip.MustParseAddrPort("127.0.0.1:0")})
	if err != nil {
		t.Fatal(err)
	}
	ran := make(chan error, 1)
	go func() { ran <- s.Run(context.Background()) }()
	t.Cleanup(func() {
		s.Close()
		<-ran
	})
	if err := s.Seed(i.torrent, strings.NewReader(i.content)); err != nil {
		t.Fatal(err)
	}
	return s.Addr()
}

// controller returns the handler of a controller that sends these sums, and ranges of the image.
func (i image) controller(sums []byte) http.HandlerFunc {
	mux := http.NewServeMux()
	mux.Handle(fleet.AgentBlobPath, &rangeServer{content: i.content})
	mux.HandleFunc(fleet.AgentSumsPath+i.blob.Digest.String(), func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(sums)
	})
	return mux.ServeHTTP
}

// controllers returns a node's client of controllers with these handlers.
func controllers(t *testing.T, handlers ...http.HandlerFunc) *client.Client {
	t.Helper()
	cluster := clustertest.New(t, time.Now())
	config := client.Config{Pins: identity.Pinned(cluster.Pin)}
	for _, h := range handlers {
		at := cluster.Controller(cluster.Issue(identity.RoleController, time.Now()), h)
		config.Addresses = append(config.Addresses, at.String())
	}
	c := client.New(config)
	node := cluster.Issue(identity.RoleNode, time.Now())
	c.SetCertificate(&node)
	t.Cleanup(c.Close)
	return c
}

func openClient(t *testing.T) *seeder.Client {
	t.Helper()
	c, err := seeder.Open(seeder.Config{Listen: netip.MustParseAddrPort("127.0.0.1:0")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// A node is a download into a file of the test.
type node struct {
	*Download
	file   *os.File
	events []string
}

// newNode returns a download from peers. Without any it falls back to HTTPS at once.
func newNode(t *testing.T, i image, c Controllers, peers ...netip.AddrPort) *node {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "image"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	n := &node{file: f}
	n.Download = New(Config{
		Blob:         i.blob,
		Torrent:      i.torrent,
		Controllers:  c,
		Logger:       quietLog(),
		OnNeedPeers:  func() { n.SetPeers(peers, nil) },
		OnFirstPiece: func(time.Time) { n.events = append(n.events, "first") },
		OnLastPiece:  func(string) { n.events = append(n.events, "last") },
		OnStall:      func(string) {},
	})
	if len(peers) == 0 {
		n.newPolicy = func(now time.Time) stallPolicy { return newStallPolicy(now.Add(-fallbackAfter)) }
	}
	return n
}

// complete runs the download, checks the file and the events, and returns the detail and the progress.
func (n *node) complete(t *testing.T, swarm *seeder.Client, i image) (string, seeder.Progress) {
	t.Helper()
	detail, err := n.Run(t.Context(), swarm, n.file)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(n.file.Name()); err != nil || string(got) != i.content {
		t.Errorf("the file holds %d bytes that are not the image, %v", len(got), err)
	}
	if want := []string{"first", "last"}; !slices.Equal(n.events, want) {
		t.Errorf("got the events %v, want %v", n.events, want)
	}
	p, ok := n.Progress()
	if !ok || !p.Complete {
		t.Errorf("progress %+v, %v", p, ok)
	}
	return detail, p
}

// From a swarm to a proven file, with the real seeder at both ends.
func TestDownloadFromAnOrigin(t *testing.T) {
	i := newImage(t, strings.Repeat("samara ", 200_000))
	sha, blake := i.sums(piecesum.SHA256).Encode(), i.sums(piecesum.BLAKE3).Encode()
	another := newImage(t, "another").sums(piecesum.SHA256).Encode()
	type handlers = []http.HandlerFunc
	for name, tc := range map[string]struct {
		controllers handlers
		want        string // in the detail
	}{
		"SHA-256 sums":             {handlers{i.controller(sha)}, "each piece by its sha256 sum"},
		"BLAKE3 sums":              {handlers{i.controller(blake)}, "each piece by its blake3 sum"},
		"an old controller":        {handlers{http.NotFound}, "after the last piece; no piece sums: 127.0.0.1"},
		"an old and a new one":     {handlers{http.NotFound, i.controller(sha)}, "each piece by its sha256 sum"},
		"a damaged list":           {handlers{i.controller(sha[:len(sha)-1])}, "it is damaged"},
		"the list of another blob": {handlers{i.controller(another)}, "no piece sums: the controllers' list is for"},
		"a list that is too long":  {handlers{i.controller(make([]byte, piecesum.MaxEncoded+1))}, "more than 4194304"},
	} {
		t.Run(name, func(t *testing.T) {
			detail, p := newNode(t, i, controllers(t, tc.controllers...), i.origin(t)).complete(t, openClient(t), i)
			if !strings.Contains(detail, tc.want) || p.FromHTTPS != 0 {
				t.Errorf("got %q and %+v, want %q and nothing over HTTPS", detail, p, tc.want)
			}
		})
	}
}

func TestDownloadsShareAClient(t *testing.T) {
	first, second := newImage(t, strings.Repeat("first ", 100_000)), newImage(t, strings.Repeat("second ", 100_000))
	swarm, c := openClient(t), controllers(t, http.NotFound)
	for _, i := range []image{first, second} {
		newNode(t, i, c, i.origin(t)).complete(t, swarm, i)
	}
	for _, i := range []image{first, second} {
		newNode(t, i, c, swarm.Addr()).complete(t, openClient(t), i)
	}
}

func TestFailedDownloadCanBeRepeated(t *testing.T) {
	i := newImage(t, strings.Repeat("samara ", 200_000))
	n, swarm := newNode(t, i, controllers(t, http.NotFound), i.origin(t)), openClient(t)
	ctx, cancel := context.WithCancel(t.Context())
	setPeers := n.config.OnNeedPeers
	n.config.OnNeedPeers = cancel
	if _, err := n.Run(ctx, swarm, n.file); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	if p, ok := n.Progress(); ok {
		t.Errorf("a failed download has the progress %+v", p)
	}
	n.config.OnNeedPeers = setPeers
	n.complete(t, swarm, i)
}

func TestWrongSumsAreNotUsedAgain(t *testing.T) {
	i := newImage(t, strings.Repeat("samara ", 200_000))
	wrong := i.sums(piecesum.SHA256)
	wrong.Sums[2][0]++
	n := newNode(t, i, controllers(t, i.controller(wrong.Encode())))
	if detail, err := n.Run(t.Context(), openClient(t), n.file); !errors.Is(err, ErrSums) {
		t.Fatalf("got %q, %v; want ErrSums", detail, err)
	}
	if detail, _ := n.complete(t, openClient(t), i); !strings.Contains(detail, "no piece sums: "+ErrSums.Error()) {
		t.Errorf("the second attempt ended with %q", detail)
	}
}

// Where torrent and pieces agree with each other but not with the digest, doing without the sums accepts nothing.
func TestDoctoredTorrentIsRejectedWithAndWithoutSums(t *testing.T) {
	i, doctored := newImage(t, strings.Repeat("samara ", 200_000)), newImage(t, strings.Repeat("SAMARA ", 200_000))
	i.torrent = bytes.Replace(i.torrent, i.info.Sums, doctored.info.Sums, 1)
	sums := i.sums(piecesum.SHA256).Encode()
	i.content = doctored.content
	n := newNode(t, i, controllers(t, i.controller(sums)))
	for _, want := range []string{ErrSums.Error(), "verify the image: it has SHA-256", ErrSums.Error()} {
		if detail, err := n.Run(t.Context(), openClient(t), n.file); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("got %q, %v; want the error %q", detail, err, want)
		}
	}
}

func TestVerifyRejectsCorruptData(t *testing.T) {
	content := strings.Repeat("samara ", 300_000)
	root := newImage(t, content).blob
	for name, tc := range map[string]struct {
		content string
		good    bool
	}{
		"right":                           {content, true},
		"one bit wrong":                   {content[:1_500_000] + "S" + content[1_500_001:], false},
		"too short":                       {content[1:], false},
		"nothing":                         {"", false},
		"longer, ignored beyond the size": {content + "x", true},
	} {
		t.Run(name, func(t *testing.T) {
			err := verify(strings.NewReader(tc.content), root)
			if (err == nil) != tc.good {
				t.Errorf("got %v", err)
			}
		})
	}
}
