package rollout

import "testing"

func TestAMaintenanceEndsOnlyForANodeWithoutFaults(t *testing.T) {
	play(t, nextTurn, `
		maintenance-start => c1 to drain
		maintenance, maintenance-end:
			=> c1 to reboot
			in reboot, boots => c1 to done | done
		maintenance, boots, degraded, maintenance-end, in reboot:
			=> c1 fails: degraded: mount /home: gone | done
			at booted => -
		maintenance, degraded, +1m, maintenance-end, in reboot => reboot c1
	`)
}
