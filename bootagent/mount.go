package bootagent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/loop"
)

// Mount points. /run moves into the new root, so what is below it keeps its name.
const (
	workDir  = "/run/samara"      // tmpfs that holds the image file and, until the root is switched, the enrollment
	lowerDir = workDir + "/lower" // the mounted image
	rwDir    = workDir + "/rw"    // tmpfs for what the node writes
	upperDir = rwDir + "/upper"   // the upper layer of the root
)

// rwSize limits what a node writes, as a size of tmpfs(5).
const rwSize = "50%"

// mountRoot mounts an image file at root: a read-only squashfs with a writable tmpfs over it. It unmounts first what
// an earlier attempt left.
func mountRoot(image, root string) error {
	for _, dir := range []string{root, rwDir, lowerDir} {
		if err := errors.Join(unmountAll(dir), os.MkdirAll(dir, 0o755)); err != nil {
			return err
		}
	}
	if err := mountSquashfs(image, lowerDir); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", rwDir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=700,size="+rwSize); err != nil {
		return fmt.Errorf("mount a tmpfs of %s on %s: %w", rwSize, rwDir, err)
	}
	upper, work := upperDir, rwDir+"/work"
	if err := errors.Join(os.Mkdir(upper, 0o755), os.Mkdir(work, 0o755), copyMode(lowerDir, upper)); err != nil {
		return err
	}
	options := "lowerdir=" + lowerDir + ",upperdir=" + upper + ",workdir=" + work
	if err := unix.Mount("overlay", root, "overlay", 0, options); err != nil {
		return fmt.Errorf("mount the overlay on %s: %w", root, err)
	}
	return nil
}

// mountSquashfs mounts the very file that the node seeds.
func mountSquashfs(image, target string) error {
	file, err := os.Open(image)
	if err != nil {
		return fmt.Errorf("open the image: %w", err)
	}
	defer file.Close()
	device, err := loop.Attach(file, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer device.Close()
	if err := unix.Mount(device.Name(), target, "squashfs", unix.MS_RDONLY, ""); err != nil {
		return fmt.Errorf("mount the image, a squashfs, from %s: %w", device.Name(), err)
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

// unmountAll detaches everything that is mounted on dir itself.
func unmountAll(dir string) error {
	for {
		err := unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		switch {
		case errors.Is(err, unix.EINVAL) || errors.Is(err, fs.ErrNotExist):
			return nil // no mount point, or no longer one
		case err != nil:
			return fmt.Errorf("unmount %s: %w", dir, err)
		}
	}
}
