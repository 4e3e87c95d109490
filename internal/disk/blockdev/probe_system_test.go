//go:build system

package blockdev

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/loop"
)

// sparseFile returns a file of the least size that mkfs.xfs takes.
func sparseFile(t *testing.T) *os.File {
	f, err := os.Create(filepath.Join(t.TempDir(), "disk"))
	must(t, err)
	t.Cleanup(func() { f.Close() })
	must(t, f.Truncate(300*mib))
	return f
}

// run runs a command of the shell with a path in $0, and returns its output.
func run(t *testing.T, command, path string) string {
	out, err := exec.Command("sh", "-c", command, path).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return string(out)
}

func TestProbeAgreesWithBlkid(t *testing.T) {
	const luks = "echo key | cryptsetup -q luksFormat --pbkdf pbkdf2 --pbkdf-force-iterations 1000 "
	for _, command := range []string{
		"mkfs.ext2 -q -L a $0", "mkfs.ext3 -q $0", "mkfs.ext4 -q -L sixteen-letters! $0",
		"mkfs.ext4 -q -O ^has_journal $0", "mke2fs -q -O journal_dev $0",
		"mkfs.xfs -q -L scratch $0", "mkfs.btrfs -q -L data $0",
		"mkswap -L swap $0", "mkswap -p 16384 $0", "mkswap -p 65536 -L large $0",
		"mkfs.vfat -F 32 -n EFI $0", "mkfs.vfat -F 16 $0", "mkntfs -q -f -F $0",
		luks + "--type luks1 $0", luks + "--label secret $0",
		"echo , | sfdisk -q -X gpt $0", "echo , | sfdisk -q -X dos $0",
		"echo , | sfdisk -q -X gpt $0 && dd if=/dev/zero of=$0 seek=1 count=1 conv=notrunc",
	} {
		f := sparseFile(t)
		run(t, command, f.Name())
		tags := map[string]string{}
		for line := range strings.Lines(run(t, "blkid -p -o export $0", f.Name())) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			tags[strings.TrimPrefix(key, "PT")] = strings.ReplaceAll(value, `\`, "")
		}
		want := fleet.DiskContent{Type: tags["TYPE"], UUID: tags["UUID"], Label: tags["LABEL"]}
		if got, err := Probe(f, 300*mib); err != nil || got != want {
			t.Errorf("%s: got %+v, %v, want %+v", command, got, err, want)
		}
	}
}

func TestScanReadsPastThePageCache(t *testing.T) {
	f := sparseFile(t)
	device, err := loop.Attach(f, os.O_RDWR)
	must(t, err)
	defer device.Close()
	scan := func() fleet.FoundDisk {
		inventory, err := Scanner{Only: []string{filepath.Base(device.Name())}}.Scan(t.Context())
		must(t, err)
		return inventory.Disks[0]
	}
	_, err = Probe(device, 300*mib) // fills the cache
	must(t, err)
	before := scan()
	run(t, "echo ,16M | sfdisk -q -X gpt $0 && mkfs.ext4 -q -F -L data -E offset=1048576 $0 16M", f.Name())
	after := scan()
	if before.Content.Type+before.Failure+before.Remote != "" || after.Fingerprint == before.Fingerprint ||
		len(after.Partitions) != 1 || after.Partitions[0].Content.Label != "data" {
		t.Errorf("got %+v before the change, and %+v after it", before, after)
	}
}
