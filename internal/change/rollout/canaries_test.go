package rollout

import "testing"

func TestARolloutPausesOnlyForTheLastCanaryOfAKindThatIsStillToCome(t *testing.T) {
	play(t, nextTurn, `
		c1,c2,s1 reports image=debian:2, quarantined:
			rollout c1,s1 c3 max_failures=3 => c1 fails: * | paused: c1 failed, which is the canary of profile compute
			rollout c1,s2 c3 max_failures=3 => c1 fails: * | paused: c1 failed, which *
			rollout c1,s1 c3 => c1 fails: * | paused: 1 of its nodes failed*
			rollout c1,s1 s2 max_failures=3 => c1 fails: * | wave 2
			rollout c1,c2,s1 c3 max_failures=3 => c1 fails: * | wave 2
			rollout c1,c2,s1 c3 max_failures=3, c2 failed => c1 fails: * | paused: c1 failed, which *
			rollout c1 s1 c3 max_failures=3, wave => c1 fails: * | wave 3
			rollback c1,s1 c3 max_failures=3 => c1 fails: * | wave 2
	`)
}
