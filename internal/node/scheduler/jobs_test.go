package scheduler

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestJobsAreDescribedLongestFirst(t *testing.T) {
	const soon, later = "1800000000", "1800086400"
	for out, want := range map[string]string{
		"|7_[1-9]|PENDING|N/A|mia":                      "",
		"n[1-2]|7|RUNNING|" + soon + "|mia":             "job 7 of mia (until 2027-01-15 08:00 UTC)",
		"n1|7|CONFIGURING|" + soon + "|mia":             "job 7 of mia (until 2027-01-15 08:00 UTC)",
		"n1|7_3|RUNNING|NONE|mia":                       "job 7_3 of mia (no time limit)",
		"n1|7+1|SUSPENDED|" + soon + "|mia":             "job 7+1 of mia (suspended)",
		"n1|7|COMPLETING|" + soon + "|mia":              "job 7 of mia (completing)",
		"n1,n1|7|RUNNING|NONE|Mia\x1b[2J|Lee":           "job 7 of Mia [2J|Lee (no time limit)",
		"n1|7|RUNNING|NONE|" + strings.Repeat("m", 999): "job 7 of " + strings.Repeat("m", 97) + "… (no time limit)",
		"n1|1|COMPLETING|1|a\nn1|2|RUNNING|" + soon + "|b\nn1|3|RUNNING|" + later + "|c\nn1|4|RUNNING|NONE|d": "" +
			"job 4 of d (no time limit), job 3 of c (until 2027-01-16 08:00 UTC), " +
			"job 2 of b (until 2027-01-15 08:00 UTC) and 1 more",
	} {
		if jobs, err := parseJobs(out + "\n"); err != nil || DescribeJobs(jobs["n1"]) != want {
			t.Errorf("%q: got %q, %v, want %q", out, DescribeJobs(jobs["n1"]), err, want)
		}
	}
}

// listingLab is a scheduler whose nodes have one job while they are busy.
type listingLab struct{ *reconcileLab }

func (listingLab) Jobs(string) []Job { return []Job{{ID: "7"}} }

func TestViewHasJobsOnlyOfNodesThatAnOperationDrains(t *testing.T) {
	for name, c := range map[string]struct {
		seen  Node
		stage fleet.Stage
		want  string
	}{
		"a busy node":               {Node{Drained: true, Busy: true}, fleet.StageDrain, "map[n1:{[job 7] 1}]"},
		"an empty node":             {Node{Drained: true}, fleet.StageDrain, "map[n1:{[] 0}]"},
		"one that may get a job":    {Node{}, fleet.StageDrain, "map[]"},
		"one that is being resumed": {Node{Drained: true, Busy: true}, fleet.StageReturn, "map[]"},
	} {
		l := listingLab{newReconcileLab(t, c.seen)}
		l.Schedulers[fleet.SchedulerSlurm] = l
		l.enter(c.stage)
		if err := l.Step(t.Context()); err != nil || fmt.Sprint(ByNode(l.View().Report.Groups)) != c.want {
			t.Errorf("%s: got %v, %v, want %s", name, l.View().Report, err, c.want)
		}
	}
}

func TestReportOfTenThousandBusyNodesIsSmallAndCountsAllJobs(t *testing.T) {
	const nodes = 10_000
	view, turns := View{At: time.Unix(1, 0), Jobs: map[string][]Job{}}, map[string]Turn{}
	for i := range nodes {
		name := fmt.Sprint("n", i)
		turns[name] = Turn{Empties: true}
		for j := range 1 + i%5 {
			job := Job{ID: fmt.Sprint(i, "_", j), Owner: "mia", State: jobRunning, Ends: time.Unix(int64(i), 0)}
			view.Jobs[name] = append(view.Jobs[name], job)
		}
	}
	var report JobReport
	sent, _ := json.Marshal(view.jobReport(turns))
	if err := json.Unmarshal(sent, &report); err != nil || len(sent) > 100_000 {
		t.Fatalf("the report has %d bytes: %v", len(sent), err)
	}
	all := ByNode(report.Groups)
	last, first := all["n9999"].DescribeJobs(), all["n1"].DescribeJobs()
	if len(all) != nodes || !strings.HasSuffix(last, "UTC) and 2 more") || first != "2 jobs" {
		t.Errorf("got %d nodes, %q on the one that ends last, and %q on one that ends early", len(all), last, first)
	}
}
