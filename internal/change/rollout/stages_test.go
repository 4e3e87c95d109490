package rollout

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A stageLab is a leader with the ready nodes s1 to s3 of the profile storage, and c1 to c3 of compute. Only the test
// changes its nodes. test/suites/simulation has machines that act.
type stageLab struct {
	Cluster
	t     *testing.T
	runs  map[string]*Run
	asked []string // such as "cycle c1"
	late  string   // a node that does not report
	mute  bool     // the scheduler does not answer
	hangs bool     // BMCs do not answer

	viewAt  time.Time               // when the scheduler was last asked; zero for now
	answers map[string]power.Result // by what is asked; all else succeeds
}

func newStageLab(t *testing.T, storage, compute fleet.Settings, limits fleet.Limits) *stageLab {
	l := &stageLab{t: t, runs: map[string]*Run{}}
	l.Now, l.Latest, l.Broken = time.Now().UTC(), map[string]fleet.Boot{}, map[string]string{}
	l.Scheduled.Nodes = map[string]scheduler.Node{}
	var nodes []fleet.Node
	for _, name := range []string{"s1", "s2", "s3", "c1", "c2", "c3"} {
		n := fleet.Node{Name: name, Profiles: []string{map[byte]string{'s': "storage", 'c': "compute"}[name[0]]}}
		n.Image, n.Repair, n.BMC.Template = fleet.ImageRef{Name: "debian"}, new(true), "bmc"
		nodes = append(nodes, n)
		l.reach(fleet.PhaseReady, name)
	}
	l.State = statetest.Cluster(t,
		fleet.Put(fleet.Profile{Name: "storage", Settings: storage}, fleet.Profile{Name: "compute", Settings: compute}),
		fleet.Put(nodes...), fleet.Put(fleet.ClusterSettings{Limits: limits}))
	l.Now = l.Now.Add(time.Hour)
	l.pass(time.Second)
	return l
}

func afterStorage() fleet.Settings { return fleet.Settings{After: []string{"storage"}} }

// reach gives nodes a new boot that has come as far as a phase.
func (l *stageLab) reach(phase fleet.Phase, nodes ...string) {
	for _, node := range nodes {
		l.Latest[node] = fleet.Boot{Node: node, LastSeen: l.Now, Phases: []fleet.PhaseEvent{{Phase: phase, At: l.Now}}}
	}
	withUsers(l.Latest, new(false), nodes...)
}

func (l *stageLab) kill(nodes ...string) {
	for _, node := range nodes {
		b := l.Latest[node]
		b.Lost = l.Now
		l.Latest[node], l.Broken[node] = b, "dead"
	}
}

func (l *stageLab) apply(c fleet.Command) {
	l.t.Helper()
	var err error
	if l.State, err = l.State.Apply(fleet.Entry{Command: c, At: l.Now}, l.State.Revision()+1); err != nil {
		l.t.Fatalf("%+v: %v", c, err)
	}
}

// start starts an operation, and lets it come as far as it can.
func (l *stageLab) start(name string, q OperationRequest, nodes ...string) {
	l.t.Helper()
	plan, _, err := l.PlanOperation(q, func(string) ([]string, error) { return nodes, nil })
	if err != nil {
		l.t.Fatal(err)
	}
	l.run(name, plan)
}

func (l *stageLab) repair(name, node string) {
	l.run(name, PlanRepair(l.State, node, "dead", "", false))
}

func (l *stageLab) run(name string, plan fleet.Rollout) {
	plan.Name = name
	l.apply(fleet.StartRollout{Rollout: plan})
	l.pass(time.Minute)
}

// pass lets some time pass in ten turns. Agents report, and BMCs do what they are asked.
func (l *stageLab) pass(d time.Duration) {
	for range 10 {
		l.Now = l.Now.Add(d / 10)
		for node, b := range l.Latest {
			if b.Lost.IsZero() && b.Reached(fleet.PhaseAgent) && node != l.late {
				b.LastSeen = l.Now
				l.Latest[node] = b
			}
		}
		for one := range l.State.Operations() {
			if IsActive(one) {
				l.turn(one)
			}
		}
	}
}

