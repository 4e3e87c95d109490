//go:build system

package bootagent

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/imagecache"
	"github.com/samara-hpc/samara/internal/lib/loop"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/seeder"
)

// ownRun gives the test a thread with its own mounts and an empty /run. They end with the test.
func ownRun(t *testing.T) {
	t.Helper()
	runtime.LockOSThread()
	noError(t, unix.Unshare(unix.CLONE_NEWNS))
	noError(t, unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	noError(t, unix.Mount("tmpfs", "/run", "tmpfs", 0, ""))
	t.Cleanup(func() { noError(t, unix.Unmount("/run", unix.MNT_DETACH)) })
}

// shell runs a script in a directory, and returns its output.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	c := exec.Command("sh", "-ec", script)
	c.Dir = dir
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// squash returns a squashfs with the files in dir, and these programs of this machine.
func squash(t *testing.T, dir string, programs ...string) []byte {
	t.Helper()
	for _, name := range programs {
		shell(t, dir, `p=$(command -v `+name+`); cp --parents -L $p $(ldd $p | grep -o '/[^ ]*') .`)
	}
	file := filepath.Join(t.TempDir(), "image")
	shell(t, dir, "mksquashfs . "+file+" -quiet -no-progress -noD")
	content, err := os.ReadFile(file)
	noError(t, err)
	return content
}

// newPartition returns a loop device of that size.
func newPartition(t *testing.T, size int64) string { return newPartitionIn(t, t.TempDir(), size) }

func newPartitionIn(t *testing.T, dir string, size int64) string {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "partition"))
	noError(t, err)
	noError(t, f.Truncate(size))
	device, err := loop.Attach(f, os.O_RDWR)
	noError(t, err, f.Close())
	t.Cleanup(func() { noError(t, device.Close()) })
	return device.Name()
}

// enrolledFor returns an agent that is to boot an image. Its controller has nothing to send.
func enrolledFor(t *testing.T, mode fleet.RootMode, image []byte) *agent {
	t.Helper()
	a := newAgent(quietLog(), workDir, "/run/root-"+rand.Text())
	a.session.trust(nil, "")
	controller := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(controller.Close)
	at := netip.MustParseAddrPort(controller.Listener.Addr().String())
	a.manifest.Controllers = []fleet.Controller{{Address: at.Addr(), Ports: fleet.Ports{Control: at.Port()}}}
	a.iface.Lease.Prefix = netip.MustParsePrefix("127.0.0.1/8")
	a.manifest.Root = fleet.Blob{Digest: sha256.Sum256(image), Size: int64(len(image))}
	a.admission.allowlist.Store(new(fleet.NewAllowlist([]netip.Addr{at.Addr()})))
	a.manifest.Disks.Root = mode
	var err error
	a.manifest.Torrent, err = seeder.MakeInfo(bytes.NewReader(image), int64(len(image)))
	noError(t, err, a.makeDir())
	t.Cleanup(a.close)
	return a
}

// putInCache writes an image as an earlier boot, or a prefetch, does.
func putInCache(t *testing.T, c *imagecache.Cache, image []byte) {
	t.Helper()
	slot, err := c.Place(fleet.Blob{Digest: sha256.Sum256(image), Size: int64(len(image))})
	noError(t, err)
	_, err = slot.WriteAt(image, 0)
	noError(t, err, slot.Flush())
}

// onDisk returns an agent whose cache has its image.
func onDisk(t *testing.T, image []byte, writable string) *agent {
	t.Helper()
	a := enrolledFor(t, fleet.RootDisk, image)
	c, err := imagecache.Open(newPartition(t, 100<<20))
	noError(t, err)
	putInCache(t, c, image)
	a.image.disk = rootDisk{cache: c, writable: writable}
	return a
}

// inRAM returns an agent whose image file is complete.
func inRAM(t *testing.T, mode fleet.RootMode, image []byte) *agent {
	t.Helper()
	a := enrolledFor(t, mode, image)
	a.dir = t.TempDir()
	a.image.dir, a.image.resume = a.dir, true
	noError(t, a.image.createFile())
	_, err := a.image.file.Write(image)
	noError(t, err)
	return a
}

// fetchAndMount runs the steps up to a mounted root, and returns the status of the disks.
func fetchAndMount(t *testing.T, a *agent) fleet.DiskStatus {
	t.Helper()
	for _, step := range []func(context.Context) (string, error){a.image.fetch, a.root.mount} {
		_, err := step(t.Context())
		noError(t, err)
	}
	return a.report().Disks
}

