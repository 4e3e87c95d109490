//go:build system && long

package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// pieceLength is that of images of up to 512 MiB.
const pieceLength = 256 << 10

// A cacheScene is a node in the root mode disk.
type cacheScene struct {
	*scene
	g     guest
	cache lab.Drive
}

// TestRootModes boots one node from its cache, through power cuts and damage, and then into a tmpfs.
func TestRootModes(t *testing.T) {
	t.Parallel()
	s := &cacheScene{scene: newScene(t, "root", 1), g: newGuest("n1", 11, lab.NoFirmware, quickStorage)}
	s.importStorage(t, quickStorage)
	s.g.Drives = s.newDrives(t, 640, "SPARE", "CACHE")
	s.g.Drives[1].SectorSize = 4096
	s.cache = s.g.Drives[1]
	s.add(t, s.g, "--root", "disk", "--cache", "serial=CACHE", "--cache-size", "256MiB")
	runStages(t,
		stage{"a boot completes what a power cut has interrupted", s.cachingIsResumed},
		stage{"a cached boot moves no image", s.rootModesWork},
		stage{"a flipped bit costs one piece", s.flippedBitCostsOnePiece},
		stage{"a node seeds from its cache", s.cacheFeedsAPeer},
		stage{"a node without its disk boots into RAM", s.missingCacheFallsBack},
	)
}

func (s *cacheScene) cachingIsResumed(t *testing.T) {
	size := s.images[quickStorage].Root.Size
	link := s.controller.Host.Link
	if err := link.Limit(size / 30); err != nil {
		t.Fatal(err)
	}
	cut := s.rebootUntil(t, s.g, func(b fleet.Boot) bool { return b.Swarm.Have > size/3 })
	s.cutPower(t, s.g)
	if err := link.Limit(0); err != nil || cut.Swarm.Complete {
		t.Fatalf("got %+v and %v, want a power cut in the download", cut.Swarm, err)
	}
	b := s.mustReboot(t, s.g)
	t.Logf("%d of %d bytes had arrived before the power cut, and %d after it", cut.Swarm.Have, size, lab.Fetched(b))
	if b.Disks.Root != fleet.RootDisk || lab.Fetched(b) == 0 || lab.Fetched(b) >= size {
		t.Errorf("got %+v and %d bytes from the network, want a part of %d", b.Disks, lab.Fetched(b), size)
	}
}

func (s *cacheScene) rootModesWork(t *testing.T) {
	s.in(t, s.g, "head -c 100M /dev/zero >/drift; sync")
	s.g.Drives[0], s.g.Drives[1] = s.g.Drives[1], s.g.Drives[0]
	b := s.mustReboot(t, s.g)
	if lab.Fetched(b) != 0 {
		t.Errorf("got %+v, want nothing from the network", b.Swarm)
	}
	s.wantOutput(t, s.g, "test ! -e /drift && findmnt -no FSTYPE /", "overlay")
	n := s.node(t, s.g)
	const cache = "cd /sys/class/block/$(basename $(realpath /dev/disk/by-partlabel/samara-cache)); "
	settings.Observe(t, n, "root", string(b.Disks.Root))
	settings.Observe(t, n, "cache", "serial="+s.in(t, s.g, cache+"cat ../device/serial"))
	settings.Observe(t, n, "cache_size", s.in(t, s.g, cache+"echo $(($(cat size) / 2048))MiB"))
	// Neither the image nor what the node writes is in a tmpfs.
	s.wantOutput(t, s.g, `head -c 100M /dev/zero >/drift; awk '/^Shmem:/ {print $2 < 40000}' /proc/meminfo`, "1")

	_, err := s.controller.Run(t.Context(), "node", "set", s.g.Name, "--cache-size", "16MiB")
	if err == nil || !strings.Contains(err.Error(), "image") {
		t.Errorf("a cache that is too small for the image: got %v, want a refusal", err)
	}
}

func (s *cacheScene) flippedBitCostsOnePiece(t *testing.T) {
	s.cutPower(t, s.g)
	image, err := os.ReadFile(s.controller.BlobPath(s.images[quickStorage].Root))
	if err != nil {
		t.Fatal(err)
	}
	middle := image[len(image)/2:][:64]
	at := offsetOf(t, s.cache, middle)
	f, err := os.OpenFile(s.cache.File, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt([]byte{middle[0] ^ 1}, at)
		_ = f.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	if b := s.mustReboot(t, s.g); lab.Fetched(b) != pieceLength || b.Disks.Root != fleet.RootDisk {
		t.Errorf("got %+v and %+v, want %d bytes from the network", b.Disks, b.Swarm, pieceLength)
	}
	if got := offsetOf(t, s.cache, middle); got != at {
		t.Errorf("the cache has the right bytes at %d, want %d", got, at)
	}
}

// cacheFeedsAPeer boots a second node, in the root mode tmpfs, while the controller's swarm port is closed.
func (s *cacheScene) cacheFeedsAPeer(t *testing.T) {
	peer := newGuest("n2", 12, lab.NoFirmware, quickStorage)
	s.add(t, peer, "--root", "tmpfs")
	if err := s.controller.Host.Cut(fleet.DefaultPorts.Swarm); err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, "node", "refresh", s.g.Name) // its answer allows the new peer
	b := s.mustReboot(t, peer)
	if err := s.controller.Host.Heal(); err != nil {
		t.Fatal(err)
	}
	if size := s.images[quickStorage].Root.Size; b.Swarm.FromPeers < size || b.Disks.Root != fleet.RootTmpfs {
		t.Errorf("got %+v and %+v, want %d bytes from peers, in a tmpfs", b.Disks, b.Swarm, size)
	}
	s.waitHealth(t, peer, "the end of seeding", func(b fleet.Boot) bool { return b.Swarm.Ended })
	s.wantOutput(t, peer, "findmnt -no FSTYPE /; losetup -a; grep -c squashfs /proc/mounts; true", "tmpfs 0")

	// A file of the image comes back when the overlay that covered it leaves.
	original := s.in(t, peer, "cat /etc/debian_version")
	s.writeOverlay(t, "cover", map[string]string{"etc/debian_version": "covered"})
	s.mustRun(t, "node", "set", peer.Name, "--runtime-overlays", "cover")
	s.mustRun(t, "node", "refresh", peer.Name)
	s.wantOutput(t, peer, "cat /etc/debian_version", "covered")
	s.mustRun(t, "node", "unset", peer.Name, "--runtime-overlays")
	s.mustRun(t, "node", "refresh", peer.Name)
	s.wantOutput(t, peer, "cat /etc/debian_version", original)
	s.cutPower(t, peer)
}

func (s *cacheScene) missingCacheFallsBack(t *testing.T) {
	s.g.Drives = s.g.Drives[1:]
	if b := s.mustReboot(t, s.g); b.Disks.Root != fleet.RootOverlay || !strings.Contains(b.Disks.Fallback, "CACHE") {
		t.Errorf("got %+v, want a root in RAM, and the missing disk as the reason", b.Disks)
	}
	s.waitDisks(t, s.g, "RAM")
}
