package fleet

import (
	"testing"
	"time"
)

func slurmSettings() Settings {
	return Settings{RuntimeOverlays: []string{"slurm"}, Tags: map[string]string{"slurm": "auto"}}
}

// configure gives settings to the profile p and to its node x.
func (l *operationLab) configure(profile, own Settings) Node {
	l.t.Helper()
	x, _ := l.Node("x")
	profile.Image, own.Interfaces = ImageRef{Name: "debian"}, x.Interfaces
	x.Settings = own
	l.must(Put(Profile{Name: "p", Settings: profile}), Put(x))
	return x
}

func TestOverlaysImplyTheirDrains(t *testing.T) {
	slurm, worker := slurmSettings(), Settings{SystemOverlays: []string{KubernetesOverlay}}
	byCommand := Draining{Drain: slurmDrain, Undrain: slurmUndrain, Implied: true}
	for name, c := range map[string]struct {
		profile, own Settings
		want         Draining
	}{
		"overlay and tag":        {slurm, Settings{}, byCommand},
		"a tag of its own":       {Settings{SystemOverlays: []string{"slurm"}}, Settings{Tags: slurm.Tags}, byCommand},
		"a login node":           {Settings{RuntimeOverlays: slurm.RuntimeOverlays}, Settings{}, Draining{}},
		"only the tag":           {Settings{Tags: slurm.Tags}, Settings{}, Draining{}},
		"a negated overlay":      {slurm, Settings{RuntimeOverlays: []string{"~slurm"}}, Draining{}},
		"its own disk":           {slurm, Settings{LocalBoot: new(true)}, Draining{}},
		"a command":              {slurm, Settings{Drain: "wait"}, Draining{Drain: "wait"}},
		"a scheduler":            {slurm, Settings{Scheduler: SchedulerSlurm}, Draining{Scheduler: SchedulerSlurm}},
		"no scheduler":           {slurm, Settings{Scheduler: SchedulerNone}, Draining{}},
		"a worker":               {worker, Settings{}, Draining{Scheduler: SchedulerKubernetes, Implied: true}},
		"a worker's command":     {worker, Settings{Drain: "wait"}, Draining{Drain: "wait"}},
		"a worker that opts out": {worker, Settings{Scheduler: SchedulerNone}, Draining{}},
	} {
		l := newOperationLab(t)
		stored := l.configure(c.profile, c.own)
		resolved, _ := l.Resolve("x")
		for _, n := range []Node{stored, resolved} {
			if got := l.DrainingOf(n); got != c.want {
				t.Errorf("%s: got %+v, want %+v", name, got, c.want)
			}
		}
	}
}

func TestAnOverlayWithoutTheScriptImpliesNoDrain(t *testing.T) {
	l := newOperationLab(t)
	x := l.configure(slurmSettings(), Settings{})
	l.must(Put(Overlay{Name: "slurm", Files: []OverlayFile{{Path: slurmScript + TemplateSuffix, Type: TypeAbsent}}}))
	if got := l.DrainingOf(x); got.CanDrain() {
		t.Errorf("got %+v, want no drain", got)
	}
}

func TestAHeldNodeIsDrainedWhereItRunsUntilItMoves(t *testing.T) {
	l := newOperationLab(t)
	l.configure(slurmSettings(), Settings{})
	l.must(SetFormat{Format: impliedMovesFormat}, HoldNodes{Names: []string{"x"}, Hold: true})
	x := l.configure(Settings{SystemOverlays: []string{KubernetesOverlay}}, Settings{})
	r := Rollout{Name: "move", Target: Target{Config: l.LastEdit()}, Waves: [][]string{{"x"}}, Timeout: time.Hour}
	l.must(StartRollout{r}, StepRollout{Name: "move", Begin: 1, Staged: true})
	l.enter("move", "x", StageDrain)
	if got := l.DrainingOf(x); got.Drain != slurmDrain || got.Scheduler != "" {
		t.Errorf("in its drain: got %+v, want Slurm's command", got)
	}
	l.enter("move", "x", StageReboot)
	if got := l.SchedulerOf(x); got != SchedulerKubernetes {
		t.Errorf("after its drain: got the scheduler %q, want kubernetes", got)
	}
}

func TestAnImpliedDrainTakesNoNodeOutOfServiceUnasked(t *testing.T) {
	l := newOperationLab(t)
	x := l.configure(slurmSettings(), Settings{})
	r := Rollout{Name: "old", Waves: [][]string{{"x"}}, Timeout: time.Hour}
	l.must(StartRollout{r}, StepRollout{Name: "old", Begin: 1})
	running := Boot{Node: "x"}
	if drain, undrain := l.DrainOf(x, running), l.BootUndrainOf(x); drain != slurmDrain || undrain != slurmUndrain {
		t.Errorf("in a rollout: got %q and %q, want Slurm's commands", drain, undrain)
	}
	l.must(StepRollout{Name: "old", State: RolloutDone})
	if drain, undrain := l.DrainOf(x, running), l.BootUndrainOf(x); drain != "" || undrain == slurmUndrain {
		t.Errorf("after it: got %q and %q, want no drain, and a boot that does not depend on Slurm", drain, undrain)
	}
}
