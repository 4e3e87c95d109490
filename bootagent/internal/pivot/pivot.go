// Package pivot carries out a soft reboot from a systemd older than 254, which has none of its own. At the end of each
// shutdown, such a systemd makes Dir the root, and has PID 1 execute the program /shutdown in it (systemd.io,
// INITRD_INTERFACE). This file has the agent's part, and init.go that of PID 1. bootagent/DESIGN.md explains the whole.
package pivot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/dmcrypt"
	"github.com/samara-hpc/samara/internal/image/selinux"
	"github.com/samara-hpc/samara/internal/image/softreboot"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// ShutdownName is the program in /run/initramfs that systemd executes, and its argv[0]. See FinishShutdown.
const ShutdownName = "/shutdown"

const (
	Dir       = "/run/initramfs"
	pivotPipe = "/order"   // in Dir: a FIFO, which carries one initOrder
	oldRoot   = "/oldroot" // in Dir: where systemd puts the root that it leaves

	// parkedRoot is where the next root waits during the shutdown. systemd unmounts nothing below /dev, and does not
	// make it read-only.
	parkedRoot = "/dev/.samara-nextroot"
)

// The agent orders a kexec without a kernel, so that PID 1 can tell it from a reboot or poweroff that somebody types.
// If both are under way, the drop-in lets the typed one win.
const (
	pivotVerb    = "kexec"
	pivotCommand = "systemctl daemon-reload && " +
		"systemctl start --no-block --job-mode=replace-irreversibly kexec.target"
	pivotDropInFile = "/run/systemd/system/systemd-kexec.service.d/samara.conf"
	pivotDropIn     = "[Unit]\nAfter=reboot.target poweroff.target halt.target\n"
)

// A Reboot is one soft reboot by the pivot of systemd's shutdown.
type Reboot struct {
	Log     *slog.Logger
	Program *io.SectionReader // is the agent's own file, which PID 1 executes

	guard   initGuard
	root    *os.File          // the next one
	order   *os.File          // the agent's end of pivotPipe; PID 1 reboots if it is closed without an order
	devices []*os.File        // systemd stops an array or an encrypted device unless it is open
	sysctls map[string]string // by file, the values that the shutdown overwrites
	mounted bool              // the mount on Dir is the agent's
}

// CheckDir returns an error if the image needs dir, which is Dir, for its own shutdown.
func CheckDir(dir string) error {
	for _, name := range []string{ShutdownName, ".need_shutdown"} { // the second makes dracut unpack the first
		if _, err := os.Lstat(path.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the image has a use of its own for %s", path.Join(dir, name))
		}
	}
	return nil
}

// Restart shuts the running root down, and has PID 1 start the init of the next one. After an error, no later
// shutdown is a soft reboot. address is the boot address, and arrays are kept running.
func (p *Reboot) Restart(ctx context.Context, root *os.File, address netip.Addr, arrays []fleet.RAID) error {
	p.root = root
	defer p.close()
	err := p.guard.begin(address)
	if err == nil {
		err = p.arm(arrays)
	}
	if err == nil {
		err = host.RunCommand(ctx, pivotCommand, host.ShutdownTimeout)
	}
	if err == nil {
		err = p.awaitShutdown(ctx)
	}
	if err != nil {
		return errors.Join(err, p.disarm(), p.guard.end())
	}
	if err := p.enterNextRoot(ctx); err != nil {
		// No init is left that could shut down, and a kexec would keep whatever is wrong with the devices.
		p.Log.Warn("soft reboot failed after the shutdown, rebooting by the firmware", "err", host.OneLine(err))
		_ = retry.Sleep(ctx, 2*time.Second) // for that line to reach a controller
		return errors.Join(err, host.EndKernel(unix.LINUX_REBOOT_CMD_RESTART))
	}
	return nil
}

// arm prepares all that can be prepared while the running root is up.
func (p *Reboot) arm(arrays []fleet.RAID) error {
	if err := CheckDir(Dir); err != nil {
		return err
	}
	for _, r := range arrays {
		array, err := os.Open(r.Device())
		if err != nil {
			return fmt.Errorf("keep the array %s running: %w", r.Name, err)
		}
		p.devices = append(p.devices, array)
	}
	for _, name := range dmcrypt.Paths() {
		encrypted, err := os.Open(name)
		if err != nil {
			return fmt.Errorf("keep the key of an encrypted device: %w", err)
		}
		p.devices = append(p.devices, encrypted)
	}
	p.sysctls = map[string]string{}
	for _, file := range []string{"/proc/sys/kernel/core_pattern", "/proc/sys/kernel/printk"} {
		if value := sysfs.Text(file); value != "" {
			p.sysctls[file] = value
		}
	}
	if err := parkNextRoot(); err != nil {
		return fmt.Errorf("move the next root to %s: %w", parkedRoot, err)
	}
	if err := mountKernelDirs(parkedRoot); err != nil {
		return fmt.Errorf("prepare the next root: %w", err)
	}
	if err := p.install(p.Program); err != nil {
		return fmt.Errorf("prepare %s: %w", Dir, err)
	}
	if err := os.MkdirAll(path.Dir(pivotDropInFile), 0o755); err != nil {
		return err
	}
	return os.WriteFile(pivotDropInFile, []byte(pivotDropIn), 0o644)
}

