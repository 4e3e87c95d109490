// Package replication keeps the blobs of one controller in step with the state and with the other controllers. It
// replicates new blobs before they are published, repairs missing and corrupt ones, seeds the layers of images, and
// removes what nothing needs.
package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/seeder"
)

// A Manager owns the blobs of this controller. It fetches those that the state names and this controller lacks
// (fetch.go), verifies and repairs them (repair.go), replicates new ones to other controllers (replicate.go), seeds
// roots (origin.go), builds their piece sums (sums.go) and the maps between them (maps.go), and removes what nothing
// needs any more (collect.go). Its methods are safe for concurrent use.
type Manager struct {
	Config
	pins         *pins
	origin       *origin
	replications *replications
	maps         mapCache

	stallTimeout time.Duration // without a verified byte, a fetch has failed
	create       func(t *blob.Temp, name string, size int64) (*os.File, error)
	retryDelay   time.Duration // after the first failure to fetch a blob
	now          func() time.Time
	wakeRepair   map[bool]chan struct{} // receive when roots (true) or other blobs may need repair
	wakeCollect  chan struct{}
	wakeIndex    chan struct{}
	sumsAsked    sync.Map // by root: its piece sums were asked for before they were built
	sumsTried    sync.Map // by root: its last fetch used piece sums, and has not succeeded

	mu       sync.Mutex
	fetching map[fleet.Digest]chan struct{} // closed when the fetch has ended
	faults   map[fleet.Digest]*blobFault
	counted  Counts

	collectMu    sync.Mutex
	firstCollect time.Time                     // when collect first ran
	unneeded     map[fleet.Digest]time.Time    // since when; zero: remove at once
	torrentRoots map[fleet.Digest]fleet.Digest // by blob: the root that it is the torrent of, or zero
}

// A Config describes the surroundings of a Manager. All fields must be set, except where noted.
type Config struct {
	Self    fleet.Controller
	Blobs   *blob.Store
	Server  *seeder.Server // seeds roots
	Swarm   *seeder.Client // fetches roots; peers call it at the server's port
	Store   Store
	Peers   func() []Peer                            // all other controllers
	Running func(root fleet.Digest) bool             // whether a live node runs or fetches a root
	Nodes   func(root fleet.Digest) []netip.AddrPort // the swarm addresses of nodes that hold a root whole
	Logger  *slog.Logger

	// Serves reports whether the nodes of one of the server's domains reach a controller. nil means that all do.
	Serves func(c fleet.Controller, domain string) bool

	MaxRequest func() int64 // returns fleet.Manifest.MaxRequest

	ReportTimeout time.Duration // within which every live node reports, so that Running is complete
	CollectAfter  time.Duration // how long an unneeded blob stays; 0 means ten minutes
	ScrubAfter    time.Duration // between the start and the first scrub; 0 means a minute
}

// A Store is the replicated state: a *raftstore.Store.
type Store interface {
	State() fleet.State
	Wait(ctx context.Context, after fleet.Revision) (fleet.State, error)
}

// A Peer is another controller of the cluster.
type Peer struct {
	fleet.Controller
	Client PeerClient
	Alive  bool
	Seeds  []SeededRoot // as in its last heartbeat
}

// address returns the address of the peer's control port.
func (p Peer) address() string { return netip.AddrPortFrom(p.Address, p.Ports.Control).String() }

// A PeerClient calls other controllers, by the addresses of their control ports.
type PeerClient interface {
	// Pull has the other controller fetch blobs. It returns once that one has verified and pinned them all.
	Pull(ctx context.Context, address string, r PullRequest, progress func(Progress)) error
	// Blob opens a blob of the other controller and returns its size.
	Blob(ctx context.Context, address string, d fleet.Digest) (io.ReadCloser, int64, error)
	// RootSums returns the encoded blob.RootSums that the other controller has of a root.
	RootSums(ctx context.Context, address string, root fleet.Digest) ([]byte, error)
	// ImageMap returns the other controller's encoded delta.Map from one root to another.
	ImageMap(ctx context.Context, address string, old, next fleet.Digest) ([]byte, error)
}

// New returns a Manager, whose work in the background begins with Run.
func New(c Config) *Manager {
	if c.Serves == nil {
		c.Serves = func(fleet.Controller, string) bool { return true }
	}
	c.CollectAfter = cmp.Or(c.CollectAfter, 10*time.Minute)
	c.ScrubAfter = cmp.Or(c.ScrubAfter, time.Minute)
	m := &Manager{
		Config: c, pins: newPins(), origin: newOrigin(c), replications: newReplications(),
		stallTimeout: fetchStallTimeout, create: (*blob.Temp).Create, retryDelay: repairBackoff.Base, now: time.Now,
		wakeRepair:  map[bool]chan struct{}{false: make(chan struct{}, 1), true: make(chan struct{}, 1)},
		wakeCollect: make(chan struct{}, 1),
		wakeIndex:   make(chan struct{}, 1),
		fetching:    map[fleet.Digest]chan struct{}{}, faults: map[fleet.Digest]*blobFault{},
		unneeded: map[fleet.Digest]time.Time{}, torrentRoots: map[fleet.Digest]fleet.Digest{},
	}
	c.Blobs.OnCorrupt(m.reportCorrupt)
	return m
}

