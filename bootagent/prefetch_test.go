package bootagent

import (
	"context"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/imagecache"
	"github.com/samara-hpc/samara/internal/node/reportloop"
	"github.com/samara-hpc/samara/seeder"
)

// A prefetchLab is a peer that runs one image, and an origin that also seeds the next one.
type prefetchLab struct {
	t          *testing.T
	controller *fakeController
	address    netip.AddrPort // of controller
	origin     *seeder.Server
	content    string // of the next image
	next       fleet.Manifest
	agent      *agent
	available  atomic.Int64 // bytes of its 1 GiB of RAM
	stop       func()
}

// newPrefetchLab returns once the peer takes orders. prepare may change the lab before the peer starts.
func newPrefetchLab(t *testing.T, prepare func(*prefetchLab)) *prefetchLab {
	t.Helper()
	return newPrefetchLabOf(t, "the image that runs", strings.Repeat("the next one ", 100_000), prepare)
}

// newPrefetchLabOf is newPrefetchLab for the contents of the two images.
func newPrefetchLabOf(t *testing.T, running, next string, prepare func(*prefetchLab)) *prefetchLab {
	t.Helper()
	l := &prefetchLab{t: t, content: next}
	l.controller, l.address = newFakeController(t, running)
	l.controller.manifest.SwarmPort = 17602
	l.next = manifestFor(t, l.content)
	l.origin = offering(t, l.controller.manifest, running)
	if err := l.origin.Seed(l.next.Torrent, strings.NewReader(l.content)); err != nil {
		t.Fatal(err)
	}
	l.agent = withoutRoot(peerAt("127.0.0.71", t.TempDir()))
	l.available.Store(1 << 29)
	l.agent.prefetch.memory = func() (int64, int64, error) { return 1 << 30, l.available.Load(), nil }
	prepare(l)
	l.answer(nil, fleet.Seeding{})
	l.stop = l.run(l.agent)
	l.await(func(p fleet.PrefetchReport) bool { return p.Store != "" })
	return l
}

// run runs an agent as a peer, until the test ends or stop is called.
func (l *prefetchLab) run(a *agent) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := a.runPeer(ctx, PeerConfig{CommandLine: l.controller.l.commandLine(l.address)}); err != nil {
			l.t.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	l.t.Cleanup(stop)
	return stop
}

// answer makes the controller order the image of a manifest, or none.
func (l *prefetchLab) answer(image *fleet.Manifest, seeding fleet.Seeding) {
	r := &fleet.ReportResponse{Origin: []netip.AddrPort{l.origin.Addr()}, Seeding: seeding}
	r.Interval = reportloop.MinInterval
	if image != nil {
		ref := fleet.ImageRef{Name: "debian", Version: 2}
		r.Prefetch = &fleet.PrefetchOrder{Image: ref, Root: image.Root, Torrent: image.Torrent, Origin: r.Origin}
	}
	l.controller.answer.Store(r)
}

// await returns the next report that fits.
func (l *prefetchLab) await(fits func(fleet.PrefetchReport) bool) fleet.PrefetchReport {
	l.t.Helper()
	for {
		if p := receive(l.t, l.controller.reports).Prefetch; fits(p) {
			return p
		}
	}
}

func isComplete(p fleet.PrefetchReport) bool { return p.Swarm.Complete }

func hasFailed(p fleet.PrefetchReport) bool { return p.Failure != "" }

func (l *prefetchLab) holdsRAM() (holds bool) {
	l.agent.prefetch.locked(func() { holds = l.agent.prefetch.file != nil })
	return holds
}

// softReboot hands over to an agent that boots an image, and returns that agent and its progress once it has the image.
func (l *prefetchLab) softReboot(image fleet.Manifest) (*agent, seeder.Progress) {
	s := withoutRoot(peerAt("127.0.0.71", l.t.TempDir()))
	l.agent.successor = s
	l.stop()
	next, address := newFakeController(l.t, l.content)
	next.manifest.Root, next.manifest.Torrent, next.manifest.SwarmPort = image.Root, image.Torrent, 17602
	next.manifest.Disks, s.image.disk = l.controller.manifest.Disks, l.agent.image.rootDiskForSuccessor()
	next.reuse.Store(l.controller.reuse.Load())
	l.controller, l.address = next, address
	l.answer(nil, fleet.Seeding{})
	l.run(s)
	l.await(func(p fleet.PrefetchReport) bool { return p.Store != "" })
	p, _ := s.image.progress()
	return s, p
}

func TestASoftRebootTakesOverThePrefetchedImageAndRepairsIt(t *testing.T) {
	l := newPrefetchLab(t, func(*prefetchLab) {})
	l.answer(&l.next, fleet.Seeding{})
	if p := l.await(isComplete); p.Swarm.Blob != l.next.Root.Digest || p.Swarm.FromOrigin != l.next.Root.Size {
		t.Errorf("the node reports %+v, want the next image from the origin", p)
	}
	l.agent.prefetch.locked(func() { _, _ = l.agent.prefetch.file.WriteAt([]byte("damage"), 0) })
	s, p := l.softReboot(l.next)
	info, _ := seeder.ParseInfo(l.next.Torrent)
	if p.FromOrigin != info.PieceLength || p.FromFile != l.next.Root.Size-info.PieceLength {
		t.Errorf("the soft reboot has %+v, want only one piece of %d bytes from the origin", p, info.PieceLength)
	}
	if got, err := os.ReadFile(s.image.fileName()); err != nil || string(got) != l.content {
		t.Errorf("the file to mount has %d bytes, %v; want the next image", len(got), err)
	}
}

