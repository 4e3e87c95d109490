package diskplan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/shell"
)

var oddSerials = []string{shell.Hostile, "S1;touch${IFS}ran", "A,B", `A"B`, "--yes", "A  B", "A|B/C", "[Ä]"}

func TestAdvisedWipeNamesExactlyTheDisks(t *testing.T) {
	for _, serial := range oddSerials {
		advice := orderWipe(fleet.FoundDisk{Serial: serial}, fleet.FoundDisk{Serial: "z"})
		flags := pflag.NewFlagSet("wipe", pflag.ContinueOnError)
		got := flags.StringSlice("serial", nil, "")
		err := flags.Parse(shell.Words(t, "sh", strings.TrimPrefix(advice, "run samara node wipe ")))
		if err != nil || !slices.Equal(*got, []string{serial, "z"}) || !slices.Equal(flags.Args(), []string{AnyNode}) {
			t.Errorf("%s: got the serial numbers %q of %q, %v; want %q and z", advice, *got, flags.Args(), err, serial)
		}
	}
}

func TestAdvisedSelectorKeepsTheDisk(t *testing.T) {
	for _, serial := range oddSerials {
		d := disk{FoundDisk: fleet.FoundDisk{Serial: serial}, oneOfSeveral: true}
		term := strings.TrimSuffix(strings.TrimPrefix(d.howToKeep(), "to keep it, add "), " to the selector; ")
		for _, quote := range []string{"", "'", `"`} {
			words := shell.Words(t, "sh", quote+term+quote)
			s, err := fleet.ParseDiskSelector(words[0])
			if len(words) != 1 || err != nil || s.Matches(d.FoundDisk) || !s.Matches(fleet.FoundDisk{Serial: "S2"}) {
				t.Errorf("serial number %q: %q does not exclude just that disk: %v", serial, words, err)
			}
		}
	}
}

func TestAdviceTellsTheVolumesOfOneControllerApart(t *testing.T) {
	a, b := holding(nvme(0), mounted), nvme(1)
	a.Serial, a.WWID, b.Serial, b.WWID = "P", "naa.1", "P", "naa.2"
	_, err := newReleased(layout(t, `"scratch":"all"`), fleet.DiskInventory{Disks: disks{a, b}}, image)
	if text := fmt.Sprint(err); !strings.Contains(text, "path!=pci-0 ") || !strings.Contains(text, "--serial naa.1") {
		t.Errorf("got %v, want the path and the WWID of the first volume", err)
	}
}

func TestOldArrayThatNothingUsesMayBeErased(t *testing.T) {
	member := fleet.DiskContent{Type: fleet.ContentRAID, Label: "0", Level: "raid1", Members: 2, InUse: "md127"}
	for use, want := range map[string]string{"": "<nil>", "/home": "in use (md127)"} {
		found := fleet.DiskInventory{
			Disks:  disks{holding(nvme(0), member), foreign(nvme(1), member)},
			Arrays: []fleet.FoundArray{{Name: "md127", Content: fleet.DiskContent{Type: "xfs", InUse: use}}},
		}
		_, err := newReleased(layout(t, `"scratch":"nvme","scratch_wipe":true`), found, image)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("an array that is mounted at %q: got %v, want %s", use, err, want)
		}
	}
}

func TestWarningOfABootMirrorInScratchHasASelectorWithoutIt(t *testing.T) {
	for _, model := range []string{"Dell BOSS-N1", ""} {
		mirror, other := nvme(0), nvme(2)
		mirror.Model, mirror.Size, other.Size = model, 447*gib, 894*gib
		found := fleet.DiskInventory{Disks: disks{mirror, nvme(1), other}}
		plan, err := newReleased(layout(t, `"scratch":"nvme"`), found, image)
		if err != nil || len(plan.Warnings) != 1 || !strings.Contains(plan.Warnings[0], "nvme0n1 (serial S0) has 447") {
			t.Fatalf("got %q, %v; want a warning of nvme0n1", plan.Warnings, err)
		}
		_, term, _ := strings.Cut(strings.TrimSuffix(plan.Warnings[0], " to the selector"), "add ")
		plan, err = newReleased(layout(t, `"scratch":"nvme,`+term+`"`), found, image)
		if err != nil || len(plan.Warnings) > 0 || len(plan.Arrays[0].Members) != 2 {
			t.Errorf("with %s: got %q, %+v, %v; want two members", term, plan.Warnings, plan.Arrays, err)
		}
	}
}

func TestAdviceForAnArrayNamesItsNodeAndTheDisksThatAreKnown(t *testing.T) {
	v := Volume{Device: Device{Path: "/dev/md/r"}, Filesystem: fleet.Filesystem{Format: "ext4"}}
	for want, marks := range map[string][]Mark{
		"set wipe for the filesystem" + atEveryBoot:                             nil,
		"to erase its whole disks once, run samara node wipe n1 --serial S0,S1": {{Disk: nvme(1)}, {Disk: nvme(0)}},
	} {
		v.Marks = marks
		_, err := v.NeedsFormat(xfs)
		if got := NameNode(fmt.Sprint(err), "n1"); !strings.HasPrefix(got, "/dev/md/r holds") ||
			!strings.HasSuffix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAdviceNamesADiskByWhatTellsItApart(t *testing.T) {
	for want, change := range map[string]func(a, b *fleet.FoundDisk){
		"add serial!=S0 to the selector; to erase it, run samara node wipe NODE --serial S0,": func(a,
			_ *fleet.FoundDisk) {
			a.WWID = "naa.1"
		},
		"add serial!=S1 to the selector; to erase it, run samara node wipe NODE --serial naa.1": func(a,
			b *fleet.FoundDisk) {
			a.Serial, a.BusPath, a.WWID, b.WWID = b.Serial, "", "naa.1", "naa.2"
		},
		"add path!=pci-0 to the selector; to erase it, overwrite": func(a, _ *fleet.FoundDisk) { a.Serial = "" },
		"configuration; to erase it, overwrite": func(a, _ *fleet.FoundDisk) {
			a.Serial, a.BusPath = "", ""
		},
	} {
		a, b := holding(nvme(0), lvm), nvme(1)
		change(&a, &b)
		if got := stepsOf(t, with(a, b), scratch); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
