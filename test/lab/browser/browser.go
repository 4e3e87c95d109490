// Package browser runs JavaScript that drives Chromium, inside a network namespace of a lab. Node.js and Chromium come
// from a cached Debian root, because Ubuntu has no package of Chromium and may have an old Node.js.
//
// A script sees the files and the processes of this machine, but the programs of that root. It can import the packages
// of test/package.json, and starts Chromium with launch.js.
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
	packages := []string{"chromium", "fonts-dejavu-core", "fonts-noto-core", "nodejs"}
	root, err := lab.ProgramRoot(ctx, lab.CacheDir(), packages, log)
	if err != nil {
		return nil, err
	}
	return &Runner{root}, nil
}

// enter takes the Debian root, an empty directory and the arguments of node. It mounts the root's programs, settings
// and font cache over this machine's, in the mount namespace that ip-netns(8) has made. Unlike in a chroot, all other
// paths stay valid. One call of mount does it all, because the first mounts replace that program and its libraries.
const enter = `set -eu
root=$1 scratch=$2
shift 2
for path in /etc /usr/bin /usr/lib /usr/lib64 /usr/share /var/cache; do
	[ ! -d "$root$path" ] || echo "$root$path $path none bind,ro"
done >"$scratch/fstab"
mount --all --fstab "$scratch/fstab"
exec node "$@"`

// Run runs node with args in a namespace and in the current directory, and returns an error unless it succeeds.
// Its environment has only env, which is a list of NAME=VALUE, and PATH, HOME, TMPDIR and LC_ALL.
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
	c := in.Command("sh", append([]string{"-c", enter, "enter", r.root, scratch}, args...)...)
	c.Env = append([]string{"PATH=/usr/bin", "HOME=" + scratch, "TMPDIR=" + scratch, "LC_ALL=C.UTF-8"}, env...)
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
