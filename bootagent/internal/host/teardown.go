package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// NextRoot is where systemd looks for the root to restart in.
const NextRoot = "/run/nextroot"

// TopMounts returns the mount that is visible at each mount point.
func TopMounts() map[string]mounttable.MountEntry {
	top := map[string]mounttable.MountEntry{}
	for _, m := range mounttable.ParseMountTable(sysfs.Text("/proc/thread-self/mountinfo")) {
		top[m.Point] = m
	}
	return top
}

// IsWithin reports whether name is dir, or below it.
func IsWithin(name, dir string) bool { return strings.HasPrefix(name+"/", dir+"/") }

// UnmountAll detaches everything that is mounted on dir itself.
func UnmountAll(dir string) error {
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

// RemoveOthers removes all in dir whose name has a prefix, except for own, and closes dir.
func RemoveOthers(dir *os.Root, prefix, own string) error {
	names, err := fs.Glob(dir.FS(), prefix+"*")
	for _, name := range names {
		if name != own {
			err = errors.Join(err, dir.RemoveAll(name))
		}
	}
	return errors.Join(err, dir.Close())
}

// ShutdownTimeout is how long the image's init has to end everything.
const ShutdownTimeout = 2 * time.Minute

// syncTimeout limits the last sync, which a file server that is gone would block for ever.
const syncTimeout = time.Minute

// EndKernel writes dirty pages out, and carries out a command of reboot(2). It returns only on failure.
func EndKernel(command int) error {
	synced := make(chan struct{})
	go func() {
		unix.Sync()
		close(synced)
	}()
	select {
	case <-synced:
	case <-time.After(syncTimeout):
	}
	return os.NewSyscallError("reboot", unix.Reboot(command))
}