func (l *stageLab) turn(one fleet.Rollout) {
	run := l.runs[one.Name]
	if run == nil {
		run = NewRun(l.Now.Add(-time.Hour))
		run.TakeWave(false, l.Now)
		l.runs[one.Name] = run
	}
	c := l.Cluster
	c.Scheduled.At = cmp.Or(l.viewAt, l.Now)
	if l.mute {
		c.Scheduled = scheduler.View{At: l.Now, Failures: map[fleet.Scheduler]string{fleet.SchedulerSlurm: "no answer"}}
	}
	due := run.Next(one, c)
	for _, a := range slices.Sorted(maps.Keys(due.Switch)) {
		for _, node := range due.Switch[a] {
			l.asked = append(l.asked, string(a)+" "+node)
			if !l.hangs {
				result := l.answers[string(a)+" "+node]
				result.Node = node
				run.Switched(a, result, l.Now)
			}
		}
	}
	for _, node := range due.Look {
		run.Looked(power.Result{Node: node, State: l.answers["status "+node].State}, l.Now)
	}
	if due.Step != nil {
		l.apply(*due.Step)
	}
}

// expect checks what was asked of agents and BMCs since its last call.
func (l *stageLab) expect(when string, want ...string) {
	l.t.Helper()
	if !slices.Equal(l.asked, want) {
		l.t.Fatalf("%s: asked for %q, want %q", when, l.asked, want)
	}
	l.asked = nil
}

func (l *stageLab) view(name string) RolloutView {
	one, _ := l.State.Rollout(name)
	return l.View(one)
}

func cycle() OperationRequest {
	return OperationRequest{Purpose: fleet.PurposeReboot, Power: power.Cycle}
}

func powerOn() OperationRequest { return OperationRequest{Purpose: fleet.PurposePowerOn} }

func TestOperationsShareABudgetWithDeadNodes(t *testing.T) {
	l := newStageLab(t, fleet.Settings{MaxDown: "2"}, fleet.Settings{}, fleet.Limits{})
	l.kill("s3")
	l.start("a", cycle(), "s1")
	l.start("b", cycle(), "s2")
	l.expect("with s3 dead", "cycle s1")
	l.reach(fleet.PhaseReady, "s1")
	l.pass(time.Minute)
	l.expect("when s1 is back", "cycle s2")
}

func TestDrainedNodeKeepsRunningIfAnotherHasDiedMeanwhile(t *testing.T) {
	l := newStageLab(t, fleet.Settings{MaxDown: "1", Scheduler: fleet.SchedulerSlurm}, fleet.Settings{}, fleet.Limits{})
	l.start("a", cycle(), "s1")
	l.kill("s2")
	l.Scheduled.Nodes["s1"] = scheduler.Node{Drained: true, Own: true}
	l.pass(time.Minute)
	l.expect("while s2 is dead")
	l.reach(fleet.PhaseReady, "s2")
	l.pass(time.Minute)
	l.expect("when s2 is back", "cycle s1")
}

func TestNodeWhoseReportIsLateUsesTheBudgetAndIsNotTaken(t *testing.T) {
	l := newStageLab(t, fleet.Settings{MaxDown: "1"}, fleet.Settings{}, fleet.Limits{})
	l.late = "s1"
	l.pass(time.Minute)
	l.start("a", cycle(), "s1", "s2")
	l.expect("while s1 may be down")
	l.late = ""
	l.pass(time.Minute)
	l.expect("when s1 reports again", "cycle s1")
}

