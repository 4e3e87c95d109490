//go:build system

package disksetup

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// TestMain runs the tests with mounts of their own. A process that makes a mount namespace takes a copy of each mount
// that it sees, and the copy would keep a disk busy after a test has unmounted it. A thread of its own is not enough,
// because Verify reads the mounts of the process.
func TestMain(m *testing.M) {
	const variable = "DISKSETUP_TEST_HAS_OWN_MOUNTS"
	if os.Getenv(variable) != "" {
		os.Exit(m.Run())
	}
	c := exec.Command("/proc/self/exe", os.Args[1:]...)
	c.Env, c.Stdout, c.Stderr = append(os.Environ(), variable+"=1"), os.Stdout, os.Stderr
	// Unlike the flag of clone, that of unshare also makes all mounts private.
	c.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if err := c.Run(); err != nil {
		if failed := new(exec.ExitError); !errors.As(err, &failed) {
			fmt.Fprintf(os.Stderr, "make a mount namespace: %v; run these tests as root\n", err)
		}
		os.Exit(1)
	}
}

func TestDiskIsFreeAlthoughTheMachineMakesAMountNamespace(t *testing.T) {
	n := newNode(t, 512)
	_, err := n.boot(`{"filesystems": [{"device": "DISK", "format": "ext4", "path": "/data"}]}`)
	must(t, err)
	outside := fmt.Sprint(os.Getppid())
	other := exec.CommandContext(t.Context(), "nsenter", "--mount", "--target", outside,
		"unshare", "--mount", "sh", "-c", "echo; exec sleep infinity")
	began, err := other.StdoutPipe()
	must(t, err)
	must(t, other.Start())
	t.Cleanup(func() { _ = other.Wait() }) // the context has killed it
	_, err = began.Read(make([]byte, 1))
	must(t, err)
	n.powerOff()
	must(t, eraseDevice(n.disk))
}
