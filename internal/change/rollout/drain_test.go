package rollout

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func TestPowerIsCutOnlyIfNoJobCanRun(t *testing.T) {
	for name, c := range map[string]struct {
		seen scheduler.Node
		dead []string
		want []string
	}{
		"it is drained and idle":                 {scheduler.Node{Drained: true}, nil, []string{"cycle c1"}},
		"it is idle, and may get a job":          {scheduler.Node{}, nil, nil},
		"it has a job":                           {scheduler.Node{Drained: true, Busy: true}, nil, nil},
		"only the scheduler has lost it":         {scheduler.Node{Drained: true, Busy: true, Lost: true}, nil, nil},
		"only the controllers have lost it":      {scheduler.Node{Drained: true, Busy: true}, []string{"c1"}, nil},
		"both have lost it before it is drained": {scheduler.Node{Busy: true, Lost: true}, []string{"c1"}, nil},
		"both have lost it": {
			scheduler.Node{Drained: true, Busy: true, Lost: true}, []string{"c1"}, []string{"cycle c1"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newStageLab(t, fleet.Settings{}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
			l.Scheduled.Nodes["c1"] = c.seen
			l.kill(c.dead...)
			l.start("a", cycle(), "c1")
			l.expect("after a minute", c.want...)
		})
	}
}

func TestOnlyARecentViewOfTheSchedulerFromWithinTheDrainCounts(t *testing.T) {
	for name, c := range map[string]struct {
		asked, used time.Duration // after the start of the drain
		want        []string
	}{
		"from before the drain":    {-time.Second, time.Second, nil},
		"from within the drain":    {time.Second, 2 * time.Second, []string{"cycle c1"}},
		"from too long a time ago": {time.Second, time.Second + maxViewAge, nil},
	} {
		t.Run(name, func(t *testing.T) {
			l := newStageLab(t, fleet.Settings{}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
			plan, _, err := l.PlanOperation(cycle(), func(string) ([]string, error) { return []string{"c1"}, nil })
			if plan.Name = "a"; err != nil {
				t.Fatal(err)
			}
			l.apply(fleet.StartRollout{Rollout: plan})
			l.pass(time.Millisecond)
			l.Scheduled.Nodes["c1"], l.viewAt = scheduler.Node{Drained: true}, l.Now.Add(c.asked)
			l.Now = l.Now.Add(c.used)
			l.pass(time.Millisecond)
			l.expect("with that view", c.want...)
		})
	}
}

func TestNodeThatTheSchedulerDoesNotKnowKeepsItsPower(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
	l.Scheduled.Unknown = map[string]bool{"c1": true}
	l.start("a", cycle(), "c1")
	l.expect("without knowledge of its jobs")
	if got := l.view("a").Failed["c1"]; !strings.Contains(got, "has no node of that name") {
		t.Errorf("c1 has the failure %q", got)
	}
}

func TestNodeWithADrainCommandKeepsItsPowerUntilItReportsTheEndOfThat(t *testing.T) {
	for name, c := range map[string]struct {
		health fleet.HealthReport
		late   string
		want   []string
	}{
		"it has ended":             {fleet.HealthReport{Withdrawal: fleet.WithdrawalDrained}, "", []string{"cycle c1"}},
		"it runs":                  {fleet.HealthReport{Withdrawal: fleet.WithdrawalDraining}, "", nil},
		"an earlier one has ended": {fleet.HealthReport{Withdrawal: fleet.WithdrawalDrained}, "c1", nil},
		"the agent cannot run it":  {fleet.HealthReport{}, "", nil},
	} {
		t.Run(name, func(t *testing.T) {
			l := newStageLab(t, fleet.Settings{}, fleet.Settings{Drain: "wait-for-jobs"}, fleet.Limits{})
			b := l.Latest["c1"]
			b.Health = c.health
			l.Latest["c1"], l.late = b, c.late
			l.start("a", cycle(), "c1")
			l.asked = slices.DeleteFunc(l.asked, func(asked string) bool { return asked != "cycle c1" })
			l.expect("after a minute", c.want...)
		})
	}
}

func TestRepairLeavesThePowerOfANodeAloneThatSomebodyElseHasTaken(t *testing.T) {
	wipe := fleet.OrderWipe{ID: "w1", Nodes: []fleet.NodeWipe{{Node: "c1", Disks: []fleet.WipeDisk{{Serial: "s"}}}}}
	for name, meanwhile := range map[string]func(*stageLab){
		"it has recovered":  func(l *stageLab) { l.reach(fleet.PhaseReady, "c1") },
		"it is to be wiped": func(l *stageLab) { l.apply(wipe) },
		"a person has switched it off": func(l *stageLab) {
			b := l.Latest["c1"]
			b.PoweredOffBy = "mia"
			l.Latest["c1"] = b
		},
		"it has lost the setting": func(l *stageLab) {
			n, _ := l.State.Node("c1")
			n.Repair = nil
			l.apply(fleet.Put(n))
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newStageLab(t, fleet.Settings{}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
			l.kill("c1")
			l.repair("a", "c1")
			meanwhile(l)
			l.Scheduled.Nodes["c1"] = scheduler.Node{Drained: true, Lost: true}
			l.pass(time.Minute)
			l.expect("once it is drained")
		})
	}
}
