package bootagent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// rebootCommand boots by the firmware, even if the site has loaded a kernel for kexec.
const rebootCommand = "SYSTEMCTL_SKIP_AUTO_KEXEC=1 systemctl reboot"

// powerOffCommand also works with another init than systemd.
const powerOffCommand = "if [ -d /run/systemd/system ]; then systemctl poweroff; else poweroff; fi"

// reboots knows whether the node is going down, and shuts it down. Its methods may be called from any goroutine.
type reboots struct {
	log        *slog.Logger
	timeline   *timeline
	machine    *machine
	isFlashing func() bool

	beginning     sync.Mutex  // is held while a reboot or an update of firmware begins, since each excludes the other
	requested     atomic.Bool // is set when a controller has asked for a reboot
	rebootsItself atomic.Bool // is set when a command on the node has begun one
	askedOff      atomic.Bool // is set when a controller has asked for a power-off, unless that has failed
	powersOff     atomic.Bool // is set when the init has begun to shut the node down for good
}

func (r *reboots) addTo(report *fleet.Report) {
	report.RebootsItself, report.Rebooting = r.rebootsItself.Load(), r.requested.Load()
}

func (r *reboots) addPowerOff(report *fleet.Report) { report.Health.PoweringOff = r.powersOff.Load() }

// isStopping reports whether the node shuts down or reboots. What it loses then is no fault.
func (r *reboots) isStopping(ctx context.Context) bool {
	return r.requested.Load() || r.askedOff.Load() || r.machine.isStopping(ctx) || ctx.Err() != nil
}

// isGoingDown is like isStopping, but stays true late in a reboot, when systemd no longer answers.
func (r *reboots) isGoingDown(ctx context.Context) bool {
	return r.rebootsItself.Load() || r.isStopping(ctx)
}

// request has runReporter reboot the node after its next report, unless the node's firmware is being updated.
func (r *reboots) request() {
	r.beginning.Lock()
	defer r.beginning.Unlock()
	if r.isFlashing() {
		r.log.Warn("refusing to reboot during an update of firmware")
		return
	}
	r.requested.Store(true)
}

// powerOff has the init shut the node down for good, and reports that once the init has accepted it. Unlike a reboot it
// is never forced, since nothing may be able to switch the machine on again.
func (r *reboots) powerOff(ctx context.Context) {
	r.beginning.Lock()
	begins := !r.isFlashing() && !r.requested.Load() && r.timeline.hasReached(fleet.PhaseBooted) && !r.askedOff.Swap(true)
	r.beginning.Unlock()
	if !begins {
		return
	}
	r.log.Info("powering off, as a controller has asked")
	if err := r.machine.runCommand(ctx, powerOffCommand, host.ShutdownTimeout); err != nil {
		if _, powersOff := r.machine.shutdown(ctx); !powersOff { // the shutdown may have killed the command
			r.log.Warn("cannot power off", "err", err)
			r.askedOff.Store(false)
			return
		}
	}
	r.powersOff.Store(true)
	r.timeline.NotifyNow()
}

// byFirmware ends the boot of a running image, in order if systemd runs. It returns only on failure.
func (r *reboots) byFirmware(ctx context.Context) {
	r.shutDown(ctx, rebootCommand)
	r.log.Error("cannot reboot", "err", host.EndKernel(unix.LINUX_REBOOT_CMD_RESTART))
}

