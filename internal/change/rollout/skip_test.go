package rollout

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestASkipTakesNodesFromTheOperationsThatStillNeedThem(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		command, err := s.PlanSkip([]string{"c1"}, strings.Join(s.request, ""), "mia")
		if err != nil {
			return printed(err)
		}
		s.apply(command)
		for _, name := range slices.Sorted(maps.Keys(command.Nodes)) {
			skip, _ := s.AfterSkip(s.operation(name), command.Nodes[name])
			lines = append(append(lines, labelled(name, skip.Nodes)), skip.Notes...)
		}
		return lines
	}, `
		reboot c[1-2], power-off => power-off c1 | reboot c1
		reboot, power-off, ask reboot => reboot c1
		reboot, in done => c1: not found among the remaining nodes of any *; samara operation list shows all
		reboot, aborted, ask reboot => c1: not found among the remaining nodes of reboot*
		reboot, in reboot => reboot c1 | c1: a boot or a shutdown that has begun goes on
		rollout c[1-2] => rollout c1 | c1: never ran debian:2; returned to debian:1
		maintenance-start => *; to give up their maintenance, add --operation maintenance-start
		maintenance-start, ask maintenance-start => maintenance-start c1 | c1: their maintenance has ended*
	`)
}
