//go:build system && long

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// An adminHost is a writable Debian 13 in which root runs samara beside other programs. Its mounts and processes are in
// namespaces of their own, and end with the test.
type adminHost struct {
	dir    string // for logs
	socket string // of the controller
	pid    int    // of its first process
}

// adminHostInit takes the Debian root, an empty directory, samara and the directory with the controller's socket.
const adminHostInit = `set -eu
mount -t tmpfs tmpfs "$2"
cd "$2"
mkdir upper work root
mount -t overlay -o "lowerdir=$1,upperdir=upper,workdir=work" overlay root
mount -t proc -o ro proc root/proc
mount -t tmpfs -o mode=755 tmpfs root/dev
cp -a /dev/null /dev/zero /dev/random /dev/urandom root/dev
ln -s /proc/self/fd/0 root/dev/stdin
install "$3" root/usr/bin/samara
mkdir -p "root$4"
mount --bind "$4" "root$4"
ip link set lo up
exec chroot root bash -euc '
	hostname head1
	echo "127.0.0.1 localhost" >/etc/hosts
	echo "nameserver 127.0.0.1" >/etc/resolv.conf
	echo started
	sleep infinity & wait'`

// newAdminHost starts a host with these packages, whose samara asks c. network is a command that runs its arguments in
// the host's network namespace.
func newAdminHost(t *testing.T, c *lab.Controller, packages []string, network ...string) *adminHost {
	t.Helper()
	root, err := lab.ProgramRoot(t.Context(), lab.CacheDir(), packages, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	h := &adminHost{dir: filepath.Dir(c.Socket), socket: c.Socket}
	cmd := exec.Command(network[0], network[1:]...)
	cmd.Args = append(cmd.Args, "sh", "-c", adminHostInit, "init", root, t.TempDir(), c.Binary, h.dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
		Unshareflags: syscall.CLONE_NEWNS, // unlike the flag of clone, this also makes all mounts private
		Pdeathsig:    syscall.SIGKILL,
	}
	first, err := lab.StartProcess("the administrator's host", filepath.Join(h.dir, "admin.log"), cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(first.Kill)
	h.pid = cmd.Process.Pid
	eventually(t, "the administrator's host starts", func(context.Context) (bool, string) {
		if err := first.Ended(); err != nil {
			t.Fatal(err)
		}
		log, _ := os.ReadFile(first.Log)
		return strings.HasSuffix(string(log), "started\n"), string(log) // until then, the root is that of this machine
	})
	return h
}

// try runs a script in root's home directory, and returns its output and errors without blanks around them.
func (h *adminHost) try(ctx context.Context, script string) (string, error) {
	cmd := exec.CommandContext(ctx, "nsenter", fmt.Sprint("--target=", h.pid),
		"--mount", "--net", "--uts", "--ipc", "--pid", "--root", "--wd", "bash", "-ec", "cd\n"+script)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin", "HOME=/root", "SAMARA_SOCKET=" + h.socket}
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// sh is try for a script that must succeed.
func (h *adminHost) sh(t *testing.T, script string) string {
	t.Helper()
	out, err := h.try(t.Context(), script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// wantFailure runs a script that must fail, and give that reason.
func (h *adminHost) wantFailure(t *testing.T, script, reason string) {
	t.Helper()
	if out, err := h.try(t.Context(), script); err == nil || !strings.Contains(out, reason) {
		t.Errorf("%s: got %q and %v, want a failure with %q", script, out, err, reason)
	}
}

// serve starts a server that logs to NAME.log, and waits until the script ready succeeds. Its process id is in
// /run/NAME.pid.
func (h *adminHost) serve(t *testing.T, name, command, ready string) {
	t.Helper()
	log := filepath.Join(h.dir, name+".log")
	h.sh(t, fmt.Sprintf("%s >>%s 2>&1 & echo $! >/run/%s.pid", command, log, name))
	err := lab.PollLasting(t.Context(), func(ctx context.Context) (bool, string) {
		out, err := h.try(ctx, ready)
		return err == nil, out
	})
	if err != nil {
		t.Fatalf("%s does not answer, see %s: %v", name, log, err)
	}
}

// pageScripts returns the blocks of commands in a section of a page, as a reader types them.
func pageScripts(t *testing.T, section string) []string {
	t.Helper()
	blocks, err := lab.PageCommands(section)
	if err != nil {
		t.Fatal(err)
	}
	for i, block := range blocks {
		blocks[i] = strings.ReplaceAll("\n"+block, "\n    ", "\n")
	}
	return blocks
}

// follow runs the commands in a section of a page.
func (h *adminHost) follow(t *testing.T, section string) {
	t.Helper()
	for _, script := range pageScripts(t, section) {
		t.Logf("%s%s", script, h.sh(t, script))
	}
}
