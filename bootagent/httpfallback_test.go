package bootagent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/identity"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/test/fakes/clustertest"
)

// A fakeSource is a rangeSource that answers as a test wants.
type fakeSource struct {
	controllers []netip.AddrPort

	mu     sync.Mutex
	asked  []string // controller and offset, in order
	answer func(from netip.AddrPort, off int64, into []byte) error
}

func (s *fakeSource) Addresses() (list []string) {
	for _, c := range s.controllers {
		list = append(list, c.String())
	}
	return list
}

func (s *fakeSource) ReadRange(_ context.Context, controller string, _ fleet.Digest, off int64, into []byte) error {
	from := netip.MustParseAddrPort(controller)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = append(s.asked, fmt.Sprintf("%d %d+%d", from.Port(), off, len(into)))
	return s.answer(from, off, into)
}

// A fakeSink is a pieceSink with pieces of 1 MiB.
type fakeSink struct {
	mu   sync.Mutex
	have []bool
	put  func(off int64) error
}

func (g *fakeSink) Missing(limit int) (missing []seeder.Range) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i, have := range g.have {
		if !have && len(missing) < limit {
			missing = append(missing, seeder.Range{Off: int64(i) << 20, Len: 1 << 20})
		}
	}
	return missing
}

func (g *fakeSink) Put(off int64, b []byte) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.put != nil {
		if err := g.put(off); err != nil {
			return err
		}
	}
	g.have[off>>20] = true
	return nil
}

func (g *fakeSink) missing() int { return len(g.Missing(len(g.have))) }

func controllersAt(ports ...uint16) (list []netip.AddrPort) {
	for _, p := range ports {
		list = append(list, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, 1}), p))
	}
	return list
}

// runFallback runs a fallback in a bubble until stop is called.
func runFallback(t *testing.T, s *fakeSource, g *fakeSink) (f *httpFallback, stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	f = newHTTPFallback(quietLog(), s, fleet.Digest{1}, 1<<20)
	done := make(chan struct{})
	go func() { defer close(done); f.run(ctx, g) }()
	return f, func() { cancel(); <-done }
}

func TestFallbackFetchesWhileEnabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSource{controllers: controllersAt(1), answer: func(netip.AddrPort, int64, []byte) error {
			time.Sleep(time.Second)
			return nil
		}}
		g := &fakeSink{have: make([]bool, 11)}
		g.have[2] = true
		f, stop := runFallback(t, s, g)
		time.Sleep(time.Minute)
		synctest.Wait()
		if len(s.asked) != 0 {
			t.Errorf("asked %v before it was enabled", s.asked)
		}
		f.enabled.Store(true)
		time.Sleep(2500 * time.Millisecond)
		synctest.Wait()
		f.enabled.Store(false)
		time.Sleep(time.Minute)
		synctest.Wait()
		if want := []string{"1 0+2097152", "1 3145728+4194304", "1 7340032+4194304"}; !slices.Equal(s.asked, want) {
			t.Errorf("asked %v, want %v", s.asked, want)
		}
		if g.missing() != 0 || f.lastError() != "" {
			t.Errorf("%d pieces are missing, %q", g.missing(), f.lastError())
		}
		stop()
	})
}

func TestFallbackHonoursRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		var firstAgain time.Duration
		calls := map[uint16]int{}
		s := &fakeSource{controllers: controllersAt(1, 2)}
		s.answer = func(from netip.AddrPort, _ int64, _ []byte) error {
			calls[from.Port()]++
			if calls[from.Port()] == 1 {
				return &fleet.Error{Code: "busy", Text: "8 nodes", RetryAfter: 40 * time.Second}
			}
			if firstAgain == 0 {
				firstAgain = time.Since(begin)
			}
			return nil
		}
		g := &fakeSink{have: make([]bool, 4)}
		f, stop := runFallback(t, s, g)
		f.enabled.Store(true)
		time.Sleep(5 * time.Second)
		synctest.Wait()
		s.mu.Lock()
		if calls[1] != 1 || calls[2] != 1 {
			t.Errorf("controllers were asked %v times within 5 s, want each once", calls)
		}
		s.mu.Unlock()
		if f.lastError() == "" {
			t.Error("busy controllers are not reported")
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		stop()
		if firstAgain < 30*time.Second || firstAgain > 51*time.Second || g.missing() != 0 {
			t.Errorf("asked again after %s, %d pieces missing", firstAgain, g.missing())
		}
	})
}

