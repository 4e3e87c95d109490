package bootagent

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/swarm/download"
	"github.com/samara-hpc/samara/seeder"
)

const (
	prefetchInterval = time.Second     // between checks of the pause and of the free memory
	prefetchRetry    = 5 * time.Minute // after a failure
)

// A prefetch is the image that a node downloads and seeds beside the one that it runs. Its methods may be called from
// any goroutine.
type prefetch struct {
	log         *slog.Logger
	timeline    *timeline
	manifest    *fleet.Manifest
	controllers *client.Client
	iface       *bootnet.Interface
	image       *image
	paused      func() pauseState

	changed chan struct{}                              // has a value after the order has named another image
	memory  func() (total, available int64, err error) // download.Memory, or a test's

	mu     sync.Mutex
	store  fleet.PrefetchStore // "" until the node is ready
	keeps  bool                // see fleet.PrefetchReport.KeepsImage
	wanted nextImage           // as a controller last ordered it; zero for none
	job    *prefetchJob        // nil if there is none; it may be for the order before
	file   *os.File            // in RAM, with a part of blob or all of it; nil if there is none
	blob   fleet.Blob
}

// A nextImage is what an order names.
type nextImage struct {
	ref  fleet.ImageRef
	root fleet.Blob
}

// A prefetchJob is the work on one order. prefetch.mu guards all but its image.
type prefetchJob struct {
	nextImage
	torrent  []byte             // nil until a controller has sent it
	download *download.Download // nil while the node is not in the swarm
	have     int64              // verified bytes, when it was last in the swarm
	complete bool
	failure  string // of the last attempt; "" during one
	stall    string // why the download makes no progress, if it knows

	// The bytes that were received, which outlast a pause: by download, and by the downloads before it.
	received, earlier seeder.Progress

	work     int64     // bytes that download had received or checked at the last report
	workedAt time.Time // when they last grew

	maxRequest int64 // is taken from the order that had the torrent
}

// allReceived returns the bytes that the job has received from each source.
func (j *prefetchJob) allReceived() seeder.Progress {
	return seeder.Progress{
		FromOrigin: j.earlier.FromOrigin + j.received.FromOrigin,
		FromPeers:  j.earlier.FromPeers + j.received.FromPeers,
		FromHTTPS:  j.earlier.FromHTTPS + j.received.FromHTTPS,
	}
}

// locked calls f with the lock held.
func (p *prefetch) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// apply takes the order of a response. A response without one ends the prefetch.
func (p *prefetch) apply(_ context.Context, r response) {
	o := r.Prefetch
	if o == nil && r.Stale { // A controller that lags may not know of the order.
		return
	}
	var wanted nextImage
	if o != nil {
		wanted = nextImage{o.Image, o.Root}
	}
	var d *download.Download
	p.locked(func() {
		if wanted != p.wanted {
			p.wanted = wanted
			retry.Wake(p.changed)
		}
		if j := p.job; j != nil && j.nextImage == wanted {
			if d = j.download; j.torrent == nil {
				j.torrent, j.maxRequest = o.Torrent, o.MaxRequest
			}
		}
	})
	if d != nil {
		d.SetPeers(o.Peers, o.Origin)
	}
}

func (p *prefetch) addTo(r *fleet.Report) { r.Prefetch = p.report(p.paused(), time.Now()) }

// report returns the state of the prefetch of a node that has a pause.
func (p *prefetch) report(pause pauseState, now time.Time) fleet.PrefetchReport {
	p.mu.Lock()
	defer p.mu.Unlock()
	r, j := fleet.PrefetchReport{Store: p.store, KeepsImage: p.keeps}, p.job
	if r.Store != "" && pause.ended && (j == nil || !j.complete) {
		r.Failure = "it has stopped seeding: " + pause.reason
	}
	if j == nil {
		return r
	}
	if j.download != nil {
		progress, inSwarm := j.download.Progress()
		if inSwarm {
			r.Swarm, j.have, j.received = swarmReport(j.root.Digest, progress), progress.Have, progress
		}
		if work := progress.Have + j.download.Checked(); work > j.work {
			j.work, j.workedAt = work, now
		}
	}
	all := j.allReceived()
	r.Swarm.FromOrigin, r.Swarm.FromPeers, r.Swarm.FromHTTPS = all.FromOrigin, all.FromPeers, all.FromHTTPS
	r.Image, r.WantTorrent = j.ref, j.torrent == nil && !j.complete
	r.Swarm.Have, r.Swarm.Complete, r.Swarm.Paused, r.Swarm.Ended = j.have, j.complete, pause.reason, pause.ended
	switch {
	case j.complete, r.Failure != "":
	case j.failure != "":
		r.Failure = j.failure
	case now.Sub(j.workedAt) > fleet.PrefetchPatience:
		r.Stalled, r.Failure = true, j.stall
	}
	return r
}

// setFile replaces the file in RAM, and frees the one before.
func (p *prefetch) setFile(f *os.File, blob fleet.Blob) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file != nil {
		_ = p.file.Close() // nobody reads it again
	}
	p.file, p.blob = f, blob
}

// takeFile returns the file in RAM and its blob, and leaves it to the caller. It is nil if there is none.
func (p *prefetch) takeFile() (*os.File, fleet.Blob) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.file
	p.file = nil
	return f, p.blob
}

