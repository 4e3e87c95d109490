package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

func TestRebootsAndRolloutsWarnOfWipesAndUnreleasedData(t *testing.T) {
	rig := newRig(t)
	c, ctx := rig.local(t), t.Context()
	disk := func(name, serial string) fleet.FoundDisk {
		return fleet.FoundDisk{Name: name, Serial: serial, Size: 1 << 40, SectorSize: 512,
			Content: fleet.DiskContent{Type: "ext4", Label: "thesis"}}
	}
	rig.disks = map[string]fleet.DiskInventory{"n1": {Disks: []fleet.FoundDisk{disk("sda", "A"), disk("sdb", "B")}}}
	n, _ := rig.State().Node("n1")
	n.Image = fleet.ImageRef{Name: "debian"}
	propose(t, rig.memory, putNodes(n))
	n, _ = rig.State().Node("n1")
	n.Scratch, n.ScratchWipe = "serial=A", new(true)
	wipe := fleet.OrderWipe{ID: "w1", Nodes: []fleet.NodeWipe{{Node: "n1", Disks: []fleet.WipeDisk{{Serial: "B"}}}}}
	propose(t, rig.memory, fleet.EnableDisks{Enabled: true}, wipe)
	propose(t, rig.memory, fleet.HoldNodes{Names: []string{"n1"}, Hold: true}, putNodes(n))
	check := func(what string, warnings []string, err error, waits bool) {
		t.Helper()
		got := fmt.Sprint(warnings, err)
		if !strings.Contains(got, "n1: the next boot ERASES 1 disk,") ||
			strings.Contains(got, "samara disks release n1") != waits {
			t.Errorf("%s: got %s", what, got)
		}
	}
	dry := ChangeOptions{DryRun: true}
	v, err := StartRollout.Send(ctx, c, rollout.RolloutRequest{Select: "n1"}, dry)
	check("a reboot of the held node", v.Warnings, err, false)
	v, err = StartRollout.Send(ctx, c, rollout.RolloutRequest{Select: "n1", Revision: "latest",
		Method: fleet.MethodReboot}, dry)
	check("a rollout of the layout", v.Warnings, err, true)
	propose(t, rig.memory, fleet.HoldNodes{Names: []string{"n1"}})
	losses, err := c.BootLosses(ctx, "n1")
	check("a reboot without the hold", losses, err, true)
	plan, err := PlanPower.Send(ctx, c, PowerPlanRequest{"n1", PowerReboot}, ChangeOptions{})
	check("its preview", plan.Warnings, err, true)
}
