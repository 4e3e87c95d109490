package rollout

import "testing"

func TestFirmwareIsUpdatedOnlyInABootThatIsUpAndChecked(t *testing.T) {
	play(t, nextTurn, `
		firmware:
			=> c1 to flash
			at switched => -
			health parts= => -
			health parts=, after 11m => c1 to skipped | done
		slurm, firmware, in drain, seen drained busy, after 5s => -
		redfish, firmware:
			after 29m => c1 to flash
			after 30m => check-pending c1
			hang, after 1m => -
			answer state=refused error=pending, turn => c1 fails: its firmware was not updated: pending | paused: *
			answer error=500, after 1s => obstacle: the BMC of c1 cannot be read so far: 500
			answer error=500, after 16s 16s 1s => c1 fails: *: 500 | paused: *
	`)
}

func TestAFirmwareUpdateEndsWithTheNextBoot(t *testing.T) {
	play(t, nextTurn, `
		firmware, in flash:
			=> wake c1
			health flash.failure=earlier => wake c1
			flashes => -
			boots => c1 to verify
			boots, at switched, health flash.failure=earlier => -
			reports id=other => -
			flashes, +11m => -
			flashes, after 11m => paused: c1: not back from the firmware update within 10m0s*
		firmware, boots, in flash => wake c1
		firmware c1 c2, in flash, flashes, after 11m, wave, c2 in done, +10m => -
	`)
}
