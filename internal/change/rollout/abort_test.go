package rollout

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func (l *rolloutLab) cluster() Cluster {
	return Cluster{State: l.state, Latest: l.latest, Now: l.now}
}

// abort aborts a rollout as the API does, and describes the result.
func (l *rolloutLab) abort(name string) string {
	l.now = l.now.Add(time.Second)
	l.apply(fleet.SetRollout{Name: name, State: fleet.RolloutAborted})
	r, _ := l.state.Rollout(name)
	done, commands := l.cluster().Abort(r)
	for _, c := range commands {
		if format, feature := (fleet.Entry{Command: c}).Format(); format != 1 {
			l.t.Errorf("%s needs format %d", feature, format)
		}
		l.apply(c)
	}
	l.now = l.now.Add(time.Second)
	var text string
	for _, r := range done.Returned {
		text += fmt.Sprintf("%v to %s, ", r.Nodes, r.To.Describe())
	}
	return text + fmt.Sprintf("kept %v, untried %v", done.Kept, done.Untried)
}

// images returns the setting image of each node.
func (l *rolloutLab) images() string {
	var all []string
	for n := range l.state.Nodes() {
		all = append(all, n.Image.String())
	}
	return strings.Join(all, " ")
}

func TestAnAbortReturnsNodesThatNeverRanTheImage(t *testing.T) {
	pin := func(node string, version int) func(*rolloutLab) {
		return func(l *rolloutLab) { l.set(func(n *fleet.Node) { n.Image.Version = version }, node) }
	}
	for name, c := range map[string]struct {
		before, meanwhile func(*rolloutLab)
		want, images      string
	}{
		"each gets its own setting": {pin("n0002", 1), func(*rolloutLab) {},
			"[n0001 n0002] to debian:1, kept [n0000], untried []", "debian:2 debian debian:1 debian"},
		"a later change stays": {pin("n0002", 0), pin("n0002", 1),
			"[n0001] to debian:1, kept [n0000], untried []", "debian:2 debian debian:1 debian"},
		"one had the target before": {pin("n0002", 2), func(*rolloutLab) {},
			"[n0001] to debian:1, kept [n0000], untried [n0002]", "debian:2 debian debian:2 debian"},
		"the history is too short": {pin("n0002", 0), func(l *rolloutLab) {
			for i := range fleet.MaxHistory {
				l.set(func(n *fleet.Node) { n.Rack = fmt.Sprint("r", i) }, "n0003")
			}
		}, "kept [n0000], untried [n0001 n0002]", "debian:2 debian:2 debian:2 debian"},
	} {
		l := newRolloutLab(t, 4)
		l.switchOff("n0001")
		l.broken["n0002"] = silent
		c.before(l)
		l.start(2, 0)
		l.pass(10 * time.Minute)
		c.meanwhile(l)
		if got := l.abort("r"); got != c.want || l.images() != c.images {
			t.Errorf("%s: got %s and %s, want %s and %s", name, got, l.images(), c.want, c.images)
		}
		if got := l.abort("r"); strings.Contains(got, " to ") {
			t.Errorf("%s: a second abort: %s", name, got)
		}
	}
}

func TestAnAbortedRollbackReturnsNobodyToTheBadImage(t *testing.T) {
	l := newRolloutLab(t, 3)
	l.before = fleet.ImageRef{Name: "debian", Version: 1}
	l.broken["n0002"] = "no network"
	l.switchOff("n0001")
	l.start(1, 0)
	l.pass(time.Hour)
	l.second("r-rollback")
	want, images := "[n0001] to debian:1, kept [n0000], untried []", "debian:2 debian debian:1"
	if got := l.abort("r-rollback"); got != want || l.images() != images {
		t.Errorf("got %s and %s, want %s and %s", got, l.images(), want, images)
	}
}

func TestAnAbortReturnsEachHoldToItsRevision(t *testing.T) {
	l := newRolloutLab(t, 3)
	nodes := []string{"n0000", "n0001", "n0002"}
	l.switchOff(nodes...)
	held := map[string]fleet.Revision{}
	for _, node := range nodes {
		l.apply(fleet.HoldNodes{Names: []string{node}, Hold: true})
		held[node] = l.state.HeldAt(node)
		l.set(func(n *fleet.Node) { n.KernelArgs = []string{node} })
	}
	r := fleet.Rollout{Name: "r", Waves: [][]string{nodes[:2], nodes[2:]}, Timeout: time.Hour}
	r.Config = l.state.LastEdit()
	for round := range 2 {
		l.apply(fleet.StartRollout{Rollout: r})
		l.apply(fleet.StepRollout{Name: "r", Begin: 1})
		got := l.abort("r")
		for node, want := range held {
			if l.state.HeldAt(node) != want {
				t.Errorf("round %d: %s is held at %d, want %d: %s", round, node, l.state.HeldAt(node), want, got)
			}
		}
	}
}

