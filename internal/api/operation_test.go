package api

import (
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

func TestOnlyOperatorsReadTheEvidenceOfARepair(t *testing.T) {
	rig := newSite(t)
	const line = "a line of the log"
	plan := rollout.PlanRepair(rig.State(), "g4", "it stopped reporting", line, false)
	propose(t, rig.memory, fleet.StartRollout{Rollout: plan})
	viewer := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "val"})
	for c, want := range map[*Client]bool{rig.local(t): true, viewer: false} {
		report, err := ReportRollout.Get(t.Context(), c, plan.Name)
		if err != nil || (report.Evidence == line) != want {
			t.Errorf("the report has the evidence %q (%v), want it: %t", report.Evidence, err, want)
		}
	}
	list, err := viewer.Operations(t.Context(), "")
	activity, _ := GetActivity.Get(t.Context(), viewer)
	text, _ := json.Marshal([]any{list, activity})
	if err != nil || len(list) != 1 || strings.Contains(string(text), line) {
		t.Errorf("a viewer reads %s (%v), want one operation without its evidence", text, err)
	}
}

func TestTheReportOfARepairListsItsOwnSteps(t *testing.T) {
	rig := newSite(t)
	plan := rollout.PlanRepair(rig.State(), "g4", "it stopped reporting", "", false)
	propose(t, rig.memory, fleet.StartRollout{Rollout: plan})
	for _, e := range []events.Event{
		{Kind: events.KindRepair, Subject: "operation/" + plan.Name, Text: "began"},
		{Kind: events.KindPower, Text: "lamp on"},
		{Kind: events.KindPower, Subject: "operation/" + plan.Name, Text: "power reset"},
	} {
		e.Nodes = "g4"
		rig.server.Events.Record(e)
	}
	report, err := ReportRollout.Get(t.Context(), rig.local(t), plan.Name)
	if steps := report.Steps; err != nil || len(steps) != 2 || steps[0].Text != "began" || steps[1].Text != "power reset" {
		t.Errorf("got the steps %+v (%v), want its beginning and its reset", steps, err)
	}
}

func TestARepeatedRequestStartsOneOperation(t *testing.T) {
	rig := newSite(t)
	q := OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Select: "g4", Reason: "fan"}
	var names []string
	for range 2 {
		v, err := StartOperation.Send(t.Context(), rig.local(t), q, ChangeOptions{RequestID: "once"})
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, v.Name)
	}
	all, err := rig.local(t).Operations(t.Context(), "")
	if err != nil || len(all) != 1 || names[0] != all[0].Name || names[1] != all[0].Name {
		t.Errorf("the answers name %v, and the list has %d operations (%v)", names, len(all), err)
	}
}

func TestANodeThatDrainsItselfAfterABootIsListedAsDraining(t *testing.T) {
	rig := newSite(t)
	q := OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Select: "g[1-3]", Reason: "fan"}
	v, err := StartOperation.Send(t.Context(), rig.local(t), q, ChangeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	propose(t, rig.memory, fleet.StepRollout{Name: v.Name, Begin: 1, Staged: true})
	done := map[string]fleet.Stage{"g1": fleet.StageDone, "g2": fleet.StageDone, "g3": fleet.StageDone}
	propose(t, rig.memory, fleet.StepRollout{Name: v.Name, Stages: done, After: rig.State().LastStep()})
	draining := fleet.HealthReport{Withdrawal: fleet.WithdrawalDraining}
	rig.latest = map[string]fleet.Boot{
		"g1": {LastSeen: time.Now(), Health: draining},
		"g2": {LastSeen: time.Now(), Health: draining, PoweredOff: time.Now()},
		"g3": {LastSeen: time.Now()},
	}
	all, err := ListMaintenance.Get(t.Context(), rig.local(t))
	if err != nil || len(all) != 3 || all[0].Stage != fleet.StageDrain || all[1].Stage+all[2].Stage != "" {
		t.Errorf("got %+v (%v), want that only g1 is draining", all, err)
	}
}

