package rollout

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func withUsers(boots map[string]fleet.Boot, users *bool, nodes ...string) {
	for _, node := range nodes {
		b := boots[node]
		b.UserProcesses = users
		boots[node] = b
	}
}

// siteWithoutDrains is siteFor with nodes that nothing can drain, and on which no user works.
func siteWithoutDrains(t *testing.T, kind string) *site {
	s := siteFor(t, kind, fleet.StageReboot)
	for n := range s.State.Nodes() {
		n.Scheduler = ""
		s.apply(fleet.Put(n))
	}
	if kind == "repair" { // c1 was ready, and is quarantined
		s.boot("c1")
		b := s.Latest["c1"]
		b.Health.Failure = "no GPU"
		s.Latest["c1"] = b
	}
	return s
}

func TestEveryKindWaitsForTheUsersOfANodeWithoutADrain(t *testing.T) {
	leaves := func(s *site) { withUsers(s.Latest, new(false), "c1") }
	accepts := func(s *site) {
		one, _ := s.State.Rollout("op")
		_, nodes := s.JobHarms(one, harm.Acceptance{"end-jobs"})
		s.apply(fleet.SetRollout{Name: "op", State: fleet.RolloutRunning, MayEndJobs: nodes})
	}
	for _, kind := range []string{
		"rollout", "bios", "firmware", "reboot", "power-off", "maintenance-start", "maintenance-end", "burn-in",
		"repair", "cluster-stop",
	} {
		for name, c := range map[string]struct {
			users *bool
			then  func(*site)
		}{
			"users leave":            {new(true), leaves},
			"their jobs may end":     {new(true), accepts},
			"no report, and consent": {nil, accepts},
		} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				s := siteWithoutDrains(t, kind)
				s.apply(fleet.SetFormat{Format: fleet.Format})
				withUsers(s.Latest, c.users, "c1")
				boot := s.Latest["c1"].ID
				must(t, s.begin("op", kind, fleet.StageReboot))
				s.settle()
				one, _ := s.State.Rollout("op")
				v, b := s.View(one), s.Latest["c1"]
				if one.State != fleet.RolloutRunning || b.ID != boot || len(s.requests["op c1"]) > 0 {
					t.Fatalf("it is %s (%v), and has asked for %v", one.State, one.Failed, s.requests["op c1"])
				}
				if said := fmt.Sprint(v.Stalled, v.Waits); !strings.Contains(said, "operation resume op --end-jobs") {
					t.Errorf("it does not say how to go on: %s", said)
				}
				c.then(s)
				s.settle()
				if one, _ = s.State.Rollout("op"); one.State != fleet.RolloutDone || len(one.Failed) > 0 {
					t.Errorf("in the end it is %s: %s %v %v", one.State, one.Reason, one.Failed, s.View(one).Waits)
				}
			})
		}
	}
}

func TestJobHarmsNameTheNodesThatMayHaveUsers(t *testing.T) {
	l := newStageLab(t, fleet.Settings{Drain: "wait"}, fleet.Settings{}, fleet.Limits{})
	withUsers(l.Latest, new(true), "s1", "c1")
	withUsers(l.Latest, nil, "c2")
	nodes := []string{"s1", "c1", "c2", "c3"}
	plan, _, err := l.PlanOperation(cycle(), func(string) ([]string, error) { return nodes, nil })
	must(t, err)
	shown, _ := l.JobHarms(plan, nil)
	for name, c := range map[string]struct {
		schedule         fleet.Schedule
		accepts          harm.Acceptance
		harmed, accepted string
	}{
		"nothing accepted":    {harmed: "c1 c2"},
		"another kind":        {accepts: harm.Acceptance{"erase-data"}, harmed: "c1 c2"},
		"what was shown":      {accepts: harm.Acceptance{shown[0].ID}, harmed: "c1 c2", accepted: "c1 c2"},
		"the kind":            {accepts: harm.Acceptance{"end-jobs"}, harmed: "c1 c2", accepted: "c1 c2 c3"},
		"a later time":        {schedule: fleet.Schedule{At: l.Now.Add(time.Hour)}, harmed: "c2"},
		"a deadline":          {schedule: fleet.Schedule{Deadline: time.Hour}},
		"the end of all jobs": {fleet.Schedule{Deadline: AtOnce, EndJobs: true}, harm.Acceptance{"end-jobs"}, "", ""},
	} {
		plan.Schedule = c.schedule
		harms, accepted := l.JobHarms(plan, c.accepts)
		var harmed []string
		for _, h := range harms {
			harmed = append(harmed, h.Objects...)
		}
		if strings.Join(harmed, " ") != c.harmed || strings.Join(accepted, " ") != c.accepted {
			t.Errorf("%s: harms %v and accepts %v, want %q and %q", name, harmed, accepted, c.harmed, c.accepted)
		}
	}
}

