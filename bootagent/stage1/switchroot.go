package stage1

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// NewRoot is where the agent mounts the image for PID 1.
const NewRoot = "/sysroot"

// baseMounts are the file systems that every program expects. PID 1 mounts them, and moves them into the new root in this
// order. /run has systemd's limit; the image has a tmpfs of its own below it.
var baseMounts = [...]struct {
	target, kind, options string
	flags                 uintptr
}{
	{"/dev", "devtmpfs", "mode=755", unix.MS_NOSUID},
	{"/proc", "proc", "", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC},
	{"/sys", "sysfs", "", unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC},
	{"/run", "tmpfs", "mode=755,size=20%", unix.MS_NOSUID | unix.MS_NODEV},
}

// mountBase mounts baseMounts below root. It continues after a failure.
func mountBase(root string) (failures []error) {
	for _, m := range baseMounts {
		target := filepath.Join(root, m.target)
		if err := os.MkdirAll(target, 0o755); err != nil {
			failures = append(failures, err)
			continue
		}
		// EBUSY: the kernel has mounted it already (CONFIG_DEVTMPFS_MOUNT).
		if err := unix.Mount(m.kind, target, m.kind, m.flags, m.options); err != nil && !errors.Is(err, unix.EBUSY) {
			failures = append(failures, fmt.Errorf("mount %s on %s: %w", m.kind, target, err))
		}
	}
	return failures
}

// makeMountPoints makes the directories in root that baseMounts move to.
func makeMountPoints(root string) error {
	r, err := os.OpenRoot(root)
	if err != nil {
		return fmt.Errorf("new root: %w", err)
	}
	defer r.Close()
	for _, m := range baseMounts {
		name := strings.TrimPrefix(m.target, "/")
		if err := r.Mkdir(name, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
			return fmt.Errorf("image: %w", err)
		}
		if i, err := r.Lstat(name); err != nil || !i.IsDir() {
			return fmt.Errorf("image: %s is not a directory, so nothing can be mounted on it", m.target)
		}
	}
	return nil
}

// moveRoot makes root the root directory of this process, and moves baseMounts into it. Other processes keep the old
// root.
func moveRoot(root string) error {
	for i, m := range baseMounts {
		if err := unix.Mount(m.target, filepath.Join(root, m.target), "", unix.MS_MOVE, ""); err != nil {
			for _, back := range slices.Backward(baseMounts[:i]) {
				stuck := unix.Mount(filepath.Join(root, back.target), back.target, "", unix.MS_MOVE, "")
				if stuck != nil {
					err = fmt.Errorf("%w; move %s back: %w", err, back.target, stuck)
				}
			}
			return fmt.Errorf("move %s into the image: %w", m.target, err)
		}
	}
	if err := os.Chdir(root); err != nil {
		return err
	}
	if err := unix.Mount(".", "/", "", unix.MS_MOVE, ""); err != nil {
		return fmt.Errorf("move the image to /: %w", err)
	}
	if err := unix.Chroot("."); err != nil {
		return fmt.Errorf("chroot: %w", err)
	}
	return os.Chdir("/")
}

// FollowRoot makes root, opened before PID 1 moved it to /, the root directory of this process too: a chroot changes the
// calling process only. It closes the console, which login programs of the image hang up.
func FollowRoot(root *os.File) error {
	err := root.Chdir()
	if err == nil {
		err = unix.Chroot(".")
	}
	if err == nil {
		err = os.Chdir("/")
	}
	if err == nil {
		err = redirectStdio(os.DevNull)
	}
	if err != nil {
		return fmt.Errorf("enter the new root: %w", err)
	}
	return nil
}

// deleteInitramfs frees the memory of the files below old, if that is on ramfs or tmpfs, which hold an initramfs. After a
// failure the remaining files cost memory, nothing else.
func deleteInitramfs(old *os.File) error {
	var kind unix.Statfs_t
	if err := unix.Fstatfs(int(old.Fd()), &kind); err != nil {
		return err
	}
	if t := int64(kind.Type); t != unix.RAMFS_MAGIC && t != unix.TMPFS_MAGIC {
		return nil
	}
	var at unix.Stat_t
	if err := unix.Fstat(int(old.Fd()), &at); err != nil {
		return err
	}
	return deleteBelow(old, at.Dev, 0)
}

// maxDepth limits the recursion of deleteBelow. No initramfs is that deep.
const maxDepth = 64

// deleteBelow deletes the contents of dir, except what is on another device. It goes on after an error, and returns
// the first one.
func deleteBelow(dir *os.File, device uint64, depth int) error {
	names, first := dir.Readdirnames(-1)
	if depth > maxDepth {
		return unix.ELOOP
	}
	for _, name := range names {
		if err := deleteEntry(dir, name, device, depth); err != nil && first == nil {
			first = fmt.Errorf("%s: %w", name, err)
		}
	}
	return first
}

func deleteEntry(dir *os.File, name string, device uint64, depth int) error {
	var s unix.Stat_t
	if err := unix.Fstatat(int(dir.Fd()), name, &s, unix.AT_SYMLINK_NOFOLLOW); err != nil || s.Dev != device {
		return err
	}
	if s.Mode&unix.S_IFMT != unix.S_IFDIR {
		return unix.Unlinkat(int(dir.Fd()), name, 0)
	}
	fd, err := unix.Openat(int(dir.Fd()), name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	sub := os.NewFile(uintptr(fd), name)
	if err := errors.Join(deleteBelow(sub, device, depth+1), sub.Close()); err != nil {
		return err
	}
	return unix.Unlinkat(int(dir.Fd()), name, unix.AT_REMOVEDIR)
}

// execInit executes the image's init, and returns only if that fails. If the agent has loaded an SELinux policy,
// systemd starts in kernel_t, as it does from a disk: it enters its own domain itself, and policies deny that to a
// process which is in it already.
func execInit(log *slog.Logger, init string, args, env []string) error {
	args = append([]string{init}, args...)
	label, _ := os.ReadFile("/proc/self/attr/current") // missing in a kernel without security modules
	if bytes.Contains(label, []byte(":kernel_t:")) && isSystemd(init) {
		runtime.LockOSThread()
		// Since Linux 6.8 a process from before the policy has the kernel's label under another number, and only a
		// process that keeps its number keeps its domain. Writing "current" gives it the usual one.
		err := setThreadLabel("current", label)
		if err == nil {
			err = setThreadLabel("exec", label)
		}
		if err == nil {
			err = syscall.Exec(init, args, env)
			err = errors.Join(err, setThreadLabel("exec", []byte("\n")))
		}
		log.Warn("cannot start systemd in kernel_t, so it starts in its own domain and may log denials", "err", err)
	}
	return syscall.Exec(init, args, env)
}

func isSystemd(init string) bool {
	program, err := filepath.EvalSymlinks(init)
	return err == nil && filepath.Base(program) == "systemd"
}

// setThreadLabel writes an attribute of proc_pid_attr(5).
func setThreadLabel(attribute string, label []byte) error {
	return os.WriteFile("/proc/thread-self/attr/"+attribute, label, 0)
}
