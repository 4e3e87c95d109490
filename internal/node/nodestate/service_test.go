package nodestate

import (
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// inStages starts an operation, and takes n1 through some of its stages.
func inStages(purpose fleet.Purpose, stages ...fleet.Stage) func(*scene) {
	return func(s *scene) {
		s.commands = append(s.commands, fleet.StartRollout{Rollout: fleet.Rollout{
			Name: "op", Purpose: purpose, Why: "fan", Stages: []fleet.Stage{fleet.StageDrain, fleet.StageShutdown},
			Waves: [][]string{{"n1"}}, Timeout: time.Hour,
		}}, fleet.StepRollout{Name: "op", Begin: 1, Staged: true})
		s.stages = stages
	}
}

func TestDrainingIsToldFromOff(t *testing.T) {
	const drain, start = fleet.StageDrain, fleet.PurposeMaintenanceStart
	var (
		draining, drained = inStages(start, drain), inStages(start, drain, fleet.StageShutdown)
		powerOff          = inStages(fleet.PurposePowerOff, drain)

		slurm     = func(s *scene) { s.node.Scheduler = fleet.SchedulerSlurm }
		command   = func(s *scene) { s.node.Drain = "wait-for-jobs" }
		unplugged = func(s *scene) { s.boot.PoweredOff = diagnosed }
		empty     = func(s *scene) { s.jobs = scheduler.NodeJobs{"n1": {}} }
		busy      = func(s *scene) { s.jobs = scheduler.NodeJobs{"n1": {Jobs: []scheduler.Job{{ID: "7"}}, JobCount: 1}} }
	)
	for name, c := range map[string]struct {
		change      func(*scene)
		words, jobs string
	}{
		"in service":                  {busy, "ready", ""},
		"off, in no maintenance":      {switchedOff, "off", ""},
		"before its turn":             {inMaintenance, "maintenance waiting", ""},
		"off before its turn":         {allOf(inMaintenance, switchedOff), "maintenance off", ""},
		"with a job":                  {allOf(draining, busy), "maintenance draining", "job 7"},
		"silent with a job":           {allOf(draining, busy, dead), "maintenance draining dead", "job 7"},
		"drained":                     {drained, "maintenance drained", ""},
		"drained and silent":          {allOf(drained, dead), "maintenance drained dead", ""},
		"with a job after its drain":  {allOf(drained, busy), "maintenance draining", "job 7"},
		"switched off":                {allOf(drained, busy, switchedOff), "maintenance off", ""},
		"found off by its BMC":        {allOf(drained, unplugged), "maintenance off", ""},
		"booted by another server":    {allOf(draining, external, unseen), "external draining", ""},
		"another operation, a job":    {allOf(powerOff, slurm, busy), "ready draining", "job 7"},
		"another operation, no job":   {allOf(powerOff, slurm, empty), "ready drained", ""},
		"another operation, no news":  {allOf(powerOff, slurm), "ready draining", ""},
		"another operation, command":  {allOf(powerOff, command), "ready draining", ""},
		"another operation, off":      {allOf(powerOff, slurm, busy, switchedOff), "off", ""},
		"the drain command, rollouts": {func(s *scene) { s.boot.Draining = true }, "ready draining", ""},
	} {
		o, n := observeScene(t, c.change)
		v := o.View(n)
		words := append([]string{v.Label()}, v.ServiceWords()...)
		if got := strings.Join(words, " "); got != c.words || v.DescribeJobs() != c.jobs || o.Brief(n).Jobs != c.jobs {
			t.Errorf("%s: got %q with %q, want %q with %q", name, got, v.DescribeJobs(), c.words, c.jobs)
		}
		if note := v.LivenessNote(); !strings.Contains(note, c.jobs) {
			t.Errorf("%s: got the note %q, want %q in it", name, note, c.jobs)
		}
		for _, word := range Services() {
			if has, err := o.Observed("state", word); err != nil || has("n1") != strings.Contains(c.words, word) {
				t.Errorf("%s: state=%s selects wrongly: %v", name, word, err)
			}
		}
		if counts := o.Sum(o.state.Nodes()).Services; v.Service != "" && counts[v.Label()][v.Service] != 1 {
			t.Errorf("%s: got the counts %v", name, counts)
		}
	}
}
