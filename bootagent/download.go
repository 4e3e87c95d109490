package bootagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/imagecache"
	"github.com/samara-hpc/samara/internal/swarm/download"
	"github.com/samara-hpc/samara/seeder"
)

// An image is the node's copy of its root image: a file in RAM or a slot on a disk, which is downloaded, mounted and
// seeded.
type image struct {
	file     *os.File // nil if the image is in slot
	resume   bool     // the file or the slot may have a part of the image
	verified bool

	prefetched bool // file is from the boot before, and has no name

	previous     *os.File   // in a soft reboot, the image in RAM that still runs; nil once this one is verified
	previousBlob fleet.Blob // names previous

	disk   rootDisk
	placed bool              // placeImage has run
	cache  *imagecache.Cache // nil unless the node runs in the root mode disk
	slot   *imagecache.Slot  // likewise
	intact *imagecache.Slot  // has the image of a node that cannot run from its disk, until file has it

	unpacked atomic.Int64                // bytes, in the root mode tmpfs
	tidy     func(context.Context) error // for tidyRoot; may be nil

	mu       sync.Mutex
	client   *seeder.Client     // nil while the swarm's port is closed
	download *download.Download // nil until the first attempt
}

// downloadMemoryLimit is the soft limit of Go's heap and stacks during the download. The garbage collector would
// otherwise let the buffers of many fast peers take twice their size.
const downloadMemoryLimit = 56 << 20

// fetchImage downloads and verifies the image.
func (a *agent) fetchImage(ctx context.Context) (string, error) {
	if a.ownsMachine || a.ownsProcess {
		defer debug.SetMemoryLimit(debug.SetMemoryLimit(downloadMemoryLimit))
	}
	a.placeImage()
	detail, err := a.downloadImage(ctx)
	slot := a.image.slot
	if err != nil && slot != nil && (slot.Err() != nil || errors.Is(err, imagecache.ErrUnreadable)) {
		a.leaveDisk(fmt.Errorf("the image cache fails: %w; check the disk", cmp.Or(slot.Err(), err)))
		detail, err = a.downloadImage(ctx)
	}
	a.image.verified = err == nil
	if a.image.verified {
		a.image.dropPrevious()
	}
	return detail, err
}

// downloadImage is one attempt to get the image into its slot or its file.
func (a *agent) downloadImage(ctx context.Context) (string, error) {
	file, err := a.openImage()
	if err != nil {
		return "", err
	}
	client, d := a.image.current()
	if d == nil {
		d = a.newDownload()
		a.image.set(client, d)
	}
	detail, err := d.Run(ctx, client, file)
	if errors.Is(err, download.ErrSums) { // only a new client forgets the peers that it banned for right pieces
		a.image.set(nil, d)
		client.Close()
	}
	if err != nil || a.image.slot != nil {
		return detail, err
	}
	return detail, a.image.file.Chmod(0o400)
}

// newDownload returns the download of the manifest's image, which records its course in the timeline.
func (a *agent) newDownload() *download.Download {
	return download.New(download.Config{
		Blob:         a.manifest.Root,
		Torrent:      a.manifest.Torrent,
		Controllers:  a.client,
		MaxRequest:   a.manifest.MaxRequest,
		LinkSpeed:    download.ExpectedSpeed(download.LinkSpeed(a.iface.Name), a.manifest.Seeding),
		Resume:       a.image.resume,
		Base:         a.image.base(a.manifest.Root),
		Logger:       a.log,
		OnNeedPeers:  a.timeline.notifyNow, // the answer to a report names peers
		OnFirstPiece: func(at time.Time) { a.timeline.reachAt(fleet.PhaseFirstByte, at, "") },
		OnLastPiece: func(detail string) {
			a.timeline.reach(fleet.PhaseImage, detail)
			a.timeline.notifyNow() // until a controller knows of this seed, it sends the image to newcomers itself
		},
		OnStall: func(reason string) { a.timeline.setFailure(reason) },
	})
}

// base returns the image on this node from which the download of blob can take pieces.
func (i *image) base(blob fleet.Blob) download.Base {
	if i.cache != nil {
		if other, slot := i.cache.Beside(blob); slot != nil {
			return download.Base{Blob: other, Data: slot}
		}
	}
	if i.previous != nil {
		return download.Base{Blob: i.previousBlob, Data: i.previous}
	}
	return download.Base{}
}