func TestOnlyANewReportShowsThatANodeIsUnused(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{})
	l.late = "c1"
	l.pass(maxEvidenceAge)
	l.start("op", cycle(), "c1")
	l.expect("without a report")
	withUsers(l.Latest, new(true), "c1")
	l.late = ""
	l.pass(time.Minute)
	l.expect("after a user has come")
	l.kill("c1")
	l.pass(time.Minute)
	l.expect("while it is cut off")
	l.answers = map[string]power.Result{"status c1": {State: power.StateOff}}
	l.pass(2 * time.Minute)
	l.expect("once it is known to be off", "cycle c1")
}

func TestDeadNodesAndFailedBootsNeedNoEvidence(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{})
	l.reach(fleet.PhaseSwitched, "c2")
	withUsers(l.Latest, nil, "c1", "c2", "c3")
	l.kill("c1", "c3")
	l.pass(time.Minute)
	l.start("op", cycle(), "c1", "c2")
	l.repair("repair", "c3")
	l.expect("in a reboot and a repair", "cycle c2", "cycle c1", "reset c3")
}

func TestARollbackAcceptsNoHarm(t *testing.T) {
	s := siteWithoutDrains(t, "rollout")
	s.apply(fleet.SetFormat{Format: fleet.Format})
	plan, _ := s.plan("rollout", "")
	plan.Name, plan.MayEndJobs, plan.Rollback.Image = "op", []string{"c1"}, fleet.ImageRef{Name: "debian", Version: 1}
	s.apply(fleet.StartRollout{Rollout: plan})
	s.apply(fleet.StepRollout{Name: "op", Begin: 1})
	s.boot("c1")
	withUsers(s.Latest, new(true), "c1")
	s.apply(fleet.StepRollout{Name: "op", State: fleet.RolloutPaused, Reason: "too many have failed"})
	s.settle()
	if back, _ := s.State.Rollout("op-rollback"); back.State != fleet.RolloutRunning || len(s.requests) > 0 {
		t.Errorf("the rollback is %q, and has asked for %v", back.State, s.requests)
	}
}

func TestAStopThatEndsJobsAtOnceFinishes(t *testing.T) {
	for name, spoil := range map[string]func(*stageLab){
		"a scheduler that does not answer": func(l *stageLab) { l.mute = true },
		"a node that it does not know":     func(l *stageLab) { l.Scheduled.Unknown = map[string]bool{"c1": true} },
		"jobs that do not end": func(l *stageLab) {
			l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true, Busy: true}
		},
	} {
		l := newStageLab(t, fleet.Settings{}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
		withUsers(l.Latest, new(true), "s1")
		withUsers(l.Latest, nil, "s2")
		spoil(l)
		l.start("op", OperationRequest{
			Purpose: fleet.PurposeClusterStop, Schedule: fleet.Schedule{Deadline: AtOnce, EndJobs: true},
		})
		if !slices.Contains(l.asked, "soft s1") || !slices.Contains(l.asked, "soft s2") {
			t.Errorf("%s: within a minute it has asked for %q, want the nodes without a drain", name, l.asked)
		}
		l.pass(5 * time.Minute)
		if v := l.view("op"); v.State != fleet.RolloutDone || len(l.asked) != 6 {
			t.Errorf("%s: it is %s, and has asked for %q", name, v.State, l.asked)
		}
	}
}

func TestAWorkerThatHasNotJoinedWaitsForItsUsers(t *testing.T) {
	worker := fleet.Settings{RuntimeOverlays: []string{fleet.KubernetesOverlay}}
	l := newStageLab(t, fleet.Settings{}, worker, fleet.Limits{})
	l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true, Lost: true}
	withUsers(l.Latest, new(true), "c1")
	l.start("op", cycle(), "c1")
	l.expect("while users work there")
	withUsers(l.Latest, new(false), "c1")
	l.pass(time.Minute)
	l.expect("after they have left", "cycle c1")
}