func TestTheNextImageOfANodeCostsTheSameInAnyCluster(t *testing.T) {
	allocations := func(nodes int) float64 {
		l := newRolloutLab(t, nodes)
		return testing.AllocsPerRun(5, func() { l.cluster().next("n0000", fleet.Target{Image: l.image}) })
	}
	if small, large := allocations(2), allocations(500); large > small {
		t.Errorf("got %v allocations among 500 nodes, and %v among 2", large, small)
	}
}

func TestARolloutOfAClockThatWasAheadIsNotTheLatestForEver(t *testing.T) {
	l := newRolloutLab(t, 4)
	right := l.now
	l.now = right.AddDate(0, 0, 100)
	earlier := fleet.Rollout{Name: "ahead", Waves: [][]string{{"n0001"}}, Timeout: time.Minute}
	l.apply(fleet.StartRollout{Rollout: earlier})
	l.apply(fleet.SetRollout{Name: "ahead", State: fleet.RolloutAborted})
	l.now = right
	l.switchOff("n0001")
	l.broken["n0002"] = silent
	l.start(2, 0)
	l.pass(10 * time.Minute)
	if got := l.cluster().Views()[0].Name; got != "r" {
		t.Errorf("the latest rollout is %s, want r", got)
	}
	if got, want := l.abort("r"), "[n0001 n0002] to debian:1, kept [n0000], untried []"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// abortLines aborts the current rollout, and returns what that does to its nodes.
func abortLines(s *scenario) []string {
	s.do("aborted")
	n, _ := s.State.Node("c1")
	pins := fmt.Sprint(n.Managed)
	done, commands := s.Abort(s.one())
	if fmt.Sprint(n.Managed) != pins {
		s.t.Error("the state has changed without a command")
	}
	for _, c := range commands {
		s.apply(c)
	}
	for _, v := range s.Views() {
		if v.OnlyReturns() != (s.runs[v.Name] == nil) {
			s.t.Errorf("%s only returns holds: %t", v.Name, v.OnlyReturns())
		}
	}
	return RolloutView{Abort: &done}.AbortLines(fleet.FoldNames)
}

func TestAnAbortSaysWhichImageEachNodeBoots(t *testing.T) {
	play(t, abortLines, `
		restart => -
		rollback name=return-1 => -
		rollout, aborted, +1m, rollback name=rollout-rollback => -
		rollout c1 c2:
			=> c1: never ran debian:2; returned to debian:1
			boots => c1: stay on debian:2, which they have run
			boots, at switched => c1: never ran debian:2; returned to debian:1
			boots, set image=debian:1 => -
			set comment=new, compute comment=new, s1 deleted => c1: * returned to debian:1
			deleted => -
			compute image= => c1: * returned to no image
			set image=debian:1, set image=debian:2 => warning: c1 never ran debian:2 and still get it: *
			promote 2
				=> warning: c[1-2] never ran debian:2 and still get it: it is their version without the rollout too*
			aborted, restart, see rollout => -
		set image=debian:2, rollout => warning: c1 never ran *
		rollout, aborted, +1m, rollout => warning: c1 never ran *
		rollout c[1-2], c2 unseen, forget => c1: * returned to debian:1 | warning: c2 never ran *
		rollout, set image=debian:2 comment=new, reboot, finish, see rollout => c1: * returned to debian:1
	`)
}

// The scenario begins at revision 6, and each command adds one.

func TestAnAbortFindsEachHoldInTheHistory(t *testing.T) {
	play(t, abortLines, `
		refresh name=return-1
			=> warning: c1 never ran revision 5 and still get it: they were not held at another revision*
		edit, revision rollback.config=5 => warning: *
		edit, hold, edit:
			revision => c1: never ran revision 9; returned to revision 7
			revision, boots => c1: stay on revision 9, which they have run
			revision, boots, reports config=7 => c1: * returned to revision 7
			revision c2 c1 => warning: c2 never ran *
			revision, aborted, unhold => warning: c1 never ran *
			unhold, hold, edit, revision => c1: * returned to revision 9
			restart, finish, revision => c1: * returned to revision 7
			revision name=a, aborted, edit, revision => c1: * returned to revision 9
			revision c2 c1 name=a, aborted, edit, revision => c1: * returned to revision 7
			revision name=a, edit, finish, revision => c1: * returned to revision 9
			revision name=a, finish, edit, revision => warning: c1 never ran *
			revision, finish, edit, +1m, revision => warning: c1 never ran *
			revision c2, aborted, +1m, revision => c1: * returned to revision 7
		edit, revision c2 c1 name=a, aborted, edit, revision => c1: * returned to revision 7
	`)
}
