// Package browser runs JavaScript that drives Chromium, inside a network namespace of a lab. Chromium comes from a
// cached Debian root, because Ubuntu has no package of it. It is the headless shell, which has the browser's engine
// without its windows, and so needs less processor time.
//
// A script runs in this machine's Node.js. It can import the packages of test/package.json, and starts Chromium with
// launch.js.
package browser

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/test/lab"
)

// A Runner runs scripts.
type Runner struct{ root string }

// Open returns a runner. The first call on a machine takes some minutes and the network, to build the Debian root.
// It also installs the npm packages if they are missing or stale.
func Open(ctx context.Context, log lab.Logf) (*Runner, error) {
	install := exec.CommandContext(ctx, "make", "--silent", "node-modules")
	install.Dir = lab.RepositoryPath(".")
	if out, err := install.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("make node-modules: %w\n%s", err, out)
	}
	packages := []string{"chromium-headless-shell", "fonts-dejavu-core", "fonts-noto-core"}
	root, err := lab.ProgramRoot(ctx, lab.CacheDir(), packages, log)
	if err != nil {
		return nil, err
	}
	return &Runner{root}, nil
}

// Run runs node with args in a namespace and in the current directory, and returns an error unless it succeeds.
// Its environment has only env, which is a list of NAME=VALUE, and PATH, HOME, TMPDIR, LC_ALL and CHROMIUM_ROOT.
// Its standard output and standard error go to w. When ctx ends, it is killed.
func (r *Runner) Run(ctx context.Context, in lab.Namespace, env []string, w io.Writer, args ...string) error {
	if err := awaitAddresses(ctx, in); err != nil {
		return err
	}
	scratch, err := os.MkdirTemp("", "samara-browser") // short enough for Chromium's sockets
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	c := in.Command("node", args...)
	c.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + scratch, "TMPDIR=" + scratch, "LC_ALL=C.UTF-8", "CHROMIUM_ROOT=" + r.root,
	}, env...)
	c.Stdout, c.Stderr, c.WaitDelay = w, w, 2*time.Second
	if err := c.Start(); err != nil {
		return err
	}
	// The process group has the children of node --test. Chromium ends when its pipe to one of them closes.
	defer context.AfterFunc(ctx, func() { _ = syscall.Kill(-c.Process.Pid, syscall.SIGKILL) })()
	if err := c.Wait(); err != nil {
		return fmt.Errorf("node %q: %w", args, err)
	}
	return nil
}

// awaitAddresses waits until no IPv6 address of a namespace is tentative. Chromium drops its connections when an
// address becomes valid, which a new link's own address does after about two seconds.
func awaitAddresses(ctx context.Context, in lab.Namespace) error {
	return lab.Poll(ctx, func(ctx context.Context) (bool, string) {
		out, err := in.Output(ctx, "ip", "-6", "address", "show", "tentative", "-dadfailed")
		return err == nil && out == "", fmt.Sprint("tentative addresses: ", out, err)
	})
}

// Test runs files with the test runner of Node.js, one after the other. Otherwise it is like Run.
func (r *Runner) Test(ctx context.Context, in lab.Namespace, env []string, w io.Writer, files ...string) error {
	return r.Run(ctx, in, env, w, append([]string{"--test", "--test-concurrency=1", "--test-reporter=spec"}, files...)...)
}
