package rollout

import (
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestNodesEnterAStageOnlyWhileTheLimitsHaveRoom(t *testing.T) {
	play(t, nextTurn, `
		compute max_down=1:
			reboot c[1-3] => c1 to reboot
			c[1-2] quarantined, reboot c[1-2] => c1 to reboot
			slurm, quarantined, c2 dies, reboot => c1 to drain
			quarantined, c2 dies, reboot => -
			c[1-2] dies, reboot => c1 to reboot
			cluster-stop c[1-2] => c1 to shutdown | c2 to shutdown
			c2 dies, at booted, power-on => c1 to start
			c2 dies, dies, repair, in reset, after 11m => c1 to cycle
			quarantined, repair, in reset, after 11m => c1 to cycle
			c2 maintenance, c3 dies, reboot c2 => c2 to reboot
		compute max_down=2, reboot c[1-3] => c1 to reboot | c2 to reboot
		stopping, settling, outbreak, reboot => c1 to reboot
		cluster max_starting=1:
			reboot c[1-2] => c1 to reboot
			reboot c[1-2] method=kexec => c1 to reboot | c2 to reboot
			reboot c[1-2] method=soft-reboot => c1 to reboot | c2 to reboot
			reboot c[1-2] method=kexec stages=cycle => c1 to cycle
			c2 reports rebooting, power-off => c1 to shutdown
			reports rebooting, reboot => c1 to reboot
		cluster max_starting=2, reports rebooting, reboot c[1-3] => c1 to reboot | c2 to reboot
		compute after=storage:
			reboot c1,s1 => c1 to reboot
			reboot s1,c1 => s1 to reboot
			storage max_down=1, reboot s1,c1 => s1 to reboot
			s[1-2] deleted, settling, reboot => c1 to reboot
			s1 dies, slurm, reboot => -
			s1 dies, slurm, power-off => c1 to drain
			s1 dies, slurm, dies, repair => c1 to drain
			power-off s1 => s1 to shutdown
			s1 slurm, power-off c1,s1 => c1 to shutdown | s1 to drain
			power-off c1,s1, in done => s1 to shutdown
			power-off c1,s1, in failed, dies => s1 to shutdown
			power-off c1,s1, in failed => -
			reboot, set netboot=false, s1 dies => c1 to reboot
		compute after=storage, reboot name=first, in reboot:
			power-off s1 => -
			s1 slurm, reboot s1 => s1 to drain
			s1 dies, reboot s1 => s1 to reboot
			boots, reboot s1 => s1 to reboot
			boots, at booted, reboot s1 => -
			boots, at booted, health burn_in.running=cpu, reboot s1 => s1 to reboot
			health burn_in.running=cpu, reboot s1 => -
		cluster repair.at_once=1, dies:
			reboot c2, c2 in reboot, repair => c1 to reset
			repair c2 name=first, c2 in drain, repair => c1 to reset
			repair c2 name=first, c2 in reset, repair => -
			repair c2 name=first, c2 in reset, slurm, repair => c1 to drain
			repair c2 name=first, c2 in reset, reboot => c1 to reboot
	`)
}

func TestARolloutHasStagesOnlyIfSomethingLimitsIt(t *testing.T) {
	play(t, func(s *scenario) []string {
		return printed(s.one().Progress["c1"].Stage)
	}, `
		rollout => -
		storage max_down=1, rollout => waiting
		compute after=storage, rollout => waiting
		s1 set rack_max_starting=1, rollout => waiting
		cluster max_starting=1, rollout => waiting
		reboot s1, rollout => waiting
		reboot s1, finish, rollout => -
		reboot s1, rollout c2 c1, see reboot, finish, see rollout, wave => waiting
		hold, rollout => -
		s1 set scheduler=kubernetes, s1 hold, s1 set scheduler=, rollout => waiting
		staged, refresh => -
	`)
}

func TestPaceCountsAMachineInSlowFirmware(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{MaxStarting: 1})
	l.kill("c2")
	l.reach(fleet.PhasePower, "c1")
	l.pass(2 * fleet.SilentAfter)
	l.start("a", powerOn(), "c2")
	l.expect("while c1 is in its firmware")
	l.pass(15 * time.Minute)
	l.expect("when c1 is given up", "on c2")
}

func TestPaceCountsDeadNodesThatWereToUseKexec(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{Kexec: new(true)}, fleet.Limits{MaxStarting: 1})
	l.kill("c1", "c2")
	l.start("a", OperationRequest{Purpose: fleet.PurposeReboot}, "c1", "c2")
	l.expect("with both dead", "reboot c1")
}

func TestPaceWaitsUntilAnAbortHasSettled(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{MaxStarting: 1})
	l.Settling = true
	l.start("a", cycle(), "c1")
	l.expect("right after an abort")
}

func TestPaceCountsAMachineThatWasNotKnownToBeOff(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{MaxStarting: 1})
	l.reach(fleet.PhaseBooted, "c1")
	l.late = "c1"
	l.kill("c2")
	l.start("on", powerOn(), "c1", "c2")
	l.expect("while c1 has not reported", "on c1")
}

func TestLowestPaceOfTheNodesOfARackApplies(t *testing.T) {
	for _, paces := range [][2]int{{1, 3}, {3, 1}, {1, 0}, {0, 1}} {
		t.Run(fmt.Sprint(paces), func(t *testing.T) {
			l := newStageLab(t, fleet.Settings{Rack: "r1", RackMaxStarting: paces[0]},
				fleet.Settings{Rack: "r1", RackMaxStarting: paces[1]}, fleet.Limits{})
			l.kill("c1", "c2", "c3")
			l.start("on", powerOn(), "c1", "c2", "c3")
			l.expect("at first", "on c1")
		})
	}
}
