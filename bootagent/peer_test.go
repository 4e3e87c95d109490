package bootagent

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/swarm/delta"
	"github.com/samara-hpc/samara/seeder"
)

// A fakeController answers agents as a controller does.
type fakeController struct {
	l        *lab
	manifest fleet.Manifest
	content  string
	sums     atomic.Pointer[piecesum.List] // nil for none
	reuse    atomic.Pointer[delta.Map]     // nil for none
	answer   atomic.Pointer[fleet.ReportResponse]
	reports  chan fleet.Report
}

// newFakeController starts a controller whose machines all boot content.
func newFakeController(t *testing.T, content string) (*fakeController, netip.AddrPort) {
	t.Helper()
	b := &fakeController{l: newLab(t), manifest: manifestFor(t, content), reports: make(chan fleet.Report, 1024)}
	b.content = content
	b.answer.Store(&fleet.ReportResponse{})
	at := b.l.Controller(b.l.Issue(identity.RoleController, time.Now()), b.serve)
	b.manifest.Controllers = []fleet.Controller{{ID: "c1", Address: at.Addr(), Ports: fleet.Ports{Control: at.Port()}}}
	return b, at
}

func (b *fakeController) serve(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == fleet.AgentEnrollPath:
		var in fleet.EnrollRequest
		_ = json.NewDecoder(r.Body).Decode(&in)
		request, err := x509.ParseCertificateRequest(in.CSR)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		chain, err := b.l.Authority.Issue(identity.Subject{Role: identity.RoleNode, Name: b.manifest.Node}, request.PublicKey, nil, time.Now(), identity.NodeLife)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(fleet.EnrollResponse{Certificate: chain, Manifest: b.manifest})
	case r.URL.Path == fleet.AgentReportPath:
		var report fleet.Report
		_ = json.NewDecoder(r.Body).Decode(&report)
		select {
		case b.reports <- report:
		default:
		}
		_ = json.NewEncoder(w).Encode(b.answer.Load())
	case strings.HasPrefix(r.URL.Path, fleet.AgentSumsPath) && b.sums.Load() != nil:
		_, _ = w.Write(b.sums.Load().Encode())
	case strings.HasPrefix(r.URL.Path, fleet.AgentMapPath) && b.reuse.Load() != nil:
		_, _ = w.Write(b.reuse.Load().Encode())
	case strings.HasPrefix(r.URL.Path, fleet.AgentBlobPath):
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(b.content))
	default:
		http.NotFound(w, r)
	}
}

// offering serves an image to the swarm as a controller does, until the test ends.
func offering(t *testing.T, m fleet.Manifest, content string) *seeder.Server {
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
	if err := s.Seed(m.Torrent, strings.NewReader(content)); err != nil {
		t.Fatal(err)
	}
	return s
}

// commandLine returns what a boot script gives the kernel.
func (l *lab) commandLine(controller netip.AddrPort) string {
	return fmt.Sprintf("samara.ctl=%s samara.ca=%s samara.image=debian:1", controller, l.Pin)
}

// peerAt returns the agent of a peer that has a loopback address without DHCP.
func peerAt(address, dir string) *agent {
	a := testAgent(quietLog(), dir)
	a.network = func(context.Context) (string, error) {
		a.iface.Lease.Prefix = netip.PrefixFrom(netip.MustParseAddr(address), 8)
		return address, nil
	}
	return a
}

// startPeer runs a peer at a loopback address until the test ends or stop is called.
func startPeer(t *testing.T, b *fakeController, controller netip.AddrPort, address string) (dir string, complete <-chan seeder.Progress, stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	dir = t.TempDir()
	done, ended := make(chan seeder.Progress, 1), make(chan error, 1)
	a := withoutRoot(peerAt(address, dir))
	go func() {
		ended <- a.runPeer(ctx, PeerConfig{
			CommandLine: b.l.commandLine(controller),
			OnComplete:  func(p seeder.Progress) { done <- p },
		})
	}()
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("RunPeer: %v", err)
		}
	}
	t.Cleanup(stop)
	return dir, done, stop
}

