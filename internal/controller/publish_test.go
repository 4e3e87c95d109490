package controller

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// soon is how long a test waits for what takes a fraction of a second on an idle machine.
const soon = 30 * time.Second

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for limit := time.Now().Add(soon); !ok(); <-tick.C {
		if time.Now().After(limit) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}

// A syncBuffer is a log that several goroutines write.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

// A copyOfBook is the state as one controller reads it.
type copyOfBook struct {
	*statetest.Store
	leads bool
}

func (c copyOfBook) Leading(ctx context.Context) (context.Context, error) {
	if c.leads {
		return ctx, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func programsWith(agent string) initramfs.Programs {
	return initramfs.Programs{Init: []byte("first stage"), Agent: []byte(agent)}
}

// A head is one controller that imports images.
type head struct {
	*images
	logs syncBuffer
	dead atomic.Bool // to the others
}

// Pull implements replication.PeerClient.
func (h *head) Pull(ctx context.Context, _ string, r replication.PullRequest, progress func(api.Progress)) error {
	return h.manager.Pull(ctx, r, progress)
}

// Blob implements replication.PeerClient.
func (h *head) Blob(_ context.Context, _ string, d fleet.Digest) (io.ReadCloser, int64, error) {
	return h.manager.OpenBlob(d)
}

// RootSums implements replication.PeerClient.
func (h *head) RootSums(_ context.Context, _ string, d fleet.Digest) ([]byte, error) {
	return h.blobs.EncodedRootSums(d), nil
}

// ImageMap implements replication.PeerClient.
func (h *head) ImageMap(_ context.Context, _ string, old, next fleet.Digest) ([]byte, error) {
	if m := h.manager.Map(old, next); m != nil {
		return m.Encode(), nil
	}
	return nil, fleet.ErrNotFound
}

// A scene is the controllers of one cluster, of which the first leads.
type scene struct {
	statetest.Store
	heads []*head
}

// newScene returns n controllers, of which only the swarm ports run.
func newScene(t *testing.T, n int) *scene {
	t.Helper()
	s := &scene{}
	cluster := fleet.Cluster{Name: "c", ID: "id", CA: []byte("ca"), CAKey: []byte("key"), Format: fleet.Format,
		MeshKey: make([]byte, 32), IDKey: make([]byte, 32)}
	for i := range n {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 10, byte(1 + i)}), 0)
		server, err := seeder.OpenServer(seeder.ServerConfig{Listen: at, IsController: netip.Addr.IsLoopback})
		must(t, err)
		swarm, err := seeder.Open(seeder.Config{Listen: at, DialOnly: true})
		must(t, err)
		server.ForwardTo(swarm)
		blobs, err := blob.Open(t.TempDir())
		must(t, err)
		runDuring(t, component{"seeder", server.Run}, component{"fetcher", swarm.Run})
		self := fleet.Controller{ID: string(rune('a' + i)), Address: at.Addr(),
			Ports: fleet.Ports{Control: 1, Boot: 1, Swarm: server.Addr().Port(), Gossip: 1}}
		h := &head{images: &images{
			self:  self.ID,
			store: copyOfBook{&s.Store, i == 0},
			blobs: blobs,
			ready: func() error { return nil },
			agent: func(string) (initramfs.Programs, error) { return programsWith("agent"), nil },
		}}
		h.logger = slog.New(slog.NewTextHandler(&h.logs, nil))
		h.manager = replication.New(replication.Config{
			Self: self, Blobs: blobs, Server: server, Swarm: swarm, Store: s, Logger: h.logger,
			Peers:   func() []replication.Peer { return s.others(h) },
			Running: func(fleet.Digest) bool { return false },
			Nodes:   func(fleet.Digest) []netip.AddrPort { return nil },

			MaxRequest: func() int64 { return 0 },
		})
		s.heads, cluster.Controllers = append(s.heads, h), append(cluster.Controllers, self)
	}
	_, err := s.Propose(t.Context(), fleet.Entry{Command: &fleet.InitCluster{Cluster: cluster}})
	must(t, err)
	return s
}

func (s *scene) others(than *head) (all []replication.Peer) {
	for _, h := range s.heads {
		if h != than {
			all = append(all, replication.Peer{Controller: h.manager.Self, Client: h, Alive: !h.dead.Load()})
		}
	}
	return all
}

// runDuring runs components until the test ends.
func runDuring(t *testing.T, components ...component) {
	ended := make(chan error)
	go func() { ended <- runAll(t.Context(), components) }()
	t.Cleanup(func() { must(t, <-ended) })
}

// run has all controllers replicate blobs and rebuild initramfs until the test ends.
func (s *scene) run(t *testing.T) {
	for _, h := range s.heads {
		runDuring(t, component{"blob replication", h.manager.Run}, component{"initramfs", h.refresh})
	}
}

