package lab

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// ProgramRoot returns a directory with Debian 13 and the given packages. It is for programs that a test runs but must
// not install on a developer's machine, because they would take over its clock or its network. The first call takes
// a minute and the network; later ones find the directory in dir. Callers must not write to it.
func ProgramRoot(ctx context.Context, dir string, packages []string, log Logf) (string, error) {
	const suite = "trixie"
	args := []string{
		"--variant=essential",
		"--include=" + strings.Join(packages, ","),
		"--keyring=" + debianKeyring,
		"--dpkgopt=path-exclude=/usr/share/doc/*",
		"--dpkgopt=path-exclude=/usr/share/locale/*",
		"--dpkgopt=path-exclude=/usr/share/man/*",
		suite,
	}
	sum := sha256.Sum256([]byte(strings.Join(args, "\x00")))
	dir = filepath.Join(dir, "programs")
	root := filepath.Join(dir, fmt.Sprintf("%s-%x", suite, sum[:8]))
	fail := func(err error) (string, error) { return "", fmt.Errorf("build %s: %w", root, err) }
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fail(err)
	}
	unlock, err := lock(ctx, filepath.Join(dir, "lock"), log)
	if err != nil {
		return fail(err)
	}
	defer unlock()
	if _, err := os.Stat(root); err == nil {
		return root, nil
	}
	sources, err := mirrors(ctx, suite)
	if err != nil {
		return fail(err)
	}
	part := filepath.Join(dir, "part")
	if err := os.RemoveAll(part); err != nil { // of a build that was cut short
		return fail(err)
	}
	log("building %s with mmdebstrap; this takes a minute or two, once", root)
	c := exec.CommandContext(ctx, "mmdebstrap", slices.Concat(args, []string{part}, sources)...)
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGINT) }
	c.WaitDelay = 20 * time.Second
	c.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS} // its mounts of /dev and /proc end with it
	if out, err := c.CombinedOutput(); err != nil {
		return fail(fmt.Errorf("mmdebstrap: %w; it said last:\n%s", err, out[max(0, len(out)-2000):]))
	}
	if err := os.Rename(part, root); err != nil {
		return fail(err)
	}
	return root, nil
}
