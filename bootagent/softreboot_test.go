package bootagent

import (
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestASoftRebootNeedsTheSameKernelAndArguments(t *testing.T) {
	const line = "vmlinuz samara.image=debian:1 samara.time=1 BOOTIF=01-02-00-00-00-00-01 quiet"
	const next = "samara.image=debian:2 samara.time=2 BOOTIF=01-02-00-00-00-00-01 quiet"
	for want, boot := range map[string]fleet.NextBoot{
		"<nil>":                  {SameKernel: "6.12", CommandLine: next},
		"not systemd":            {CommandLine: next, NoSoftReboot: "the next init is not systemd"},
		"another kernel":         {CommandLine: next},
		"other kernel arguments": {SameKernel: "6.12", CommandLine: next + " nosmt"},
	} {
		if got := checkSoftReboot("6.12", line, boot); !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%+v: got %v, want %s", boot, got, want)
		}
	}
}

func TestSoftRebootNeedsTheSameDisksAndInit(t *testing.T) {
	running := func() fleet.DiskLayout { return fleet.Settings{Root: fleet.RootDisk, Scratch: "nvme"}.DiskLayout() }
	for name, tc := range map[string]struct {
		next fleet.Manifest
		soft bool
	}{
		"the same":          {fleet.Manifest{Disks: running()}, true},
		"another root mode": {fleet.Manifest{Disks: fleet.Settings{Scratch: "nvme"}.DiskLayout()}, false},
		"another init":      {fleet.Manifest{Disks: running(), Init: "/bin/sh"}, false},
		"a wipe":            {fleet.Manifest{Disks: running(), Wipe: &fleet.WipeOrder{}}, false},
	} {
		a := testAgent(quietLog(), t.TempDir())
		a.runningLayout, a.manifest = running(), tc.next
		if _, err := a.compareSettings(t.Context()); (err == nil) != tc.soft {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
