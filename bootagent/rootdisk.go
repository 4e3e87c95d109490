package bootagent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/encryption"
	"github.com/samara-hpc/samara/internal/disk/disksetup"
	"github.com/samara-hpc/samara/internal/disk/dmcrypt"
	"github.com/samara-hpc/samara/internal/disk/imagecache"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// A rootDisk is the partitions of the root mode disk. It lasts through soft reboots.
type rootDisk struct {
	cache    *imagecache.Cache // nil until it is open
	writable string            // the partition of the writable layer, or the encrypted device on top of it
	format   writableFormat    // of writable; zero until it is formatted
	running  fleet.Digest      // in a soft reboot, the image of the root that still runs
	failure  string            // why no boot of this kernel can use the disk
}

// rootDiskForSuccessor returns the rootDisk for a soft reboot, which must not overwrite the image that runs.
func (i *image) rootDiskForSuccessor() rootDisk {
	d := i.disk
	d.running = i.manifest.Root.Digest
	return d
}

// place finds the image's slot in the cache, if the node is to boot from its disk and can.
func (i *image) place() {
	if i.manifest.Disks.Root != fleet.RootDisk || i.placed {
		return
	}
	i.placed = true
	err := i.openCache()
	if err == nil {
		i.slot, err = i.disk.cache.Place(i.manifest.Root, i.disk.running)
	}
	if err != nil {
		i.leaveDisk(err)
		return
	}
	i.cache, i.resume = i.disk.cache, !i.slot.Replaces()
}

// errNoCache means that the plan of the disks has no cache. disks.status has the reason.
var errNoCache = errors.New("no cache partition")

func (i *image) openCache() (err error) {
	d := &i.disk
	switch {
	case d.failure != "":
		return errors.New(d.failure)
	case d.cache != nil:
		return nil
	}
	var cache string
	if cache, d.writable = i.disks.cacheDevices(); cache == "" {
		return errNoCache
	}
	d.cache, err = imagecache.Open(cache)
	return err
}

// leaveDisk makes this boot go on in RAM, and reports why. The next attempt to fetch the image begins with what the
// cache has.
func (i *image) leaveDisk(reason error) {
	i.log.Warn("cannot use the root mode disk, booting into RAM", "err", reason)
	if client, d := i.current(); d != nil {
		d.Leave(client)
		i.set(client, nil)
	}
	if i.verified && i.slot.Err() == nil {
		i.intact = i.slot
	}
	i.cache, i.slot, i.resume, i.verified = nil, nil, false, false
	if errors.Is(reason, errNoCache) {
		i.disks.setRoot(fleet.RootOverlay, "")
		return
	}
	i.disks.setRoot(fleet.RootOverlay, reason.Error())
	// The image of a soft reboot may fit, but that formats nothing.
	if !errors.Is(reason, imagecache.ErrNoRoom) || i.disk.format.name == "" {
		i.disk.failure = reason.Error()
	}
}

// mountFromDisk mounts the image in the cache at the root, with a new directory of the writable partition over it.
func (r *rootMount) mountFromDisk(ctx context.Context) error {
	d := &r.image.disk
	if err := mountLayers(r.newRoot, r.image.slot.Attach); err != nil {
		return err
	}
	if d.format.name == "" {
		if err := d.formatWritable(ctx, r.newRoot, r.manifest.Disks.Encrypt); err != nil {
			return fmt.Errorf("format %s for the writable layer: %w", d.writable, err)
		}
	}
	if err := host.UnmountAll(rwDir); err != nil {
		return err
	}
	if err := unix.Mount(d.writable, rwDir, d.format.name, unix.MS_NOSUID|unix.MS_NODEV, d.format.options); err != nil {
		return fmt.Errorf("mount %s, an %s, for the writable layer: %w", d.writable, d.format.name, err)
	}
	dir, err := os.MkdirTemp(rwDir, layerPrefix)
	if err != nil {
		return fmt.Errorf("make the writable layer on %s: %w", d.writable, err)
	}
	if err := mountOverlay(r.newRoot, dir); err != nil {
		return err
	}
	layers, err := os.OpenRoot(rwDir) // which loses its name before the next init starts
	if err != nil {
		return err
	}
	if err := r.openFiles(dir+"/upper", ""); err != nil {
		return errors.Join(err, layers.Close())
	}
	r.tidy = func(context.Context) error { return removeOtherLayers(layers, path.Base(dir)) }
	return nil
}

// layerPrefix starts the names of the directories on the writable partition, one for each boot.
const layerPrefix = "boot-"

// removeOtherLayers removes the writable layers of the boots before a soft reboot, and closes dir.
func removeOtherLayers(dir *os.Root, own string) error {
	if err := host.RemoveOthers(dir, layerPrefix, own); err != nil {
		return fmt.Errorf("remove the writable layer of the boot before: %w", err)
	}
	return nil
}

// A writableFormat is a filesystem for the writable layer. Its arguments skip all that takes time on a large partition,
// and ext4 needs no journal for data that no later boot reads.
type writableFormat struct {
	name    string
	mkfs    []string
	options string // of the mount
}

// writableFormats are tried in this order.
var writableFormats = [...]writableFormat{
	{"ext4", []string{"-F", "-q", "-m0", "-O", "^has_journal", "-E", "nodiscard,lazy_itable_init=1"}, "noinit_itable"},
	{"xfs", []string{"-f", "-q", "-K"}, ""},
}

// formatTimeout limits the programs that format the writable partition.
const formatTimeout = 5 * time.Minute

// formatWritable formats the writable partition with a filesystem that the image can make and the kernel can mount.
// It encrypts the partition if the kernel can. The image's programs run in an overlay at root, over the layers of
// mountLayers.
func (d *rootDisk) formatWritable(ctx context.Context, root string, mustEncrypt bool) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, formatTimeout, fmt.Errorf("timeout after %s", formatTimeout))
	defer cancel()
	if err := mountOverlay(root, rwDir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, host.UnmountAll(root)) }()
	if d.writable != encryption.Writable {
		m := dmcrypt.Mapping{Path: encryption.Writable, Backing: d.writable}
		if err := disksetup.Encrypt(ctx, root, m); err == nil {
			d.writable = m.Path
		} else if mustEncrypt {
			return err
		}
	}
	var failures []string
	for _, f := range writableFormats {
		err := disksetup.Run(ctx, root, "mkfs."+f.name, append(slices.Clone(f.mkfs), d.writable)...)
		var notLoaded error
		if err == nil && !hasFilesystem(f.name) {
			disksetup.LoadModules(ctx, root, "crc32c") // ext4 asks for it only when it mounts
			notLoaded = disksetup.Run(ctx, root, "modprobe", f.name)
		}
		switch {
		case errors.Is(err, disksetup.ErrNoProgram):
		case err != nil:
			failures = append(failures, err.Error())
		case !hasFilesystem(f.name):
			missing := errors.New("the image's modprobe does not load the kernel module " + f.name)
			failures = append(failures, host.OneLine(errors.Join(missing, notLoaded)))
		default:
			d.format = f
			return nil
		}
	}
	if len(failures) == 0 {
		return errors.New("the image has neither mkfs.ext4 nor mkfs.xfs: install e2fsprogs or xfsprogs in it")
	}
	return errors.New(strings.Join(failures, "; "))
}

// hasFilesystem reports whether the kernel has the driver of a filesystem.
func hasFilesystem(name string) bool {
	return slices.Contains(strings.Fields(sysfs.Text("/proc/filesystems")), name)
}