func TestOperationsGiveWayToAStopOfTheCluster(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
	l.start("stop", OperationRequest{Purpose: fleet.PurposeClusterStop})
	l.apply(fleet.SetRollout{Name: "stop", State: fleet.RolloutPaused})
	l.start("a", cycle(), "c1")
	l.apply(fleet.SetRollout{Name: "stop", State: fleet.RolloutRunning})
	l.asked, l.Scheduled.Nodes["c1"] = nil, scheduler.Node{Drained: true, Own: true}
	l.pass(time.Minute)
	l.expect("when c1 is drained", "soft c1")
}

func TestClusterStopsAndStartsInOrderAndAtItsPace(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, afterStorage(), fleet.Limits{MaxStarting: 2})
	l.start("stop", OperationRequest{Purpose: fleet.PurposeClusterStop})
	l.expect("in the stop", "soft c1", "soft c2", "soft c3", "soft s1", "soft s2", "soft s3")
	l.kill("s1", "s2", "s3", "c1", "c2", "c3")
	l.start("start", OperationRequest{Purpose: fleet.PurposeClusterStart})
	l.expect("at first", "on s1", "on s2")
	l.reach(fleet.PhaseReady, "s1", "s2")
	l.pass(time.Minute)
	l.expect("while storage lacks a node", "on s3")
	l.reach(fleet.PhaseReady, "s3")
	l.pass(time.Minute)
	l.expect("when storage is ready", "on c1", "on c2")
}

func TestClusterStartPausesInAnotherEpoch(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{MaxStarting: 1})
	l.start("stop", OperationRequest{Purpose: fleet.PurposeClusterStop})
	l.kill("s1", "s2", "s3", "c1", "c2", "c3")
	l.start("start", OperationRequest{Purpose: fleet.PurposeClusterStart})
	l.asked, l.Epoch = nil, "next"
	l.reach(fleet.PhaseReady, "c1")
	l.pass(time.Minute)
	if l.expect("after the outage"); l.view("start").State != fleet.RolloutPaused {
		t.Errorf("the start is %s, want paused", l.view("start").State)
	}
}

func TestNewLeaderKeepsThePaceForANodeThatLostItsPowerAgain(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{MaxStarting: 1})
	l.kill("c1", "c2")
	l.start("a", powerOn(), "c1", "c2")
	l.reach(fleet.PhaseBooted, "c1") // it runs its burn-in
	l.pass(time.Minute)
	l.expect("at first", "on c1", "on c2")
	l.kill("c1")
	l.reach(fleet.PhasePower, "c2")
	clear(l.runs)
	l.pass(time.Minute)
	l.expect("under a new leader", "on c2")
}

