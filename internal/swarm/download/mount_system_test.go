//go:build system

package download

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// unshare gives the test a thread with namespaces of its own, which ends with the test.
func unshare(t *testing.T) {
	t.Helper()
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWNET); err != nil {
		t.Fatalf("this test needs root: %v", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		t.Fatal(err)
	}
}

func TestMountGrowsAndKeepsSmallFilesSmall(t *testing.T) {
	unshare(t)
	dir := t.TempDir()
	if err := Mount(dir, 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	small := filepath.Join(dir, "enrolled")
	if err := os.WriteFile(small, []byte("key"), 0o600); err != nil {
		t.Fatal(err)
	}
	const size = 10<<30 + 1
	if err := Mount(dir, size); err != nil {
		t.Fatal(err)
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil || int64(fs.Bfree)*fs.Bsize < size || fs.Blocks-fs.Bfree != 1 {
		t.Errorf("%d of %d pages are free, %v; want room for %d bytes, and one page used",
			fs.Bfree, fs.Blocks, err, size)
	}
	if got, err := os.ReadFile(small); err != nil || string(got) != "key" {
		t.Errorf("the file from before holds %q, %v", got, err)
	}
}

func TestLinkSpeedIsThatOfTheNamespace(t *testing.T) {
	unshare(t)
	out, err := exec.Command("ip", "link", "add", "fast0", "type", "veth", "peer", "name", "fast1").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for name, want := range map[string]int64{"fast0": 10e9 / 8, "lo": 0, "missing0": 0, "": 0} {
		if got := LinkSpeed(name); got != want {
			t.Errorf("%q: got %d bytes per second, want %d", name, got, want)
		}
	}
}
