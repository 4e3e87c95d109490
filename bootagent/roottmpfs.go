package bootagent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
	"github.com/samara-hpc/samara/internal/swarm/download"
	"github.com/samara-hpc/samara/seeder"
)

// unpack mounts a tmpfs at the root and copies the image into it.
func (r *rootMount) unpack(ctx context.Context) error {
	if err := mountLayers(r.newRoot, attachFile(r.image.fileName())); err != nil {
		return err
	}
	size, err := reconcile.UnpackedSize(lowerDir)
	if err != nil {
		return fmt.Errorf("read the image: %w", err)
	}
	if err := download.CheckMemory(size, 0); err != nil {
		return fmt.Errorf("unpacked beside its squashfs, %w; the root mode overlay needs less", err)
	}
	var machine unix.Sysinfo_t
	if err := unix.Sysinfo(&machine); err != nil {
		return fmt.Errorf("read the size of the RAM: %w", err)
	}
	limit := size + int64(machine.Totalram)*int64(machine.Unit)/2 // the node may write as much as rwSize
	options := fmt.Sprintf("mode=755,size=%d%s", limit, download.InterleaveOption())
	if err := unix.Mount("tmpfs", r.newRoot, "tmpfs", 0, options); err != nil {
		return fmt.Errorf("mount a tmpfs of %d bytes on %s: %w", limit, r.newRoot, err)
	}
	lost, err := reconcile.Unpack(ctx, lowerDir, r.newRoot, func(size int64) { r.image.unpacked.Add(size) })
	if err != nil {
		return fmt.Errorf("unpack the image: %w", err)
	}
	if lost > 0 {
		r.log.Warn(fmt.Sprintf("the root lacks %d extended attributes of the image, which this kernel's tmpfs "+
			"refuses; the root mode overlay keeps them", lost))
	}
	// A private bind mount shows the root without what will be mounted in it.
	const originals = rwDir + "/originals"
	err = errors.Join(os.Mkdir(originals, 0o700), os.Mkdir(upperDir, 0o700),
		unix.Mount(r.newRoot, upperDir, "", unix.MS_BIND, ""), unix.Mount("", upperDir, "", unix.MS_PRIVATE, ""))
	if err != nil {
		return fmt.Errorf("prepare %s: %w", rwDir, err)
	}
	r.tidy = r.dropImage
	err = r.openFiles(upperDir, originals) // This holds the layers open, so they can be unmounted.
	return errors.Join(err, host.UnmountAll(upperDir), host.UnmountAll(rwDir), host.UnmountAll(lowerDir))
}

// dropImage ends the seeding of an unpacked image once no peer needs it, and frees the squashfs.
func (r *rootMount) dropImage(ctx context.Context) error {
	if err := waitForPeers(ctx, r.image.progress); err != nil {
		return err
	}
	return r.freeImage(ctx)
}

func (r *rootMount) freeImage(ctx context.Context) error {
	if err := r.files.root.DropImage(ctx); err != nil {
		return fmt.Errorf("drop the squashfs: %w", err)
	}
	r.endSeeding("the root mode is tmpfs, and the node has dropped its squashfs")
	if client, d := r.image.current(); d != nil {
		d.Leave(client)
	}
	err := os.Remove(r.image.fileName())
	if errors.Is(err, fs.ErrNotExist) { // its directory is detached
		err = nil
	}
	return errors.Join(err, r.image.file.Truncate(0))
}

// How long a node seeds an image that it has unpacked. If it stopped at once, the origin would send the image again to
// each node that boots a little later.
const (
	lingerQuiet    = time.Minute      // after the switch, and after its last upload
	lingerMax      = 10 * time.Minute // after the switch: jobs need the memory
	lingerInterval = 5 * time.Second
)

// waitForPeers returns when the node has seeded an unpacked image for long enough. The error is that of ctx.
func waitForPeers(ctx context.Context, progress func() (seeder.Progress, bool)) error {
	began := time.Now()
	last, _ := progress()
	for active := began; time.Since(active) < lingerQuiet && time.Since(began) < lingerMax; {
		if err := retry.Sleep(ctx, lingerInterval); err != nil {
			return err
		}
		if p, _ := progress(); p.Uploaded != last.Uploaded {
			last, active = p, time.Now()
		}
	}
	return nil
}
