package lab

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/docs/examples"
)

// A Release is a Debian release, with further arguments for the documentation's example script.
type Release struct {
	Suite string
	Args  []string
	Name  string // in the cache, which keeps one root filesystem of each name; "" is Suite
}

// noGraphics leaves out drivers that emulated machines do not need.
const noGraphics = "--dpkgopt=path-exclude=*/lib/modules/*/kernel/drivers/gpu/*"

// longTimeouts gives devices and services more than systemd's 90 s, which an emulated machine on a busy host exceeds.
const longTimeouts = `--customize-hook=mkdir -p "$1/etc/systemd/system.conf.d"; printf '[Manager]\nDefaultDeviceTimeoutSec=15min\nDefaultTimeoutStartSec=15min\n' > "$1/etc/systemd/system.conf.d/emulated.conf"`

// noCalendar masks the timers that go by the date, so that no test depends on when it runs. For example, xfsprogs
// starts a scrub on Sundays at 03:10, which fails in an image without Python and so makes the node degraded.
const noCalendar = `--customize-hook=cd "$1"; for timer in $(grep -l ^OnCalendar= lib/systemd/system/*.timer); do
	ln -sf /dev/null "etc/systemd/system/${timer##*/}"
done`

// CacheDir returns where root filesystems are kept between runs.
func CacheDir() string {
	if dir := os.Getenv("XDG_CACHE_HOME"); dir != "" {
		return filepath.Join(dir, "samara")
	}
	return "/var/cache/samara"
}

// A Logf takes note of progress, as log.Printf does.
type Logf func(format string, args ...any)

// Rootfs returns the path of a tar file with the root filesystem that machines boot, built by the script that the quick start
// uses. The first time this takes a minute or two and the network; afterwards it is found in dir. Another script or other
// arguments have another name.
func Rootfs(ctx context.Context, dir string, log Logf) (string, error) {
	return Release{Suite: "bookworm"}.Rootfs(ctx, dir, log)
}

// Rootfs is the function for this release.
func (r Release) Rootfs(ctx context.Context, dir string, log Logf) (string, error) {
	r.Args = append([]string{noGraphics, longTimeouts, noCalendar}, r.Args...)
	r.Name = cmp.Or(r.Name, r.Suite)
	sum := sha256.Sum256([]byte(examples.DebianImage + strings.Join(r.Args, "\x00")))
	tar := filepath.Join(dir, fmt.Sprintf("%s-%x.tar", r.Name, sum[:8]))
	if _, err := os.Stat(tar); err == nil {
		log("Debian root filesystem: %s, built earlier", tar)
		return tar, nil
	}
	fail := func(err error) (string, error) { return "", fmt.Errorf("build Debian root filesystem: %w", err) }
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fail(err)
	}
	unlock, err := lock(ctx, filepath.Join(dir, "lock"), log)
	if err != nil {
		return fail(err)
	}
	defer unlock()
	if _, err := os.Stat(tar); err == nil { // by the one who had the lock
		return tar, nil
	}
	if err := r.build(ctx, dir, tar, log); err != nil {
		return fail(err)
	}
	return tar, nil
}

// build makes tar or nothing. The caller has locked dir.
func (r Release) build(ctx context.Context, dir, tar string, log Logf) error {
	stale, err := filepath.Glob(filepath.Join(dir, r.Name+"-*.tar*"))
	if err != nil {
		return err
	}
	for _, path := range stale { // of other scripts, and builds that were cut short
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	mirrors, err := mirrors(ctx, r.Suite)
	if err != nil {
		return err
	}
	part := strings.TrimSuffix(tar, ".tar") + ".part.tar"
	defer os.Remove(part) // gone already if all went well
	log("Debian root filesystem: building it with mmdebstrap; this takes a minute or two, once")
	began := time.Now()
	if err := mmdebstrap(ctx, r.Suite, slices.Concat([]string{part}, r.Args, mirrors), log); err != nil {
		return err
	}
	f, err := os.Open(part)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), os.Rename(part, tar)); err != nil {
		return err
	}
	log("Debian root filesystem: %s, %d MB, in %d s", tar, info.Size()/1e6, int(time.Since(began).Seconds()))
	return nil
}

// mmdebstrap runs it by the example script, with its progress to log.
func mmdebstrap(ctx context.Context, suite string, args []string, log Logf) error {
	c := exec.CommandContext(ctx, "sh", append([]string{"-c", examples.DebianImage, "debian-image"}, args...)...)
	c.Env = append(os.Environ(), "SUITE="+suite)
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGINT) } // it unmounts and cleans up
	c.WaitDelay = 20 * time.Second
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	r, w := io.Pipe()
	c.Stdout, c.Stderr = w, w
	began := time.Now()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go Heartbeat(ctx, 15*time.Second, func() {
		log("  … %d s", int(time.Since(began).Seconds()))
	})
	lines := make(chan []string, 1)
	go func() { lines <- logLines(r, log) }()
	err := c.Run()
	w.Close()
	said := <-lines
	if err != nil {
		return fmt.Errorf("mmdebstrap: %w; it said last:\n  %s\nIs the Debian mirror reachable from here?", err, strings.Join(said, "\n  "))
	}
	return nil
}

// logLines logs the steps that mmdebstrap announces, and returns the last lines of all it says.
func logLines(r io.Reader, log Logf) []string {
	var last []string
	s := bufio.NewScanner(r)
	for s.Scan() {
		if step, ok := strings.CutPrefix(s.Text(), "I: "); ok && strings.HasSuffix(step, "...") {
			log("  %s", strings.TrimSuffix(step, "..."))
		}
		if last = append(last, s.Text()); len(last) > 15 {
			last = last[1:]
		}
	}
	_, _ = io.Copy(io.Discard, r) // a line too long to scan must not stop mmdebstrap
	return last
}

// mirrors returns lines of sources.list(5) for the suite with this machine's own mirrors, if it runs Debian itself.
// Without any, mmdebstrap takes Debian's.
func mirrors(ctx context.Context, suite string) ([]string, error) {
	var main, security string
	out, err := output(exec.CommandContext(ctx, "apt-get", "indextargets", "--format", "$(ORIGIN)|$(LABEL)|$(REPO_URI)", "Created-By: Packages"))
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(out)) {
		switch f := strings.SplitN(strings.TrimSpace(line), "|", 3); {
		case len(f) < 3 || f[0] != "Debian" || strings.ContainsAny(f[2], " []"):
		case f[1] == "Debian":
			main = f[2]
		case f[1] == "Debian-Security":
			security = f[2]
		}
	}
	if main == "" {
		return nil, nil
	}
	lines := []string{"deb " + main + " " + suite + " main", "deb " + main + " " + suite + "-updates main"}
	if security != "" {
		lines = append(lines, "deb "+security+" "+suite+"-security main")
	}
	return lines, nil
}

// lock takes a lock that other processes honour; it ends with the process at the latest.
func lock(ctx context.Context, path string, log Logf) (unlock func(), err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	told := false
	err = poll(ctx, time.Second, func() (bool, error) {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if errors.Is(err, unix.EWOULDBLOCK) {
			if !told {
				log("another process holds %s; waiting for it", path)
			}
			told = true
			return false, nil
		}
		return err == nil, err
	})
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return func() { f.Close() }, nil
}

// Heartbeat calls say every interval until ctx ends.
func Heartbeat(ctx context.Context, interval time.Duration, say func()) {
	t := time.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			say()
		}
	}
}
