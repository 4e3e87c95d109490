package rollout

import (
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func TestAViewNamesTheJobsOfTheNodesThatItDrains(t *testing.T) {
	play(t, func(s *scenario) []string { return s.view().JobLines() }, `
		slurm, c2 slurm, reboot c[1-2], in drain:
			=> -
			job none => -
			job 1h => c1: job 1 of mia (until *
			job 1h, in waiting => -
			job 1h, aborted => -
			job 1h, c2 job running => c1: job 1 of mia (until *
			job 1h, c2 in drain, c2 job running => c2: job 2 of mia (no time limit) | c1: job 1 *
	`)
}

func TestTheEstimateUsesTheEndsOfJobsOrSaysThatItCannotKnow(t *testing.T) {
	play(t, func(s *scenario) []string { return []string{strings.TrimPrefix(s.view().estimate(), ", ")} }, `
		slurm, c2 slurm, maintenance-start c[1-2], in drain, c2 in drain, c2 job none:
			=> time left unknown: the scheduler has not named the jobs
			job none => -
			job 34m30s => about 35 min left
			job 34m30s, c2 job 48h => about 48 h left
			job 34m30s, c2 job completing => about 35 min left
			job completing => -
			job running, c2 job 1h => time left unknown: a job has no time limit
			job suspended => time left unknown: a job is suspended
			job -5m => time left unknown: a job has passed its time limit
			job pod => time left unknown: pods have no time limit
			job 34m30s, c2 in waiting => about 35 min left, plus the time for jobs on nodes that are not draining yet
		slurm, maintenance-start deadline_ns=9m30s end_jobs, in drain:
			job 4m30s => about 5 min left
			job 1h => about 10 min left
			job running => about 10 min left
			job running, +10m => -
		set drain=wait:
			reboot, in drain => time left unknown: a drain command *
			reboot, in drain, health withdrawal=drained => -
			rollout, reports draining => time left unknown: a drain command *
		slurm, staged, rollout, in drain:
			job 5h => about 5 h left
			job running => time left unknown: a job has no time limit
	`)
}

func TestLinesAboutJobsAreBounded(t *testing.T) {
	var v RolloutView
	for i := range 100 {
		list := scheduler.JobList{Jobs: []scheduler.Job{{ID: fmt.Sprint(i)}}, JobCount: 1}
		v.Jobs = append(v.Jobs, scheduler.JobGroup{Nodes: fmt.Sprint("n", i), JobList: list})
	}
	if lines := v.JobLines(); len(lines) != maxGroups+1 || !strings.HasPrefix(lines[maxGroups], "n[10-99]: ") {
		t.Errorf("got %q, want ten groups and one line for the other nodes", lines)
	}
}
