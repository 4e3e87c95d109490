package rollout

import (
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestAnAbortGivesAPinBackToTheEarlierRollout(t *testing.T) {
	l := newRolloutLab(t, 1)
	l.apply(fleet.SetFormat{Format: fleet.Format})
	for _, version := range []int{1, 2} {
		r := fleet.Rollout{Name: fmt.Sprint("v", version), Waves: [][]string{{"n0000"}}, Timeout: time.Hour}
		r.Image = fleet.ImageRef{Name: "debian", Version: version}
		l.now = l.now.Add(time.Minute)
		l.apply(fleet.StartRollout{Rollout: r})
		l.apply(fleet.StepRollout{Name: r.Name, Begin: 1})
		l.apply(fleet.SetRollout{Name: r.Name, State: fleet.RolloutAborted})
	}
	r, _ := l.state.Rollout("v2")
	_, commands := l.cluster().Abort(r)
	for _, c := range commands {
		l.apply(c)
	}
	n, _ := l.state.Node("n0000")
	if pin := n.Managed["image"]; n.Image.Version != 1 || pin.Rollout != "v1" || pin.Original() != "debian" {
		t.Errorf("got the image %s and %+v, want debian:1 by rollout v1", n.Image, pin)
	}
}

func TestARolloutThatIsDoneSaysHowToRemoveItsPins(t *testing.T) {
	play(t, func(s *scenario) []string {
		v := s.view()
		return append(v.PinLines(), reasonIf(v.Superseded, "superseded"))
	}, `
		rollout, import, promote 3 => -
		restart, finish => -
		rollout c[1-2], finish, c2 set image=debian:1:
			=> c1: pinned to debian:2; to promote it and remove the pins: samara rollout promote rollout
			promote 2 => c1: pinned to debian:2; to promote it *
			import, promote 3
				=> *; a later version is current; to follow it: samara node set c1 --image debian | superseded
		set image=debian:2, rollout, finish => c1: pinned *
		set image=debian:2, rollback, finish => -
		rollback, finish => *; to follow their profiles again: samara node unset c1 --image
		compute image=debian:1, rollout promote=true, finish => *; a profile fixes another version; *
		rollout promote=true, finish skipped => *; to promote it and remove the pins: *
		old-format, rollback, finish => c1: pinned *
	`)
}

func TestAPromotionWarnsOfWhomItReachesAndWhoStaysPinned(t *testing.T) {
	play(t, func(s *scenario) []string {
		return PromotionWarnings(s.State, s.one())
	}, `
		plan rollout c[1-3] => the promotion also changes the next boot of nodes s[1-2], outside the rollout
		storage image=debian:1, plan rollout c[1-3]:
			=> -
			storage image= => -
			start, skipped => the promotion also changes the next boot of node c1*
			start, skipped, promote 2 => -
			compute image=debian:2 => -
			compute image=debian:1 => the pin to debian:2 stays on nodes c[1-3], because a profile fixes another version
			compute image=debian:1, set image=debian, start, turn => * stays on nodes c[2-3], *
			compute image= => debian becomes the own setting of nodes c[1-3], because no profile names that image
	`)
}

func TestAnAbortRestoresWhoHasWrittenAPin(t *testing.T) {
	play(t, func(s *scenario) []string {
		abortLines(s)
		n, _ := s.State.Node("c1")
		return printed(n.Image, n.Managed["image"].Describe())
	}, `
		set image=debian:1, rollout => debian:1
		import, rollout name=a, finish, rollout c2 name=b, finish, rollout image=debian:3 => debian:2 | rollout a
	`)
}
