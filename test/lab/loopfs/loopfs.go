// Package loopfs gives tests a file system of their own, on a loop device. It needs root's rights.
package loopfs

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// size is that of the device, in bytes. It is sparse, and mkfs.xfs needs 300 MB.
const size = 512 << 20

// Mount makes an empty file system of a type such as xfs, btrfs or ext4, and returns where it is mounted until the
// test ends.
func Mount(t testing.TB, fsType string) string {
	t.Helper()
	device, dir := filepath.Join(t.TempDir(), "device"), t.TempDir()
	if err := os.WriteFile(device, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(device, size); err != nil {
		t.Fatal(err)
	}
	run(t, "mkfs."+fsType, "-q", device)
	run(t, "mount", "-o", "loop", device, dir)
	t.Cleanup(func() { run(t, "umount", dir) })
	return dir
}

func run(t testing.TB, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v: %s\nrun ./test/prepare test, and then this test as root", name, args, err, out)
	}
}

// Used returns how many bytes of the file system of dir are in use, once everything is written.
func Used(t testing.TB, dir string) int64 {
	t.Helper()
	run(t, "sync", "--file-system", dir)
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		t.Fatal(err)
	}
	return int64(fs.Blocks-fs.Bfree) * fs.Bsize
}
