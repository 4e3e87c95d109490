package bootagent

import (
	"bytes"
	"context"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// watchForReboot reports a reboot that a command on the node has begun, such as Slurm's RebootProgram, so that
// controllers do not take it for a death. It also reports a power-off, so that they do not take the node for one that
// stays ready. It returns when ctx ends.
//
// systemd sends the agent no signal at shutdown. But systemd-user-sessions.service renames a file to /run/nologin when
// it stops, which is before the network does.
func (a *agent) watchForReboot(ctx context.Context) {
	m := &a.faults.machine
	const failure = "cannot watch for reboots, so controllers will take one by a command for a death"
	renames, err := watchRenames(path.Join(m.root, "run"))
	if err != nil {
		a.log.Warn(failure, "err", err)
		return
	}
	defer func() { _ = renames.Close() }()
	defer context.AfterFunc(ctx, func() { _ = renames.Close() })()
	for events := make([]byte, 4096); ; {
		n, err := renames.Read(events)
		if err != nil {
			if ctx.Err() == nil {
				a.log.Warn(failure, "err", err)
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
		a.rebootsItself.Store(reboots)
		a.powersOff.Store(powersOff)
		a.timeline.notifyNow()
		for retry.Sleep(ctx, time.Minute) == nil && m.isStopping(ctx) { // systemctl cancel can still stop it
		}
		a.rebootsItself.Store(false)
		a.powersOff.Store(false)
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