func TestASoftRebootIntoTheSameBytesTakesOverTheRunningImage(t *testing.T) {
	l := newPrefetchLab(t, func(l *prefetchLab) { l.available.Store(0) })
	same := l.controller.manifest
	l.answer(&same, fleet.Seeding{})
	l.await(isComplete)
	if _, p := l.softReboot(same); p.FromOrigin != 0 || !p.Complete {
		t.Errorf("the soft reboot has %+v, want no transfer", p)
	}
}

func TestAPrefetchFreesItsRAM(t *testing.T) {
	for name, c := range map[string]struct {
		do    func(*prefetchLab)
		until func(fleet.PrefetchReport) bool
	}{
		"when memory runs short": {func(l *prefetchLab) { l.available.Store(minMemoryMargin / 4) }, hasFailed},
		"when the order ends": {
			func(l *prefetchLab) { l.answer(nil, fleet.Seeding{}) },
			func(p fleet.PrefetchReport) bool { return p.Image.IsZero() },
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newPrefetchLab(t, func(*prefetchLab) {})
			l.answer(&l.next, fleet.Seeding{})
			l.await(isComplete)
			c.do(l)
			if p := l.await(c.until); l.holdsRAM() || p.Swarm.Complete || !p.Swarm.Blob.IsZero() {
				t.Errorf("the node reports %+v, and holds RAM: %t", p, l.holdsRAM())
			}
		})
	}
}

func TestAPrefetchNeedsAMarginOfRAM(t *testing.T) {
	l := newPrefetchLab(t, func(l *prefetchLab) { l.available.Store(minMemoryMargin + l.next.Root.Size - 1) })
	l.answer(&l.next, fleet.Seeding{})
	if p := l.await(hasFailed); l.holdsRAM() || !strings.Contains(p.Failure, "too little RAM") {
		t.Errorf("the node reports %+v, and holds RAM: %t", p, l.holdsRAM())
	}
}

func TestAPrefetchWaitsWhileSeedingIsPausedAndReportsTheStall(t *testing.T) {
	l := newPrefetchLab(t, func(*prefetchLab) {})
	paused := fleet.Seeding{PauseFile: t.TempDir()}
	l.answer(nil, paused)
	for receive(t, l.controller.reports).Swarm.Paused == "" {
		continue
	}
	l.answer(&l.next, paused)
	for range 2 * prefetchInterval / reportloop.MinInterval {
		if p := l.await(func(p fleet.PrefetchReport) bool { return !p.Image.IsZero() }); !p.Swarm.Blob.IsZero() {
			t.Fatalf("a paused node reports %+v", p)
		}
	}
	later := time.Now().Add(fleet.PrefetchPatience)
	if p := l.agent.prefetch.report(l.agent.seeding.pausedBySettings(), later); !p.Stalled || p.Swarm.Paused == "" {
		t.Errorf("after %s it reports %+v, want a stall and the pause", fleet.PrefetchPatience, p)
	}
	l.answer(&l.next, fleet.Seeding{})
	l.await(isComplete)
}

func TestAPausedPrefetchReportsWhatAllItsDownloadsHaveReceived(t *testing.T) {
	p := prefetch{job: &prefetchJob{
		earlier:  seeder.Progress{FromPeers: 5, FromHTTPS: 1},
		received: seeder.Progress{FromPeers: 2, FromOrigin: 3},
	}}
	if s := p.report(pauseState{}, time.Now()).Swarm; s.FromPeers != 7 || s.FromOrigin != 3 || s.FromHTTPS != 1 {
		t.Errorf("got %+v, want 7 bytes from peers, 3 from the origin and 1 by HTTPS", s)
	}
}

// withCache returns what makes the node of a lab run from a cache of that size.
func withCache(size int64) func(*prefetchLab) {
	return func(l *prefetchLab) {
		name := filepath.Join(l.t.TempDir(), "cache")
		err := os.WriteFile(name, make([]byte, size), 0o600)
		if err == nil {
			l.agent.image.disk.cache, err = imagecache.Open(name)
		}
		if err != nil {
			l.t.Fatal(err)
		}
		l.controller.manifest.Disks.Root = fleet.RootDisk
		l.available.Store(0)
	}
}

func TestAPrefetchGoesIntoTheCacheBesideTheRunningImage(t *testing.T) {
	l := newPrefetchLab(t, withCache(4<<20))
	l.answer(&l.next, fleet.Seeding{})
	if p := l.await(isComplete); p.Store != fleet.PrefetchToCache || l.holdsRAM() {
		t.Errorf("the node reports %+v, and holds RAM: %t", p, l.holdsRAM())
	}
	for _, blob := range []fleet.Blob{l.controller.manifest.Root, l.next.Root} {
		slot, err := l.agent.image.cache.Place(blob)
		if err == nil {
			err = blob.Verify(io.NewSectionReader(slot, 0, blob.Size))
		}
		if err != nil {
			t.Errorf("the image of %d bytes in the cache: %v", blob.Size, err)
		}
	}
}

func TestAPrefetchNeverReplacesTheRunningImage(t *testing.T) {
	l := newPrefetchLab(t, withCache(21<<16)) // its header and the next image alone
	l.answer(&l.next, fleet.Seeding{})
	if p := l.await(hasFailed); !strings.Contains(p.Failure, "one in use") {
		t.Errorf("the node reports %+v, want that there is no room beside its image", p)
	}
}
