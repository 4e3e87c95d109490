package download

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/identity"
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
	s.asked = append(s.asked, fmt.Sprintf("%d %d+%d", from.Port(), off, len(into)))
	s.mu.Unlock()
	return s.answer(from, off, into)
}

// A fakeSink is a pieceSink with pieces of 1 MiB.
type fakeSink struct {
	mu   sync.Mutex
	have []bool
	put  func(b []byte) error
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
	if g.put != nil {
		if err := g.put(b); err != nil {
			return err
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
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

// While pieces are being verified further requests start, as far as there are buffers, and never two to one controller.
func TestFallbackOverlapsRequests(t *testing.T) {
	for name, ports := range map[string][]uint16{"one controller": {1}, "five": {1, 2, 3, 4, 5}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var sending [6]atomic.Bool
				s := &fakeSource{controllers: controllersAt(ports...)}
				s.answer = func(from netip.AddrPort, _ int64, _ []byte) error {
					if sending[from.Port()].Swap(true) {
						t.Errorf("two requests at once to %s", from)
					}
					defer sending[from.Port()].Store(false)
					time.Sleep(time.Second)
					return nil
				}
				verified := make(chan struct{})
				g := &fakeSink{have: make([]bool, 64), put: func([]byte) error { <-verified; return nil }}
				f, stop := runFallback(t, s, g)
				f.enabled.Store(true)
				time.Sleep(time.Minute)
				synctest.Wait()
				if len(s.asked) != fallbackRequests {
					t.Errorf("asked %v before a piece was verified, want %d requests", s.asked, fallbackRequests)
				}
				close(verified)
				time.Sleep(time.Minute)
				stop()
				if g.missing() != 0 || len(s.asked) != 16 {
					t.Errorf("%d pieces are missing after the requests %v, want none after 16", g.missing(), s.asked)
				}
			})
		})
	}
}

func TestFallbackHonoursRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		var firstAgain time.Duration
		calls := map[uint16]int{}
		s := &fakeSource{controllers: controllersAt(1, 2)}
		s.answer = func(from netip.AddrPort, _ int64, _ []byte) error {
			s.mu.Lock()
			defer s.mu.Unlock()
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
				g := &fakeSink{have: make([]bool, 64)}
				g.put = func(b []byte) error {
					if b[0] == 1 {
						return fmt.Errorf("putting: %w", seeder.ErrPiece)
					}
					return nil
				}
				s := &fakeSource{controllers: controllersAt(1, 2)}
				s.answer = func(from netip.AddrPort, _ int64, into []byte) error {
					time.Sleep(100 * time.Millisecond)
					into[0] = byte(from.Port())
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
	if !strings.HasPrefix(r.URL.Path, fleet.AgentBlobPath) {
		http.NotFound(w, r)
		return
	}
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

// One controller lies, one is busy for a while, one is dead: the node gets its image from them all the same, and a
// neighbour gets it from the node.
func TestFallbackCompletesADownload(t *testing.T) {
	i := newImage(t, strings.Repeat("samara ", 1_500_000))
	good, liar := &rangeServer{content: i.content}, &rangeServer{content: strings.Repeat("x", len(i.content))}
	good.busy.Store(2)
	c := controllers(t, good.ServeHTTP, liar.ServeHTTP)
	c.SetAddresses(append(c.Addresses(), clustertest.ClosedPort(t).String()))
	swarm := openClient(t)
	_, p := newNode(t, i, c).complete(t, swarm, i)
	if p.FromHTTPS != i.blob.Size || p.FromPeers+p.FromOrigin != 0 {
		t.Errorf("progress %+v", p)
	}
	if n := liar.asked.Load(); n > fallbackRequests { // requests may start while its first answer is verified
		t.Errorf("the controller that lied was asked %d times", n)
	}
	if n := good.served.Load(); n < 3 || n > 4 { // it may begin anywhere, and go round
		t.Errorf("%d ranges were sent of 10 MiB, want 4 MiB at a time", n)
	}
	if _, p := newNode(t, i, c, swarm.Addr()).complete(t, openClient(t), i); p.FromPeers != i.blob.Size {
		t.Errorf("the neighbour's progress %+v", p)
	}
}

func TestFallbackUsesThePieceSums(t *testing.T) {
	i := newImage(t, strings.Repeat("samara ", 1_500_000))
	c := controllers(t, i.controller(i.sums(piecesum.BLAKE3).Encode()))
	detail, p := newNode(t, i, c).complete(t, openClient(t), i)
	if !strings.Contains(detail, "each piece by its blake3 sum") || p.FromHTTPS != i.blob.Size {
		t.Errorf("got %q and %+v", detail, p)
	}
}
