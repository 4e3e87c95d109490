package chroot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// InitArgument is the first argument with which Command.Run starts this program again. The program must then call
// Init with the remaining ones.
const InitArgument = "--image-init"

// A Command runs in the copy, in a PID namespace of its own: all processes that it starts end with it. Its fields are
// those of exec.Cmd.
type Command struct {
	Env            []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer

	cmd *exec.Cmd
}

// Command returns a command, which /bin/sh of the image starts.
func (s *Session) Command(ctx context.Context, args ...string) *Command {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", append([]string{InitArgument}, args...)...)
	cmd.Args[0] = "samara" // for ps(1)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWNS, Pdeathsig: unix.SIGKILL}
	return &Command{cmd: cmd}
}

// Run runs the command. The error is an *exec.ExitError if it has started and failed, and wraps unix.ENOEXEC if the
// image is for another processor.
func (c *Command) Run() error {
	// Opening /dev/stdout opens the file behind it again. That would empty a log file, and fails for a socket. So the
	// command gets pipes in their place, as in a container.
	cmd := c.cmd
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = c.Env, c.Stdin, piped(c.Stdout), piped(c.Stderr)
	if out, errs := stat(c.Stdout), stat(c.Stderr); out != nil && errs != nil && os.SameFile(out, errs) {
		cmd.Stderr = cmd.Stdout // one pipe keeps their order
	}
	if in := stat(c.Stdin); in != nil && in.Mode().Type() == fs.ModeSocket {
		r, w, err := os.Pipe()
		if err != nil {
			return err
		}
		defer func() { _ = r.Close() }()
		cmd.Stdin = r
		go func() { // exec.Cmd would wait for the end of the input
			_, _ = io.Copy(w, c.Stdin)
			_ = w.Close()
		}()
	}
	failures, report, err := os.Pipe()
	if err != nil {
		return err
	}
	defer func() { _ = failures.Close() }()
	cmd.ExtraFiles = []*os.File{report}
	err = cmd.Run()
	_ = report.Close()
	var failure initError
	if json.NewDecoder(failures).Decode(&failure) == nil {
		return failure
	}
	return err
}

// stat describes a stream, and returns nil if it is no file.
func stat(stream any) fs.FileInfo {
	if f, ok := stream.(*os.File); ok {
		if info, err := f.Stat(); err == nil {
			return info
		}
	}
	return nil
}

// piped hides a regular file or a socket from exec.Cmd, which then copies to it from a pipe.
func piped(w io.Writer) io.Writer {
	if info := stat(w); info != nil && (info.Mode().IsRegular() || info.Mode().Type() == fs.ModeSocket) {
		return struct{ io.Writer }{w}
	}
	return w
}

// An initError is why Init could not start a command.
type initError struct {
	Text  string
	Errno syscall.Errno
}

func (e initError) Error() string { return e.Text }
func (e initError) Unwrap() error { return e.Errno }

// Init enters the copy and replaces this process with a command. It exists because only a process in the new PID
// namespace can mount its /proc. If it returns, it has told Command.Run why, and the process must end.
func Init(args []string) {
	const reportFD = 3
	unix.CloseOnExec(reportFD)
	err := enter(args)
	failure := initError{Text: err.Error()}
	errors.As(err, &failure.Errno)
	_ = json.NewEncoder(os.NewFile(reportFD, "report")).Encode(failure) // without it, Run has the exit status
}

// enter returns only if it fails.
func enter(args []string) error {
	if os.Getpid() != 1 {
		return errors.New("this is not the first process of a PID namespace")
	}
	runtime.LockOSThread() // only the thread that calls exec keeps its signal for the death of the parent
	if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0); err != nil {
		return err
	}
	bindTerminal()
	// After chroot(2) alone, the kernel would refuse user namespaces, which sandboxes of installers use.
	if err := errors.Join(os.Chdir(rootDir), unix.Mount(".", "/", "", unix.MS_MOVE, "")); err != nil {
		return fmt.Errorf("enter the image: %w", err)
	}
	if err := errors.Join(unix.Chroot("."), os.Chdir("/")); err != nil {
		return fmt.Errorf("enter the image: %w", err)
	}
	if err := mountProc(); err != nil {
		return fmt.Errorf("mount /proc in the image: %w", err)
	}
	// The shell stays, as PID 1: that process ignores signals, such as Ctrl-C, which it does not handle.
	err := unix.Exec("/bin/sh", append([]string{"/bin/sh", "-c", `"$@"; exit $?`, "sh"}, args...), os.Environ())
	return fmt.Errorf("start /bin/sh: %w", err)
}

// bindTerminal shows the terminal as /dev/console, where ttyname(3) finds it: it is not in the image's /dev/pts.
// Commands can use the terminal even if this fails.
func bindTerminal() {
	name, err := os.Readlink("/proc/self/fd/0")
	if err != nil || !strings.HasPrefix(name, "/dev/") {
		return
	}
	if _, err := unix.IoctlGetTermios(unix.Stdin, unix.TCGETS); err != nil {
		return
	}
	const console = rootDir + "/dev/console"
	if f, err := os.OpenFile(console, os.O_CREATE|os.O_EXCL, 0o600); err == nil {
		_ = f.Close()
		_ = unix.Mount(name, console, "", unix.MS_BIND, "")
	}
}

// mountProc mounts /proc. The parts that would change this machine are read-only, as with podman.
func mountProc() error {
	if err := unix.Mount("proc", "/proc", "proc", inert, ""); err != nil {
		return err
	}
	for _, name := range [...]string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"} {
		err := unix.Mount(name, name, "", unix.MS_BIND, "")
		if err == nil {
			err = unix.Mount("", name, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY|inert, "")
		}
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
