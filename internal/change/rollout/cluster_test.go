package rollout

import "testing"

func TestAStopOfTheClusterPausesTenSecondsAfterAnOutage(t *testing.T) {
	play(t, nextTurn, `
		cluster-stop c[1-2], in shutdown, c2 in done, outage, elect:
			+9s => -
			+10s => c1 to waiting | paused: all controllers were off*
			+10s, paused => c1 to waiting
		outage, cluster-stop => c1 to shutdown
		outage, reboot => c1 to reboot
	`)
}

func TestAStopRemembersTheNodesToStartAgain(t *testing.T) {
	play(t, func(s *scenario) []string {
		s.do("s[1-2] deleted, c3 deleted, plan cluster-stop")
		return s.current.Ran
	}, `
		dies => c2
		dies, restarting => c1 | c2
		dies, reboot => c2
		dies, power-on => c1 | c2
		dies, power-on, aborted => c2
		dies, power-on, skipped => c2
		cluster-stop, finish, +1m:
			dies => c1 | c2
			dies, power-on, skipped => c1 | c2
			boots, dies => c2
			cluster-start, boots, dies, aborted => c1 | c2
			cluster-start, boots, dies, finish => c2
	`)
}
