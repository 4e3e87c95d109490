package api

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

func TestStatusShowsThatARolloutWasRolledBack(t *testing.T) {
	rig := newSite(t)
	image := fleet.ImageRef{Name: "debian", Version: 1}
	propose(t, rig.memory, fleet.StartRollout{Rollout: fleet.Rollout{Name: "r1", Target: fleet.Target{Image: image}, Rollback: fleet.Target{Image: image}, Waves: [][]string{{"g4"}}, Timeout: time.Hour}})
	propose(t, rig.memory, fleet.StepRollout{Name: "r1", Begin: 1})
	propose(t, rig.memory, fleet.StepRollout{Name: "r1", State: fleet.RolloutPaused, Reason: "1 nodes failed"})
	r, _ := rig.State().Rollout("r1")
	after := func(d time.Duration) []Problem {
		facts := problem.Facts{State: rig.State(), Now: r.Ended.Add(d)}
		return problem.Check(facts).Problems(problem.Query{Code: "rollout-rolled-back"})
	}
	problems := after(time.Hour)
	if len(problems) != 1 || !strings.Contains(problems[0].What, "1 nodes failed") {
		t.Fatalf("an hour later: %+v", problems)
	}
	if _, err := suggested.Command(problems[0].Fix, "samara rollout report r1"); err != nil {
		t.Error(err)
	}
	if problems := after(48 * time.Hour); len(problems) > 0 {
		t.Errorf("two days later: %+v", problems)
	}
}

func TestTheMethodOfARevisionFollowsFromWhatChanges(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*fleet.Node)
		want   fleet.Method
	}{
		"a runtime overlay": {func(n *fleet.Node) { n.RuntimeOverlays = []string{"munge"} }, fleet.MethodRefresh},
		"a system overlay":  {func(n *fleet.Node) { n.SystemOverlays = []string{"munge"} }, fleet.MethodReboot},
		"a kernel argument": {func(n *fleet.Node) { n.KernelArgs, n.Kexec = []string{"nosmt"}, new(true) }, fleet.MethodKexec},
	} {
		rig, now := newSite(t), time.Now()
		propose(t, rig.memory, fleet.HoldNodes{Names: []string{"g4"}, Hold: true})
		n, _ := rig.State().Node("g4")
		c.change(&n)
		propose(t, rig.memory, fleet.Put(n))
		latest := map[string]fleet.Boot{"g4": {Image: fleet.ImageRef{Name: "debian", Version: 1}, LastSeen: now}}
		cluster := rollout.Cluster{State: rig.State(), Now: now, Latest: latest}
		got, err := cluster.Plan(rollout.RolloutRequest{Revision: "latest", Select: "g4"}, hostlist.Expand)
		if err != nil || got.Method != c.want || fmt.Sprint(got.Waves) != "[[g4]]" {
			t.Errorf("%s: got %s for %v, %v; want %s for g4", name, got.Method, got.Waves, err, c.want)
		}
	}
}

func TestChangeNamesHeldNodes(t *testing.T) {
	rig := newSite(t)
	propose(t, rig.memory, fleet.HoldNodes{Names: []string{"g4"}, Hold: true})
	n, _ := rig.State().Node("g4")
	n.KernelArgs = []string{"nosmt"}
	got, err := rig.local(t).Edit(t.Context(), fleet.Put(n), ChangeOptions{})
	if err != nil || fmt.Sprint(got.Held) != "[g4]" || !strings.Contains(fmt.Sprint(got.Warnings), "g4: held") {
		t.Errorf("held %q, warnings %q, %v; want g4 in both", got.Held, got.Warnings, err)
	}
}

func TestBadRolloutsAreRefused(t *testing.T) {
	c := newSite(t).local(t)
	for want, q := range map[string]rollout.RolloutRequest{
		"not found":            {Select: "g4,nobody"},
		"want latest":          {Select: "g4", Revision: "newest"},
		"the state is at":      {Select: "g4", Revision: "99999"},
		"or a percentage":      {Select: "g4", MaxFailures: "NaN%"},
		"a version to return":  {Select: "g4", Rollback: true},
		"want one of":          {Select: "g4", Method: "kick"},
		"files of a revision":  {Select: "g4", Method: fleet.MethodRefresh},
		"node g4 has no BMC; ": {Select: "g4", Method: fleet.MethodPower},
	} {
		_, err := StartRollout.Send(t.Context(), c, q, ChangeOptions{DryRun: true})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%+v: got %v, want %q", q, err, want)
		}
	}
}

