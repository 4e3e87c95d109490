package rollout

import "testing"

func TestARestoreTakesBackEveryOrderToAMachine(t *testing.T) {
	play(t, func(s *scenario) []string {
		must(s.t, s.restore())
		hasOrder := s.State.FlashOrderOf(s.Latest["c1"]) != nil
		return printed(s.one().State, s.one().Progress["c1"].Stage, reasonIf(hasOrder, "flash again"))
	}, `
		reboot, in reboot, aborted => aborted | reboot
		reboot, in reboot => paused | waiting
		reboot, in return => paused | return
		power-off, in shutdown => paused | waiting
		bios, in bios => paused | waiting
		firmware, in flash => paused | flash
	`)
}