func TestAMachineWhoseReportsAreRefusedMayHaveUsers(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{})
	for _, node := range []string{"c1", "c2", "c3"} {
		delete(l.Latest, node)
	}
	l.MayRun = func(node string) bool { return node != "c2" }
	plan, _, err := l.PlanOperation(cycle(), func(string) ([]string, error) { return []string{"s1", "c1", "c2"}, nil })
	must(t, err)
	if harms, _ := l.JobHarms(plan, nil); len(harms) != 1 || !slices.Equal(harms[0].Objects, []string{"c1"}) {
		t.Errorf("got the harms %v, want one to c1", harms)
	}
	l.start("op", cycle(), "c1")
	l.Broken["c3"] = "failing"
	l.repair("repair", "c3")
	l.expect("while they run")
	l.answers = map[string]power.Result{"status c1": {State: power.StateOff}}
	l.pass(2 * time.Minute)
	l.expect("once c1 is known to be off", "cycle c1")
}

func TestAStopWithoutADrainListsItsHarm(t *testing.T) {
	l := newStageLab(t, fleet.Settings{Drain: "wait"}, fleet.Settings{}, fleet.Limits{})
	withUsers(l.Latest, new(true), "c1")
	withUsers(l.Latest, nil, "c2")
	l.kill("s2", "s3")
	for noDrain, want := range map[bool]string{true: "c1 c2 s1", false: ""} {
		plan, _, err := l.PlanOperation(OperationRequest{Purpose: fleet.PurposeClusterStop, NoDrain: noDrain}, nil)
		must(t, err)
		var harmed []string
		for _, h := range l.HarmsWithoutDrain(plan) {
			harmed = append(harmed, h.Objects...)
		}
		if strings.Join(harmed, " ") != want {
			t.Errorf("with no_drain=%t it harms %v, want %q", noDrain, harmed, want)
		}
	}
}

func TestAResumeSaysWhichJobsItDoesNotEnd(t *testing.T) {
	for name, c := range map[string]struct {
		nodes                   string
		paused, warns, isFutile bool
	}{
		"no drain":         {nodes: "c1"},
		"only drains":      {nodes: "s1", isFutile: true},
		"both":             {nodes: "s1 c1", warns: true},
		"the end of pause": {nodes: "s1", paused: true, warns: true},
	} {
		l := newStageLab(t, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Settings{}, fleet.Limits{})
		l.Scheduled.Nodes["s1"] = scheduler.Node{Drained: true, Busy: true}
		withUsers(l.Latest, new(true), "c1")
		l.start("op", cycle(), strings.Fields(c.nodes)...)
		if c.paused {
			l.apply(fleet.SetRollout{Name: "op", State: fleet.RolloutPaused})
		}
		one, _ := l.State.Rollout("op")
		warnings, err := l.CheckEndJobs(one, harm.Acceptance{"end-jobs"})
		if len(warnings) > 0 != c.warns || err != nil != c.isFutile {
			t.Errorf("%s: got the warnings %q and the error %v", name, warnings, err)
		}
	}
}

func TestTheWaysOutOfAMaintenanceThatWaitsForUsers(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{})
	l.start("op", OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "fan"}, "c2")
	withUsers(l.Latest, new(true), "c1", "c2")
	l.start("waits", OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "fan"}, "c1")
	if said := fmt.Sprint(l.view("waits").Waits); !strings.Contains(said, "operation skip NODES --operation waits") {
		t.Errorf("it suggests no skip that works: %s", said)
	}
	_, err := l.PlanSkip([]string{"c1"}, "waits", "ann")
	must(t, err)
	end := OperationRequest{Purpose: fleet.PurposeMaintenanceEnd}
	plan, _, err := l.PlanOperation(end, func(string) ([]string, error) { return []string{"c1", "c2"}, nil })
	must(t, err)
	if harms, _ := l.JobHarms(plan, nil); len(harms) != 1 || !slices.Equal(harms[0].Objects, []string{"c2"}) {
		t.Errorf("its end has the harms %v, want one to the node that reboots", harms)
	}
}
