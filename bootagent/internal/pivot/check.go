package pivot

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/internal/disk/disksetup"
	"github.com/samara-hpc/samara/internal/disk/dmcrypt"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// A real reboot ends whatever a shutdown has left. This file has the checks by which a soft reboot by the pivot gives
// way to a real one, and what it does about the state that the kernel keeps.

// leftoverTime is how long the kernel has to end the processes that systemd has killed, or to free a filesystem.
const leftoverTime = 15 * time.Second

// settle repeats a check until it passes. After leftoverTime it returns its error.
func settle(ctx context.Context, check func() error) error {
	for began := time.Now(); ; {
		err := check()
		if err == nil || time.Since(began) > leftoverTime || retry.Sleep(ctx, time.Second/10) != nil {
			return err
		}
	}
}

// findLeftovers returns an error that names what has outlasted the shutdown. root has the machine's /proc and /sys.
func findLeftovers(root string) error {
	mounts, err := os.ReadFile(path.Join(root, "proc/self/mountinfo"))
	if err != nil {
		return err
	}
	err = findProcess(path.Join(root, "proc"), os.Getpid())
	for _, m := range mounttable.ParseMountTable(string(mounts)) {
		err = errors.Join(err, checkMount(root, m))
	}
	for _, swap := range mounttable.ParseSwaps(sysfs.Text(root, "proc/swaps")) {
		err = errors.Join(err, fmt.Errorf("the swap area %s is still in use", swap))
	}
	// udev makes no links for such a device once its database in /run is gone. Samara's own have a rule for that.
	for _, dir := range slices.DeleteFunc(sysfs.Glob(root, "sys/block/dm-*"), dmcrypt.IsOurs) {
		err = errors.Join(err, fmt.Errorf("the device /dev/mapper/%s is still there", sysfs.Text(dir, "dm/name")))
	}
	return err
}

// findProcess returns an error if proc shows a process that is not PID 1, the agent, or a part of the kernel.
func findProcess(proc string, agent int) error {
	const kernelThread = 0x200000 // PF_KTHREAD
	entries, err := os.ReadDir(proc)
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err != nil || pid == 1 || pid == agent {
			continue
		}
		stat := sysfs.Text(proc, e.Name(), "stat") // see proc_pid_stat(5)
		afterName := strings.LastIndexByte(stat, ')') + 1
		fields := strings.Fields(stat[afterName:])
		if len(fields) < 18 { // it has just ended
			continue
		}
		state, threads := fields[0], fields[17]
		flags, _ := strconv.ParseUint(fields[6], 10, 64)
		if flags&kernelThread == 0 && (state != "Z" || threads != "1") {
			return fmt.Errorf("the process %s still runs", stat[:afterName])
		}
	}
	return err
}

// checkMount returns an error for a mount that the shutdown should have removed, or should have left writable.
func checkMount(root string, m mounttable.MountEntry) error {
	isVirtual := func(point string) bool {
		within := func(dir string) bool { return host.IsWithin(point, dir) }
		return strings.HasPrefix(m.Number, "0:") && slices.ContainsFunc([]string{"/dev", "/proc", "/sys"}, within)
	}
	kept := []string{"", "/run", "/run/lock", Dir} // systemd does not try to unmount these
	point, isOld := strings.CutPrefix(m.Point, oldRoot)
	switch next, isNext := strings.CutPrefix(point, parkedRoot); {
	case isNext && !isVirtual(next) && m.Options[0] == "rw":
		// systemd makes a busy filesystem read-only, and both roots may use it. An overlayfs does not show that.
		if err := unix.Utimes(path.Join(root, m.Point), nil); err != nil {
			return fmt.Errorf("cannot write to %s in the next root: %w", path.Clean("/"+next), err)
		}
	case isOld && !isNext && !isVirtual(point) && !slices.Contains(kept, point):
		return fmt.Errorf("%s is still mounted", point)
	}
	return nil
}

// findOldImage returns an error if the machine at root has a loop device beside that of the next image.
func findOldImage(root string) error {
	files, err := filepath.Glob(path.Join(root, "sys/block/loop*/loop/backing_file"))
	if len(files) > 1 {
		return fmt.Errorf("the kernel still uses the old image or another file: it has %d loop devices", len(files))
	}
	return err
}