// Run seeds, repairs and removes blobs until ctx ends. It then waits for the replications that are under way to stop.
func (m *Manager) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return EachImageChange(ctx, m.Store, m.origin.applyState) })
	g.Go(func() error { return m.origin.run(ctx) })
	g.Go(func() error { return m.replications.run(ctx) })
	g.Go(func() error { return m.watchRoots(ctx) })
	g.Go(func() error { return m.buildSums(ctx) })
	g.Go(func() error { return m.buildIndexes(ctx) })
	g.Go(func() error { return m.repair(ctx) })
	g.Go(func() error { return m.collectUnneeded(ctx) })
	return g.Wait()
}

// Add calls write, which stores blobs and returns them, and pins these until release is called. If write fails, Add
// removes the blobs that it returned. Only one write runs at a time, and nothing is removed meanwhile.
func (m *Manager) Add(ctx context.Context, write func() ([]fleet.Blob, error)) (release func(), err error) {
	unlock, err := m.pins.lockWriting(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	blobs, err := write()
	if err != nil {
		unlock()
		m.discard(blobs...)
		return nil, err
	}
	release = m.pins.hold(blobs...)
	m.written(blobs...)
	return release, nil
}

// written must be called after blobs were written, new or once more.
func (m *Manager) written(blobs ...fleet.Blob) {
	for _, b := range blobs {
		m.origin.reopen(b.Digest)
	}
	m.clearFaults(blobs...)
}

// EachImageChange calls do with the state, at once and whenever its images, overlays or controllers have changed,
// until ctx ends. If do is slow, it skips states.
func EachImageChange(ctx context.Context, log Store, do func(fleet.State)) error {
	var last map[string]fleet.Revision
	for seen := fleet.Revision(0); ; {
		state, err := log.Wait(ctx, seen)
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		now := map[string]fleet.Revision{}
		if cluster, ok := state.Cluster(); ok {
			now[""] = cluster.Revision // no image has that name
		}
		for img := range state.Images() {
			now[img.Name] = img.Revision
		}
		for o := range state.Overlays() {
			now["overlay "+o.Name] = o.Revision
		}
		if last == nil || !maps.Equal(now, last) {
			do(state)
		}
		last, seen = now, state.Revision()
	}
}

// BlobsOf returns the blobs of an image version, each once, the layers last: they need their torrents.
func BlobsOf(image fleet.ImageRef, v fleet.ImageVersion) []ImageBlob {
	var small, layers []ImageBlob
	seen := map[fleet.Digest]bool{{}: true}
	for _, l := range v.Layers() {
		if !seen[l.Blob.Digest] {
			layers = append(layers, ImageBlob{Blob: l.Blob, Torrent: l.Torrent, Image: image})
		}
		seen[l.Blob.Digest] = true
	}
	for _, b := range v.Blobs() {
		if !seen[b.Digest] {
			small = append(small, ImageBlob{Blob: b, Image: image})
		}
		seen[b.Digest] = true
	}
	return append(small, layers...)
}

// blobsIn returns the blobs that a state names, each once, all roots last.
func blobsIn(state fleet.State) []ImageBlob {
	var small, roots []ImageBlob
	seen := map[fleet.Digest]bool{}
	for img := range state.Images() {
		for _, v := range img.Versions {
			for _, b := range BlobsOf(fleet.ImageRef{Name: img.Name, Version: v.Number}, v) {
				switch {
				case seen[b.Digest]:
				case b.IsRoot():
					roots = append(roots, b)
				default:
					small = append(small, b)
				}
				seen[b.Digest] = true
			}
		}
	}
	for b := range state.OverlayContents() {
		if !seen[b.Digest] {
			seen[b.Digest] = true
			small = append(small, ImageBlob{Blob: b})
		}
	}
	return append(small, roots...)
}

// OpenBlob opens a blob and returns its size. The error wraps fleet.ErrNotFound if this controller does not hold it,
// and blob.ErrCorrupt if it is damaged.
func (m *Manager) OpenBlob(d fleet.Digest) (io.ReadCloser, int64, error) {
	r, err := m.Blobs.Open(d)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, fmt.Errorf("blob %s on controller %s: %w", d.Short(), m.Self.ID, fleet.ErrNotFound)
	}
	if err != nil {
		return nil, 0, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(r, 0, r.Size()), r}, r.Size(), nil
}

// OpenRoot opens the root of an image for a node that gets nothing from its peers. Reads are verified by the root's
// piece sums, or by the SHA-256 of each MiB while it has none.
func (m *Manager) OpenRoot(d fleet.Digest) (BlobReader, error) {
	if !isRoot(m.Store.State(), d) && !m.Running(d) { // other blobs may hold secrets
		return nil, fmt.Errorf("root %s: %w", d.Short(), fleet.ErrNotFound)
	}
	var b BlobReader
	var err error
	if sums := m.origin.ownSums(d); sums != nil {
		b, err = m.Blobs.OpenPieces(sums)
	} else {
		b, err = m.Blobs.Open(d)
	}
	var damaged *blob.CorruptError
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("root %s: %w on this controller, which may still be fetching it; "+
			"try again later, or with another controller", d.Short(), fleet.ErrNotFound)
	case errors.As(err, &damaged): // it is being repaired
		return nil, fmt.Errorf("%w: %w", fleet.ErrUnavailable, err)
	case err != nil:
		return nil, err
	}
	return b, nil
}

// isRoot reports whether a blob is a layer of the root filesystem of an image version.
func isRoot(state fleet.State, d fleet.Digest) bool {
	for img := range state.Images() {
		for _, v := range img.Versions {
			if slices.ContainsFunc(v.Layers(), func(l fleet.Layer) bool { return l.Blob.Digest == d }) {
				return true
			}
		}
	}
	return false
}