// dropPrevious closes the image of the boot before, whose RAM is free once its root has ended.
func (i *image) dropPrevious() {
	if i.previous != nil {
		_ = i.previous.Close() // only read
		i.previous = nil
	}
}

// keepsImage reports whether the node has the image that it runs, in RAM or in its cache, for as long as it runs.
func (a *agent) keepsImage() bool { return a.manifest.Disks.Root != fleet.RootTmpfs }

// closeImage closes the image's file, or gives it to the agent of a soft reboot. The swarm must be closed.
func (a *agent) closeImage() {
	a.image.dropPrevious()
	switch f := a.image.file; {
	case f == nil:
	case a.successor != nil && a.keepsImage():
		a.successor.image.previous, a.successor.image.previousBlob = f, a.manifest.Root
	default:
		_ = f.Close() // verified, or useless
	}
}

// openImage opens the swarm's port, and returns the image's slot or its file.
func (a *agent) openImage() (seeder.File, error) {
	size := a.manifest.Root.Size - a.adoptPrefetch()
	if a.image.slot != nil {
		size = 0
	}
	if err := a.reserveMemory(size); err != nil {
		return nil, err
	}
	if c, d := a.image.current(); c == nil {
		c, err := seeder.Open(seeder.Config{
			Listen: netip.AddrPortFrom(a.iface.Lease.Prefix.Addr(), a.manifest.SwarmPort),
			Allow:  a.allowPeer,
			Files:  map[string]*io.SectionReader{fleet.AgentProgramPath + a.program.digest.String(): a.program.file},
			Logger: a.log,
		})
		if err != nil {
			return nil, err
		}
		a.image.set(c, d)
		a.setControllers(a.manifest.Controllers)
	}
	if a.image.slot != nil {
		return a.image.slot, nil
	}
	err := a.createImageFile()
	return a.image.file, err
}

// createImageFile creates the image file, or empties it unless it is to be resumed.
func (a *agent) createImageFile() error {
	switch {
	case a.image.prefetched:
		return a.linkPrefetch()
	case a.image.file != nil && a.image.resume:
		return nil
	case a.image.file != nil:
		return a.image.file.Truncate(0)
	}
	f, err := os.OpenFile(a.imageFile(), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("create the image file: %w", err)
	}
	a.image.file = f
	if slot := a.image.intact; slot != nil {
		if _, err := io.Copy(f, io.NewSectionReader(slot, 0, a.manifest.Root.Size)); err != nil {
			a.log.Warn("cannot copy the image from the disk into RAM, downloading the rest", "err", err)
		}
		a.image.intact, a.image.resume = nil, true
	}
	return nil
}

// imageFile returns the name of the image file.
func (a *agent) imageFile() string {
	return filepath.Join(a.dir, a.manifest.Root.Digest.String()+".squashfs")
}

// reserveMemory resizes the tmpfs for an image of that size, and frees what an earlier agent left there.
func (a *agent) reserveMemory(size int64) error {
	if !a.ownsMachine {
		return nil
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(a.dir, &fs); err != nil {
		return fmt.Errorf("%s: %w", a.dir, err)
	}
	if err := download.CheckMemory(size, int64(fs.Blocks-fs.Bfree)*fs.Bsize); err != nil {
		return err
	}
	for _, dir := range []string{a.root, rwDir, lowerDir} {
		if err := host.UnmountAll(dir); err != nil {
			return err
		}
	}
	return download.Mount(a.dir, size)
}

// current returns the swarm client and the download, nil before they exist.
func (i *image) current() (*seeder.Client, *download.Download) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.client, i.download
}

func (i *image) set(c *seeder.Client, d *download.Download) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.client, i.download = c, d
}

// processed returns fleet.SwarmReport.Processed.
func (i *image) processed() int64 {
	n := i.unpacked.Load()
	if _, d := i.current(); d != nil {
		n += d.Checked()
	}
	return n
}

// progress returns the progress of the download, and false if there is none.
func (i *image) progress() (seeder.Progress, bool) {
	if _, d := i.current(); d != nil {
		return d.Progress()
	}
	return seeder.Progress{}, false
}
