package rollout

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// newMoveLab returns a lab whose held nodes c1 to c3 have left the profile compute for the profile storage.
func newMoveLab(t *testing.T, from, to fleet.Settings) *stageLab {
	l := newStageLab(t, to, from, fleet.Limits{})
	names := []string{"c1", "c2", "c3"}
	l.apply(fleet.HoldNodes{Names: names, Hold: true})
	for _, name := range names {
		n, _ := l.State.Node(name)
		n.Profiles = []string{"storage"}
		l.apply(fleet.Put(n))
		l.Scheduled.Nodes[name] = scheduler.Node{Drained: true, Own: true, Busy: true}
	}
	return l
}

func (l *stageLab) planMove(q RolloutRequest, nodes ...string) (fleet.Rollout, error) {
	q.Revision, q.MaxFailures = "latest", "100%"
	plan, err := l.Plan(q, func(string) ([]string, error) { return nodes, nil })
	plan.Waves = [][]string{nodes}
	return plan, err
}

func (l *stageLab) move(q RolloutRequest, nodes ...string) {
	l.t.Helper()
	plan, err := l.planMove(q, nodes...)
	if err != nil {
		l.t.Fatal(err)
	}
	l.run("move", plan)
}

// expectIn checks the scheduler of a node, and the stage that it has in the rollout "move".
func (l *stageLab) expectIn(when, node string, want fleet.Scheduler, stage fleet.Stage) {
	l.t.Helper()
	own, _ := l.State.Node(node)
	resolved, _ := l.State.Resolve(node)
	files, _ := l.State.For(node).Resolve(node)
	r, _ := l.State.Rollout("move")
	if got := l.State.SchedulerOf(own); got != want || resolved.Scheduler != want || files.Scheduler != want ||
		r.Progress[node].Stage != stage {
		l.t.Fatalf("%s: %s is in %q (resolved %q, its files %q) at the stage %q, want %q and %q",
			when, node, got, resolved.Scheduler, files.Scheduler, r.Progress[node].Stage, want, stage)
	}
}

// bootMoved gives a node a ready boot with the revision at which it is held.
func (l *stageLab) bootMoved(node string) {
	l.reach(fleet.PhaseReady, node)
	b := l.Latest[node]
	b.Phases = append([]fleet.PhaseEvent{{Phase: fleet.PhaseAgent, At: l.Now}}, b.Phases...)
	b.Config = l.State.HeldAt(node)
	l.Latest[node] = b
}

func inSlurm() fleet.Settings {
	return fleet.Settings{Scheduler: fleet.SchedulerSlurm, Drain: "samara-slurm drain"}
}

func inKubernetes() fleet.Settings { return fleet.Settings{Scheduler: fleet.SchedulerKubernetes} }

func TestNodeMovesOnlyOnceItIsDrained(t *testing.T) {
	for _, c := range [][2]fleet.Settings{{inSlurm(), inKubernetes()}, {inKubernetes(), inSlurm()}} {
		from, to := c[0].Scheduler, c[1].Scheduler
		l := newMoveLab(t, c[0], c[1])
		l.expectIn("while it is held", "c1", from, "")
		plan, _ := l.planMove(RolloutRequest{}, "c1")
		want := fmt.Sprintf("c1 from %s to %s, with the node's own image debian", from, to)
		if got := l.View(plan).Moves; len(got) != 1 || got[0] != want {
			t.Errorf("the plan has the moves %q, want %q", got, want)
		}
		l.run("move", plan)
		l.expectIn("while it has jobs", "c1", from, fleet.StageDrain)
		l.expect("while it has jobs")

		l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true, Own: true}
		l.pass(time.Minute)
		l.expectIn("without jobs", "c1", to, fleet.StageReboot)
		l.expect("without jobs", "reboot c1")
		if n, _ := l.State.Node("c1"); l.State.DrainOf(n, l.Latest["c1"]) != "" {
			t.Errorf("a node of %s gets the drain command of %s", from, to)
		}

		delete(l.Scheduled.Nodes, "c1")
		l.Scheduled.Unknown = map[string]bool{"c1": true}
		l.bootMoved("c1")
		l.pass(time.Minute)
		l.expectIn("while it is not known there", "c1", to, fleet.StageReturn)
		l.Scheduled.Nodes["c1"], l.Scheduled.Unknown = scheduler.Node{Unready: "starting"}, nil
		l.pass(time.Minute)
		l.expectIn("while it is not ready there", "c1", to, fleet.StageReturn)
		l.Scheduled.Nodes["c1"] = scheduler.Node{}
		l.pass(time.Minute)
		l.expectIn("at the end", "c1", to, fleet.StageDone)
	}
}

