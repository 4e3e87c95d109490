package rollout

import (
	"testing"

	"github.com/samara-hpc/samara/internal/bmc/power"
)

func TestAPlanListsTheLimitsThatApplyToIt(t *testing.T) {
	play(t, func(s *scenario) []string {
		return s.view().Limits
	}, `
		compute max_down=2, storage max_down=1:
			plan reboot => at most 2 nodes of profile compute down at once
			plan reboot, deleted => -
			plan power-on => -
			plan cluster-stop => -
			plan refresh => -
			reboot, finish => -
		compute after=storage:
			plan reboot c[1-2] => profile storage must be ready before c[1-2]
			plan reboot s1 => -
			plan power-off c1,s1 => profile storage stops when c1 are off
			plan power-off c1 => -
			plan power-off s1 => -
			plan maintenance-start c1,s1 => -
		cluster max_starting=3, compute rack=r1 rack_max_starting=2, storage rack=r2:
			plan reboot c[1-2]
				=> the cluster starts 3 machines at a time | 2 machines of a rack may start at a time, in r1
			plan reboot s1 => the cluster starts 3 machines at a time
			plan reboot method=kexec => -
			plan power-off => -
	`)
}

func TestAPlainPowerActionIsWarnedOnlyOfLimitsThatItExceeds(t *testing.T) {
	play(t, func(s *scenario) []string {
		return s.Oversteps(power.Action(s.request[0]), s.request[1:])
	}, `
		compute max_down=1, c[2-3] dies:
			ask off c1 => profile compute may have 1 node down at once, and would have 3; *
			ask off c2 => -
			ask on c1 => -
			ask cycle s1 => -
		cluster max_starting=1:
			ask cycle c1 => -
			ask cycle c1 c2 => more machines would start *
			ask off c1 c2 => -
		compute rack=r1 rack_max_starting=1, ask cycle c1 s1 => -
		ask cycle c1 c2 => -
	`)
}
