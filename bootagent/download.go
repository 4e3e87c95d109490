package bootagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/disk/imagecache"
	"github.com/samara-hpc/samara/internal/swarm/download"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/seeder/origin"
)

// An image is the node's copy of its root image: a file in RAM or a slot on a disk, which is downloaded, mounted and
// seeded.
type image struct {
	log          *slog.Logger
	timeline     *timeline
	manifest     *fleet.Manifest
	controllers  *client.Client
	machine      *machine
	iface        *bootnet.Interface
	program      *program
	dir          string
	newRoot      string
	disks        *disks
	allowPeer    func(netip.Addr) bool
	openFile     func(path string) (io.ReadCloser, int64) // see seeder.Config
	takePrefetch func() (*os.File, fleet.Blob)
	ownsProcess  bool // is set for a peer that may limit the memory of its process

	file     *os.File // nil if the image is in slot
	resume   bool     // the file or the slot may have a part of the image
	verified bool

	prefetched bool // file is from the boot before, and has no name

	previous     *os.File   // in a soft reboot, the image in RAM that still runs; nil once this one is verified
	previousBlob fleet.Blob // names previous

	disk   rootDisk
	placed bool              // place has run
	cache  *imagecache.Cache // nil unless the node runs in the root mode disk
	slot   *imagecache.Slot  // likewise
	intact *imagecache.Slot  // has the image of a node that cannot run from its disk, until file has it

	unpacked atomic.Int64 // bytes, in the root mode tmpfs

	mu       sync.Mutex
	client   *seeder.Client     // nil while the swarm's port is closed
	download *download.Download // nil until the first attempt
}

// downloadMemoryLimit is the soft limit of Go's heap and stacks during the download. The garbage collector would
// otherwise let the buffers of many fast peers take twice their size.
const downloadMemoryLimit = 56 << 20

// fetch downloads and verifies the image.
func (i *image) fetch(ctx context.Context) (string, error) {
	if i.machine.owned || i.ownsProcess {
		defer debug.SetMemoryLimit(debug.SetMemoryLimit(downloadMemoryLimit))
	}
	i.place()
	detail, err := i.attempt(ctx)
	slot := i.slot
	if err != nil && slot != nil && (slot.Err() != nil || errors.Is(err, imagecache.ErrUnreadable)) {
		i.leaveDisk(fmt.Errorf("the image cache fails: %w; check the disk", cmp.Or(slot.Err(), err)))
		detail, err = i.attempt(ctx)
	}
	i.verified = err == nil
	if i.verified {
		i.dropPrevious()
	}
	return detail, err
}

// attempt is one attempt to get the image into its slot or its file.
func (i *image) attempt(ctx context.Context) (string, error) {
	file, err := i.open()
	if err != nil {
		return "", err
	}
	client, d := i.current()
	if d == nil {
		d = i.newDownload()
		i.set(client, d)
	}
	detail, err := d.Run(ctx, client, file)
	if errors.Is(err, download.ErrSums) { // only a new client forgets the peers that it banned for right pieces
		i.set(nil, d)
		client.Close()
	}
	if err != nil || i.slot != nil {
		return detail, err
	}
	return detail, i.file.Chmod(0o400)
}

