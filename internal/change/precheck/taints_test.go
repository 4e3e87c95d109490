package precheck

import (
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func workersWith(taints string) fleet.Command {
	return fleet.Put(fleet.Profile{Name: "workers", Settings: fleet.Settings{
		Image:           fleet.ImageRef{Name: "debian"},
		RuntimeOverlays: []string{fleet.KubernetesOverlay},
		Tags:            map[string]string{"kubernetes_taints": taints},
	}})
}

func nodeOfProfiles(name string, profiles ...string) fleet.Command {
	return fleet.Put(fleet.Node{Name: name, Profiles: profiles})
}

// checkerOfN1 returns a Checker for which only n1 runs.
func checkerOfN1() Checker {
	running := map[string]fleet.ImageRef{"n1": {Name: "debian", Version: 1}}
	return Checker{
		Present: func(string) fleet.Boot { return fleet.Boot{} },
		Running: func() func(string) fleet.ImageRef {
			return func(node string) fleet.ImageRef { return running[node] }
		},
	}
}

func endsJobsOfN1(harms []fleet.Harm) bool {
	return len(harms) == 1 && harms[0].Kind == fleet.HarmEndJobs && slices.Equal(harms[0].Objects, []string{"n1"})
}

func TestANewNoExecuteTaintEndsJobs(t *testing.T) {
	evicting := workersWith("a=1:NoExecute")
	hold, unhold := fleet.HoldNodes{Names: []string{"n1"}, Hold: true}, fleet.HoldNodes{Names: []string{"n1"}}
	maintenance := []fleet.Command{
		fleet.StartRollout{Rollout: fleet.Rollout{
			Name: "fix", Purpose: fleet.PurposeMaintenanceStart, Why: "taint", Stages: []fleet.Stage{fleet.StageDrain},
			Waves: [][]string{{"n1"}}, Timeout: time.Hour,
		}},
		fleet.StepRollout{Name: "fix", Begin: 1, Staged: true},
	}
	drain := fleet.StepRollout{Name: "fix", Stages: map[string]fleet.Stage{"n1": fleet.StageDrain}}
	done := fleet.StepRollout{Name: "fix", Stages: map[string]fleet.Stage{"n1": fleet.StageDone}}
	for name, c := range map[string]struct {
		before []fleet.Command
		change fleet.Command
		want   bool
	}{
		"a tag of the profile": {nil, evicting, true},
		"another value":        {[]fleet.Command{evicting}, workersWith("a=2:NoExecute"), true},
		"a new profile":        {[]fleet.Command{evicting, nodeOfProfiles("n1")}, nodeOfProfiles("n1", "workers"), true},
		"a repaired tag":       {[]fleet.Command{workersWith("a=1:NoExecute b")}, evicting, true},
		"the end of a hold":    {[]fleet.Command{hold, evicting}, unhold, true},
		"during a drain":       {maintenance, evicting, true},
		"a drained node":       {append(maintenance, drain, done), evicting, false},
		"a held node":          {[]fleet.Command{hold}, evicting, false},
		"the same taint":       {[]fleet.Command{evicting}, workersWith("a=1:NoExecute b:NoSchedule"), false},
		"its removal":          {[]fleet.Command{evicting}, workersWith("a=1:NoSchedule"), false},
	} {
		state := statetest.Cluster(t, workersWith("a=1:NoSchedule"),
			nodeOfProfiles("n1", "workers"), nodeOfProfiles("n2", "workers"))
		for _, command := range c.before {
			if step, ok := command.(fleet.StepRollout); ok {
				step.After = state.LastStep()
				command = step
			}
			state = statetest.Apply(t, state, command)
		}
		got, err := checkerOfN1().Check(t.Context(), state, fleet.Entry{Command: c.change})
		if err != nil || endsJobsOfN1(got.Harms) != c.want || !c.want && len(got.Harms) > 0 {
			t.Errorf("%s: got %+v, %v, want a harm: %v", name, got.Harms, err, c.want)
		}
	}
}

func TestATaintInARolloutEndsJobsOnlyWithoutADrain(t *testing.T) {
	state := statetest.Cluster(t, workersWith("a:NoSchedule"), nodeOfProfiles("n1", "workers"),
		fleet.HoldNodes{Names: []string{"n1"}, Hold: true}, workersWith("a:NoExecute"))
	for method, want := range map[fleet.Method]bool{fleet.MethodRefresh: true, fleet.MethodReboot: false} {
		plan := fleet.Rollout{Method: method, Config: state.Revision(), Waves: [][]string{{"n1"}}}
		_, err := checkerOfN1().CheckRollout(t.Context(), state, plan)
		if harms, err := harm.Split(err); err != nil || endsJobsOfN1(harms) != want {
			t.Errorf("%s: got %+v, %v, want a harm: %v", method, harms, err, want)
		}
	}
}

func TestATaintThatAnAbortedRolloutHasLeftEndsJobsWithTheHold(t *testing.T) {
	state := statetest.Cluster(t, workersWith("a:NoSchedule"), nodeOfProfiles("n1", "workers"),
		fleet.HoldNodes{Names: []string{"n1"}, Hold: true}, workersWith("a:NoExecute"))
	plan := fleet.Rollout{
		Name: "taint", Method: fleet.MethodReboot, Config: state.Revision(),
		Waves: [][]string{{"n1"}}, Timeout: time.Hour,
	}
	state = statetest.Apply(t, state, fleet.StartRollout{Rollout: plan},
		fleet.StepRollout{Name: "taint", Begin: 1, Staged: true},
		fleet.SetRollout{Name: "taint", State: fleet.RolloutAborted})
	got, err := checkerOfN1().Check(t.Context(), state, fleet.Entry{Command: fleet.HoldNodes{Names: []string{"n1"}}})
	if err != nil || !endsJobsOfN1(got.Harms) {
		t.Errorf("got %+v, %v, want a harm", got.Harms, err)
	}
}