// offer puts into the node's reports where it would keep a second image.
func (p *prefetch) offer() {
	p.locked(func() {
		p.keeps, p.store = p.image.isKept(), fleet.PrefetchToRAM
		if p.image.cache != nil {
			p.store = fleet.PrefetchToCache
		}
	})
}

// run carries out the orders of controllers until ctx ends. It leaves the file in RAM to the next boot.
func (p *prefetch) run(ctx context.Context) {
	p.offer()
	var running background
	defer running.stop()
	for {
		p.timeline.Notify()
		select {
		case <-ctx.Done():
			return
		case <-p.changed:
		}
		running.stop()
		p.setFile(nil, fleet.Blob{})
		p.locked(func() {
			if p.job = nil; p.wanted != (nextImage{}) {
				j := &prefetchJob{nextImage: p.wanted, workedAt: time.Now()}
				p.job = j
				running.replace(ctx, func(ctx context.Context) { p.runJob(ctx, j) })
			}
		})
	}
}

// runJob makes attempts at a job until ctx ends.
func (p *prefetch) runJob(ctx context.Context, j *prefetchJob) {
	for {
		err := p.holdImage(ctx, j)
		if ctx.Err() != nil {
			return
		}
		p.log.Warn("cannot prefetch the next image, retrying later", "image", j.ref, "err", err)
		p.setFile(nil, fleet.Blob{})
		p.locked(func() { j.failure, j.have, j.complete = clip(err.Error()), 0, false })
		p.timeline.Notify()
		if retry.Sleep(ctx, prefetchRetry) != nil {
			return
		}
	}
}

// holdImage downloads the image of a job while seeding is not paused, and then seeds it. It returns why it gives up.
func (p *prefetch) holdImage(ctx context.Context, j *prefetchJob) error {
	if j.root == p.manifest.Root && p.image.isKept() {
		return p.holdOwnImage(ctx, j)
	}
	place, err := p.openPlace(ctx, j.root)
	if err != nil {
		return err
	}
	p.locked(func() { j.failure, j.work, j.workedAt = "", 0, time.Now() })
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var swarm background
	defer swarm.stop()
	for inSwarm := false; ; {
		var torrent []byte
		var complete bool
		p.locked(func() { torrent, complete = j.torrent, j.complete })
		switch paused := p.paused().reason != ""; {
		case inSwarm && paused && !complete:
			swarm.stop()
			inSwarm = false
		case !inSwarm && !paused && torrent != nil:
			d := p.newDownload(j, torrent, place)
			swarm.replace(ctx, func(ctx context.Context) {
				if err := p.joinSwarm(ctx, j, d, place.file); ctx.Err() == nil {
					fail(err)
				}
			})
			inSwarm, place.resume = true, true
		}
		if place.inRAM != nil {
			// Half of the margin, so that a node which has just enough does not give up at once.
			if err := p.checkRoom(place.needs, allocated(place.inRAM), 2); err != nil {
				return err
			}
		} else if complete { // a disk needs no watching
			<-ctx.Done()
		}
		if retry.Sleep(ctx, prefetchInterval) != nil {
			return context.Cause(ctx)
		}
	}
}

// holdOwnImage is holdImage for a version with the same bytes as the one that runs. It needs no room.
func (p *prefetch) holdOwnImage(ctx context.Context, j *prefetchJob) error {
	if own := p.image.file; own != nil {
		fd, err := unix.FcntlInt(own.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("open the image again: %w", err)
		}
		p.setFile(os.NewFile(uintptr(fd), own.Name()), j.root)
	}
	p.locked(func() { j.have, j.complete = j.root.Size, true })
	p.timeline.Notify()
	<-ctx.Done()
	return ctx.Err()
}

func (p *prefetch) newDownload(j *prefetchJob, torrent []byte, place prefetchPlace) *download.Download {
	return download.New(download.Config{
		Blob:         j.root,
		Torrent:      torrent,
		Controllers:  p.controllers,
		MaxRequest:   j.maxRequest,
		LinkSpeed:    download.ExpectedSpeed(download.LinkSpeed(p.iface.Name), p.manifest.Seeding),
		Resume:       place.resume,
		Base:         place.base,
		Logger:       slog.New(slog.DiscardHandler), // its lines are for the console of a boot
		OnNeedPeers:  p.timeline.NotifyNow,
		OnFirstPiece: func(time.Time) {},
		OnLastPiece:  func(detail string) { p.log.Info("prefetched the next image: "+detail, "image", j.ref) },
		OnStall:      func(reason string) { p.locked(func() { j.stall = clip(reason) }) },
	})
}

// joinSwarm downloads the image of a job, and seeds it until ctx ends. It returns why it has left the swarm.
func (p *prefetch) joinSwarm(ctx context.Context, j *prefetchJob, d *download.Download, file seeder.File) error {
	client, _ := p.image.current()
	p.locked(func() { j.download, j.stall, j.earlier, j.received = d, "", j.allReceived(), seeder.Progress{} })
	defer p.timeline.Notify()
	defer p.locked(func() { j.download, j.complete, j.stall = nil, false, "" })
	if _, err := d.Run(ctx, client, file); err != nil {
		return err
	}
	defer d.Leave(client)
	p.locked(func() { j.complete = true })
	p.timeline.NotifyNow() // its drain may be due
	<-ctx.Done()
	return ctx.Err()
}
