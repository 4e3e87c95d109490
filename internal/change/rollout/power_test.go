package rollout

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
)

func TestAMachineIsShutDownBeforeItsPowerIsCut(t *testing.T) {
	play(t, nextTurn, `
		power-off stages=off, in off => off c1
		power-off, in shutdown:
			=> soft c1
			turn => c1 to done | done
			hang, after 30s => -
			dies => soft c1
		power-off, in shutdown, answer state=on error=slow:
			after 1s 1s 1s => soft c1
			after 10m => soft c1
			after 10m1s => off c1
			dies, turn => off c1
			turn, dies => soft c1
			dies, elect, turn => soft c1
		power-off, in shutdown, answer error=500:
			after 15s => agent c1 | obstacle: c1 cannot be switched off so far: 500
			after 16s 16s => soft c1 | agent c1 | obstacle: *
			after 16s 16s 1s => c1 fails: it cannot be switched off: 500 | done
		power-off stages=off, in off, answer state=on error=500, after 1s => obstacle: *
	`)
}

func TestKeptFilesystemsKeepAMachineOn(t *testing.T) {
	play(t, nextTurn, `
		set scratch=nvme, power-off, in shutdown, answer state=on error=slow:
			after 10m => soft c1
			after 10m1s => soft c1 | obstacle: the shutdown of c1 has not finished, * samara power off NODES
			dies, turn => soft c1 | obstacle: the shutdown of c1 *
			at kernel, after 10m1s => off c1
			after 10m1s, answer, after 1s => c1 to done | done
		set scratch=nvme, power-off stages=off, in off => off c1
	`)
}

func TestOnlyAStopThatEndsJobsCutsThePowerOfKeptFilesystems(t *testing.T) {
	ending := fleet.Schedule{Deadline: time.Second, EndJobs: true}
	stop := OperationRequest{Purpose: fleet.PurposeClusterStop}
	ups := OperationRequest{Purpose: fleet.PurposeClusterStop, Schedule: ending}
	repair := OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "fan", Power: power.Off}
	urgentRepair := repair
	urgentRepair.Schedule = ending
	scratch := fleet.Settings{Scratch: "nvme"}
	data := fleet.Settings{Filesystems: []fleet.Filesystem{{Device: "/dev/sda1", Format: "xfs", Path: "/data"}}}
	for name, c := range map[string]struct {
		disks fleet.Settings
		q     OperationRequest
		cuts  bool
	}{
		"a stop with scratch":      {scratch, stop, false},
		"a stop with a filesystem": {data, stop, false},
		"a maintenance":            {data, repair, false},
		"one that ends jobs":       {data, urgentRepair, false},
		"a stop that ends jobs":    {data, ups, true},
		"no disks":                 {fleet.Settings{}, stop, true},
		"wiped scratch and swap":   {fleet.Settings{Scratch: "nvme", ScratchWipe: new(true), Swap: "1GiB"}, stop, true},
		"encrypted scratch":        {fleet.Settings{Scratch: "nvme", EncryptDisks: new(true)}, stop, true},
	} {
		l := newStageLab(t, fleet.Settings{}, c.disks, fleet.Limits{})
		l.answers = map[string]power.Result{"soft c1": {State: power.StateOn, Error: "it is still on"}}
		l.start("off", c.q, "c1")
		l.pass(2 * DefaultStopTimeout)
		v := l.view("off")
		cuts, explains := slices.Contains(l.asked, "off c1"), strings.Contains(v.Obstacle, "samara power off")
		if cuts != c.cuts || (v.State == fleet.RolloutDone) != c.cuts || explains == c.cuts {
			t.Errorf("%s: cuts the power: %v, and is %s with %q", name, cuts, v.State, v.Obstacle)
		}
	}
}

func TestAStopThatEndsJobsGoesOnWithoutAMachineThatStaysOn(t *testing.T) {
	for schedule, want := range map[fleet.Schedule]fleet.RolloutState{
		{}: fleet.RolloutRunning, {Deadline: time.Second, EndJobs: true}: fleet.RolloutDone,
	} {
		l := newStageLab(t, fleet.Settings{}, afterStorage(), fleet.Limits{})
		l.answers = map[string]power.Result{"soft c1": {Error: "500"}, "off c1": {Error: "500"}}
		l.start("stop", OperationRequest{Purpose: fleet.PurposeClusterStop, Schedule: schedule})
		l.pass(2 * DefaultStopTimeout)
		if v := l.view("stop"); v.State != want || slices.Contains(l.asked, "soft s1") != schedule.EndJobs {
			t.Errorf("%+v: the stop is %s after %q, want it %s", schedule, v.State, l.asked, want)
		}
	}
}

