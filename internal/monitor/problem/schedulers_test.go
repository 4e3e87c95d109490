package problem

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func TestWhatKeepsNodesFromBeingDrainedIsAProblem(t *testing.T) {
	type quarantines = map[string]nodestate.Reason
	slurm := func(s scheduler.Status) scheduler.Statuses { return scheduler.Statuses{fleet.SchedulerSlurm: s} }
	failed := nodestate.Reason{Pattern: "drain: exit status 1"}
	for name, c := range map[string]struct {
		schedulers  scheduler.Statuses
		quarantined quarantines
		want        string
	}{
		"a quarantine that works":     {slurm(scheduler.Status{}), quarantines{"n1": {}, "n3": {}}, ""},
		"a node that Slurm lacks":     {slurm(scheduler.Status{Unknown: "n1"}), nil, "scheduler-unknown n1"},
		"a node that has left Slurm":  {slurm(scheduler.Status{Unknown: "n[2-4]"}), nil, ""},
		"a Slurm that fails":          {slurm(scheduler.Status{Failure: "down"}), nil, "slurm-failing n1"},
		"a drain command that fails":  {nil, quarantines{"n3": failed}, "quarantine-failed n3"},
		"one that is not needed":      {slurm(scheduler.Status{}), quarantines{"n1": failed}, ""},
		"a leader that has not asked": {nil, quarantines{"n1": {}}, ""},
		"a quarantine of an unknown node": {
			slurm(scheduler.Status{Unknown: "n1"}), quarantines{"n1": {}}, "scheduler-unknown n1, quarantine-failed n1",
		},
		"a quarantine while Slurm fails": {
			slurm(scheduler.Status{Failure: "down"}), quarantines{"n1": {}}, "slurm-failing n1, quarantine-failed n1",
		},
		"a quarantine before Slurm failed": {
			slurm(scheduler.Status{Failure: "down", Drained: "n1"}), quarantines{"n1": {}}, "slurm-failing n1",
		},
		"a kubelet with a domain": {
			scheduler.Statuses{fleet.SchedulerKubernetes: {Unknown: "n2"}}, quarantines{"n2": {}},
			"scheduler-unknown n2, quarantine-failed n2",
		},
		"a cordon that is refused": {
			scheduler.Statuses{fleet.SchedulerKubernetes: {Failure: "403"}}, quarantines{"n2": {}}, "quarantine-failed n2",
		},
	} {
		f := healthy(t, 0)
		f.apply(t, fleet.Put(
			fleet.Node{Name: "n1", Settings: fleet.Settings{Scheduler: fleet.SchedulerSlurm}},
			fleet.Node{Name: "n2", Settings: fleet.Settings{Scheduler: fleet.SchedulerKubernetes}}))
		f.Schedulers, f.Nodes.ToDrain = c.schedulers, c.quarantined
		var got []string
		for _, p := range Check(f).Problems(Query{}) {
			got = append(got, string(p.Code)+" "+strings.Join(p.Nodes, ","))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestSilenceOfASchedulerEndsNoProblem(t *testing.T) {
	unknown := key{code: codeSchedulerUnknown, subject: "slurm", node: "n1"}
	for name, c := range map[string]struct {
		schedulers scheduler.Statuses
		hidden     bool
	}{
		"a new leader":                {nil, true},
		"one that has got no answer":  {scheduler.Statuses{fleet.SchedulerSlurm: {Failure: "down"}}, true},
		"one that has got its answer": {scheduler.Statuses{fleet.SchedulerSlurm: {}}, false},
	} {
		if got := byScheduler.hides(unknown, Facts{Schedulers: c.schedulers}); got != c.hidden {
			t.Errorf("%s: got %t, want %t", name, got, c.hidden)
		}
	}
}

func TestControllerThatCouldNotTakeOverSlurmIsAProblem(t *testing.T) {
	for name, c := range map[string]struct {
		leader   string
		follower *string
		want     int
	}{
		"it fails":             {"", new("not installed"), 1},
		"it works":             {"", new(""), 0},
		"it has not checked":   {"", nil, 0},
		"the leader fails too": {"no munge", new("no munge"), 0},
	} {
		f := healthy(t, 0)
		f.Schedulers = scheduler.Statuses{fleet.SchedulerSlurm: {Failure: c.leader}}
		f.Controllers = []Controller{{ID: "head2", Alive: true, SlurmFailure: c.follower}}
		if got := slurmAccess(f); len(got) != c.want {
			t.Errorf("%s: got %v, want %d problems", name, got, c.want)
		}
	}
}
