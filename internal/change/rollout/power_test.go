package rollout

import "testing"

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