func TestRootModeDiskRunsFromTheCacheThroughASoftReboot(t *testing.T) {
	for _, format := range []string{"ext4", "xfs"} {
		t.Run(format, func(t *testing.T) {
			ownRun(t)
			image := squash(t, tree(t, map[string]string{"version": "1"}), "mkfs."+format)
			a := onDisk(t, image, newPartition(t, 400<<20))
			if got := fetchAndMount(t, a); got.Root != fleet.RootDisk || got.Fallback != "" {
				t.Fatalf("got %+v", got)
			}
			if got := a.report().Swarm; !got.Complete || got.Processed != int64(len(image)) {
				t.Errorf("the node reports %+v", got)
			}
			a.root.runTidy(t.Context())
			got := shell(t, a.newRoot, "echo old >written; cat version; findmnt -no FSTYPE "+rwDir+
				"; losetup -nO DIO --raw $(findmnt -no SOURCE "+lowerDir+")")
			if want := "1" + format + "\n1\n"; got != want {
				t.Errorf("got the version, the filesystem and direct I/O %q, want %q", got, want)
			}

			next := squash(t, tree(t, map[string]string{"version": "2"})) // which cannot format
			putInCache(t, a.image.cache, next)
			s := enrolledFor(t, fleet.RootDisk, next)
			s.image.disk, a.successor = a.image.rootDiskForSuccessor(), s
			if got := fetchAndMount(t, s); got.Root != fleet.RootDisk {
				t.Fatalf("after the soft reboot: %+v", got)
			}
			if got := shell(t, a.newRoot, "cat version written "+s.newRoot+"/*"); got != "1old\n2" {
				t.Errorf("the two roots hold %q", got)
			}
			s.root.runTidy(t.Context())
			if got := shell(t, rwDir, "ls -d boot-* | wc -l; find . -name written"); got != "1\n" {
				t.Errorf("of the writable layers this is left: %q", got)
			}
		})
	}
}

func TestRootModeDiskFallsBackToRAM(t *testing.T) {
	for name, tc := range map[string]struct {
		programs []string
		writable int64
		want     string
	}{
		"no mkfs":    {nil, 400 << 20, "install e2fsprogs or xfsprogs"},
		"mkfs fails": {[]string{"mkfs.xfs"}, 1 << 20, "mkfs.xfs -f"},
	} {
		t.Run(name, func(t *testing.T) {
			ownRun(t)
			image := squash(t, tree(t, map[string]string{"version": "1"}), tc.programs...)
			a := onDisk(t, image, newPartition(t, tc.writable))
			if got := fetchAndMount(t, a); got.Root != fleet.RootOverlay || !strings.Contains(got.Fallback, tc.want) {
				t.Errorf("got %+v, want the reason %q", got, tc.want)
			}
			got := shell(t, a.newRoot, "cat version; findmnt -no FSTYPE "+rwDir)
			if got != "1tmpfs\n" || a.image.cache != nil || !a.report().Swarm.Complete {
				t.Errorf("the root has %q, and the node reports %+v", got, a.report().Swarm)
			}
		})
	}
}

func TestImageGoesToRAMIfTheCacheFails(t *testing.T) {
	for name, tc := range map[string]struct {
		size int64
		want string
	}{
		"it is too small":       {1 << 20, "raise cache_size"},
		"its disk cannot write": {100 << 20, "the image cache fails"},
	} {
		t.Run(name, func(t *testing.T) {
			ownRun(t)
			image := squash(t, tree(t, map[string]string{"large": strings.Repeat("samara ", 1<<20)}))
			seed := inRAM(t, fleet.RootOverlay, image)
			_, err := seed.image.fetch(t.Context())
			noError(t, err, os.Mkdir("/run/disk", 0o700), unix.Mount("tmpfs", "/run/disk", "tmpfs", 0, "size=1m"))
			a := enrolledFor(t, fleet.RootDisk, image)
			a.disks.cache = newPartitionIn(t, "/run/disk", tc.size)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			swarm, _ := seed.image.current()
			a.goroutines.Go(func() { // in place of the reporter
				for retry.Sleep(ctx, time.Second/10) == nil {
					a.applyResponse(ctx, fleet.ReportResponse{Peers: []netip.AddrPort{swarm.Addr()}})
				}
			})
			if got := fetchAndMount(t, a); got.Root != fleet.RootOverlay || !strings.Contains(got.Fallback, tc.want) {
				t.Errorf("got %+v, want the reason %q", got, tc.want)
			}
			if got := a.report().Swarm; !got.Complete || len(got.BannedPeers) > 0 {
				t.Errorf("the node reports %+v", got)
			}
		})
	}
}