func (h *head) put(t *testing.T, content []byte) fleet.Blob {
	t.Helper()
	b, err := h.write(func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
	must(t, err)
	return b
}

// version writes the blobs of an image version, whose root is no squashfs.
func (h *head) version(t *testing.T, seed int) fleet.ImageVersion {
	t.Helper()
	put := func(what string) fleet.Blob { return h.put(t, fmt.Append(nil, what, seed)) }
	v := fleet.ImageVersion{Root: put("root"), Kernel: put("kernel"), Initramfs: put("initramfs"), KernelRelease: "6",
		Arch: "amd64", Imported: time.Now().UTC()}
	info, err := seeder.MakeInfo(bytes.NewReader(fmt.Append(nil, "root", seed)), v.Root.Size)
	must(t, err)
	v.Torrent = h.put(t, info)
	must(t, h.blobs.BuildPieceSums(t.Context(), v.Root.Digest, seeder.PieceLength(v.Root.Size)))
	return v
}

// add makes v a version of image "i", whoever holds it.
func (s *scene) add(t *testing.T, v fleet.ImageVersion) {
	t.Helper()
	var all []string
	for _, h := range s.heads {
		all = append(all, h.self)
	}
	_, err := s.Propose(t.Context(), fleet.Entry{Command: &fleet.AddImageVersion{Image: "i", Version: v, Holders: all}})
	must(t, err)
}

func TestAnImportIsRefusedBeforeItsWorkIfTooFewControllersAnswer(t *testing.T) {
	s := newScene(t, 3)
	s.heads[1].dead.Store(true)
	if err := s.heads[0].manager.CheckMajority("image i"); err != nil {
		t.Errorf("two of three answer: %v", err)
	}
	s.heads[2].dead.Store(true)
	_, err := s.heads[0].Import(t.Context(), api.ImportRequest{Name: "i"}, func(p api.Progress) {
		t.Errorf("it has begun: %+v", p)
	})
	if !errors.Is(err, fleet.ErrUnavailable) {
		t.Fatalf("got %v, want %v", err, fleet.ErrUnavailable)
	}
	for _, part := range []string{
		"image i", "1 of 3 controllers answer", "start samara on b, c", "samara controller remove",
	} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("got %q, want %q in it", err, part)
		}
	}
}

func TestEveryControllerHasThePieceSumsWhenAnImportReturns(t *testing.T) {
	s := newScene(t, 2) // neither builds sums in the background, since they do not run
	a := s.heads[0]
	v := a.version(t, 1)
	_, err := a.publish(t.Context(), api.ImportRequest{Name: "i"}, v, func() {}, func(api.Progress) {})
	must(t, err)
	for _, h := range s.heads {
		for _, algorithm := range []piecesum.Algorithm{piecesum.SHA256, piecesum.BLAKE3} {
			l, err := piecesum.Parse(h.manager.PieceSums(v.Root.Digest, algorithm))
			if err != nil || l.Algorithm != algorithm || l.Verify(0, []byte("root1")) != nil {
				t.Errorf("controller %s, %s: got %v and %v, want the sum of the root", h.self, algorithm, l, err)
			}
		}
	}
}

// version returns the only version of image "i".
func (s *scene) version(t *testing.T) fleet.ImageVersion {
	t.Helper()
	_, v, err := s.State().ImageVersion(fleet.ImageRef{Name: "i"})
	must(t, err)
	return v
}

func TestOnlyTheLeaderRenewsInitramfs(t *testing.T) {
	var mu sync.Mutex
	built := map[string]int{} // attempts, by controller
	s := newScene(t, 2)
	for _, h := range s.heads {
		h.agent = func(string) (initramfs.Programs, error) {
			mu.Lock()
			defer mu.Unlock()
			built[h.self]++
			return programsWith("agent of " + h.self), nil
		}
	}
	a, b := s.heads[0], s.heads[1]
	stale, fresh := a.version(t, 1), a.version(t, 10)
	fresh.Agent = programsWith("agent of a").Digest()
	s.add(t, stale)
	s.add(t, fresh)
	s.run(t)
	eventually(t, "the leader to try", func() bool { return strings.Contains(a.logs.String(), "cannot rebuild") })
	eventually(t, "b to fetch all", func() bool { return b.manager.Counts().Have == 8 })
	mu.Lock()
	defer mu.Unlock()
	if built["a"] == 0 || built["b"] != 0 {
		t.Errorf("tries: %v, want some of a and none of b", built)
	}
	if log := a.logs.String(); strings.Count(log, "cannot rebuild") != 1 || !strings.Contains(log, "i:1") {
		t.Errorf("the root of neither version is a squashfs, and only i:1 has another agent: a logged %s", log)
	}
}

func TestAnInitramfsIsOnAMajorityWhenItIsSet(t *testing.T) {
	s := newScene(t, 3)
	a, b, c := s.heads[0], s.heads[1], s.heads[2]
	s.add(t, a.version(t, 1))
	c.dead.Store(true)
	made := a.put(t, []byte("made"))
	set := &fleet.SetInitramfs{Image: "i", Version: 1, Initramfs: made, Agent: fleet.Digest{1}}
	must(t, a.setInitramfs(t.Context(), set, func() {}))
	if got := s.version(t).Initramfs; got != made {
		t.Errorf("got %v, want %v", got, made)
	}
	must(t, b.blobs.Verify(t.Context(), made.Digest))
	b.dead.Store(true)
	other := a.put(t, []byte("other"))
	set = &fleet.SetInitramfs{Image: "i", Version: 1, Initramfs: other, Agent: fleet.Digest{2}}
	err := a.setInitramfs(t.Context(), set, func() {})
	if !errors.Is(err, fleet.ErrUnavailable) || s.version(t).Initramfs != made {
		t.Errorf("got %v and %v, want %v and no change", err, s.version(t).Initramfs, fleet.ErrUnavailable)
	}
}