// rebootNode ends this boot, in order if systemd runs. If a faster method fails, it falls back to the firmware.
func (a *agent) rebootNode(ctx context.Context, method fleet.Method) {
	a.log.Info("rebooting, as a controller has asked")
	command, kind := rebootCommand, unix.LINUX_REBOOT_CMD_RESTART
	if a.timeline.hasReached(fleet.PhaseSwitched) || a.newRoot == host.NextRoot {
		var next fleet.NextBoot
		request := fleet.NextBootRequest{Image: a.cmdline.Image, Method: method, LegacySystemd: a.machine.hasLegacySystemd()}
		err := call(ctx, a.session.client, fleet.AgentNextPath, request, &next)
		if err == nil && next.NeedsFirmware != "" {
			err = errors.New(next.NeedsFirmware)
		}
		if err == nil && method == fleet.MethodSoftReboot {
			successor, err := a.newSuccessor(next)
			if err == nil {
				a.successor = successor
				a.stop()
				return
			}
			a.log.Warn("a soft reboot does not suffice", "err", err)
		}
		if err == nil && next.Kexec {
			err = a.kexec.loadKernel(ctx, request, next)
		}
		if err != nil {
			a.log.Warn("cannot prepare the next boot, rebooting by the firmware", "err", err)
		} else if next.Kexec {
			command, kind = "systemctl kexec", unix.LINUX_REBOOT_CMD_KEXEC
		}
		a.reboots.shutDown(ctx, command)
	}
	a.log.Error("cannot reboot", "err", host.EndKernel(kind))
}

// shutDown has the image's init end the boot by a command. It returns only if that has not happened in time.
func (r *reboots) shutDown(ctx context.Context, command string) {
	if err := host.UnmountAll(host.NextRoot); err != nil {
		r.log.Warn("cannot unmount the next root, so systemd may make a soft reboot", "err", err)
	}
	// The command also fails late in a shutdown that somebody else has begun, which may be a poweroff.
	if err := host.RunCommand(ctx, command, host.ShutdownTimeout); err != nil && !r.machine.isStopping(ctx) {
		r.log.Warn(command+" failed, rebooting without a shutdown", "err", err)
	} else if retry.Sleep(ctx, host.ShutdownTimeout) == nil {
		r.log.Warn(fmt.Sprintf("the shutdown has not ended after %s, rebooting at once", host.ShutdownTimeout))
	}
}

// watch reports a reboot that a command on the node has begun, such as Slurm's RebootProgram, so that
// controllers do not take it for a death. It also reports a power-off, so that they do not take the node for one that
// stays ready. It returns when ctx ends.
//
// systemd sends the agent no signal at shutdown. But systemd-user-sessions.service renames a file to /run/nologin when
// it stops, which is before the network does.
func (r *reboots) watch(ctx context.Context) {
	m := r.machine
	const failure = "cannot watch for reboots, so controllers will take one by a command for a death"
	renames, err := watchRenames(path.Join(m.root, "run"))
	if err != nil {
		r.log.Warn(failure, "err", err)
		return
	}
	defer func() { _ = renames.Close() }()
	defer context.AfterFunc(ctx, func() { _ = renames.Close() })()
	for events := make([]byte, 4096); ; {
		n, err := renames.Read(events)
		if err != nil {
			if ctx.Err() == nil {
				r.log.Warn(failure, "err", err)
			}
			return
		}
		if !bytes.Contains(events[:n], []byte("nologin")) {
			continue
		}
		reboots, powersOff := m.shutdown(ctx)
		if !reboots && !powersOff {
			continue
		}
		r.rebootsItself.Store(reboots)
		r.powersOff.Store(powersOff)
		r.timeline.NotifyNow()
		for retry.Sleep(ctx, time.Minute) == nil && m.isStopping(ctx) { // systemctl cancel can still stop it
		}
		r.rebootsItself.Store(false)
		r.powersOff.Store(false)
		r.askedOff.Store(false)
	}
}

// watchRenames returns a file with an inotify event for each file that is renamed into a directory.
func watchRenames(dir string) (*os.File, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, err
	}
	if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_MOVED_TO); err != nil {
		_ = unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), "inotify"), nil
}

// shutdown reports whether systemd shuts the machine down to start it again, or for good. Any goroutine may call it.
func (m *machine) shutdown(ctx context.Context) (reboots, powersOff bool) {
	jobs, _ := m.systemctl(ctx, listJobs()...) // no answer shows neither
	has := func(unit string) bool { return slices.Contains(strings.Fields(jobs), unit) }
	return has("reboot.target") || has("kexec.target"), has("poweroff.target") || has("halt.target")
}