func TestALimitedTechnicianSeesOnlyTheirNodesInAResult(t *testing.T) {
	rig, tim := limitedRig(t)
	rig.moveToRack(t, "r1", "g4")
	change := fleet.UpdateChange{Nodes: []string{"g4", otherNode}, From: map[string]string{"a": "1"}}
	change.To = map[string]string{"a": "2"}
	update := &fleet.Update{Flash: "flash", Changes: []fleet.UpdateChange{change}}
	propose(t, rig.memory, fleet.StartRollout{Rollout: fleet.Rollout{
		Name: "shared", Waves: [][]string{{otherNode}, {"g4"}}, Timeout: time.Hour,
		Update: update, Method: fleet.MethodReboot,
	}}, fleet.StepRollout{Name: "shared", Begin: 1}, fleet.StepRollout{
		Name: "shared", State: fleet.RolloutPaused, Reason: otherNode + " failed", Failed: map[string]string{otherNode: "x"},
	})
	foreign := rig.maintain(t, "g2")
	for _, name := range []string{"shared", foreign} {
		propose(t, rig.memory, fleet.SetRollout{Name: name, State: fleet.RolloutAborted})
		one, _ := rig.State().Rollout(name)
		propose(t, rig.memory, rollout.Cluster{State: rig.State()}.Freeze(one, func(string) []fleet.Boot { return nil }))
	}
	for c, seesAll := range map[*Client]bool{rig.local(t): true, tim: false} {
		report, err := ReportRollout.Get(t.Context(), c, "shared")
		rows, _ := ListReports.Get(t.Context(), c)
		operations, _ := c.Operations(t.Context(), "shared")
		rollouts, _ := ListRollouts.Get(t.Context(), c)
		for _, answer := range []any{report, rows, operations, rollouts} {
			text, _ := json.Marshal(answer)
			if err != nil || !strings.Contains(string(text), "g4") || strings.Contains(string(text), otherNode) != seesAll {
				t.Errorf("got %s (%v), want g4, and %s: %t", text, err, otherNode, seesAll)
			}
		}
		if _, err := ReportRollout.Get(t.Context(), c, foreign); (err == nil) != seesAll || (len(rows) == 2) != seesAll {
			t.Errorf("%s: got %v and %d reports, want to see it: %t", foreign, err, len(rows), seesAll)
		}
	}
}

func TestAStopThatEndsJobsReplacesARunningStopOrStart(t *testing.T) {
	stop := OperationRequest{Purpose: fleet.PurposeClusterStop}
	ups := stop
	ups.Deadline, ups.EndJobs = rollout.AtOnce, true
	for name, before := range map[string][]OperationRequest{
		"a stop":  {stop},
		"a start": {stop, {Purpose: fleet.PurposeClusterStart}},
	} {
		t.Run(name, func(t *testing.T) {
			rig := newSite(t)
			n, _ := rig.State().Node("g4")
			n.BMC.Address = netip.MustParseAddr("192.0.2.9")
			propose(t, rig.memory, fleet.Put(n))
			send := func(q OperationRequest, o ChangeOptions) RolloutView {
				t.Helper()
				v, err := StartOperation.Send(t.Context(), rig.local(t), q, o)
				if err != nil {
					t.Fatal(err)
				}
				return v
			}
			rig.latest = map[string]fleet.Boot{"g4": {Node: "g4", LastSeen: time.Now()}}
			var last RolloutView
			for _, q := range before {
				if last.Name != "" {
					propose(t, rig.memory, fleet.SetRollout{Name: last.Name, State: fleet.RolloutPaused})
				}
				last = send(q, ChangeOptions{})
			}
			rig.latest = nil // g4 is off by now
			_, err := StartOperation.Send(t.Context(), rig.local(t), stop, ChangeOptions{})
			if !errors.Is(err, fleet.ErrExists) {
				t.Errorf("a stop that waits for jobs gets %v, want a refusal", err)
			}
			revision := rig.State().Revision()
			if send(ups, ChangeOptions{DryRun: true}); rig.State().Revision() != revision {
				t.Error("a dry run has changed the state")
			}
			v := send(ups, ChangeOptions{})
			replaced, _ := rig.State().Rollout(last.Name)
			if v.State != fleet.RolloutRunning || replaced.State != fleet.RolloutAborted || !slices.Contains(v.Ran, "g4") {
				t.Errorf("it is %s and remembers %v, and the earlier one is %s", v.State, v.Ran, replaced.State)
			}
			if again := send(ups, ChangeOptions{}); again.Name != v.Name {
				t.Errorf("the same command starts %s, want it to follow %s", again.Name, v.Name)
			}
		})
	}
}