// parkNextRoot moves the mounts at host.NextRoot to parkedRoot.
func parkNextRoot() error {
	if err := os.MkdirAll(parkedRoot, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("", "/run", "", unix.MS_PRIVATE, ""); err != nil { // no mount can leave a shared one
		return err
	}
	if err := unix.Mount(host.NextRoot, parkedRoot, "", unix.MS_MOVE, ""); err != nil {
		return err
	}
	return unix.Mount("", parkedRoot, "", unix.MS_PRIVATE|unix.MS_REC, "")
}

// mountKernelDirs gives a root the mounts that the first stage gives it in a real boot. Its /run is new, because the
// services of these systemd versions have never met the files of an earlier boot there.
func mountKernelDirs(root string) error {
	mount := func(source, point, kind string, flags uintptr, options string) error {
		target := path.Join(root, point)
		if err := os.Mkdir(target, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		if info, err := os.Lstat(target); err != nil || !info.IsDir() {
			return fmt.Errorf("%s is not a directory in the image", point)
		}
		if err := unix.Mount(source, target, kind, flags, options); err != nil {
			return fmt.Errorf("mount %s: %w", point, err)
		}
		return unix.Mount("", target, "", unix.MS_PRIVATE, "")
	}
	dirs := []string{"/dev", "/proc", "/sys"}
	if host.TopMounts()[host.SELinuxDir].Point != "" {
		dirs = append(dirs, host.SELinuxDir)
	}
	for _, dir := range dirs {
		if err := mount(dir, dir, "", unix.MS_BIND, ""); err != nil {
			return err
		}
	}
	if err := mount("tmpfs", "/run", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=755,size=20%"); err != nil {
		return err
	}
	return copyDiskState("/", root)
}

// install mounts a tmpfs on Dir, since /run may forbid programs, and puts the pipe and the program into it.
func (p *Reboot) install(program *io.SectionReader) error {
	if err := os.MkdirAll(Dir, 0o755); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", Dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=755"); err != nil {
		return err
	}
	p.mounted = true
	// With systemd's own labels, a policy needs no new rule, and PID 1 stays in its domain.
	if err := copyLabel("/run/systemd", Dir); err != nil {
		return err
	}
	if err := unix.Mkfifo(Dir+pivotPipe, 0o600); err != nil {
		return err
	}
	order, err := os.OpenFile(Dir+pivotPipe, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	p.order = order
	file, err := os.OpenFile(Dir+ShutdownName, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, io.NewSectionReader(program, 0, program.Size()))
	if err := errors.Join(err, file.Close(), copyLabel(softreboot.Init, file.Name())); err != nil {
		return err
	}
	return os.Chmod(file.Name(), 0o700) // systemd ignores the file until now
}

// copyLabel gives a file the SELinux label of another one, if a policy is loaded.
func copyLabel(from, to string) error {
	if !strings.Contains(host.LabelOf("self"), ":kernel_t:") {
		return nil
	}
	label := make([]byte, 1024)
	n, err := unix.Getxattr(from, selinux.Attribute, label)
	if err == nil {
		err = unix.Setxattr(to, selinux.Attribute, label[:n], 0)
	}
	if err != nil {
		return fmt.Errorf("give %s the label of %s: %w", to, from, err)
	}
	return nil
}

// awaitShutdown returns when PID 1 waits for its order. It shows that by deleting the pipe.
func (p *Reboot) awaitShutdown(ctx context.Context) error {
	for {
		var pipe, root unix.Stat_t
		if err := errors.Join(unix.Fstat(int(p.order.Fd()), &pipe), unix.Stat("/", &root)); err != nil {
			return err
		}
		if pipe.Nlink == 0 && root.Dev == pipe.Dev { // the pivot has changed the root of this process too
			return nil
		}
		if retry.Sleep(ctx, time.Second/10) != nil {
			return fmt.Errorf("wait for the end of the shutdown: %w", context.Cause(ctx))
		}
	}
}

// enterNextRoot makes the next root that of this process and of PID 1, frees the old one, and orders the start of the
// init. It fails if anything of the old root is left.
func (p *Reboot) enterNextRoot(ctx context.Context) error {
	if err := settle(ctx, func() error { return findLeftovers("/") }); err != nil {
		return err
	}
	removeCgroups(oldRoot + "/sys/fs/cgroup")
	for file, value := range p.sysctls {
		if err := os.WriteFile(file, []byte(value), 0); err != nil {
			return err
		}
	}
	if err := p.root.Chdir(); err != nil {
		return err
	}
	// This stacks the present root on the next one, so it needs no directory in the image (pivot_root(2)).
	if err := unix.PivotRoot(".", "."); err != nil {
		return fmt.Errorf("enter the next root: %w", err)
	}
	if err := errors.Join(unix.Unmount(".", unix.MNT_DETACH), os.Chdir("/")); err != nil {
		return fmt.Errorf("unmount the old root: %w", err)
	}
	_ = os.Remove(parkedRoot) // an empty directory does no harm
	if err := settle(ctx, func() error { return findOldImage("/") }); err != nil {
		return err
	}
	order, err := newInitOrder()
	if err != nil {
		return err
	}
	return json.NewEncoder(p.order).Encode(order)
}

// disarm undoes arm, as far as a shutdown would notice it.
func (p *Reboot) disarm() (err error) {
	if p.mounted {
		err = host.UnmountAll(Dir)
	}
	return errors.Join(err, host.UnmountAll(parkedRoot), os.RemoveAll(pivotDropInFile))
}

// close closes the pipe and the devices. Nothing is buffered in them that an error could lose.
func (p *Reboot) close() {
	if p.order != nil {
		_ = p.order.Close()
	}
	for _, device := range p.devices {
		_ = device.Close()
	}
}
