package rollout

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestANodeIsRebootedAgainOnlyIfTheFirstRequestHadNoEffect(t *testing.T) {
	play(t, nextTurn, `
		reboot timeout_ns=1h, in reboot:
			=> reboot c1
			at kernel => reboot c1
			after 3m => -
			after 3m1s => reboot c1
			hang, after 30m => -
			mute, after 20m => -
			mute, after 21m => reboot c1
			mute, pending, after 21m => -
			reports rebooting, after 4m => -
			at kernel, after 4m => -
			reports rebooting, mute, after 21m => reboot c1
			reports rebooting, mute, after 21m 3m => -
			reports rebooting, mute, after 21m 4m => reboot c1
			unseen, after 21m => -
			boots, at booted => -
		reboot timeout_ns=1h, in reboot, elect:
			=> wake c1
			after 5s => wake c1
			after 6s => reboot c1
			mute, after 21m => reboot c1
			off => reboot c1 even if off
			at kernel => -
			at kernel, mute, after 21m => reboot c1
			unseen, after 45s => -
			unseen, after 46s => reboot c1 even if off
		reboot stages=cycle, in cycle, reports rebooting, after 4m => cycle c1
		rollout => reboot c1
		rollout, at kernel => -
		rollout method=power => cycle c1
		compute after=storage, reboot, in reboot:
			s1 dies => c1 to waiting
			after 4m, s1 dies => reboot c1
			s1 dies, elect, after 6s => reboot c1
		rollout, compute after=storage, s1 dies => reboot c1
		rollout timeout_ns=1h, elect, unseen => -
		rollout, turn, elect, after 6s => reboot c1
		reboot c1 c2, in reboot, turn, wave, c2 in done => -
		reboot stages=reset, in reset => reset c1
	`)
}

func TestANodeWithADrainCommandRebootsByItself(t *testing.T) {
	play(t, nextTurn, `
		set drain=wait, reboot, in reboot:
			=> wake c1
			at booted => wake c1
			at booted, after 1s => reboot c1
			at booted, after 1s, reports rebooting => -
			turn, reports rebooting => -
			dies => status c1
			dies, after 9m 9m => status c1 | obstacle: no report from c1 *
			dies, health withdrawal=drained => reboot c1
			dies, slurm => reboot c1
			reports draining, after 1h => -
			reports draining failure=exit => -
			reports draining, mute, after 10m => -
			reports draining, mute, after 11m => c1 fails: it waited for its jobs, and stopped reporting | done
			reports draining, after 1h 10m, boots, at booted => -
			reports draining, after 1h 11m, boots, at booted => c1 fails: not ready* | done
			elect, after 11m => c1 fails: not ready* | done
		set drain=wait, reboot, in reboot, dies, health withdrawal=drained, turn, health withdrawal= => -
		set drain=wait, rollout, dies => wake c1
		set drain=wait, rollout, elect, +11m => wake c1
		set drain=wait, rollout, +11m => c1 fails: not ready* | paused: *
		rollout, elect, +11m => c1 fails: not ready* | paused: *
		set drain=wait, bios, in bios, turn, turn, reports rebooting => -
	`)
}

func TestARebootFailsWithItsCause(t *testing.T) {
	play(t, nextTurn, `
		reboot, in reboot:
			answer error=500, turn => c1 fails: it does not reboot: 500 | done
			answer error=500, turn, boots, at booted => -
			quarantined => reboot c1
			boots, quarantined => c1 fails: no GPU | done
			boots, dies => c1 fails: it was ready, and stopped reporting | done
			boots, at booted, dies => -
			turn, boots, reports rebooting => -
			boots, reports files.failure=hook => c1 to done | done
			elect, boots, quarantined => c1 fails: no GPU | done
			unseen, after 11m => c1 fails: not ready within 10m0s | done
			after 11m, reports failure=mount => c1 fails: not ready within 10m0s: mount | done
		refresh:
			=> wake c1
			reports files.failure=hook => wake c1
			refreshes => done
			refreshes, quarantined => c1 fails: no GPU | paused: *
			refreshes, reports files.failure=hook => c1 fails: hook | paused: *
	`)
}

func TestAStepNamesTheNodesThatActByThemselves(t *testing.T) {
	play(t, func(s *scenario) []string {
		var step fleet.StepRollout
		s.decode(&step, s.request)
		return s.ByThemselves(s.one(), step)
	}, `
		compute drain=wait, rollout c[1-2] c3:
			ask begin=2 => c3
			ask begin=1 staged => -
			ask begin=1, maintenance => c2
			ask begin=1, skipped => c2
			ask begin=1, at booted => c2
			ask stages.c1=flash stages.c2=reboot stages.c3=drain => c1 | c2
	`)
}

func TestOnlyANodeThatUsedKexecMakesItsHardwareUnfit(t *testing.T) {
	play(t, func(s *scenario) []string {
		return printed(len(LostByKexec(fleet.MethodKexec, s.State, s.Latest, []string{"c1"})))
	}, `
		reports rebooting => 0
		reports rebooting, health hardware.cpus=8:
			=> 1
			set kexec=false => 0
			deleted => 0
	`)
}

func TestARestartSwitchesOnOnlyWhatWasKnownToBeDown(t *testing.T) {
	play(t, nextTurn, `
		reboot, in reboot, found-off => reboot c1
		reboot stages=drain+cycle, in cycle, dies => cycle c1
		maintenance, maintenance-end, in reboot, dies => reboot c1
		dies, +1s, reboot, in reboot => reboot c1 even if off
		reboot, in reboot, stopping => reboot c1
		dies, +1s, rollback => reboot c1
		reboot, power-off, in shutdown, aborted, stopping, see reboot => c1 left out: switched off by operation * | done
		reboot, power-off, in shutdown, in waiting, paused, see reboot:
			=> c1 to reboot
			off => c1 left out: switched off by operation * | done
			stopping => c1 left out: switched off by operation * | done
		off, +1s, reboot, power-off, paused, see reboot => c1 to reboot
	`)
}

func TestARolloutWaitsForANodeInSlowFirmware(t *testing.T) {
	play(t, nextTurn, `
		staged, rollout, boots, reports image=debian:1, at power, mute:
			+6m => c1 to reboot
			+16m => c1 to skipped | paused*
	`)
}
