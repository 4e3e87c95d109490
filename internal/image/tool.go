package image

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A tool is the mksquashfs of this machine.
type tool struct{ path string }

// findTool finds mksquashfs in PATH and checks its version.
func findTool(ctx context.Context) (tool, error) {
	path, err := exec.LookPath("mksquashfs")
	if err != nil {
		return tool{}, fmt.Errorf("mksquashfs is not installed: apt-get install squashfs-tools "+
			"(dnf install squashfs-tools, zypper install squashfs): %w", err)
	}
	t := tool{path}
	var out bytes.Buffer
	c, err := t.spawn(ctx, nil, &out, []string{"-version"})
	if err == nil {
		err = c.wait()
	}
	_, rest, found := strings.Cut(out.String(), " version ")
	if !found {
		return tool{}, fmt.Errorf("%s -version says no version: install squashfs-tools 4.3 or newer: %w", path, err)
	}
	version, _, _ := strings.Cut(rest, " ")
	var major, minor int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err != nil || major < 4 || major == 4 && minor < 3 {
		return tool{}, fmt.Errorf("%s is of version %q: install squashfs-tools 4.3 or newer", path, version)
	}
	return t, nil
}

// CheckTool returns why this machine's mksquashfs cannot pack images, or nil.
func CheckTool(ctx context.Context) error {
	_, err := findTool(ctx)
	return err
}

// A process is a running tool.
type process struct {
	stdin  io.WriteCloser // may be nil
	cmd    *exec.Cmd
	output tailBuffer // standard error, and standard output unless the caller reads it
	done   chan error
	kill   context.CancelFunc
}

// start starts the tool with a standard input. The caller must call wait.
func (t tool) start(ctx context.Context, args []string) (*process, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	// a larger pipe saves context switches; it is optional
	_, _ = unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, 1<<20)
	c, err := t.spawn(ctx, r, nil, args)
	if err != nil {
		_ = w.Close()
		return nil, err
	}
	c.stdin = w
	return c, nil
}

// spawn starts the tool in its own process group, which is killed when ctx or this process ends.
func (t tool) spawn(ctx context.Context, in *os.File, out io.Writer, args []string) (*process, error) {
	ctx, cancel := context.WithCancel(ctx)
	c := &process{done: make(chan error, 1), kill: cancel}
	c.cmd = exec.CommandContext(ctx, t.path, args...)
	// SOURCE_DATE_EPOCH would conflict with the options; wait parses the messages.
	c.cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"}
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	c.cmd.Cancel = func() error { return syscall.Kill(-c.cmd.Process.Pid, syscall.SIGKILL) }
	c.cmd.WaitDelay = 5 * time.Second
	if in != nil {
		c.cmd.Stdin = in
	}
	c.cmd.Stdout, c.cmd.Stderr = out, &c.output
	if out == nil {
		c.cmd.Stdout = &c.output
	}
	started := make(chan error)
	go func() {
		// Pdeathsig refers to the thread that starts the process (prctl(2)), which must live as long.
		runtime.LockOSThread()
		err := c.cmd.Start()
		started <- err
		if err == nil {
			c.done <- c.cmd.Wait()
		}
	}()
	if err := <-started; err != nil {
		cancel()
		return nil, fmt.Errorf("start mksquashfs: %w", err)
	}
	return c, nil
}

// wait waits until the tool exits. Its error contains the last line of output.
func (c *process) wait() error {
	if c.stdin != nil {
		_ = c.stdin.Close()
	}
	err := <-c.done
	c.kill()
	if err == nil {
		return nil
	}
	if strings.Contains(c.output.String(), "No space left on device") {
		return fmt.Errorf("mksquashfs: %w: delete files on the file system of the blob store, "+
			"or an image: samara image delete IMAGE:VERSION", unix.ENOSPC)
	}
	lines := strings.FieldsFunc(c.output.String(), func(r rune) bool { return r == '\n' || r == '\r' })
	if len(lines) == 0 {
		return fmt.Errorf("mksquashfs: %w", err)
	}
	return fmt.Errorf("mksquashfs: %s (%w)", strings.TrimSpace(lines[len(lines)-1]), err)
}

// A tailBuffer keeps the last tailBytes written to it.
type tailBuffer struct{ b []byte }

const tailBytes = 16 << 10

func (t *tailBuffer) Write(p []byte) (int, error) {
	t.b = append(t.b, p...)
	if over := len(t.b) - tailBytes; over > 0 {
		t.b = append(t.b[:0], t.b[over:]...)
	}
	return len(p), nil
}

func (t *tailBuffer) String() string { return string(t.b) }
