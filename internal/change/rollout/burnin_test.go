package rollout

import (
	"fmt"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestABurnInTakesRunningNodesAndDoesNotCountAgainstTheTimeout(t *testing.T) {
	play(t, nextTurn, `
		set burn_in.cpu=stress, burn-in:
			=> c1 to reboot
			dies => c1 to skipped | done
			dies, restarting => c1 to reboot
			in reboot, health burn_in.running=cpu => reboot c1
		set burn_in.cpu=stress, burn-in, in reboot, after 1m, boots:
			=> c1 fails: it has booted without its burn-in* | done
			health burn_in.passed=cpu => -
			health burn_in.passed=cpu, record => c1 to done | done
			health burn_in.passed=cpu, +10m => c1 to done | done
			at booted, health burn_in.running=cpu, +1h => -
			at booted, health burn_in.running=cpu, +1h, dies => c1 fails: not ready* | done
			at booted, health burn_in.running=cpu, +1h, after 10m, health burn_in.running= => -
		set burn_in.cpu=stress, reboot, in reboot, boots => c1 to done | done
		reboot burn_in=true, in reboot, boots => c1 to done | done
		power-on, in start, at booted, health burn_in.running=cpu => -
	`)
}

func TestBurnInsAreListedForNodesWithTheSettingOrAResult(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		for _, v := range BurnIns(s.State, allScenarioNodes(), s.Latest, s.Now) {
			lines = append(lines, v.Node, v.Running)
		}
		unrecorded := BurnInResults(s.State, func(node string) fleet.Boot { return s.Latest[node] })
		return append(lines, fmt.Sprint(len(unrecorded), " to record"))
	}, `
		=> 0 to record
		set burn_in.cpu=stress:
			health burn_in.running=cpu, dies => c1 | 1 to record
			health burn_in.passed=cpu, record, set burn_in=null => c1 | 0 to record
	`)
}

func TestABurnInCountsAlsoIfTheNodeRebootsRightAfterIt(t *testing.T) {
	play(t, func(s *scenario) []string {
		if len(s.request) > 0 {
			n, _ := s.State.Resolve("c1")
			s.do(fmt.Sprint("health burn_in.passed=cpu burn_in.ordered=", s.State.BurnInOf(n).Ordered))
			s.do("record, +1m, boots")
		}
		return nextTurn(s)
	}, `
		set burn_in.cpu=stress, burn-in, in reboot, +1m, boots:
			=> c1 fails: it has booted without its burn-in* | done
			ask passes => c1 to done | done
	`)
}
