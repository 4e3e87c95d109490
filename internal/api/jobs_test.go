package api

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func TestALimitedTechnicianSeesOnlyTheJobsOfOwnNodes(t *testing.T) {
	rig, tim := limitedRig(t)
	other := fleet.Node{Name: "m9"}
	n1, _ := rig.State().Node("n1")
	n1.Scheduler, other.Scheduler = fleet.SchedulerSlurm, fleet.SchedulerSlurm
	propose(t, rig.memory, fleet.Put(n1, other, fleet.Node{Name: "m8", Settings: other.Settings}))
	name := rig.maintain(t, "n1,m8,m9")
	propose(t, rig.memory, fleet.StepRollout{Name: name, Begin: 1, Staged: true})
	drains := map[string]fleet.Stage{"n1": fleet.StageDrain, "m8": fleet.StageDrain, "m9": fleet.StageDrain}
	propose(t, rig.memory, fleet.StepRollout{Name: name, Stages: drains, After: rig.State().LastStep()})
	jobOf := func(owner string) scheduler.JobList {
		return scheduler.JobList{Jobs: []scheduler.Job{{ID: owner[:1], Owner: owner}}, JobCount: 1}
	}
	rig.jobs = scheduler.JobReport{Round: 1, Groups: []scheduler.JobGroup{
		{Nodes: "m8,n1", JobList: jobOf("wilma")}, {Nodes: "m9", JobList: jobOf("zacharias")},
	}}

	for route, get := range map[string]func(*Client) (any, error){
		"operations": func(c *Client) (any, error) { return c.Operations(t.Context(), "") },
		"report":     func(c *Client) (any, error) { return ReportRollout.Get(t.Context(), c, name) },
		"activity":   func(c *Client) (any, error) { return GetActivity.Get(t.Context(), c) },
	} {
		for c, want := range map[*Client]string{rig.local(t): `"m8,n1: job w of wilma"`, tim: `"n1: job w of wilma"`} {
			answer, err := get(c)
			text, _ := json.Marshal(answer)
			if err != nil || !strings.Contains(string(text), want) || strings.Contains(string(text), "zacharias") == (c == tim) {
				t.Errorf("%s: got %s, %v, want %s, and the other job only without a limit", route, text, err, want)
			}
		}
	}
}
