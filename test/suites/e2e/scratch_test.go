//go:build system && long

package e2e

import (
	"bytes"
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/internal/disk/wipestatus"
	"github.com/samara-hpc/samara/test/lab"
)

// planted is what a tenant leaves on the disks.
const planted = "the data of the tenant before"

// A scratchScene is a node with three drives for scratch, and one that holds somebody's filesystem.
type scratchScene struct {
	*scene
	g       guest
	ours    []lab.Drive
	foreign lab.Drive
}

// TestScratchFromTheFirstBootToAWipe follows the drives of one node, whose order changes at each boot.
func TestScratchFromTheFirstBootToAWipe(t *testing.T) {
	t.Parallel()
	s := &scratchScene{scene: newScene(t, "scratch", 3), g: newGuest("n1", 11, lab.NoFirmware, quickStorage)}
	s.importStorage(t, quickStorage)
	s.ours, s.foreign = s.newDrives(t, 256, "D1", "D2", "D3"), s.newDrives(t, 64, "FOREIGN")[0]
	onDrive(t, s.foreign, `mkfs.ext4 -q -L precious "$1"`)
	foreign := contentOf(t, s.foreign)
	s.g.Drives = append(slices.Clone(s.ours), s.foreign)
	s.add(t, s.g, "--scratch", "nvme", "--swap", "32MiB")
	runStages(t,
		stage{"a foreign disk is refused", s.foreignDiskIsRefused},
		stage{"a boot completes what a power cut has interrupted", s.partitioningIsResumed},
		stage{"data outlasts a reboot", s.dataOutlastsAReboot},
		stage{"a node with a missing disk is not ready", s.missingDiskIsRefused},
		stage{"a wipe happens once, and only with a quorum", s.wipeHappensOnce},
	)
	if contentOf(t, s.foreign) != foreign {
		t.Error("the foreign disk has changed")
	}
}

// rotate changes the order of the drives for the next boot.
func (s *scratchScene) rotate() { s.g.Drives = slices.Concat(s.g.Drives[1:], s.g.Drives[:1]) }

func (s *scratchScene) foreignDiskIsRefused(t *testing.T) {
	s.wantRefusal(t, s.g, "FOREIGN")
	s.waitDisks(t, s.g, "precious")
	for selector, want := range map[string]string{"hdd": "no disk", "serial=F*": "ext4", "nvme,count=5": "5"} {
		_, err := s.controller.Run(t.Context(), "node", "set", s.g.Name, "--scratch", selector)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("--scratch %s: got %v, want a refusal with %q", selector, err, want)
		}
	}
	s.mustRun(t, "node", "set", s.g.Name, "--scratch", "nvme,serial!=FOREIGN")
	s.waitDisks(t, s.g, "/dev/md/scratch")
}

func (s *scratchScene) partitioningIsResumed(t *testing.T) {
	slow := s.g
	slow.Drives = slices.Clone(slow.Drives)
	for i := range slow.Drives {
		slow.Drives[i].WriteRate = 2
	}
	vm := s.restart(t, slow)
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	err := lab.PollEvery(ctx, 20*time.Millisecond, func(context.Context) (bool, string) {
		return s.countHeaders(t) > 0, vm.Console.LastLine()
	})
	if s.cutPower(t, s.g); err != nil {
		t.Fatal(err)
	}
	if s.countHeaders(t) == 2*len(s.ours) {
		t.Fatal("the power cut came too late: all partition tables are complete")
	}

	s.rotate()
	s.mustReboot(t, s.g)
	s.wantScratch(t)
	for _, d := range s.ours {
		onDrive(t, d, `sfdisk --verify "$1" | grep 'No errors' && ! sfdisk --list "$1" 2>&1 | grep corrupt`)
	}
}

// countHeaders returns how many headers of partition tables the scratch drives have, each at its start and its end.
func (s *scratchScene) countHeaders(t *testing.T) (count int) {
	for _, d := range s.ours {
		f, err := os.Open(d.File)
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range []int64{0, 256<<20 - 4096} {
			block := make([]byte, 4096)
			if _, err := f.ReadAt(block, at); err != nil {
				t.Fatal(err)
			}
			count += bytes.Count(block, []byte("EFI PART"))
		}
		_ = f.Close()
	}
	return count
}

func (s *scratchScene) wantScratch(t *testing.T) {
	t.Helper()
	s.wantOutput(t, s.g, `findmnt -no FSTYPE /scratch; stat -c %a /scratch; swapon --noheadings --show=SIZE
		cd /sys/block/$(basename $(realpath /dev/md/scratch))/md; cat level raid_disks`, "xfs 1777 30M raid0 3")
}