func TestAnAbortReturnsHoldsAndItsDryRunDoesNot(t *testing.T) {
	rig := newSite(t)
	c := rig.local(t)
	propose(t, rig.memory, fleet.HoldNodes{Names: []string{"g4"}, Hold: true})
	before := rig.State().HeldAt("g4")
	n, _ := rig.State().Node("g4")
	n.KernelArgs = []string{"nosmt"}
	propose(t, rig.memory, fleet.Put(n))
	plan, err := StartRollout.Send(t.Context(), c, rollout.RolloutRequest{Revision: "latest", Select: "g4"},
		ChangeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	propose(t, rig.memory, fleet.StepRollout{Name: plan.Name, Begin: 1})
	for _, step := range []struct {
		dryRun   bool
		returned int
		held     fleet.Revision
	}{{true, 1, plan.Config}, {false, 1, before}, {false, 0, before}} {
		got, err := SetRollout.Send(t.Context(), c, RolloutChange{State: fleet.RolloutAborted},
			ChangeOptions{DryRun: step.dryRun}, plan.Name)
		if err != nil {
			t.Fatal(err)
		}
		held := rig.State().HeldAt("g4")
		if got.State != fleet.RolloutAborted || len(got.Abort.Returned) != step.returned || held != step.held {
			t.Errorf("got %s, %+v and a hold at %d, want %+v", got.State, got.Abort, held, step)
		}
	}
}

// A forwardingStore has its changes committed elsewhere and does not apply them, as with a full disk.
type forwardingStore struct{ *memory }

func (s forwardingStore) Propose(context.Context, fleet.Entry) (fleet.Revision, error) {
	return s.State().Revision() + 1, nil
}

func TestAnAbortThatCannotReturnNodesIsAnError(t *testing.T) {
	rig := newRig(t, func(c *parts) { c.Store = forwardingStore{c.Store.(*memory)} })
	one := fleet.Rollout{Name: "r", Waves: [][]string{{"n1"}}, Timeout: time.Hour}
	one.Image = fleet.ImageRef{Name: "debian", Version: 1}
	propose(t, rig.memory, fleet.StartRollout{Rollout: one})
	_, err := SetRollout.Send(t.Context(), rig.local(t), RolloutChange{State: fleet.RolloutAborted}, ChangeOptions{}, "r")
	if err == nil || !strings.Contains(err.Error(), "repeat samara rollout abort r with --server") {
		t.Errorf("got %v, want it to be repeated elsewhere", err)
	}
}

func TestAHeldNodeIsExplainedAsItBootsAndKeepsItsHoldInARename(t *testing.T) {
	rig := newRig(t)
	c, ctx := rig.local(t), t.Context()
	propose(t, rig.memory, fleet.HoldNodes{Names: []string{"n1"}, Hold: true})
	n, _ := rig.State().Node("n1")
	n.KernelArgs = []string{"untried"}
	propose(t, rig.memory, putNodes(n))
	if e, err := ExplainNode.Get(ctx, c, "n1"); err != nil || len(e.Arguments) > 0 {
		t.Errorf("the held node boots with %q, %v; want no argument", e.Arguments, err)
	}
	done, err := PatchConfig.Send(ctx, c, Patch{Kind: "node", Select: "n1", Rename: "n2"}, ChangeOptions{})
	if err != nil || strings.Contains(strings.Join(done.Warnings, "\n"), "ends the hold") {
		t.Errorf("a rename warns of %q, %v; want the hold to go on", done.Warnings, err)
	}
	if e, err := ExplainNode.Get(ctx, c, "n2"); err != nil || len(e.Arguments) > 0 {
		t.Errorf("the renamed node boots with %q, %v; want no argument", e.Arguments, err)
	}
	done, err = PatchConfig.Send(ctx, c, Patch{Kind: "node", Select: "n2", Delete: true}, ChangeOptions{DryRun: true})
	if err != nil || !strings.Contains(strings.Join(done.Warnings, "\n"), "ends the hold of n2") {
		t.Errorf("a deletion warns of %q, %v; want the end of the hold", done.Warnings, err)
	}
}

func TestARenamedNodeKeepsTheFieldsThatSamaraWrote(t *testing.T) {
	rig := newRig(t)
	propose(t, rig.memory, fleet.SetFormat{Format: fleet.Format})
	n, _ := rig.State().Node("n1")
	n.Hardware.GPUs = 8
	propose(t, rig.memory, rig.State().Manage(fleet.Put(n), fleet.Manager{By: fleet.ByHardwareFill}))
	_, err := PatchConfig.Send(t.Context(), rig.local(t), Patch{Kind: "node", Select: "n1", Rename: "n2"}, ChangeOptions{})
	if n, _ := rig.State().Node("n2"); err != nil || n.Managed["hardware.gpus"].By != fleet.ByHardwareFill {
		t.Errorf("the renamed node has the managed fields %v, %v; want hardware.gpus", n.Managed, err)
	}
}

func TestEveryAnswerDescribesItsRollout(t *testing.T) {
	c, ctx, q := newSite(t).local(t), t.Context(), rollout.RolloutRequest{Name: "r1", Select: "g4"}
	check := func(v RolloutView, err error, want string) {
		t.Helper()
		d := v.Description
		if got := strings.TrimSpace(d.Name + " " + d.State + " " + d.Command); got != want || err != nil {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
	v, err := StartRollout.Send(ctx, c, q, ChangeOptions{DryRun: true})
	check(v, err, "r1 planned samara rollout start --reboot g4 --name r1")
	v, err = StartRollout.Send(ctx, c, q, ChangeOptions{})
	check(v, err, "r1 running")
	v, err = SetRollout.Send(ctx, c, RolloutChange{State: fleet.RolloutPaused}, ChangeOptions{}, "r1")
	check(v, err, "r1 paused")
	report, err := ReportRollout.Get(ctx, c, "r1")
	check(report.RolloutView, err, "r1 paused")
	v, err = SetRollout.Send(ctx, c, RolloutChange{State: fleet.RolloutAborted}, ChangeOptions{}, "r1")
	check(v, err, "r1 aborted")
	all, err := ListRollouts.Get(ctx, c)
	check(all[0], err, "r1 aborted")
}
