//go:build system

package bootagent

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/dmcrypt"
)

func TestWritableLayerThatCannotBeEncryptedIsInRAM(t *testing.T) {
	ownRun(t)
	if _, err := os.Stat(dmcrypt.Dir); err == nil { // this machine's kernel may have a device mapper
		noError(t, unix.Mount("tmpfs", dmcrypt.Dir, "tmpfs", 0, ""))
	}
	writable := newPartition(t, 32<<20)
	a := onDisk(t, squash(t, tree(t, map[string]string{"version": "1"}), "mkfs.ext4"), writable)
	a.manifest.Disks.Encrypt = true
	const reason = "cannot be encrypted: create /dev/mapper/samara-rw: the kernel has no device mapper"
	if got := fetchAndMount(t, a); got.Root != fleet.RootOverlay || !strings.Contains(got.Fallback, reason) {
		t.Errorf("got %+v, want a root in RAM with the reason %q", got, reason)
	}
	got := shell(t, a.newRoot, "echo secret >file; findmnt -no FSTYPE "+rwDir+"; tr -d '\\0' <"+writable+" | wc -c")
	if want := "tmpfs\n0\n"; got != want {
		t.Errorf("got the writable layer and the bytes on its partition %q, want %q", got, want)
	}
}
