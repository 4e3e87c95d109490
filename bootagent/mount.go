package bootagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/internal/containers"
	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/loop"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
	"github.com/samara-hpc/samara/internal/swarm/download"
)

// Mount points. /run moves into the new root, so what is below it keeps its name.
const (
	workDir  = "/run/samara"      // tmpfs that holds the image file and, until the root is switched, the enrollment
	lowerDir = workDir + "/lower" // the mounted image
	rwDir    = workDir + "/rw"    // for what the node writes: a tmpfs, or the writable partition
	upperDir = rwDir + "/upper"   // the upper layer of a root in RAM
)

// rwSize limits what a node writes, as a size of tmpfs(5).
const rwSize = "50%"

// A rootMount makes the node's root from its image, in one of the root modes.
type rootMount struct {
	log        *slog.Logger
	manifest   *fleet.Manifest
	newRoot    string
	image      *image
	disks      *disks
	files      *nodeFiles
	containers *containers.Storage
	endSeeding func(reason string)

	tidy func(context.Context) error // is what the root mode leaves to runTidy; may be nil
}

// mount mounts the root in the mode of the manifest, or in RAM if the disk fails.
func (r *rootMount) mount(ctx context.Context) (string, error) {
	done := func(mode fleet.RootMode, how string, err error) (string, error) {
		if err == nil {
			r.disks.setRoot(mode, "")
		}
		return fmt.Sprintf("%s version %d %s", r.manifest.Image, r.manifest.Version, how), err
	}
	if r.image.slot != nil {
		err := r.mountFromDisk(ctx)
		if err == nil || ctx.Err() != nil {
			return done(fleet.RootDisk, "from the cache, under an overlay on "+r.image.disk.writable, err)
		}
		r.image.leaveDisk(err)
	}
	if !r.image.verified {
		if _, err := r.image.fetch(ctx); err != nil {
			return "", fmt.Errorf("bring it into RAM: %w", err)
		}
	}
	if r.manifest.Disks.Root == fleet.RootTmpfs {
		return done(fleet.RootTmpfs, "unpacked into a tmpfs", r.unpack(ctx))
	}
	if err := mountRoot(r.image.fileName(), r.newRoot); err != nil {
		return "", err
	}
	return done(fleet.RootOverlay, "under an overlay", r.openFiles(upperDir, ""))
}

// openFiles opens the layers of the root for the node's files.
func (r *rootMount) openFiles(upper, originals string) (err error) {
	r.files.root, err = reconcile.Open(reconcile.Config{
		Root:      r.newRoot,
		Image:     lowerDir,
		Upper:     upper,
		Originals: originals,
		Mounts:    r.containers.ForeignMounts,
	})
	r.containers.Files, r.containers.Writable = r.files.root, path.Dir(upper)
	return err
}

// runTidy frees what the root has needed only until it runs.
func (r *rootMount) runTidy(ctx context.Context) {
	if r.tidy == nil {
		return
	}
	if err := r.tidy(ctx); err != nil && ctx.Err() == nil {
		r.log.Warn("cannot free what the root does not need", "err", err)
	}
}

// mountRoot mounts an image file at root: a read-only squashfs with a writable tmpfs over it.
func mountRoot(image, root string) error {
	if err := mountLayers(root, attachFile(image)); err != nil {
		return err
	}
	return mountOverlay(root, rwDir)
}

// mountLayers mounts the image on lowerDir, from the loop device that attach returns, and a tmpfs on rwDir. It unmounts
// first what an earlier attempt left there, and at root.
func mountLayers(root string, attach func() (*os.File, error)) error {
	for _, dir := range []string{root, rwDir, lowerDir} {
		if err := errors.Join(host.UnmountAll(dir), os.MkdirAll(dir, 0o755)); err != nil {
			return err
		}
	}
	device, err := attach()
	if err != nil {
		return err
	}
	defer device.Close()
	if err := unix.Mount(device.Name(), lowerDir, "squashfs", unix.MS_RDONLY, ""); err != nil {
		return fmt.Errorf("mount the image, a squashfs, from %s: %w", device.Name(), err)
	}
	options := "mode=700,size=" + rwSize + download.InterleaveOption()
	if err := unix.Mount("tmpfs", rwDir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, options); err != nil {
		return fmt.Errorf("mount a tmpfs of %s on %s: %w", rwSize, rwDir, err)
	}
	return nil
}

// attachFile returns a function that attaches a loop device to the very file that the node seeds.
func attachFile(image string) func() (*os.File, error) {
	return func() (*os.File, error) {
		file, err := os.Open(image)
		if err != nil {
			return nil, fmt.Errorf("open the image: %w", err)
		}
		defer file.Close()
		return loop.Attach(file, os.O_RDONLY)
	}
}

// mountOverlay mounts lowerDir at root, with the directory "upper" in the empty directory dir over it.
func mountOverlay(root, dir string) error {
	upper, work := dir+"/upper", dir+"/work"
	if err := errors.Join(os.Mkdir(upper, 0o755), os.Mkdir(work, 0o755), copyMode(lowerDir, upper)); err != nil {
		return err
	}
	options := "lowerdir=" + lowerDir + ",upperdir=" + upper + ",workdir=" + work
	if err := unix.Mount("overlay", root, "overlay", 0, options); err != nil {
		return fmt.Errorf("mount the overlay on %s: %w", root, err)
	}
	return nil
}

// copyMode copies mode and owner of a directory: an overlay's root has those of its upper layer.
func copyMode(from, to string) error {
	var s unix.Stat_t
	if err := unix.Stat(from, &s); err != nil {
		return fmt.Errorf("%s: %w", from, err)
	}
	return errors.Join(os.Chown(to, int(s.Uid), int(s.Gid)), unix.Chmod(to, s.Mode&0o7777))
}