func TestTheAgentShutsDownAMachineWhoseBMCFails(t *testing.T) {
	play(t, nextTurn, `
		power-off, in shutdown, answer error=500:
			=> soft c1
			after 1s => agent c1
			after 1s 1s => -
			after 1s 16s => soft c1 | agent c1 | obstacle: *
			after 1s, dies, after 16s 16s 16s => c1 fails: it cannot be switched off: 500 | done
			after 1s 16s 16s 1s => c1 fails: it cannot be switched off: 500 | done
		power-off, in shutdown, answer error=500, after 1s 1s, health powering_off:
			=> going off c1
			after 16s 16s 16s 5m => -
			after 16s 16s 16s 10m => c1 fails: it cannot be switched off: 500 | done
			dies, after 29s => soft c1
			dies, after 30s => soft c1
			dies, after 16s 16s 1s => c1 to done | done: c1: shut down by the agent; no BMC has confirmed *
			dies, after 16s, answer state=on error=slow, after 16s 1s => -
			dies, elect, after 1s 16s 16s 1s => c1 to done | done: c1: shut down *
			answer, after 16s 1s, off => c1 to done | done
		power-off, in shutdown, hang:
			after 30s => -
			after 31s => agent c1
			stopping, after 31s => -
			health powering_off, stopping, dies, after 1s 5m => -
			bmc-fault => soft c1 | agent c1
			bmc-fault, health powering_off, dies, after 30s => c1 to done | done: c1: shut down *
		power-off stages=off, in off, answer error=500, after 1s => obstacle: *
		set drain=wait, power-off, in shutdown, bmc-fault, health withdrawal=draining => -
		set drain=wait, power-off, in shutdown, bmc-fault, health withdrawal=drained => soft c1 | agent c1
	`)
}

func TestAMachineIsSwitchedOnUntilItIsReady(t *testing.T) {
	play(t, nextTurn, `
		dies, power-on, in start:
			=> on c1
			after 1m => -
			boots => wake c1
			after 1m, boots => c1 to done | done
			quarantined => on c1
			boots, quarantined => c1 fails: no GPU | done
			boots, quarantined, stopping => on c1
			after 11m => c1 fails: not ready within 10m0s | done
			answer warning=no-pxe, at power, after 11m => c1 fails: not ready within 10m0s: no-pxe | done
			answer warning=no-pxe, after 11m => c1 fails: not ready within 10m0s | done
			answer warning=no-pxe, at power, reports failure=dhcp, after 11m => c1 fails: *: dhcp | done
			off, hang, after 1m => -
			off, after 2m 30s => -
			off, after 2m 31s => on c1
			compute after=storage, s1 dies => c1 to waiting
			compute after=storage, s1 dies, elect => -
			compute after=storage, off, after 1m, s1 dies => -
			cluster max_starting=1, c2 reports rebooting => on c1
			cluster max_starting=1, c2 reports rebooting, elect => c1 to waiting
		dies, power-on, in start, answer error=500:
			after 15s => obstacle: c1 cannot be switched on so far: 500
			after 16s 16s => on c1 | obstacle: *
			after 16s 16s 1s => c1 fails: it cannot be switched on: 500 | done
			after 16s, answer, after 1s => -
			boots, at booted, after 16s 16s 16s => -
			after 11m => c1 fails: not ready within 10m0s: 500 | done
	`)
}

func TestANewLeaderFirstStopsTheMachinesThatNobodyHasAsked(t *testing.T) {
	play(t, nextTurn, `
		power-off c[1-2], c[1-2] in shutdown, stopping, hang:
			=> soft c1 | soft c2
			elect => soft c2
			elect, after 3s => soft c1
	`)
}

func TestAPowerOffNamesTheNodesThatRunAgain(t *testing.T) {
	play(t, nextTurn, `
		power-off, in done:
			=> done
			boots => done: c1: switched on again meanwhile*
			boots, stopping => done
			boots, off => done
		power-off, in skipped, boots => done
		reboot, in done, boots => done
	`)
}
