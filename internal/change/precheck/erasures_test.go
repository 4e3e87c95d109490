package precheck

import (
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// checkerWithData returns a Checker whose nodes have a filesystem on the whole disk sda.
func checkerWithData() Checker {
	c, d := checkerOfN1(), fleet.FoundDisk{Name: "sda", Serial: "A", Size: 1 << 40, SectorSize: 512}
	d.Content = fleet.DiskContent{Type: "xfs", UUID: fleet.OwnGUIDPrefix + "1"}
	c.Disks.Inventory = func(string) (fleet.DiskInventory, time.Time, bool) {
		return fleet.DiskInventory{Disks: []fleet.FoundDisk{d}}, time.Time{}, true
	}
	return c
}

func mountingData(wipe bool) fleet.Command {
	n := fleet.Node{Name: "n1"}
	n.Filesystems = []fleet.Filesystem{{Device: "/dev/sda", Format: "xfs", Path: "/data", Wipe: &wipe}}
	return fleet.Put(n)
}

func TestLossThatAChangeReleasesIsNoReasonForAWarning(t *testing.T) {
	state := statetest.Cluster(t, fleet.EnableDisks{Enabled: true}, mountingData(false))
	got, err := checkerWithData().Check(t.Context(), state, fleet.Entry{Command: mountingData(true)})
	if err != nil || len(got.Harms) != 1 || strings.Contains(strings.Join(got.Warnings, " "), "disks release") {
		t.Errorf("got the harms %+v, the warnings %q and %v; want a harm alone", got.Harms, got.Warnings, err)
	}
}

func TestRolloutOfARevisionThatErasesKeptDataIsAHarm(t *testing.T) {
	wiping := statetest.Cluster(t, fleet.EnableDisks{Enabled: true}, mountingData(true))
	state := statetest.Apply(t, wiping, mountingData(false))
	for revision, want := range map[fleet.Revision]int{wiping.Revision(): 1, state.Revision(): 0} {
		plan := fleet.Rollout{Method: fleet.MethodReboot, Config: revision, Waves: [][]string{{"n1"}}}
		_, err := checkerWithData().CheckRollout(t.Context(), state, plan)
		if harms, err := harm.Split(err); err != nil || len(harms) != want {
			t.Errorf("revision %d: got %+v, %v, want %d harms", revision, harms, err, want)
		}
	}
}