func TestOperationsThatHoldEachOthersNodesDoNotDeadlock(t *testing.T) {
	l := newStageLab(t, fleet.Settings{MaxDown: "1", Scheduler: fleet.SchedulerSlurm},
		fleet.Settings{After: []string{"storage"}, Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
	l.start("reboot", cycle(), "c1")
	l.kill("s1")
	l.start("off", OperationRequest{Purpose: fleet.PurposePowerOff}, "s1", "c1")
	l.start("on", powerOn(), "s1")
	l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true, Own: true}
	l.pass(time.Minute)
	l.expect("when c1 is drained", "soft c1")
}

func TestOperationIsStalledByNodesThatAStalledOneHolds(t *testing.T) {
	l := newStageLab(t, fleet.Settings{},
		fleet.Settings{After: []string{"storage"}, MaxDown: "1", Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
	l.start("a", cycle(), "c1")
	l.start("b", OperationRequest{Purpose: fleet.PurposePowerOff}, "c2")
	if got := l.view("b").Stalled; got != "" {
		t.Errorf("while c1 waits for its jobs, b is stalled by %q", got)
	}
	l.kill("s1")
	if got := l.view("b").Stalled; !strings.Contains(got, "has c1 down") {
		t.Errorf("while c1 waits for dead storage, b is stalled by %q, want the budget", got)
	}
}

func TestRollbackSaysThatItsDeadNodesWaitForStorage(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, afterStorage(), fleet.Limits{})
	died := l.Now
	l.pass(time.Minute)
	l.kill("s1", "c1")
	l.run("back", fleet.Rollout{Waves: [][]string{{"c1"}}, Undoes: []time.Time{died}, Timeout: time.Hour})
	if got := l.view("back").Stalled; !strings.Contains(got, "lacks s1") {
		t.Errorf("the rollback is stalled by %q, want s1", got)
	}
}

func TestMaintenanceOfADeadNodeEndsWithoutAReboot(t *testing.T) {
	l := newStageLab(t, fleet.Settings{MaxDown: "1"}, fleet.Settings{}, fleet.Limits{})
	l.start("out", OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "fan"}, "s1")
	l.kill("s1", "s2")
	l.start("back", OperationRequest{Purpose: fleet.PurposeMaintenanceEnd, NoReboot: true}, "s1")
	l.expect("after the end")
	if v := l.view("back"); v.State != fleet.RolloutDone || v.CountReady() != 1 || l.State.InMaintenance("s1") {
		t.Errorf("the end is %s, and s1 is in maintenance: %t", v.Summary(), l.State.InMaintenance("s1"))
	}
}

func TestRolloutLeavesANodeAloneWhoseMaintenanceEndsDuringItsWave(t *testing.T) {
	for _, what := range []string{"image", "revision"} {
		for _, staged := range []bool{false, true} {
			l := newRolloutLab(t, 2)
			l.set(func(n *fleet.Node) { n.Drain = "wait-for-jobs" }, "n0001")
			r := fleet.Rollout{Name: "r", Waves: [][]string{{"n0000", "n0001"}}, Timeout: time.Hour}
			r.Image = l.image
			if what == "revision" {
				r.Target = fleet.Target{Config: l.state.LastEdit()}
				l.set(func(n *fleet.Node) { n.Comment = "changed" })
			}
			l.apply(fleet.StartRollout{Rollout: r})
			l.begin(OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Select: "n0001", Reason: "fan"})
			l.apply(fleet.StepRollout{Name: "r", Begin: 1, Staged: staged})
			l.begin(OperationRequest{Purpose: fleet.PurposeMaintenanceEnd, Select: "n0001"})

			l.pass(10 * time.Second)
			n, _ := l.state.Resolve("n0001")
			if command := l.state.DrainOf(n, l.latest["n0001"]); command != "" {
				t.Errorf("%s, staged %t: n0001 is to reboot after %q", what, staged, command)
			}
			if failure := l.pass(3 * time.Hour).Failed["n0001"]; failure != "" || l.reboots["n0001"] > 0 {
				t.Errorf("%s, staged %t: n0001 has %d reboots and the failure %q", what, staged, l.reboots["n0001"], failure)
			}
		}
	}
}

func TestNodeThatRebootsWhileTheLeaderStallsIsNotRebootedAgain(t *testing.T) {
	l := newStageLab(t, fleet.Settings{Drain: "wait-for-jobs"}, fleet.Settings{}, fleet.Limits{})
	l.apply(fleet.StartRollout{Rollout: fleet.Rollout{
		Name: "a", Purpose: fleet.PurposeReboot, Stages: []fleet.Stage{fleet.StageReboot},
		Waves: [][]string{{"s1"}}, Timeout: time.Hour,
	}})
	for range 2 {
		l.turn(l.view("a").Rollout)
	}
	if stage := l.view("a").Progress["s1"].Stage; stage != fleet.StageReboot {
		t.Fatalf("s1 is in the stage %q", stage)
	}
	l.Now = l.Now.Add(15 * time.Second)
	l.reach(fleet.PhaseKernel, "s1")
	l.pass(time.Minute)
	l.expect("while it boots")
}

