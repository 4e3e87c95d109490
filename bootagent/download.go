package bootagent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/download"
	"github.com/samara-hpc/samara/seeder"
)

// An image is the node's copy of its root image: a file in RAM that is downloaded, mounted and seeded.
type image struct {
	file *os.File

	mu       sync.Mutex
	client   *seeder.Client   // nil until the swarm's port is open
	download *seeder.Download // nil until the download starts
	peers    []netip.AddrPort // as a controller last named them, controllers included
}

// fetchImage downloads the image and verifies its SHA-256 meanwhile.
func (a *agent) fetchImage(ctx context.Context) (string, error) {
	if err := a.openImage(); err != nil {
		return "", err
	}
	d, err := a.image.startDownload(a.manifest)
	if err != nil {
		return "", err
	}
	a.timeline.notify() // the answer to a report names peers
	lag, err := a.waitForImage(ctx, d)
	if err != nil {
		a.image.dropDownload(d)
		return "", err
	}
	if err := a.image.file.Chmod(0o400); err != nil {
		return "", err
	}
	root := a.manifest.Root
	return fmt.Sprintf("SHA-256 %s of %s, %s after the last piece", root.Digest.Short(), formatBytes(root.Size), lag.Round(time.Millisecond)), nil
}

// waitForImage returns when the image is downloaded and verified, and how long verification took after the last piece.
func (a *agent) waitForImage(ctx context.Context, d *seeder.Download) (lag time.Duration, err error) {
	ctx, cancel := context.WithCancel(ctx)
	verified := make(chan error, 1)
	r := d.Reader(ctx)
	go func() {
		defer r.Close()
		verified <- verify(r, a.manifest.Root)
	}()
	began := time.Now()
	if err := a.watchDownload(ctx, d); err != nil {
		cancel()
		<-verified
		return 0, err
	}
	now := d.Progress()
	detail := fmt.Sprintf("%s in %s, %s from controllers, %s from nodes", formatBytes(now.Total),
		time.Since(began).Round(100*time.Millisecond), formatBytes(now.FromOrigin), formatBytes(now.FromPeers))
	if now.FromHTTPS > 0 {
		detail += fmt.Sprintf(", %s from controllers over HTTPS", formatBytes(now.FromHTTPS))
	}
	a.timeline.reach(fleet.PhaseImage, detail)
	began = time.Now()
	err = <-verified
	cancel()
	return time.Since(began), err
}

// verify reads an image and compares it with want.
func verify(r io.Reader, want fleet.Blob) error {
	if err := want.Verify(r); err != nil {
		return fmt.Errorf("verify the image: %w; the controllers' copy may be corrupt: samara status", err)
	}
	return nil
}

// openImage creates the image file, and opens the swarm's port.
func (a *agent) openImage() error {
	if err := a.reserveMemory(a.manifest.Root.Size); err != nil {
		return err
	}
	if c, _ := a.image.current(); c == nil {
		c, err := seeder.Open(seeder.Config{
			Listen: netip.AddrPortFrom(a.iface.Lease.Prefix.Addr(), a.manifest.SwarmPort),
			Allow:  func(peer netip.Addr) bool { return a.allowlist.Load().Contains(peer) },
			Files:  map[string]*io.SectionReader{fleet.AgentProgramPath + a.program.digest.String(): a.program.file},
			Logger: a.log,
		})
		if err != nil {
			return err
		}
		a.image.mu.Lock()
		a.image.client = c
		a.image.mu.Unlock()
		a.setControllers(a.manifest.Controllers)
	}
	if a.image.file != nil {
		return a.image.file.Truncate(0)
	}
	f, err := os.OpenFile(a.imageFile(), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("create the image file: %w", err)
	}
	a.image.file = f
	return nil
}

// imageFile returns the name of the image file.
func (a *agent) imageFile() string {
	return filepath.Join(a.dir, a.manifest.Root.Digest.String()+".squashfs")
}

const agentMemory = 32 << 20 // bytes of RAM left to the agent during the download

// reserveMemory resizes the tmpfs for an image of that size, and frees what an earlier agent left there.
func (a *agent) reserveMemory(size int64) error {
	if !a.ownsMachine {
		return nil
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(a.dir, &fs); err != nil {
		return fmt.Errorf("%s: %w", a.dir, err)
	}
	if err := checkMemory(size, int64(fs.Blocks-fs.Bfree)*fs.Bsize); err != nil {
		return err
	}
	for _, dir := range []string{a.root, rwDir, lowerDir} {
		if err := unmountAll(dir); err != nil {
			return err
		}
	}
	return download.Mount(a.dir, size)
}

// checkMemory reports whether the RAM can hold an image of that size, in place of reusable bytes of an earlier attempt.
// Without this check the kernel would kill the agent again and again.
func checkMemory(size, reusable int64) error {
	text, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return fmt.Errorf("read the size of the RAM: %w", err)
	}
	total, available, err := parseMeminfo(string(text))
	if err != nil {
		return err
	}
	if need := size + download.Reserve + agentMemory; need > available+reusable {
		// Without the available bytes, which differ: machines that are alike report the same failure.
		return fmt.Errorf("the image needs %s of free RAM, more than this machine with %s has: use a smaller image, or add RAM",
			formatBytes(need), formatBytes(total))
	}
	return nil
}

// parseMeminfo returns MemTotal and MemAvailable of proc_meminfo(5), in bytes.
func parseMeminfo(text string) (total, available int64, err error) {
	for line := range strings.Lines(text) {
		var name string
		var kib int64
		if n, _ := fmt.Sscan(line, &name, &kib); n < 2 {
			continue
		}
		switch name {
		case "MemTotal:":
			total = kib << 10
		case "MemAvailable:":
			available = kib << 10
		}
	}
	if total == 0 || available == 0 {
		return 0, 0, errors.New("/proc/meminfo lacks MemTotal or MemAvailable")
	}
	return total, available, nil
}

// startDownload starts the download into the image file.
func (i *image) startDownload(m fleet.Manifest) (*seeder.Download, error) {
	client, _ := i.current()
	d, err := client.Fetch(m.Torrent, m.Root, i.file)
	if err != nil {
		return nil, err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.download = d
	return d, nil
}

// dropDownload stops a failed download, so that the next starts from zero.
func (i *image) dropDownload(d *seeder.Download) {
	i.mu.Lock()
	client := i.client
	i.download = nil
	i.mu.Unlock()
	_ = client.Drop(d.Hash()) // the only error is that it was dropped before
}

// setPeers connects to the peers that a controller named; origins are controllers.
func (i *image) setPeers(d *seeder.Download, peers, origins []netip.AddrPort) {
	i.mu.Lock()
	i.peers = slices.Concat(peers, origins)
	i.mu.Unlock()
	d.Prune(peers)
	d.AddPeers(peers)
	d.AddPeers(origins)
}

// reconnect closes all connections to peers, and connects to those again that a controller named last.
func (i *image) reconnect(d *seeder.Download) {
	i.mu.Lock()
	peers := i.peers
	i.mu.Unlock()
	d.DisconnectAll()
	d.AddPeers(peers)
}

// current returns the swarm client and the download, nil before they exist.
func (i *image) current() (*seeder.Client, *seeder.Download) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.client, i.download
}

// formatBytes formats a number of bytes for people.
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
