package rollout

import (
	"fmt"
	"maps"
	"slices"
	"testing"
)

func TestAViewSortsTheNodesOfARollout(t *testing.T) {
	play(t, func(s *scenario) []string {
		v := s.view()
		var lines []string
		for _, outcome := range slices.Sorted(maps.Keys(v.Outcomes())) {
			lines = append(lines, slices.Repeat([]string{outcome}, v.Outcomes()[outcome])...)
		}
		lines = append(lines, labelled("off", v.Off), labelled("maintenance", v.InMaintenance))
		return append(lines, labelled("lacking", v.Lacking), labelled("skipped", v.Skipped))
	}, `
		rollout:
			=> pending
			boots => ready
			boots, at booted => pending
			boots, quarantined => pending
			boots, quarantined, finish => ready
			boots, failed, set image=debian:1 => failed
			boots, skipped => ready | skipped c1
			boots, dies => silent | off c1
			reports draining => busy
			reports draining, dies => silent | off c1
			unseen => unseen | off c1
			dies, taken => silent | off c1
			dies, skipped => pending | skipped c1
			maintenance => pending | maintenance c1
			maintenance, dies => pending | off c1 | maintenance c1
			maintenance, aborted => pending
			deleted => pending
			deleted, unseen => pending
			deleted, taken => pending | lacking c1 | skipped c1
		slurm, hold, set scheduler=kubernetes, rollout => pending | lacking c1
		plan revision, edit, hold, start, skipped, wave, finish:
			=> pending | lacking c1 | skipped c1
			unhold => pending | skipped c1
		rollout, set image=debian:
			dies => pending | lacking c1
			promote 2 => pending
			aborted => pending
			maintenance => pending | maintenance c1
			maintenance, finish => pending | lacking c1
			finish, restart, see rollout => pending
			finish, import, promote 3 => pending
			skipped, finish, import, promote 3 => pending | lacking c1 | skipped c1
		rollout c2 c1, c2 failed:
			reports image=debian:2 => failed | ready
			dies => failed | silent
			maintenance, dies => failed | pending | maintenance c1
			maintenance, wave => failed | pending | lacking c1
		maintenance, dies, plan rollout => pending | off c1 | maintenance c1
		staged, rollout, boots, in done => ready
		restart => pending
		reboot, dies => pending
		revision, finish, edit => pending
		hold, edit, plan revision, start, skipped, turn, finish => pending | lacking c1 | skipped c1
		edit, plan revision config=5, start, skipped, turn => pending | lacking c1 | skipped c1
		hold, set scheduler=kubernetes, revision => pending
	`)
}

func TestViewsAreListedByKindWithTheLatestFirst(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		for _, views := range [][]RolloutView{s.Views(), s.UnfinishedViews(), s.OtherViews()} {
			var names []string
			for _, v := range views {
				names = append(names, v.Name)
			}
			lines = append(lines, fmt.Sprint(names))
		}
		return lines
	}, `
		bios, rollout c2, see bios, aborted, reboot, power-on, finish => [rollout bios] | [rollout] | [reboot]
	`)
}