func TestFallbackAvoidsControllersThatFail(t *testing.T) {
	for name, fail := range map[string]func(g *fakeSink) error{
		"cannot be reached": func(*fakeSink) error { return errors.New("connection refused") },
		"has no such image": func(*fakeSink) error { return fleet.ErrNotFound },
		"sends wrong bytes": func(*fakeSink) error { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				bad := 0
				wrong := false
				g := &fakeSink{have: make([]bool, 64)}
				g.put = func(int64) error {
					if wrong {
						return fmt.Errorf("putting: %w", seeder.ErrPiece)
					}
					return nil
				}
				s := &fakeSource{controllers: controllersAt(1, 2)}
				s.answer = func(from netip.AddrPort, _ int64, _ []byte) error {
					time.Sleep(100 * time.Millisecond)
					wrong = from.Port() == 1 && name == "sends wrong bytes"
					if from.Port() == 1 {
						bad++
						return fail(g)
					}
					return nil
				}
				f, stop := runFallback(t, s, g)
				f.enabled.Store(true)
				time.Sleep(time.Minute)
				synctest.Wait()
				stop()
				if g.missing() != 0 || bad > 6 {
					t.Errorf("%d pieces are missing, the controller that fails was asked %d times", g.missing(), bad)
				}
			})
		})
	}
}

// A rangeServer sends ranges of content to nodes, as a controller does.
type rangeServer struct {
	content string
	busy    atomic.Int32 // requests to refuse
	asked   atomic.Int32
	served  atomic.Int32
}

func (s *rangeServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.asked.Add(1)
	if who, err := identity.PeerSubject(r.TLS); err != nil || who.Role != identity.RoleNode {
		http.Error(w, `{"error":"nodes only"}`, http.StatusForbidden)
		return
	}
	if s.busy.Add(-1) >= 0 {
		w.Header().Set("Retry-After", "1")
		http.Error(w, `{"code":"busy","error":"8 nodes"}`, http.StatusServiceUnavailable)
		return
	}
	s.served.Add(1)
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(s.content))
}

// download begins one into a file of the test, without peers.
func download(t *testing.T, m fleet.Manifest) (*seeder.Client, *seeder.Download, *os.File) {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "image"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	c := openClient(t)
	d, err := c.Fetch(m.Torrent, m.Root, f)
	if err != nil {
		t.Fatal(err)
	}
	return c, d, f
}

// One controller lies, one is busy for a while, one is dead: the node gets its image from them all the same, and a
// neighbour gets it from the node.
func TestFallbackCompletesADownload(t *testing.T) {
	content := strings.Repeat("samara ", 1_500_000)
	m := manifestFor(t, content)
	l := newLab(t)
	good, liar := &rangeServer{content: content}, &rangeServer{content: strings.Repeat("x", len(content))}
	good.busy.Store(2)
	s := l.agent(l.Controller(l.Issue(identity.RoleController, time.Now()), good.ServeHTTP),
		l.Controller(l.Issue(identity.RoleController, time.Now()), liar.ServeHTTP), clustertest.ClosedPort(t))
	node := l.Issue(identity.RoleNode, time.Now())
	s.client.SetCertificate(&node)

	client, d, file := download(t, m)
	info, err := seeder.ParseInfo(m.Torrent)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	f := newHTTPFallback(quietLog(), s.client, m.Root.Digest, info.PieceLength)
	done := make(chan struct{})
	go func() { defer close(done); f.run(ctx, d) }()
	f.enabled.Store(true)
	if err := d.Wait(ctx); err != nil {
		t.Fatalf("%v; %s", err, f.lastError())
	}
	if err := verify(d.Reader(ctx), m.Root); err != nil {
		t.Error(err)
	}
	if got := d.Progress(); got.FromHTTPS != int64(len(content)) || got.FromPeers+got.FromOrigin != 0 {
		t.Errorf("progress %+v", got)
	}
	got, err := io.ReadAll(io.NewSectionReader(file, 0, int64(len(content))+1))
	if err != nil || !bytes.Equal(got, []byte(content)) {
		t.Errorf("the file holds %d bytes, %v", len(got), err)
	}
	if n := liar.asked.Load(); n > 1 {
		t.Errorf("the controller that lied was asked %d times", n)
	}
	if n := good.served.Load(); n < 3 || n > 4 { // it may begin anywhere, and go round
		t.Errorf("%d ranges were sent of 10 MiB, want 4 MiB at a time", n)
	}

	_, second, _ := download(t, m)
	second.AddPeers([]netip.AddrPort{client.Addr()})
	if err := second.Wait(ctx); err != nil {
		t.Errorf("a neighbour of the node: %v", err)
	}
	if got := second.Progress(); got.FromPeers != int64(len(content)) {
		t.Errorf("the neighbour's progress %+v", got)
	}
	cancel()
	<-done
}
