package fleet

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestAWaveGivesItsNodesTheImage(t *testing.T) {
	second := testVersion()
	second.Root = blob(9)
	s := mustApply(t, start(t), Put(at("n2", "10.1.0.12"), at("n3", "10.1.0.13")), AddImageVersion{Image: "debian", Version: second, Stage: true, Holders: []string{"head1"}})
	plan := Rollout{Name: "r1", Target: Target{Image: ImageRef{"debian", 2}}, Waves: [][]string{{"n1"}, {"n2", "n3"}}, Timeout: time.Hour}
	s = mustApply(t, s, StartRollout{plan})
	images := func(s State) string {
		var all []string
		for n := range s.Nodes() {
			all = append(all, n.Image.String())
		}
		return strings.Join(all, " ")
	}
	if got := images(s); got != "debian  " {
		t.Errorf("before the first wave the nodes have the images %q", got)
	}
	first := mustApply(t, s, StepRollout{Name: "r1", Begin: 1})
	if got := images(first); got != "debian:2  " {
		t.Errorf("in the first wave the nodes have the images %q", got)
	}
	last := mustApply(t, first, StepRollout{Name: "r1", Begin: 2, Failed: map[string]string{"n1": "it burns"}})
	if r, _ := last.Rollout("r1"); images(last) != "debian:2 debian:2 debian:2" || r.Failed["n1"] != "it burns" || r.Author != "root" {
		t.Errorf("in the second wave: %q, %+v", images(last), r)
	}

	aborted := mustApply(t, first, SetRollout{Name: "r1", State: RolloutAborted})
	for what, c := range map[string]struct {
		state   State
		command Command
		want    error
	}{
		"a wave twice":                {first, StepRollout{Name: "r1", Begin: 1}, ErrConflict},
		"a wave too many":             {last, StepRollout{Name: "r1", Begin: 3}, ErrConflict},
		"a wave after the end":        {aborted, StepRollout{Name: "r1", Begin: 2}, ErrConflict},
		"it resumes after the end":    {aborted, SetRollout{Name: "r1", State: RolloutRunning}, ErrConflict},
		"its image goes":              {s, DeleteImage{Image: "debian", Version: 2}, ErrInUse},
		"another one with its nodes":  {s, StartRollout{Rollout{Name: "r2", Target: Target{Image: ImageRef{"debian", 1}}, Waves: [][]string{{"n3"}}, Timeout: time.Hour}}, ErrInUse},
		"the same name":               {s, StartRollout{plan}, ErrExists},
		"an unknown node":             {aborted, StartRollout{Rollout{Name: "r2", Target: Target{Image: ImageRef{"debian", 1}}, Waves: [][]string{{"n9"}}, Timeout: time.Hour}}, ErrNotFound},
		"no nodes":                    {aborted, StartRollout{Rollout{Name: "r2", Target: Target{Image: ImageRef{"debian", 1}}, Timeout: time.Hour}}, ErrInvalid},
		"whatever version is current": {aborted, StartRollout{Rollout{Name: "r2", Target: Target{Image: ImageRef{Name: "debian"}}, Waves: [][]string{{"n3"}}, Timeout: time.Hour}}, ErrInvalid},
	} {
		if _, err := c.state.Apply(Entry{Command: c.command, At: noon}, c.state.Revision()+1); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", what, err, c.want)
		}
	}
	withRollback := plan
	withRollback.Name, withRollback.Rollback.Image = "r3", ImageRef{"debian", 1}
	undone := mustApply(t, aborted, StartRollout{withRollback}, StepRollout{Name: "r3", Begin: 1}, StepRollout{Name: "r3", State: RolloutPaused, Reason: "1 nodes failed"})
	back, _ := undone.Rollout("r3-rollback")
	if r, _ := undone.Rollout("r3"); r.State != RolloutAborted || back.State != RolloutRunning || back.Image.Version != 1 || len(back.Waves) != 1 {
		t.Errorf("too many failures: %+v is followed by %+v", r, back)
	}
	if _, err := undone.Apply(Entry{Command: StartRollout{withRollback}, At: noon}, undone.Revision()+1); !errors.Is(err, ErrExists) && !errors.Is(err, ErrInUse) {
		t.Errorf("a rollout of the same name, while it is rolled back: %v", err)
	}
	for i := range 2 * maxRollouts {
		plan.Name = "again-" + string(rune('a'+i%26)) + string(rune('a'+i/26))
		aborted = mustApply(t, aborted, StartRollout{plan}, SetRollout{Name: plan.Name, State: RolloutAborted})
	}
	if n := aborted.rollouts.len(); n > maxRollouts {
		t.Errorf("%d rollouts are kept", n)
	}
}
