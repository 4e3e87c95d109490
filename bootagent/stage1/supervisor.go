package stage1

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/bootagent/kmsg"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/meminfo"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// Init is PID 1 of the initramfs. It mounts /dev, /proc, /sys and /run, keeps the agent running, and executes the
// image's init, with args and env, when the agent requests it. It never returns: the kernel panics when PID 1 exits.
func Init(args, env []string) {
	failures := mountBase("/")
	log := kmsg.NewLog()
	attachConsole(log)
	for _, err := range failures {
		log.Error("cannot set up the initramfs", "err", err)
	}
	level, err := raiseConsoleLogLevel()
	if err != nil {
		log.Warn("the console and the kernel log may lack some messages of the boot", "err", err)
	}
	s := &Supervisor{Log: log, Args: args, Env: env, savedLogLevel: level}
	s.Run()
}

// agentRestartBackoff is the delay before an agent that ended is restarted.
var agentRestartBackoff = retry.Backoff{Base: time.Second, Max: 15 * time.Second}

// A Supervisor is the state of PID 1.
type Supervisor struct {
	Log       *slog.Logger
	Args, Env []string // for the image's init

	savedLogLevel string // what /proc/sys/kernel/printk held before raiseConsoleLogLevel

	pid      int      // of the agent; 0 while it does not run
	replies  *os.File // PID 1's end of the pipe to the agent
	exit     string   // how the previous agent ended, "" if there was none
	oomKills string   // countOOMKills when the agent was started
	failures int
}

// Run starts the agent, restarts it whenever it ends, and serves its requests.
func (s *Supervisor) Run() {
	exited := make(chan os.Signal, 1)
	signal.Notify(exited, unix.SIGCHLD)
	requests := make(chan string)
	start := time.NewTimer(0)
	restart := func(reason string) {
		wait := agentRestartBackoff.Delay(s.failures)
		s.failures++
		s.Log.Error(fmt.Sprintf("agent %s, restarting it in %s", reason, wait.Round(time.Millisecond)))
		start.Reset(wait)
	}
	for {
		select {
		case <-start.C:
			if err := s.startAgent(requests); err != nil {
				restart("cannot be started: " + err.Error())
			}
		case <-exited:
			if s.reap() {
				restart(s.exit)
			}
		case init := <-requests:
			s.reject(s.switchRoot(init))
		}
	}
}

// startAgent starts this program again to become the agent, with a pipe in each direction.
func (s *Supervisor) startAgent(requests chan<- string) error {
	fromAgent, agentRequests, err := os.Pipe()
	if err != nil {
		return err
	}
	agentReplies, toAgent, err := os.Pipe()
	if err != nil {
		fromAgent.Close()
		agentRequests.Close()
		return err
	}
	defer agentRequests.Close()
	defer agentReplies.Close()
	s.oomKills = countOOMKills()
	// Not os.StartProcess: it would wait for the agent, and reap collects every process.
	pid, err := syscall.ForkExec("/proc/self/exe", []string{ChildName, s.exit}, &syscall.ProcAttr{
		Env:   s.Env,
		Files: []uintptr{0, 1, 2, agentRequests.Fd(), agentReplies.Fd()}, // requestFD, replyFD
		Sys:   &syscall.SysProcAttr{Setsid: true},
	})
	if err != nil {
		fromAgent.Close()
		toAgent.Close()
		return err
	}
	s.pid, s.replies = pid, toAgent
	go func() {
		defer fromAgent.Close()
		lines := bufio.NewScanner(fromAgent)
		lines.Buffer(nil, maxMessage)
		for lines.Scan() {
			if init, ok := strings.CutPrefix(lines.Text(), switchRequest); ok {
				requests <- init
			}
		}
	}()
	return nil
}

// reap collects every process that has ended, and reports whether the agent was among them.
func (s *Supervisor) reap() (agent bool) {
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, unix.WNOHANG, nil)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil || pid <= 0:
			return agent
		case pid == s.pid:
			agent = true
			s.pid = 0
			s.exit = fmt.Sprintf("exited with status %d", status.ExitStatus())
			if status.Signaled() {
				s.exit = "was killed by " + unix.SignalName(status.Signal())
			}
			if status.Signal() == unix.SIGKILL && countOOMKills() != s.oomKills {
				s.exit = "was killed for lack of RAM" + shortage()
			}
			s.replies.Close()
		}
	}
}

// countOOMKills returns how many processes the kernel has killed for lack of memory, or "" if that is not known.
func countOOMKills() string {
	_, rest, _ := strings.Cut(sysfs.Text("/proc/vmstat"), "\noom_kill ")
	count, _, _ := strings.Cut(rest, "\n")
	return count
}

// shortage returns the end of a message about too little RAM.
func shortage() string {
	ram, err := meminfo.Read()
	if err != nil {
		return "; " + err.Error()
	}
	return "; " + ram.Shortage()
}