// removeCgroups removes the empty control groups below dir, so that their limits do not apply to the next boot. systemd
// cleans up only one of the cgroup hierarchies.
func removeCgroups(dir string) {
	entries, _ := os.ReadDir(dir) // a group that stays is empty, or has PID 1 and the agent
	for _, e := range entries {
		if e.IsDir() {
			removeCgroups(path.Join(dir, e.Name()))
			_ = unix.Rmdir(path.Join(dir, e.Name()))
		}
	}
}

// copyDiskState copies what /run has about the disks, whose steps a soft reboot does not repeat, to another root: the
// names of the arrays, and the time that systemd waits for devices.
func copyDiskState(from, to string) error {
	for _, pattern := range []string{"/run/mdadm/map", disksetup.MaskDir + "/*.device.d/*"} {
		names, _ := fs.Glob(os.DirFS(from), pattern[1:]) // the patterns are valid
		for _, name := range names {
			content, err := os.ReadFile(path.Join(from, name))
			if err == nil {
				err = os.MkdirAll(path.Dir(path.Join(to, name)), 0o755)
			}
			if err == nil {
				err = os.WriteFile(path.Join(to, name), content, 0o644)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

const (
	// initPatience is how long the next init may stand still, or the node be up without its address.
	initPatience = 3 * time.Minute

	panicFile = "/proc/sys/kernel/panic"
	// panicDelay is in seconds. It is odd, so that the agent can tell it from a value that the next image sets.
	panicDelay = "13"
)

// An initGuard reboots the machine if the init that a pivot starts does not bring it up.
type initGuard struct {
	address netip.Addr // the node must get it back; zero if the running root has dropped the boot address
}

// begin makes the kernel reboot if PID 1 exits. By default it would panic and stop.
func (g *initGuard) begin(address netip.Addr) error {
	if hasAddress(address) {
		g.address = address
	}
	return replaceSysctl(panicFile, "0", panicDelay)
}

// end undoes begin.
func (g *initGuard) end() error { return replaceSysctl(panicFile, panicDelay, "0") }

// replaceSysctl sets a kernel parameter if it has a certain value.
func replaceSysctl(file, old, value string) error {
	if sysfs.Text(file) != old {
		return nil
	}
	return os.WriteFile(file, []byte(value), 0)
}

// wait returns nil when the system is up and has its address, or when ctx ends. It returns an error after initPatience
// in which PID 1 has not run, or the system was up without the address. A systemd that works does run, however slow the
// machine is, since the agent keeps asking it for its state.
func (g *initGuard) wait(ctx context.Context, isUp func() bool, initActivity func() string) error {
	last, moved := "", time.Now()
	for time.Since(moved) < initPatience {
		if retry.Sleep(ctx, time.Second) != nil {
			return nil
		}
		switch up, activity := isUp(), initActivity(); {
		case up && (!g.address.IsValid() || hasAddress(g.address)):
			return nil
		case !up && activity != last:
			last, moved = activity, time.Now()
		}
	}
	if isUp() {
		return fmt.Errorf("no interface has the address %s", g.address)
	}
	return fmt.Errorf("the init has not run for %s", initPatience)
}

// initActivity returns a text that changes whenever PID 1 runs: its counters of context switches.
func initActivity() string {
	_, counters, _ := strings.Cut(sysfs.Text("/proc/1/status"), "voluntary_ctxt_switches:")
	return counters
}

// GuardInit runs from the start of the next init until the system is up.
func (p *Reboot) GuardInit(ctx context.Context, isUp func() bool, rebootByFirmware func(context.Context)) {
	if err := p.guard.wait(ctx, isUp, initActivity); err != nil {
		p.Log.Warn("soft reboot failed in the next image, rebooting by the firmware", "err", err)
		rebootByFirmware(ctx)
	}
	if err := p.guard.end(); err != nil {
		p.Log.Warn("cannot reset kernel.panic, so the node reboots after a panic", "err", err)
	}
}

// hasAddress reports whether an interface of this machine has an address.
func hasAddress(want netip.Addr) bool {
	all, _ := net.InterfaceAddrs() // no list has no address
	return slices.ContainsFunc(all, func(a net.Addr) bool {
		prefix, ok := a.(*net.IPNet)
		return ok && prefix.IP.Equal(want.AsSlice())
	})
}