// newDownload returns the download of the manifest's image, which records its course in the timeline.
func (i *image) newDownload() *download.Download {
	return download.New(download.Config{
		Blob:         i.manifest.Root,
		Torrent:      i.manifest.Torrent,
		Controllers:  i.controllers,
		MaxRequest:   i.manifest.MaxRequest,
		LinkSpeed:    download.ExpectedSpeed(download.LinkSpeed(i.iface.Name), i.manifest.Seeding),
		Resume:       i.resume,
		Base:         i.base(i.manifest.Root),
		Logger:       i.log,
		OnNeedPeers:  i.timeline.NotifyNow, // the answer to a report names peers
		OnFirstPiece: func(at time.Time) { i.timeline.reachAt(fleet.PhaseFirstByte, at, "") },
		OnLastPiece: func(detail string) {
			i.timeline.reach(fleet.PhaseImage, detail)
			i.timeline.NotifyNow() // until a controller knows of this seed, it sends the image to newcomers itself
		},
		OnStall: func(reason string) { i.timeline.setFailure(reason) },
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

// isKept reports whether the node has the image that it runs, in RAM or in its cache, for as long as it runs.
func (i *image) isKept() bool { return i.manifest.Disks.Root != fleet.RootTmpfs }

// closeImage closes the image's file, or gives it to the agent of a soft reboot. The swarm must be closed.
func (a *agent) closeImage() {
	a.image.dropPrevious()
	switch f := a.image.file; {
	case f == nil:
	case a.successor != nil && a.image.isKept():
		a.successor.image.previous, a.successor.image.previousBlob = f, a.manifest.Root
	default:
		_ = f.Close() // verified, or useless
	}
}

// open opens the swarm's port, and returns the image's slot or its file.
func (i *image) open() (seeder.File, error) {
	size := i.manifest.Root.Size - i.adoptPrefetch()
	if i.slot != nil {
		size = 0
	}
	if err := i.reserveMemory(size); err != nil {
		return nil, err
	}
	if c, d := i.current(); c == nil {
		c, err := seeder.Open(seeder.Config{
			Listen:   netip.AddrPortFrom(i.iface.Lease.Prefix.Addr(), i.manifest.SwarmPort),
			Allow:    i.allowPeer,
			Files:    map[string]*io.SectionReader{fleet.AgentProgramPath + i.program.digest.String(): i.program.file},
			OpenFile: i.openFile,
			Logger:   i.log,
		})
		if err != nil {
			return nil, err
		}
		i.set(c, d)
		i.setControllers(i.manifest.Controllers)
	}
	if i.slot != nil {
		return i.slot, nil
	}
	err := i.createFile()
	return i.file, err
}

// setControllers replaces the controllers that the node knows, which are also the origins of its swarm.
func (i *image) setControllers(controllers []fleet.Controller) {
	var control []string
	var origins []netip.Addr
	for _, c := range controllers {
		control = append(control, netip.AddrPortFrom(c.Address, c.Ports.Control).String())
		origins = append(origins, c.Address)
	}
	i.controllers.SetAddresses(control)
	if c, _ := i.current(); c != nil && len(origins) > 0 {
		c.SetOrigins(origins)
	}
}

// createFile creates the image file, or empties it unless it is to be resumed.
func (i *image) createFile() error {
	switch {
	case i.prefetched:
		return i.linkPrefetch()
	case i.file != nil && i.resume:
		return nil
	case i.file != nil:
		return i.file.Truncate(0)
	}
	f, err := os.OpenFile(i.fileName(), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("create the image file: %w", err)
	}
	i.file = f
	if slot := i.intact; slot != nil {
		if _, err := io.Copy(f, io.NewSectionReader(slot, 0, i.manifest.Root.Size)); err != nil {
			i.log.Warn("cannot copy the image from the disk into RAM, downloading the rest", "err", err)
		}
		i.intact, i.resume = nil, true
	}
	return nil
}

// fileName returns the name of the image file.
func (i *image) fileName() string {
	return filepath.Join(i.dir, i.manifest.Root.Digest.String()+".squashfs")
}

// reserveMemory resizes the tmpfs for an image of that size, and frees what an earlier agent left there.
func (i *image) reserveMemory(size int64) error {
	if !i.machine.owned {
		return nil
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(i.dir, &fs); err != nil {
		return fmt.Errorf("%s: %w", i.dir, err)
	}
	if err := download.CheckMemory(size, int64(fs.Blocks-fs.Bfree)*fs.Bsize); err != nil {
		return err
	}
	for _, dir := range []string{i.newRoot, rwDir, lowerDir} {
		if err := host.UnmountAll(dir); err != nil {
			return err
		}
	}
	return download.Mount(i.dir, size)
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

func (i *image) addTo(r *fleet.Report) {
	if p, ok := i.progress(); ok {
		r.Swarm = swarmReport(i.manifest.Root.Digest, p)
	}
	swarm, d := i.current()
	if swarm != nil {
		r.Swarm.BannedPeers = swarm.BannedPeers()
	}
	r.Swarm.Processed, r.Swarm.MaxRequest = i.unpacked.Load(), origin.MaxLongBlock
	if d != nil {
		r.Swarm.Processed += d.Checked()
	}
}

func (i *image) apply(_ context.Context, r response) {
	if _, d := i.current(); d != nil {
		d.SetPeers(r.Peers, r.Origin)
	}
}

// progress returns the progress of the download, and false if there is none.
func (i *image) progress() (seeder.Progress, bool) {
	if _, d := i.current(); d != nil {
		return d.Progress()
	}
	return seeder.Progress{}, false
}
