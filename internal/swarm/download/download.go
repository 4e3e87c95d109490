// Package download gets a blob, such as a node's image, into a file and verifies it. Pieces come from the swarm, and
// from controllers over HTTPS while the swarm stalls. Mount provides the RAM for the file.
//
// bootagent/DESIGN.md explains the policy for stalls.
package download

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/swarm/delta"
	"github.com/samara-hpc/samara/seeder"
)

// Controllers are the controllers of a cluster, reached over TLS: a client.Client.
type Controllers interface {
	rangeSource
	PieceSums(ctx context.Context, blob fleet.Digest, prefer piecesum.Algorithm) ([]byte, error)
	ImageMap(ctx context.Context, old, next fleet.Digest) ([]byte, error)
}

// A Config describes the download of one blob. It needs Blob, Torrent, Logger and the functions.
type Config struct {
	Blob        fleet.Blob
	Torrent     []byte      // the blob's info dictionary
	Controllers Controllers // nil on a controller, which has neither a fallback nor a Base
	Sums        []byte      // the encoded piece sums, if there are no Controllers to ask
	LinkSpeed   int64       // in bytes per second, 0 if unknown; see ExpectedSpeed
	MaxRequest  int64       // see fleet.Manifest
	Logger      *slog.Logger

	// Resume means that the file may hold a part of the blob. Run then verifies it before it asks any peer, and
	// downloads only the pieces that are missing or damaged.
	Resume bool

	// Base is another image on this machine. Run takes from it the pieces that the controllers' map finds there.
	Base Base

	DoubtSums bool // see seeder.FetchOptions

	// Run calls these from its own goroutine. They must not block.
	OnNeedPeers  func()              // at the start and in a stall: ask a controller for peers, and call SetPeers
	OnFirstPiece func(at time.Time)  // once, also if Run is repeated
	OnLastPiece  func(detail string) // with the time taken and the sources, for people
	OnStall      func(reason string) // repeatedly: why there is no progress, or "" if there is
}

// A Download downloads the blob with one digest. Downloads of different blobs can share a seeder.Client. Progress and
// SetPeers may be called from any goroutine.
type Download struct {
	config    Config
	newPolicy func(now time.Time) stallPolicy // newStallPolicy, or a test's

	// For Run alone.
	hadPiece bool  // OnFirstPiece was called
	distrust error // why the next Run does without piece sums; nil if it uses them
	forged   bool  // the file had the SHA-1 sums of the blob, but not its SHA-256: nothing of it is resumed

	checked atomic.Int64 // see Checked
	flushed atomic.Bool  // the file needs no Flush, or has had it

	mu      sync.Mutex
	torrent *seeder.Download // nil before Run, and after it has failed
	peers   []netip.AddrPort // as a controller last named them, controllers included
}

// New returns a download that has not started.
func New(c Config) *Download { return &Download{config: c, newPolicy: newStallPolicy} }

// Run downloads the blob to the start of file. It returns when the blob is verified, with a text for people that names
// the hash. swarm seeds the blob from the first piece on, so file must stay open as long as swarm is. If file is a
// seeder.Flusher, the blob is complete only once it is durable.
//
// After an error swarm has dropped the blob, and Run may be called again. See also ErrSums.
func (d *Download) Run(ctx context.Context, swarm *seeder.Client, file seeder.File) (detail string, err error) {
	info, err := seeder.ParseInfo(d.config.Torrent)
	if err != nil {
		return "", err
	}
	sums, algorithm, noSums := d.fetchSums(ctx, info)
	began := time.Now()
	t, err := d.join(ctx, swarm, file, sums)
	if err != nil {
		return "", err
	}
	flusher, _ := file.(seeder.Flusher)
	d.flushed.Store(flusher == nil)
	d.setTorrent(t)
	defer func() {
		if err != nil {
			d.setTorrent(nil)
			_ = swarm.Drop(t.Hash()) // the only error is that it was dropped before
		}
	}()
	d.config.OnNeedPeers()
	a := attempt{Download: d, torrent: t, info: info, port: swarm.Addr().Port(), began: began, flusher: flusher}
	_, a.overBase = file.(*delta.File)
	digest, size := d.config.Blob.Digest.Short(), formatBytes(d.config.Blob.Size)
	if noSums != nil {
		lag, err := a.watchAndHash(ctx)
		if err != nil {
			return "", err
		}
		return fmt.Sprintf("SHA-256 %s of %s, %s after the last piece; no piece sums: %v",
			digest, size, lag.Round(time.Millisecond), noSums), nil
	}
	if err := a.watch(ctx); err != nil {
		if errors.Is(err, ErrSums) {
			d.distrust = ErrSums
		}
		return "", err
	}
	return fmt.Sprintf("%s of %s, each piece by its %s sum", digest, size, algorithm), nil
}

// join adds the blob to the swarm, with what the file has of it.
func (d *Download) join(ctx context.Context, swarm *seeder.Client, file seeder.File,
	sums []byte,
) (*seeder.Download, error) {
	c := d.config
	options := seeder.FetchOptions{Sums: sums, LinkSpeed: c.LinkSpeed, MaxRequest: c.MaxRequest}
	options.DoubtSums = c.DoubtSums
	local := seeder.Local{InFile: c.Resume, OnChecked: func(length int64) { d.checked.Add(length) }}
	if c.Base.Data != nil {
		local.Base = d.readBase(ctx)
	}
	if d.forged || !local.InFile && local.Base == nil {
		return swarm.FetchWith(c.Torrent, c.Blob, file, options)
	}
	return swarm.FetchMissing(ctx, c.Torrent, c.Blob, file, options, local)
}

