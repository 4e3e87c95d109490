package rollout

import "testing"

func TestEachKindAsksItsOwnQuestion(t *testing.T) {
	play(t, func(s *scenario) []string {
		return printed(Describe(s.view()).Question)
	}, `
		dies, plan rollout c1 c[2-3] => reboot 2 nodes into debian:2 in 2 waves
		plan refresh => refresh 1 node into revision * in 1 wave
		plan bios => change the BIOS settings of 1 node in 1 wave
		plan reboot c[1-2] => drain and restart c[1-2] (2 nodes)
		plan reboot purpose=melt => melt c1 (1 node)
		plan maintenance-start => start the maintenance of c1 (1 node)
		plan maintenance-start stages=drain+shutdown => drain and switch off for maintenance c1 (1 node)
		maintenance, plan maintenance-end => reboot, check and return c1 (1 node)
		maintenance, plan maintenance-end stages=return => end without a reboot the maintenance of c1 (1 node)
		cluster-stop, plan cluster-start => start the cluster: c1 (1 node)
		cluster-stop, plan cluster-start stages=return => end the stop of the cluster, and switch nothing on: *
	`)
}

func TestASummaryCountsTheNodesOfAnOperation(t *testing.T) {
	play(t, func(s *scenario) []string {
		return printed(s.view().Summary())
	}, `
		plan reboot => planned for 1 node
		reboot => running, 0 of 1 node done
		reboot c[1-3] s1, c[1-2] in done, failed, c3 skipped
			=> running, wave 1 of 2, 1 of 4 nodes done, 1 failed, 1 skipped
	`)
}

func TestTheFactsOfAnOperationHaveItsStages(t *testing.T) {
	play(t, func(s *scenario) []string {
		return factLines(Describe(s.view()).Facts)
	}, `
		plan power-off => stages: drain, shutdown (power off after 10m0s)
		plan reboot stages=reboot+return => stages: reboot (ready within 10m0s), return
		plan maintenance-start until=2030-01-02T04:00:00+01:00
			=> reason: fan | until: 2030-01-02 03:00:00 UTC | stages: drain
		plan repair
			=> reason: stuck | stages: drain, reset (ready within 10m0s), cycle (if that fails), burn-in (*), return
	`)
}
