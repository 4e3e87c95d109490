package rollout

import "testing"

func TestARolloutRebootsOnlyRunningNodesThatLackItsTarget(t *testing.T) {
	play(t, nextTurn, `
		staged, rollout c[1-2], c2 boots, c2 in done:
			boots => c1 to done | done
			boots, at booted => -
			boots, reports rebooting => c1 to reboot
			dies => c1 to skipped | done
			dies, restarting => c1 to reboot
			in reboot, unseen => c1 to skipped | done
			in reboot, turn, unseen => -
		staged, dies, rollback => c1 to reboot
		staged, dies, +2m, rollback => c1 to skipped | done
	`)
}

func TestARolloutGoesOnOnlyWithProof(t *testing.T) {
	play(t, nextTurn, `
		staged, rollout c1 c2 max_failures=1, boots, in done:
			=> wave 2
			at booted => paused: no node has proved debian:2
			reports rebooting => paused: no node has proved debian:2
			dies => paused: no node has proved debian:2
			dies, elect => -
			dies, paused, running, elect, +10m => -
			dies, paused, running, elect, +11m => paused: *
			reports files.failure=hook => wave 2
		refresh c1 c2 max_failures=1, refreshes, reports files.failure=hook, failed => paused: *(c1 failed)*
		dies, c2 reports image=debian:2, rollout => done
		dies, c2 reports image=debian:2, rollout, elect => -
		dies, c2 reports image=debian:2, rollout, taken, boots, at booted => paused: *
		c2 reports image=debian:2, rollout, taken, dies => paused: *
		dies, c2 reports image=, restart => paused: no node has come back*
	`)
}

func TestTheGateProvidesForNodesInMaintenanceAndSkippedOnes(t *testing.T) {
	play(t, nextTurn, `
		rollout c[1-2] c3 s1, boots, c2 maintenance, c2 taken, c3 maintenance, s1 maintenance:
			=> give c2 c3 | wave 2
			c3 skipped => give c2 | wave 2
			turn, c3 taken => give s1 | wave 3
		restart c1 c2, boots, c2 maintenance => wave 2
		rollout c[1-2], boots, c2 skipped => done
		rollout c[1-2] promote=true, boots, c2 taken => done
		rollout c[1-2] c3 promote=true, boots, c2 skipped => wave 2
		old-format, rollout c1 c2, boots, c2 maintenance => wave 2
	`)
}

func TestARolloutSaysWhyItsCanariesProveNothing(t *testing.T) {
	play(t, func(s *scenario) []string { return s.view().WarningLines() }, `
		plan rollout => -
		plan rollout, degraded, dies
			=> the rollout will stop at * (c1 silent): switch one on, or choose other --canaries
		plan refresh, at booted => -
		rollout:
			degraded => -
			deleted => no node has proved debian:2 (c1 deleted): abort and start again with other --canaries
			taken => * (c1 left out): abort *
			taken, unseen => * (c1 unseen): switch one on, or abort *
			taken, boots, at booted => -
			failed => * (c1 failed): repair one, or abort *
			failed, boots => -
			failed, paused => -
			failed, aborted => -
			degraded, failed, aborted, rollout name=second => -
			boots, degraded, aborted, rollout name=second => -
		rollback, failed => -
		reboot, compute after=storage, s1 dies => it waits for a person, since profile storage must be ready first*
	`)
}