// switchRoot makes NewRoot the root directory and replaces this process by its program init. It returns only on failure.
func (s *Supervisor) switchRoot(init string) error {
	if err := makeMountPoints(NewRoot); err != nil {
		return err
	}
	s.Log.Info("switching root, executing " + init)
	initramfs, err := os.Open("/")
	if err != nil {
		return err
	}
	defer initramfs.Close() //nolint:errcheck // only read
	if err := moveRoot(NewRoot); err != nil {
		return err
	}
	if err := deleteInitramfs(initramfs); err != nil {
		s.Log.Warn("a part of the initramfs stays in RAM", "err", err)
	}
	if err := restoreConsoleLogLevel(s.savedLogLevel); err != nil {
		s.Log.Warn("cannot restore the log level of the console", "err", err)
	}
	err = execInit(s.Log, init, s.Args, s.Env)
	// The initramfs is deleted: there is no way back.
	err = fmt.Errorf("execute %s of the image: %w", init, err)
	s.reject(err)
	wait := retry.Jitter(time.Minute)
	s.Log.Error(fmt.Sprintf("switch root failed, rebooting in %s", wait.Round(time.Second)), "err", err)
	_ = retry.Sleep(context.Background(), wait)
	return step.Reboot()
}

// reject tells the agent why its request failed.
func (s *Supervisor) reject(reason error) {
	if s.pid != 0 {
		_, _ = fmt.Fprintf(s.replies, "%s%s\n", errorReply, kmsg.Clip(reason.Error(), fleet.MaxReportText))
	}
}

// The agent and PID 1 exchange lines over two pipes. The agent sends "switch INIT"; PID 1 replies "error REASON", or
// executes INIT. PID 1's ends close on exec, so end of file tells the agent that the image's init runs.
const (
	switchRequest = "switch "
	errorReply    = "error "
	maxMessage    = 4096 // bytes of a line

	requestFD = 3 // the agent's ends
	replyFD   = 4
)

// A SupervisorClient is the agent's end of the pipes.
type SupervisorClient struct {
	requests, replies *os.File
}

// NewSupervisorClient uses the file descriptors that the supervisor passed to this process.
func NewSupervisorClient() (*SupervisorClient, error) {
	c := &SupervisorClient{os.NewFile(requestFD, "requests"), os.NewFile(replyFD, "replies")}
	for _, f := range []*os.File{c.requests, c.replies} {
		if _, err := f.Stat(); err != nil {
			return nil, fmt.Errorf("pipe to PID 1: %w; only the initramfs can start the agent", err)
		}
	}
	return c, nil
}

// SwitchRoot asks PID 1 to execute init in the new root, and returns when it has. After it returned nil it must not be
// called again.
func (c *SupervisorClient) SwitchRoot(ctx context.Context, init string) error {
	message := switchRequest + init + "\n"
	if len(message) > maxMessage {
		return errors.New("init=: too long")
	}
	if _, err := io.WriteString(c.requests, message); err != nil {
		return fmt.Errorf("ask PID 1 to switch root: %w", err)
	}
	result := make(chan error, 1)
	go func() {
		b := make([]byte, maxMessage)
		n, err := c.replies.Read(b) // a pipe delivers a short line whole (pipe(7), PIPE_BUF)
		if err == nil {
			err = errors.New(strings.TrimPrefix(strings.TrimSpace(string(b[:n])), errorReply))
		}
		result <- err
	}()
	select {
	case <-ctx.Done():
		return fmt.Errorf("wait for PID 1 to switch root: %w", context.Cause(ctx))
	case err := <-result:
		if errors.Is(err, io.EOF) {
			c.requests.Close()
			c.replies.Close()
			return nil
		}
		return err
	}
}

// attachConsole makes the console standard input, output and error. The kernel has done so if the initramfs holds
// /dev/console.
func attachConsole(log *slog.Logger) {
	if err := redirectStdio("/dev/console"); err != nil {
		log.Warn("no console", "err", err)
	}
}

// redirectStdio makes a device standard input, output and error.
func redirectStdio(device string) error {
	f, err := os.OpenFile(device, os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	for fd := range 3 {
		err = errors.Join(err, unix.Dup3(int(f.Fd()), fd, 0))
	}
	return err
}

const printkPath = "/proc/sys/kernel/printk"

// raiseConsoleLogLevel makes consoles show what package kmsg writes, also with "quiet" on the command line. It returns the setting
// before, for restoreConsoleLogLevel.
func raiseConsoleLogLevel() (before string, err error) {
	text, err := os.ReadFile(printkPath)
	if err != nil {
		return "", err
	}
	before = strings.TrimSpace(string(text))
	if level, _, _ := strings.Cut(before, "\t"); len(level) == 1 && level < "6" {
		err = os.WriteFile(printkPath, []byte("6"), 0)
	}
	// By default the kernel drops what exceeds ten lines in five seconds; package kmsg has a limit of its own. The
	// kernel refuses the word without its newline, and any write after printk.devkmsg= on the command line.
	const devkmsg, unlimited = printkPath + "_devkmsg", "on\n"
	if present, _ := os.ReadFile(devkmsg); string(present) != unlimited {
		err = errors.Join(err, os.WriteFile(devkmsg, []byte(unlimited), 0))
	}
	return before, err
}

func restoreConsoleLogLevel(before string) error {
	if before == "" {
		return nil
	}
	return os.WriteFile(printkPath, []byte(before), 0)
}
