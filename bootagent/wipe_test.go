package bootagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/disk/erase"
	"github.com/samara-hpc/samara/internal/disk/wipeorder"
)

func TestWipeErasesDisksTogetherAndFailsIfOneDoes(t *testing.T) {
	a := testAgent(slog.New(slog.DiscardHandler), t.TempDir())
	a.timeline.reach(fleet.PhaseManifest, "n1")
	a.manifest.Wipe = &fleet.WipeOrder{ID: "w1", Current: true, Disks: []fleet.WipeDisk{{Serial: "A"}, {Serial: "B"}}}
	var begun sync.WaitGroup
	begun.Add(2)
	a.wiping.erase = func(_ context.Context, devices []erase.Device, progress erase.Progress) (string, error) {
		progress("overwrite", 7)
		begun.Done()
		begun.Wait()
		if r := a.report(); r.Wipe.Progress != 2 || !strings.HasSuffix(r.Phases[0].Detail, " overwrite 7%") {
			t.Errorf("got the report %+v with %+v, want the progress", r.Wipe, r.Phases)
		}
		if len(devices) == 1 {
			return "", errors.New("broken")
		}
		return "nvme-format", nil
	}
	changed, err := a.wiping.wipeDisks(t.Context(), fleet.DiskInventory{Disks: []fleet.FoundDisk{
		{Name: "nvme0n1", Serial: "A"}, {Name: "nvme0n2", Serial: "A"}, {Name: "sda", Serial: "B"}, {Name: "sdb"},
	}})
	result := a.report().Wipe.Result
	got := fmt.Sprintln(changed, err, result.Disks[0].Method, result.Skipped)
	if want := "true wipe failed: disk B: broken nvme-format [sdb: no serial number]\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNodeDoesNotUseItsDisksUnlessItsWipeSucceeds(t *testing.T) {
	for want, order := range map[string]fleet.WipeOrder{
		"wipe failed: earlier":       {ID: "w1", Failure: "earlier"},
		"wipe postponed: the contro": {ID: "w1", Disks: []fleet.WipeDisk{{Serial: "A"}}},
		"wipe failed: disk B: the":   {ID: "w1", Disks: []fleet.WipeDisk{{Serial: "B"}}, Current: true},
	} {
		a := testAgent(slog.New(slog.DiscardHandler), t.TempDir())
		a.manifest.Wipe, a.wiping.erase = &order, nil
		found := fleet.DiskInventory{Disks: []fleet.FoundDisk{{Name: "sda", Serial: "A"}}}
		if changed, err := a.wiping.wipeDisks(t.Context(), found); changed || !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("got %t, %v; want %q", changed, err, want)
		}
	}
}

func TestMarkerIsOverwrittenOnlyIfTheControllerIsSure(t *testing.T) {
	d := fleet.FoundDisk{Name: "sda", Serial: "A", Kind: fleet.DiskSSD, Size: 1 << 30, SectorSize: 512}
	d.Content = fleet.DiskContent{Type: fleet.ContentGPT, UUID: wipeorder.Marker("w1", d)}
	found := fleet.DiskInventory{Disks: []fleet.FoundDisk{d}}
	for name, s := range map[string]fleet.Settings{
		"partitions":   {Scratch: "ssd", Disks: []fleet.Disk{{Device: "ssd", WipeTable: new(true)}}},
		"a filesystem": {Filesystems: []fleet.Filesystem{{Device: "/dev/sda", Format: "xfs"}}},
		"an array":     {RAID: []fleet.RAID{{Name: "data", Devices: []string{"/dev/sda"}}}},
	} {
		plan, err := diskplan.New(s.DiskLayout(), found, diskplan.Options{})
		noError(t, err, checkMarkers(&fleet.WipeOrder{ID: "w1", Current: true}, found, plan))
		keeps := name == "partitions" && plan.Tables[0].GUID == d.Content.UUID
		if err := checkMarkers(&fleet.WipeOrder{ID: "w1"}, found, plan); (err == nil) != keeps {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
