// Package host acts on the Linux system that the agent runs in: it runs the image's programs, sets priorities, removes
// mounts, and ends the kernel.
package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/kmsg"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// SELinuxDir is where selinuxfs is mounted. The kernel has the directory only if it has started SELinux.
const SELinuxDir = "/sys/fs/selinux"

// LabelOf returns the SELinux label of a process, or what another security module has in its place.
func LabelOf(process string) string {
	return strings.TrimRight(sysfs.Text("/proc", process, "attr/current"), "\x00")
}

// asInitScript runs its arguments in the domain of scripts that the init starts; $0 is the label of the init. Policies
// have no direct way there from kernel_t. But a process with one thread may enter the init's domain, and a shell that
// is executed from that is such a script.
const asInitScript = `printf %s "$0" 2>/dev/null >/proc/self/attr/current
exec /bin/sh -c '` + inOwnDomain + `' sh "$@"`

// inOwnDomain runs its arguments without a change of the domain. A program that has a domain of its own, such as
// journalctl, may not use the agent's pipes there.
const inOwnDomain = `read -r own </proc/self/attr/current; printf %s "$own" 2>/dev/null >/proc/self/attr/exec
exec "$@"`

// ImageCommand is exec.CommandContext for a program of the running image. Under SELinux it does not stay in kernel_t,
// to which Debian's policy denies even systemctl is-system-running.
func ImageCommand(ctx context.Context, program string, args ...string) *exec.Cmd {
	if self := LabelOf("self"); strings.Contains(self, ":kernel_t:") {
		if init := LabelOf("1"); init != "" && init != self {
			program, args = "/bin/sh", append([]string{"-c", asInitScript, init, program}, args...)
		}
	}
	return exec.CommandContext(ctx, program, args...)
}

// SystemctlProgram returns where the image has systemctl, if it has it.
func SystemctlProgram() string {
	if _, err := os.Stat("/usr/bin/systemctl"); err == nil {
		return "/usr/bin/systemctl"
	}
	return "/bin/systemctl"
}

// SiteCommand is exec.CommandContext for a command of the site.
func SiteCommand(ctx context.Context, command string) *exec.Cmd {
	c := ImageCommand(ctx, "/bin/sh", "-c", command)
	c.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C"}
	return c
}

// GroupCommand is like SiteCommand, but the end of ctx also kills the child processes.
func GroupCommand(ctx context.Context, command string) *exec.Cmd {
	c := SiteCommand(ctx, command)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	c.WaitDelay = time.Second // Child processes have this long to close their output.
	return c
}

// RunCommand runs a command of the site in the image. The error has the end of what it prints. After the timeout, all
// of its processes end.
func RunCommand(ctx context.Context, command string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no result after %s", timeout))
	defer cancel()
	c := GroupCommand(ctx, command)
	var out LastBytes
	c.Stdout, c.Stderr = &out, &out
	err := c.Run()
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay): // it succeeded, and left a process that holds its output
		return nil
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	}
	if said := bytes.TrimSpace(out); len(said) > 0 {
		return fmt.Errorf("%s: %w: %s", command, err, said)
	}
	return fmt.Errorf("%s: %w", command, err)
}

// LastBytes keeps the end of what is written to it.
type LastBytes []byte

// Write implements io.Writer. It does not fail.
func (l *LastBytes) Write(b []byte) (int, error) {
	all := append(*l, b...)
	*l = all[max(0, len(all)-200):]
	return len(b), nil
}

// OneLine returns the text of an error as one line that fits into a report.
func OneLine(err error) string {
	return kmsg.Clip(strings.ReplaceAll(err.Error(), "\n", "; "), fleet.MaxReportText)
}

// AtNormalPriority calls f on a thread of its own, whose priority the commands of f inherit. With the idle priority of
// the agent, a check would time out on a node whose processors are busy with jobs.
func AtNormalPriority(f func()) {
	var wg sync.WaitGroup
	wg.Go(func() {
		runtime.LockOSThread()                      // the thread ends with the goroutine
		_ = setThreadPriority(unix.Gettid(), false) // f can run without it
		f()
	})
	wg.Wait()
}

// SetPriority gives this process idle priority for CPU and I/O, or normal priority.
func SetPriority(idle bool) (err error) {
	// Priorities belong to threads. New threads inherit them, so repeat until no thread is new.
	done := map[int]bool{}
	for added := true; added; {
		added = false
		tasks, listErr := os.ReadDir("/proc/self/task")
		if listErr != nil {
			return errors.Join(err, listErr)
		}
		for _, t := range tasks {
			tid, notNumber := strconv.Atoi(t.Name())
			if notNumber != nil || done[tid] {
				continue
			}
			done[tid], added = true, true
			if threadErr := setThreadPriority(tid, idle); !errors.Is(threadErr, unix.ESRCH) { // the thread may have ended
				err = errors.Join(err, threadErr)
			}
		}
	}
	return err
}

func setThreadPriority(tid int, idle bool) error {
	const (
		ioprioWhoProcess = 1
		ioprioIdle       = 3 << 13 // IOPRIO_CLASS_IDLE, ioprio_set(2)
	)
	attr, ioprio := unix.SchedAttr{Size: unix.SizeofSchedAttr}, uintptr(0)
	if idle {
		attr.Policy, attr.Nice, ioprio = unix.SCHED_IDLE, 19, ioprioIdle
	}
	if err := unix.Setpriority(unix.PRIO_PROCESS, tid, int(attr.Nice)); err != nil {
		return fmt.Errorf("nice: %w", err)
	}
	if err := unix.SchedSetAttr(tid, &attr, 0); err != nil {
		return fmt.Errorf("scheduling policy: %w", err)
	}
	if _, _, errno := unix.Syscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, uintptr(tid), ioprio); errno != 0 {
		return fmt.Errorf("I/O priority: %w", errno)
	}
	return nil
}
