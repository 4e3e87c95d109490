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

// unpackRoot mounts a tmpfs at the root and copies the image into it.
func (a *agent) unpackRoot(ctx context.Context) error {
	if err := mountLayers(a.root, attachFile(a.imageFile())); err != nil {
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
	if err := unix.Mount("tmpfs", a.root, "tmpfs", 0, options); err != nil {
		return fmt.Errorf("mount a tmpfs of %d bytes on %s: %w", limit, a.root, err)
	}
	lost, err := reconcile.Unpack(ctx, lowerDir, a.root, func(size int64) { a.image.unpacked.Add(size) })
	if err != nil {
		return fmt.Errorf("unpack the image: %w", err)
	}
	if lost > 0 {
		a.log.Warn(fmt.Sprintf("the root lacks %d extended attributes of the image, which this kernel's tmpfs "+
			"refuses; the root mode overlay keeps them", lost))
	}
	// A private bind mount shows the root without what will be mounted in it.
	const originals = rwDir + "/originals"
	err = errors.Join(os.Mkdir(originals, 0o700), os.Mkdir(upperDir, 0o700),
		unix.Mount(a.root, upperDir, "", unix.MS_BIND, ""), unix.Mount("", upperDir, "", unix.MS_PRIVATE, ""))
	if err != nil {
		return fmt.Errorf("prepare %s: %w", rwDir, err)
	}
	a.image.tidy = a.dropImage
	err = a.openFiles(upperDir, originals)
	return errors.Join(err, host.UnmountAll(upperDir), host.UnmountAll(rwDir), host.UnmountAll(lowerDir)) // a.files holds them open
}

// dropImage ends the seeding of an unpacked image once no peer needs it, and frees the squashfs.
func (a *agent) dropImage(ctx context.Context) error {
	if err := waitForPeers(ctx, a.image.progress); err != nil {
		return err
	}
	return a.freeImage(ctx)
}

func (a *agent) freeImage(ctx context.Context) error {
	if err := a.files.root.DropImage(ctx); err != nil {
		return fmt.Errorf("drop the squashfs: %w", err)
	}
	a.seeding.end("the root mode is tmpfs, and the node has dropped its squashfs")
	if client, d := a.image.current(); d != nil {
		d.Leave(client)
	}
	err := os.Remove(a.imageFile())
	if errors.Is(err, fs.ErrNotExist) { // its directory is detached
		err = nil
	}
	return errors.Join(err, a.image.file.Truncate(0))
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
