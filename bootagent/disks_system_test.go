//go:build system

package bootagent

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/loop"
)

func TestRestartedAgentKeepsThePartitionsOfItsPredecessor(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "disk"))
	noError(t, err, file.Truncate(256<<20))
	defer file.Close()
	device, err := loop.Attach(file, os.O_RDWR)
	noError(t, err)
	defer device.Close()
	// With this flag the kernel also removes the partitions at the end.
	flags := unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR | unix.LO_FLAGS_PARTSCAN}
	noError(t, unix.IoctlLoopSetStatus64(int(device.Fd()), &flags))
	for _, writes := range []bool{true, false} {
		var console strings.Builder
		a := testAgent(slog.New(slog.NewTextHandler(&console, nil)), t.TempDir())
		a.inventory.scanner.Only = []string{filepath.Base(device.Name())}
		a.manifest.Disks = fleet.Settings{Root: fleet.RootDisk, Cache: device.Name(), Swap: "16MiB"}.DiskLayout()
		noError(t, a.disks.partition(t.Context(), func() {}))
		cache, writable := a.disks.cacheDevices()
		_, cacheErr := os.Stat(cache)
		_, writableErr := os.Stat(writable)
		noError(t, cacheErr, writableErr)
		if strings.Contains(console.String(), "disks: writing the partition table of "+device.Name()) != writes ||
			!a.disks.formatStep().Needed() || !strings.HasPrefix(a.disks.summary, "1 found, ") {
			t.Errorf("want a table to be written: %t; got the summary %q and\n%s", writes, a.disks.summary, &console)
		}
	}
}
