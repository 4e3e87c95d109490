package rollout

import "testing"

func TestAnObstacleStallsAnOperationOnlyIfNothingCanClearIt(t *testing.T) {
	play(t, waitsOf, `
		power-off, in drain, reboot => c1: operation power-off comes first
		cluster-stop c2, reboot => c1: operation cluster-stop comes first
		maintenance, power-off, in drain, maintenance-end stages=return => c1: next in line
		slurm, maintenance, power-off, in drain, maintenance-end stages=return => c1: next in line
		outbreak, repair => c1: too many are broken | stalled
		cluster repair.at_once=1, repair c2 name=first, c2 in reset, repair => c1: the repair of c2 comes first
		cluster max_starting=1, c2 reports rebooting, reboot => c1: the cluster starts 1 machine at a time
		compute rack=r1 rack_max_starting=1, c2 reports rebooting, reboot => c1: the rack is starting as many *
		compute max_down=1:
			settling, reboot => c1: an operation was just interrupted*
			stopping, reboot => c1: their reports are late *
			c2 stopping, reboot => c1: profile compute may have 1 node down at once, and has c2 down
			c2 dies, reboot => c1: * has c2 down | stalled
			firmware c2, c2 in flash, c2 dies, reboot => c1: * has c2 down
			firmware c2, c2 in flash, paused, reboot => c1: * has c2 down
			firmware c2, c2 in flash, paused, c2 dies, reboot => c1: * has c2 down | stalled
			bios c2, c2 in reboot, paused, c2 dies, reboot => c1: * has c2 down
			reboot c2, c2 in return, power-off => c1: * has c2 down
			reboot c2, c2 in return, compute after=storage, s1 dies, power-off => c1: * has c2 down | stalled
			reboot c2, c2 in reboot, compute after=storage, s1 dies, power-off => c1: * has c2 down
		compute after=storage:
			settling, reboot => c1: an operation was just interrupted*
			s[1-2] deleted, reboot, in return => c1: the scheduler has not *
			reboot, in reboot, power-off s1 => s1: profile storage is needed for the boot of c1
			power-off c1,s1 => s1: c1 must be off first | c1: next in line
			power-off c1,s1, in failed => s1: c1 must be off first | stalled
			compute max_down=1, c2 dies, power-off c1,s1 => s1: c1 must be off first | c1: * has c2 down | stalled
			s1 dies, power-on s1, reboot => c1: profile storage must be ready first, and lacks s1
	`)
}
