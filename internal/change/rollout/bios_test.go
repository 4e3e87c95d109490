package rollout

import "testing"

func TestBIOSSettingsAreWrittenInAtMostThreeTries(t *testing.T) {
	play(t, nextTurn, `
		bios, in bios:
			=> write-bios c1
			hang, turn, cluster bios_write=false => -
			cluster bios_write=false => c1 fails: *bios_write was switched off | paused: *
			reports rebooting => -
			reports rebooting, after 11m => write-bios c1
			answer state=unchanged error=500, turn => obstacle: *
		bios, in bios, answer error=500:
			after 15s => obstacle: the BMC of c1 cannot be written so far: 500
			after 16s 16s => write-bios c1 | obstacle: *
			after 16s 16s 1s => c1 fails: its BIOS settings cannot be written: 500 | paused: *
			after 11m => c1 fails: its BIOS settings cannot be written: 500 | paused: *
	`)
}