func TestNodeThatCannotBeDrainedStaysAndOneThatIsOffMoves(t *testing.T) {
	l := newMoveLab(t, inSlurm(), inKubernetes())
	l.kill("c2")
	l.Scheduled.Unknown = map[string]bool{"c1": true}
	l.Scheduled.Nodes["c3"] = scheduler.Node{Drained: true}
	l.Scheduled.Nodes["c2"] = scheduler.Node{Asleep: true}
	l.move(RolloutRequest{}, "c1", "c2", "c3")
	l.expectIn("while its scheduler may wake it", "c2", fleet.SchedulerSlurm, fleet.StageDrain)
	l.Scheduled.Nodes["c2"] = scheduler.Node{Asleep: true, Drained: true}
	l.bootMoved("c3")
	l.pass(time.Minute)
	if r, _ := l.State.Rollout("move"); r.State != fleet.RolloutDone {
		t.Fatalf("the rollout is %s: %s", r.State, r.Reason)
	}
	l.expectIn("after a failed drain", "c1", fleet.SchedulerSlurm, fleet.StageFailed)
	l.expectIn("while it is off", "c2", fleet.SchedulerKubernetes, fleet.StageSkipped)
}

func TestHeldNodeKeepsItsImageUntilItMoves(t *testing.T) {
	l := newMoveLab(t, inSlurm(), inKubernetes())
	_, version, _ := l.State.ImageVersion(fleet.ImageRef{Name: "debian"})
	version.Number = 0
	l.apply(&fleet.AddImageVersion{Image: "worker", Holders: []string{"head1"}, Version: version})
	n, _ := l.State.Node("c1")
	n.Image.Name = "worker"
	l.apply(fleet.Put(n))
	l.move(RolloutRequest{}, "c1")
	for _, want := range []string{"debian", "worker"} {
		if n, _ := l.State.Resolve("c1"); n.Image.Name != want {
			t.Errorf("it boots %s, want %s", n.Image, want)
		}
		l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true}
		l.pass(time.Minute)
	}
}

func TestRenamedNodeIsNotTakenForDrained(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, inKubernetes(), fleet.Limits{})
	b := l.Latest["c1"]
	b.EnrolledAs = "old"
	l.Latest["c1"], l.Scheduled.Nodes["c1"] = b, scheduler.Node{Drained: true}
	l.start("reboot", OperationRequest{Purpose: fleet.PurposeReboot}, "c1")
	if r, _ := l.State.Rollout("reboot"); !strings.Contains(r.Failed["c1"], "under the name old") {
		t.Errorf("got the failures %v, want one for the old name", r.Failed)
	}
	l.expect("after the failure")
}

func TestNodeThatWasRenamedInItsMaintenanceReboots(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, inKubernetes(), fleet.Limits{})
	l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true, Own: true}
	l.start("out", OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "rename"}, "c1")
	b := l.Latest["c1"]
	b.EnrolledAs = "old"
	l.Latest["c1"] = b
	l.start("back", OperationRequest{Purpose: fleet.PurposeMaintenanceEnd}, "c1")
	l.expect("at the end of the maintenance", "reboot c1")
}

func TestOnlyARebootWithTheRevisionMovesANode(t *testing.T) {
	l := newMoveLab(t, inSlurm(), inKubernetes())
	_, err := l.planMove(RolloutRequest{Method: fleet.MethodRefresh}, "c1")
	if err == nil || !strings.Contains(err.Error(), "only a reboot moves c1") {
		t.Errorf("a refresh: got %v, want a refusal", err)
	}
	_, err = l.Plan(RolloutRequest{Image: fleet.ImageRef{Name: "debian"}}, func(string) ([]string, error) {
		return []string{"c1"}, nil
	})
	if err == nil || !strings.Contains(err.Error(), "a hold keeps the image of c1") {
		t.Errorf("an image: got %v, want a refusal", err)
	}
}

func TestOnlyThePlanOfARevisionListsMoves(t *testing.T) {
	play(t, func(s *scenario) []string {
		return s.view().Moves
	}, `
		hold, set scheduler=kubernetes:
			plan revision c[1-2] => c1 from no scheduler to kubernetes
			plan restart => -
		set scheduler=kubernetes, hold, set scheduler=:
			plan restart => -
			plan revision config=999 => -
	`)
}
