package rollout

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func waitsOf(s *scenario) (lines []string) {
	v := s.view()
	for _, w := range v.Waits {
		lines = append(lines, fleet.FoldNames(w.Nodes)+": "+w.Reason)
	}
	return append(lines, reasonIf(v.Stalled != "", "stalled"))
}

func TestAViewSaysHowFarEachNodeIs(t *testing.T) {
	play(t, waitsOf, `
		reboot => c1: next in line
		reboot, in done => -
		reboot c[1-2], in reboot, paused => c1: about to reboot
		reboot, in reboot:
			aborted => -
			reports failure=mount, health burn_in.running=cpu => c1: about to reboot
			at kernel => c1: booting
			dies => c1: nothing heard of the new boot yet
			dies, at kernel => c1: nothing heard *
			dies, restarting => c1: booting
			boots => c1: booting
			boots, health burn_in.running=cpu => c1: running the burn-in check cpu
			boots, reports failure=mount => c1: a step of the boot fails*
			boots, reports failure=mount, dies => c1: nothing heard *
		power-on, in start => c1: booting
		power-on, in start, stopping => c1: shutting down
		bios, in verify => c1: reading the change back
		dies, bios, in verify => c1: nothing heard *
		refresh => c1: refreshing files
		rollout c1 c2:
			=> c1: about to reboot
			boots => -
			boots, at booted => c1: booting
			failed => -
			dies => -
			reports draining => -
			maintenance => -
			wave => c2: about to reboot
		staged, rollout, dies => -
		rollback, dies => -
		reboot, in return => c1: the scheduler has not taken them back yet
		reboot, in return, blocked reason=cni => c1: cni
		reboot, in drain:
			=> c1: drained, and next in line
			set drain=wait => c1: draining until no job runs there
			set drain=wait, health withdrawal=drained => c1: drained, and next in line
			set drain=wait, boots, at image => c1: still booting, so the drain command has not run yet
			set drain=wait, boots, at booted, health withdrawal=draining => c1: draining until no job runs there
			set drain=wait, boots, at image, dies => c1: silent, and draining until the node reports *
			boots, at image, slurm => c1: draining until the scheduler confirms that they are empty
			slurm => c1: draining until the scheduler confirms that they are empty
			slurm, job 1h => c1: draining until no job runs there
			slurm, job none => c1: drained, and next in line
			slurm, job none, compute max_down=1, c2 dies => c1: drained, but profile compute may have * | stalled
			set drain=wait, dies => c1: silent, and draining until the node reports *
			dies, slurm => c1: silent, and draining until the scheduler has no job *
			dies, slurm, blocked reason=pods => c1: pods
			blocked reason=pods obstacle=budget => c1: pods | stalled
			slurm, compute max_down=1, c2 dies => c1: draining *; after that, profile compute may have 1 node down* | stalled
		slurm, repair, in drain, job 1h => c1: draining until no job runs there
		repair, in drain, dies => c1: draining until the scheduler has lost the node too*
		reboot, in return, paused, compute after=storage, s1 dies => c1: profile storage must be ready first*
	`)
}

func TestAPlanWarnsIfItWouldWaitForAPerson(t *testing.T) {
	play(t, func(s *scenario) []string { return s.Forecast(s.one()) }, `
		plan reboot => -
		outbreak, plan repair => it will wait, since too many are broken
		compute max_down=1, c2 dies:
			plan rollout => it will wait, since profile compute *
			plan refresh => -
			plan rollout timeout_ns=1s => -
	`)
}

func TestAViewExplainsWaitsThatOtherOperationsCause(t *testing.T) {
	play(t, waitsOf, `
		power-on c2, c2 in start:
			c2 taken, reboot => c1: an operation was just interrupted*
			aborted, reboot => c1: an operation was just interrupted*
			c2 taken, reboot, in drain => c1: drained, but an operation was just interrupted*
			c2 taken, +1m, reboot => c1: next in line
			c2 in done, finish, reboot => c1: next in line
		power-on c2, c2 taken, reboot => c1: next in line
		compute after=storage, s1 dies, maintenance-start s1:
			paused, reboot => c1: next in line
			s1 in drain, reboot => c1: next in line
		compute after=storage, firmware s1, s1 in flash:
			restore, reboot => c1: profile storage must be ready first* | stalled
			restore, s1 health flash.running, reboot => c1: profile storage must be ready first*
			storage max_down=1, s1 dies, reboot => c1: profile storage must be ready first*
			storage max_down=1, s1 dies, paused, reboot => c1: next in line
			storage max_down=1, s1 dies, s1 restarting, paused, reboot => c1: profile storage must be ready first*
		compute after=storage, slurm, hold, set scheduler=kubernetes, s1 dies, dies, revision
			=> c1: profile storage must be ready first* | stalled
	`)
}