// An attempt is one Run of a download, from the moment at which the swarm has the torrent.
type attempt struct {
	*Download
	torrent *seeder.Download
	info    seeder.Info
	port    uint16 // of the swarm
	began   time.Time
	flusher seeder.Flusher // the file, or nil

	overBase bool // the file is a delta.File, so what it has is of the image before
}

// watch returns when the last piece has arrived. While the swarm makes no progress it reconnects peers, and fetches
// pieces over HTTPS.
func (a attempt) watch(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	fallback := newHTTPFallback(a.config.Logger, a.config.Controllers, a.config.Blob.Digest, a.info.PieceLength)
	var goroutines sync.WaitGroup
	if a.config.Controllers != nil {
		goroutines.Go(func() { fallback.run(ctx, sumsChecker{a.torrent, a.info, cancel}) })
	}
	var err error
	goroutines.Go(func() {
		err = a.torrent.Wait(ctx)
		cancel(nil)
	})
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	policy := a.newPolicy(time.Now())
	local := a.torrent.Progress()
	policy.logged = local.FromFile + local.FromBase // which are no part of the rate
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
			a.handleStall(fallback, &policy)
		}
	}
	goroutines.Wait()
	p := a.torrent.Progress()
	a.recordFirstPiece(p)
	if err == nil && a.flusher != nil {
		err = a.flusher.Flush()
	}
	if err != nil {
		return err
	}
	a.flushed.Store(true)
	detail := fmt.Sprintf("%s in %s, %s from controllers, %s from nodes", formatBytes(p.Total),
		time.Since(a.began).Round(100*time.Millisecond), formatBytes(p.FromOrigin), formatBytes(p.FromPeers))
	if p.FromHTTPS > 0 {
		detail += fmt.Sprintf(", %s from controllers over HTTPS", formatBytes(p.FromHTTPS))
	}
	if a.overBase {
		p.FromFile, p.FromBase = 0, p.FromFile
	}
	if p.FromBase > 0 {
		detail += fmt.Sprintf(", %s from the previous image", formatBytes(p.FromBase))
	}
	if p.FromFile > 0 {
		detail += fmt.Sprintf(", %s from the cache", formatBytes(p.FromFile))
	}
	a.config.OnLastPiece(detail)
	return nil
}

// recordFirstPiece calls OnFirstPiece once.
func (d *Download) recordFirstPiece(p seeder.Progress) {
	if !p.FirstPiece.IsZero() && !d.hadPiece {
		d.hadPiece = true
		d.config.OnFirstPiece(p.FirstPiece)
	}
}

// handleStall applies the policy to a download, and logs and reports how it goes.
func (a attempt) handleStall(fallback *httpFallback, policy *stallPolicy) {
	p, now, before := a.torrent.Progress(), time.Now(), policy.verified
	a.recordFirstPiece(p)
	reconnect, useFallback := policy.next(p, now)
	if reconnect {
		a.reconnect()
		a.config.OnNeedPeers() // a controller may name better ones
	}
	if fallback.enabled.Swap(useFallback) != useFallback && useFallback && p.FromHTTPS == 0 {
		a.config.Logger.Warn("no swarm progress, falling back to HTTPS")
	}
	line, stalled := policy.logLine(p, now)
	switch {
	case stalled:
		reason := policy.reason(p, fallback.lastError(), a.port)
		line += ": " + reason
		a.config.OnStall("download stalled: " + reason)
	case policy.verified > before:
		a.config.OnStall("")
	}
	if line != "" {
		a.config.Logger.Info(line)
	}
}

// reconnect closes all connections to peers, and connects to those again that a controller named last.
func (a attempt) reconnect() {
	a.mu.Lock()
	peers := a.peers
	a.mu.Unlock()
	a.torrent.DisconnectAll()
	a.torrent.AddPeers(peers)
}

// SetPeers connects to the peers that a controller named; origins are controllers. It does nothing unless pieces are
// being downloaded.
func (d *Download) SetPeers(peers, origins []netip.AddrPort) {
	t := d.current()
	if t == nil || t.Progress().Complete {
		return
	}
	d.mu.Lock()
	d.peers = slices.Concat(peers, origins)
	d.mu.Unlock()
	t.Prune(peers)
	t.AddPeers(peers)
	t.AddPeers(origins)
}

// Progress returns the progress, and false if the swarm does not have the blob: before Run, while it verifies
// the file or the base, and after it has failed.
func (d *Download) Progress() (seeder.Progress, bool) {
	t := d.current()
	if t == nil {
		return seeder.Progress{}, false
	}
	p := t.Progress()
	p.Complete = p.Complete && d.flushed.Load()
	return p, true
}

// Checked returns how many bytes of the blob were looked for in the file or the base, found or not.
func (d *Download) Checked() int64 { return d.checked.Load() }

// Leave ends the seeding of a blob after Run, so that its file can be closed. Progress stays as it is.
func (d *Download) Leave(swarm *seeder.Client) {
	if t := d.current(); t != nil {
		_ = swarm.Drop(t.Hash()) // the only error is that it was dropped before
	}
}

func (d *Download) current() *seeder.Download {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.torrent
}

func (d *Download) setTorrent(t *seeder.Download) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.torrent = t
}

// formatBytes formats the bytes of a download. Unlike phrase.BinarySize it has KiB, for slow links, and shows progress
// in whole MiB up to 10 GiB.
func formatBytes(n int64) string {
	switch {
	case n >= 10<<30:
		return fmt.Sprintf("%d GiB", n>>30)
	case n >= 1<<20:
		return fmt.Sprintf("%d MiB", n>>20)
	default:
		return fmt.Sprintf("%d KiB", n>>10)
	}
}
