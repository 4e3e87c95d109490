//go:build system

package disksetup

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/dmcrypt"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// hideDeviceMapper makes this machine look like one whose kernel has none.
func hideDeviceMapper(t *testing.T) {
	t.Helper()
	if _, err := os.Stat(dmcrypt.Dir); err == nil {
		must(t, unix.Mount("tmpfs", dmcrypt.Dir, "tmpfs", 0, ""))
		t.Cleanup(func() { must(t, unmount(dmcrypt.Dir, 0)) })
	}
}

func TestSwapThatCannotBeEncryptedStaysUnused(t *testing.T) {
	const swap = `"cache": "DISK", "swap": "16MiB", "disks": [{"device": "DISK", "partitions": [{"label": "data"}]}],
		"filesystems": [{"device": "/dev/disk/by-partlabel/data", "format": "ext4", "path": "/data"}]`
	n := newNode(t, 512)
	_, err := n.boot("{" + swap + "}")
	must(t, err)
	encrypted := fleet.DiskLayout{Encrypt: true}
	if got := fmt.Sprint(Verify(encrypted)); !strings.Contains(got, n.disk+"p2 is swap in plain text") {
		t.Errorf("with plain swap: got %s, want that as a fault", got)
	}

	_, err = n.boot("{" + swap + `, "encrypt_disks": true}`)
	if want := "p2 stays unused, since it cannot be encrypted"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
	if swaps := sysfs.Text("/proc/swaps"); strings.Contains(swaps, n.disk+"p") {
		t.Errorf("the node swaps in plain text:\n%s", swaps)
	}
	if content, err := probe(n.disk + "p2"); content != (fleet.DiskContent{}) || err != nil {
		t.Errorf("the partition holds %+v (%v), want no signature by which anything could use it", content, err)
	}
	if got := fmt.Sprint(n.mounts()); got != "[/data]" {
		t.Errorf("got the mounts %s, want the filesystem that is not to be encrypted", got)
	}
	encrypted.Filesystems = []fleet.Filesystem{{Device: fleet.ByPartLabel + fleet.SwapLabel, Format: "swap"}}
	if got := fmt.Sprint(Verify(encrypted)); !strings.Contains(got, "/dev/mapper/samara-swap does not exist") {
		t.Errorf("got %s, want the missing device as a fault", got)
	}
}