func TestPeerDownloadsAndSeedsAsANodeDoes(t *testing.T) {
	content := strings.Repeat("samara ", 200_000)
	b, at := newFakeController(t, content)
	b.manifest.SwarmPort = 17602
	origin := offering(t, b.manifest, content)
	b.answer.Store(&fleet.ReportResponse{Origin: []netip.AddrPort{origin.Addr()}, Interval: 500 * time.Millisecond})
	dir, complete, stop := startPeer(t, b, at, "127.0.0.61")
	if p := receive(t, complete); p.Have != int64(len(content)) {
		t.Errorf("completed with %+v", p)
	}
	if got, err := os.ReadFile(filepath.Join(dir, b.manifest.Root.Digest.String()+".squashfs")); err != nil || string(got) != content {
		t.Errorf("the file holds %d bytes, %v", len(got), err)
	}
	for r := receive(t, b.reports); !r.Swarm.Complete || r.Phases[len(r.Phases)-1].Phase != fleet.PhaseVerified; r = receive(t, b.reports) {
	}

	// The next node has the first one alone.
	origin.Close()
	b.answer.Store(&fleet.ReportResponse{Peers: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.61:17602")}, Interval: 500 * time.Millisecond})
	_, complete, stopSecond := startPeer(t, b, at, "127.0.0.62")
	if p := receive(t, complete); p.FromPeers != int64(len(content)) || p.FromOrigin != 0 {
		t.Errorf("the second completed with %+v", p)
	}
	stopSecond()
	stop()
}

// A wrong list makes a node ban the neighbour that sends the right piece. Its next attempt uses that neighbour again.
func TestPeerRecoversFromWrongSums(t *testing.T) {
	const content = "an image of one piece"
	b, at := newFakeController(t, content)
	b.manifest.SwarmPort = 17602
	b.answer.Store(&fleet.ReportResponse{Origin: []netip.AddrPort{offering(t, b.manifest, content).Addr()}})
	_, complete, _ := startPeer(t, b, at, "127.0.0.65")
	receive(t, complete)

	root := b.manifest.Root
	b.sums.Store(&piecesum.List{
		Algorithm:   piecesum.SHA256,
		Blob:        root,
		PieceLength: seeder.PieceLength(root.Size),
		Sums:        []piecesum.Sum{{1}},
	})
	b.answer.Store(&fleet.ReportResponse{Peers: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.65:17602")}})
	_, complete, _ = startPeer(t, b, at, "127.0.0.66")
	if p := <-complete; p.FromPeers != root.Size || p.FromHTTPS != 0 { // after the 20 s of a stall
		t.Errorf("completed with %+v", p)
	}
	for {
		r := receive(t, b.reports)
		last := r.Phases[len(r.Phases)-1]
		if last.Phase == fleet.PhaseVerified && strings.Contains(last.Detail, "contradicts the torrent") {
			if len(r.Swarm.BannedPeers) > 0 {
				t.Errorf("it reports the bans %v", r.Swarm.BannedPeers)
			}
			return
		}
	}
}

// A node with seed_after_boot never keeps its image, and reports that it does not seed.
func TestPeerWithSeedNeverDoesNotSeed(t *testing.T) {
	content := strings.Repeat("samara ", 200_000)
	b, at := newFakeController(t, content)
	b.manifest.SwarmPort, b.manifest.SeedAfterBoot = 17602, fleet.SeedNever
	origin := offering(t, b.manifest, content)
	b.answer.Store(&fleet.ReportResponse{Origin: []netip.AddrPort{origin.Addr()}, Interval: 500 * time.Millisecond, SeedAfterBoot: fleet.SeedNever})
	dir, complete, stop := startPeer(t, b, at, "127.0.0.63")
	receive(t, complete)
	r := receive(t, b.reports)
	for ; !r.Swarm.Ended; r = receive(t, b.reports) {
		if r.Swarm.Paused != "" {
			t.Errorf("paused by %q before its end", r.Swarm.Paused)
		}
	}
	if !r.Swarm.Complete || r.Swarm.Paused != "seed_after_boot is never" || r.Failure != "" {
		t.Errorf("reported %+v", r)
	}
	if got, err := os.ReadFile(filepath.Join(dir, b.manifest.Root.Digest.String()+".squashfs")); err != nil || string(got) != content {
		t.Errorf("the file holds %d bytes, %v", len(got), err)
	}
	stop()
}

func TestPeerEndsWhenItIsRejected(t *testing.T) {
	l := newLab(t)
	at := l.serve(refuseWith(http.StatusForbidden, "no such image"))
	err := withoutRoot(peerAt("127.0.0.64", t.TempDir())).runPeer(t.Context(), PeerConfig{CommandLine: l.commandLine(at)})
	if err == nil || !strings.Contains(err.Error(), "no such image") {
		t.Errorf("got %v", err)
	}
	if err := RunPeer(t.Context(), quietLog(), PeerConfig{}); err == nil || !strings.Contains(err.Error(), "samara.ctl") {
		t.Errorf("without a command line: %v", err)
	}
}

// Controllers send the image again to a wave that starts before they know of the wave before it.
func TestACompleteDownloadIsReportedWithoutDelay(t *testing.T) {
	const content = "samara"
	a := peerAt("127.0.0.64", t.TempDir())
	b, at := newFakeController(t, content)
	noError(t, a.actAs(PeerConfig{CommandLine: b.l.commandLine(at)}))
	defer a.session.client.Close()
	a.manifest = b.manifest
	swarm, err := seeder.Open(seeder.Config{Listen: netip.MustParseAddrPort("127.0.0.64:0")})
	noError(t, err)
	defer swarm.Close()
	file, err := os.Create(a.image.fileName())
	noError(t, err)
	defer func() { noError(t, file.Close()) }()
	d, done := a.image.newDownload(), make(chan error, 1)
	go func() {
		_, err := d.Run(t.Context(), swarm, file)
		done <- err
	}()
	receive(t, a.timeline.Urgent) // it asks for peers
	d.SetPeers(nil, []netip.AddrPort{offering(t, b.manifest, content).Addr()})
	noError(t, receive(t, done))
	if len(a.timeline.Urgent) == 0 {
		t.Error("the report of the last piece waits for more changes")
	}
}