func TestCachedImageDoesNotStayInRAM(t *testing.T) {
	ownRun(t)
	image := make([]byte, 64<<20)
	device := newPartition(t, 100<<20)
	c, err := imagecache.Open(device)
	noError(t, err)
	putInCache(t, c, image)
	a := enrolledFor(t, fleet.RootDisk, image)
	a.image.disk.cache = c
	_, err = a.image.fetch(t.Context())
	noError(t, err)
	f, err := os.Open(device)
	noError(t, err)
	mapped, err := unix.Mmap(int(f.Fd()), 0, 100<<20, unix.PROT_READ, unix.MAP_SHARED)
	noError(t, err, f.Close())
	pages := make([]byte, len(mapped)/os.Getpagesize())
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(mapped)),
		uintptr(unsafe.Pointer(&pages[0])))
	noError(t, unix.Munmap(mapped))
	if inRAM := bytes.Count(pages, []byte{1}) * os.Getpagesize(); errno != 0 || inRAM > len(image)/20 {
		t.Errorf("%d bytes of the cache are in RAM: %v", inRAM, errno)
	}
}

func TestRootModeTmpfsHasAllOfTheImageAndDropsIt(t *testing.T) {
	ownRun(t)
	files := tree(t, map[string]string{"etc/motd": "hi", "usr/ping": "ping", "usr/su": "su", "bin": "->usr", "d/": ""})
	shell(t, files, `ln usr/su d/su; mknod null c 1 3; mkfifo fifo; truncate -s 1G hole; echo end >>hole
		chown -h 7:8 usr/su bin d; chmod 4755 usr/su; chmod 2750 d; touch -hd @0 bin usr/su; touch -d @1000 d`)
	const netRaw = "\x01\x00\x00\x02\x00\x20\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" // cap_net_raw=ep
	xattrs := map[string]string{"security.capability": netRaw, "trusted.origin": "site"}
	for name, value := range xattrs {
		noError(t, unix.Setxattr(files+"/usr/ping", name, []byte(value), 0))
	}
	image := squash(t, files)
	a := inRAM(t, fleet.RootTmpfs, image)
	if got := fetchAndMount(t, a); got.Root != fleet.RootTmpfs {
		t.Errorf("got %+v", got)
	}
	const list = `find . -exec stat -c '%N %A %u:%g %Y %t:%T' {} + | sort
		stat -c %h usr/su; cat etc/motd; tail -c4 hole`
	if got, want := shell(t, a.newRoot, list), shell(t, files, list); got != want {
		t.Errorf("the root has\n%s\nwant\n%s", got, want)
	}
	for name, want := range xattrs {
		got := make([]byte, len(want))
		if _, err := unix.Getxattr(a.newRoot+"/usr/ping", name, got); err != nil || string(got) != want {
			t.Errorf("the attribute %s is %q, %v", name, got, err)
		}
	}
	if got := shell(t, a.newRoot, "findmnt -no FSTYPE .; du -sm ."); got != "tmpfs\n1\t.\n" {
		t.Errorf("got the filesystem and its MiB %q", got)
	}

	noError(t, a.root.freeImage(t.Context()))
	if got := a.report().Swarm; !got.Complete || !got.Ended || !strings.Contains(got.Paused, "tmpfs") {
		t.Errorf("the node reports %+v", got)
	}
	if _, err := os.Stat(a.image.fileName()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the squashfs is still there: %v", err)
	}
	if got := shell(t, "/", "losetup -a"); strings.Contains(got, a.dir) {
		t.Errorf("a loop device holds the squashfs: %s", got)
	}
	for _, runtime := range [][]fleet.NodeFile{{{Path: "/bin/ping", Mode: 0o644, Overlay: "o", Runtime: true}}, nil} {
		_, err := a.files.root.Update(fleet.NodeFiles{Files: runtime})
		noError(t, err)
	}
	wantFile(t, a.newRoot+"/usr/ping", "ping", 0o644)
}