func TestControllerWithoutALeaderEndsNoWithdrawal(t *testing.T) {
	l := newStageLab(t, fleet.Settings{Drain: "wait-for-jobs"}, fleet.Settings{}, fleet.Limits{})
	for _, hasLeader := range []bool{false, true} {
		x := &agentreport.Exchange{State: l.State}
		x.Node, _ = l.State.Node("s1")
		x.Report.Health.Withdrawal = fleet.WithdrawalDrained
		AnswerReport(x)
		KeepWithdrawal(func() bool { return hasLeader })(x)
		if got := x.Answer.Withdrawal; (got == nil) != hasLeader || got != nil && got.Drain != "wait-for-jobs" {
			t.Errorf("has a leader: %t; the withdrawal is %+v", hasLeader, got)
		}
	}
}

func TestOperationNamesTheDrainsOfOthersThatStay(t *testing.T) {
	slurm := fleet.Settings{Scheduler: fleet.SchedulerSlurm}
	l := newStageLab(t, slurm, fleet.Settings{}, fleet.Limits{})
	l.Scheduled.Nodes = map[string]scheduler.Node{"s1": {Drained: true, Reason: "bad cable"}, "s2": {}}
	l.kill("s1", "s2")
	l.start("on", powerOn(), "s1", "s2")
	l.reach(fleet.PhaseReady, "s1", "s2")
	l.pass(time.Minute)
	if v := l.view("on"); v.State != fleet.RolloutDone || !strings.Contains(v.Reason, "keeps s1 out of service") {
		t.Errorf("the operation is %s: %q", v.State, v.Reason)
	}
}

func TestOperationNamesABMCThatHasNotAnswered(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{})
	l.kill("s1")
	l.hangs = true
	l.start("on", powerOn(), "s1")
	if waits := l.view("on").Waits; len(waits) != 1 || !strings.Contains(waits[0].Reason, "BMC has not confirmed") {
		t.Errorf("it waits for %v", waits)
	}
	l.pass(time.Hour)
	if failure := l.view("on").Failed["s1"]; !strings.Contains(failure, "has not answered") {
		t.Errorf("s1 has the failure %q", failure)
	}
}

func TestRolloutGetsAnotherNameThanTheRebootBeforeIt(t *testing.T) {
	l := newRolloutLab(t, 2)
	reboot, _ := l.plan(OperationRequest{Purpose: fleet.PurposeReboot, Select: "n0000"})
	l.apply(fleet.StartRollout{Rollout: reboot})
	plan, err := l.cluster().Plan(RolloutRequest{Select: "n0001"}, hostlist.Expand)
	if err != nil {
		t.Fatal(err)
	}
	l.apply(fleet.StartRollout{Rollout: plan}) // fails the test if the name is taken
}

func TestMachineThatStillShutsDownIsSwitchedOnAfterThat(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{})
	b := l.Latest["c1"]
	b.ShuttingDown = true
	l.Latest["c1"] = b
	l.start("on", powerOn(), "c1")
	l.expect("while it still reports", "on c1")
	b.ShuttingDown, b.Lost, b.PoweredOff, b.PoweredOffBy = false, l.Now, l.Now, "slurm"
	l.Latest["c1"] = b
	l.pass(10 * time.Second)
	l.expect("once it is silent", "on c1")
	l.reach(fleet.PhaseReady, "c1")
	l.pass(time.Minute)
	l.expect("once it is back")
	if v := l.view("on"); v.State != fleet.RolloutDone || len(v.Failed) > 0 {
		t.Errorf("the operation is %s", v.Summary())
	}
}

func TestStopNamesAMachineThatCannotBeSwitchedOffBeforeItGivesUp(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, afterStorage(), fleet.Limits{})
	l.hangs = true
	l.start("stop", OperationRequest{Purpose: fleet.PurposeClusterStop})
	l.runs["stop"].Switched(power.Soft, power.Result{Node: "c2", Error: "no answer"}, l.Now)
	l.pass(time.Minute)
	if got, want := l.view("stop").Stalled, "c2 cannot be switched off so far: no answer"; got != want {
		t.Errorf("it is stalled by %q, want %q", got, want)
	}
}

