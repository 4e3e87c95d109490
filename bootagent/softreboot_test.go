package bootagent

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/samara-hpc/samara/fleet"
)

func TestASoftRebootNeedsTheSameKernelAndArguments(t *testing.T) {
	const line = "vmlinuz samara.image=debian:1 samara.time=1 BOOTIF=01-02-00-00-00-00-01 quiet"
	const next = "samara.image=debian:2 samara.time=2 BOOTIF=01-02-00-00-00-00-01 quiet"
	for want, boot := range map[string]fleet.NextBoot{
		"<nil>":                  {SameKernel: "6.12", CommandLine: next},
		"another kernel":         {CommandLine: next},
		"other kernel arguments": {SameKernel: "6.12", CommandLine: next + " nosmt"},
	} {
		if got := checkSoftReboot("6.12", line, boot); !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%+v: got %v, want %s", boot, got, want)
		}
	}
}

func TestASoftRebootNeedsTheSameLoadedModules(t *testing.T) {
	root := func(loaded, unused string) string {
		dir := t.TempDir()
		err := os.CopyFS(dir, fstest.MapFS{
			"proc/modules":                               {Data: []byte("nvidia_uvm 4096 0 - Live 0x0 (O)\n")},
			"proc/sys/kernel/osrelease":                  {Data: []byte("6.12\n")},
			"usr/lib/modules/6.12/modules.dep":           {Data: []byte("dkms/nvidia-uvm.ko.xz:\nzfs.ko:\n")},
			"usr/lib/modules/6.12/dkms/nvidia-uvm.ko.xz": {Data: []byte(loaded)},
			"usr/lib/modules/6.12/zfs.ko":                {Data: []byte(unused)},
		})
		if err != nil {
			t.Fatal(err)
		}
		return dir
	}
	for name, c := range map[string]struct{ next, want string }{
		"an unused one differs": {root("550", "2.3"), "<nil>"},
		"a loaded one differs":  {root("570", "2.2"), "nvidia_uvm"},
		"a loaded one is gone":  {t.TempDir(), "nvidia_uvm"},
	} {
		if got := compareModules(root("550", "2.2"), c.next); !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}

func TestSoftRebootNeedsTheSameDisks(t *testing.T) {
	running := func() fleet.DiskLayout { return fleet.Settings{Root: fleet.RootDisk, Scratch: "nvme"}.DiskLayout() }
	for name, tc := range map[string]struct {
		next fleet.Manifest
		soft bool
	}{
		"the same":          {fleet.Manifest{Disks: running()}, true},
		"another root mode": {fleet.Manifest{Disks: fleet.Settings{Scratch: "nvme"}.DiskLayout()}, false},
		"a wipe":            {fleet.Manifest{Disks: running(), Wipe: &fleet.WipeOrder{}}, false},
	} {
		a := newAgent(quietLog(), t.TempDir())
		a.runningLayout, a.manifest = running(), tc.next
		if _, err := a.compareLayouts(t.Context()); (err == nil) != tc.soft {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