func (s *scratchScene) dataOutlastsAReboot(t *testing.T) {
	const order = "cat /sys/block/nvme?n1/device/serial"
	before := s.in(t, s.g, "yes "+planted+" | head -c 30M >/scratch/data; sync; "+order)
	s.rotate()
	s.mustReboot(t, s.g)
	if s.in(t, s.g, order) == before {
		t.Errorf("the drives have the same names as before: %q", before)
	}
	s.wantScratch(t)
	s.wantOutput(t, s.g, "yes "+planted+" | head -c 30M | cmp - /scratch/data && echo kept", "kept")
}

func (s *scratchScene) missingDiskIsRefused(t *testing.T) {
	without := s.g
	without.Drives = slices.DeleteFunc(slices.Clone(s.g.Drives), func(d lab.Drive) bool { return d.Serial == "D2" })
	s.wantRefusal(t, without, "scratch")
	s.mustReboot(t, s.g)
	s.wantOutput(t, s.g, "head -1 /scratch/data", planted)
}

func (s *scratchScene) wipeHappensOnce(t *testing.T) {
	s.waitDisks(t, s.g, "D2")
	t.Log(s.mustRun(t, "node", "wipe", s.g.Name, "--serial", "D1,D2,D3"))
	s.cutPower(t, s.g)
	for _, d := range s.ours {
		// Before the first partition and after the last one, too.
		onDrive(t, d, `for at in 512 262000; do echo `+planted+` | dd of="$1" bs=1K seek=$at conv=notrunc; done`)
	}
	if err := s.cluster.WaitWhole(t.Context()); err != nil {
		t.Fatal(err)
	}
	others := s.cluster.Controllers[1:]
	for _, c := range others {
		c.Kill()
	}
	time.Sleep(wipestatus.CurrentFor) // for which the last confirmation holds
	s.wantRefusal(t, s.g, "wipe postponed")
	for _, c := range others {
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.cluster.WaitWhole(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.rotate()
	s.mustReboot(t, s.g)
	for _, d := range s.ours {
		if at := offsetOf(t, d, []byte(planted)); at >= 0 {
			t.Errorf("drive %s still has planted bytes at %d", d.Serial, at)
		}
	}
	s.wantScratch(t)
	if status := s.mustRun(t, "node", "wipe", s.g.Name, "--status"); strings.Count(status, "nvme-format") != 3 {
		t.Errorf("want each drive erased by an NVMe format:\n%s", status)
	}
	s.in(t, s.g, "echo next tenant >/scratch/data; sync")

	s.mustReboot(t, s.g)
	s.wantOutput(t, s.g, "cat /scratch/data", "next tenant")

	eventually(t, "each result is recorded", func(ctx context.Context) (bool, string) {
		out, err := others[0].Run(ctx, "node", "wipe", s.g.Name, "--status")
		return err == nil && strings.Contains(out, "wiped"), out
	})
}

func TestForeignDiskIsErasedOnlyAfterItsRelease(t *testing.T) {
	t.Parallel()
	s, g := newScene(t, "release", 1), newGuest("n2", 12, lab.NoFirmware, quickStorage)
	s.importStorage(t, quickStorage)
	g.Drives = s.newDrives(t, 400, "S61")
	onDrive(t, g.Drives[0], `mkfs.xfs -q -L results "$1"`)
	s.mustRun(t, "profile", "add", "gpu", "--scratch", "nvme")
	s.add(t, g, "--profile", "gpu")
	s.runPage(t, "how-to/disks.md#Empty scratch at each boot")

	s.wantRefusal(t, g, "samara disks release n2") // which compares the hash of the drive
	eventually(t, "a problem names the command", func(context.Context) (bool, string) {
		out, _ := s.controller.Command("status").CombinedOutput() // it may fail for a problem
		return strings.Contains(strings.Join(strings.Fields(string(out)), " "), "samara disks release n2"), string(out)
	})
	s.waitDisks(t, g, `xfs "results"`)
	s.runPage(t, "how-to/disks.md#Release disks that hold other data")
	for range 2 {
		s.mustReboot(t, g)
		s.wantOutput(t, g, "findmnt -no FSTYPE /scratch; ls -A /scratch; touch /scratch/job; sync", "xfs")
		s.mustRun(t, "disks", "release", g.Name, "--cancel")
	}
}