func TestMachineIsNotSwitchedOnIfItsMaintenanceHasBegunSinceTheCommand(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{MaxStarting: 1})
	l.kill("c1", "c2")
	l.start("on", powerOn(), "c1", "c2")
	l.expect("at first", "on c1")
	l.start("fan", OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "fan"}, "c2")
	l.reach(fleet.PhaseReady, "c1")
	l.pass(time.Minute)
	l.expect("when its turn has come")
	l.start("again", powerOn(), "c2")
	l.expect("after a later command", "on c2")
}

func TestNodeThatWasJustSwitchedOffUsesTheBudgetDespiteALateReport(t *testing.T) {
	l := newStageLab(t, fleet.Settings{MaxDown: "1"}, fleet.Settings{}, fleet.Limits{})
	b := l.Latest["s1"]
	b.ShuttingDown = true
	l.Latest["s1"] = b
	l.start("cycle", cycle(), "s2")
	l.expect("while s1 may be down")
}

func TestNewLeaderKeepsTheOrderForANodeThatLostItsPowerAgain(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, afterStorage(), fleet.Limits{})
	l.kill("c1")
	l.start("on", powerOn(), "c1")
	l.expect("at first", "on c1")
	l.kill("s1")
	clear(l.runs)
	l.pass(time.Minute)
	l.expect("without its storage")
	l.reach(fleet.PhaseReady, "s1")
	l.pass(time.Minute)
	l.expect("with it", "on c1")
}

func TestNodeThatAStopCannotSwitchOffGetsNoJobsUntilThatEnds(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, afterStorage(), fleet.Limits{})
	l.hangs = true
	l.start("stop", OperationRequest{Purpose: fleet.PurposeClusterStop})
	for range maxTries {
		l.runs["stop"].Switched(power.Soft, power.Result{Node: "c2", Error: "no answer"}, l.Now)
		l.pass(time.Minute)
	}
	n, _ := l.State.Node("c2")
	if failure := l.view("stop").Failed["c2"]; failure == "" || l.State.WithdrawalOf(n, l.Latest["c2"]) == nil {
		t.Errorf("c2 has the failure %q, and is withheld by %q", failure, l.State.Withholds("c2"))
	}
	l.apply(fleet.SetRollout{Name: "stop", State: fleet.RolloutAborted})
	if reason := l.State.Withholds("c2"); reason != "" {
		t.Errorf("after the abort, c2 is withheld by %q", reason)
	}
}

func TestAWaitingNodeEntersTheFirstStageThatItNeeds(t *testing.T) {
	play(t, nextTurn, `
		reboot:
			=> c1 to reboot
			paused => -
			slurm => c1 to drain
			set drain=wait => c1 to reboot
			set drain=wait, health withdrawal=drained => c1 to drain
			set drain=wait, unseen => c1 to drain
			health withdrawal=drained => c1 to reboot
			elect => c1 to reboot
			elect, unseen => -
			unconfirmed => -
			paused, slurm, in reboot, boots => c1 to return
			slurm, in drain, unknown, quarantined, after 5s => c1 fails: * | done
		power-on:
			=> wake c1
			slurm, after 5s => c1 to done | done
			compute after=storage, s1 dies, after 5s => c1 to done | done
			unconfirmed => -
		power-on, elect, unseen:
			=> c1 to start
			set rack=r1 => c1 to start
			set rack=r1 rack_max_starting=5 => -
			cluster max_starting=5 => -
		maintenance, maintenance-end stages=return, elect, unseen => c1 to done | done
		set drain=wait, hold, set scheduler=kubernetes, revision => c1 to drain
		staged, prefetch store=cache, rollout prefetch=true => wake c1
		power-on, elect, unseen, set netboot=false => c1 to start
		compute after=storage, cluster-stop, in done, finish, cluster-start:
			after 5s => c1 to done | done
			s1 dies, after 5s => -
	`)
}
