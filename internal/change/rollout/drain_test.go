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

func TestADrainCommandCountsOnlyWithEvidence(t *testing.T) {
	play(t, nextTurn, `
		maintenance-start, in drain => c1 to done | done
		set drain=wait, power-off, in drain:
			=> c1 fails: its agent is of an earlier release* | done
			health withdrawal=drained => wake c1
			health withdrawal=drained, after 5s => c1 to shutdown
			health withdrawal=draining, after 11m => -
			health withdrawal=draining, reports failure=exit => -
			health withdrawal=draining, reports failure=exit, after 11m => c1 fails: exit | done
			reports rebooting => c1 to shutdown
			at kernel => c1 to shutdown
			at kernel, mute, +1s, elect => wake c1
			reports rebooting, mute, +1s, elect => wake c1
			at kernel, +1s, elect => c1 to shutdown
			at booted => wake c1
			at booted, after 5s => c1 to shutdown
			off => status c1
			off, +1s, answer state=off, after 1s => c1 to shutdown
			found-off => c1 to shutdown
		set drain=wait, power-off, in drain, dies:
			=> status c1
			at booted => status c1
			at kernel => c1 to shutdown
			after 30s => obstacle: no report from c1 * samara operation skip NODES
			after 31s => status c1 | obstacle: *
			after 1s 1s, elect => status c1 | obstacle: *
			hang, after 1m => -
			answer state=off, +1s, after 59s => status c1 | c1 to shutdown
			answer state=off, +1s, after 1m => status c1 | obstacle: *
			answer state=off, +1s, after 5s, boots, dies => obstacle: *
		set drain=wait, dies, repair, in drain:
			=> c1 fails: it does not report* | done
			at booted => c1 to reset
			unseen => c1 fails: it does not report* | done
	`)
}

func TestNoSchedulerSpeaksForABootThatHasJoinedAnother(t *testing.T) {
	play(t, nextTurn, `
		slurm, reports settings=scheduler=kubernetes:
			power-off, in drain => c1 fails: it has the scheduler slurm, but has booted into kubernetes* | done
			reboot, in drain => c1 fails: it has the scheduler slurm* | done
			maintenance-start, in drain => c1 fails: it has the scheduler slurm* | done
			repair, in drain, quarantined => c1 fails: it has the scheduler slurm* | done
			power-off, in drain, dies => c1 fails: it has the scheduler slurm* | done
			power-off, in drain, seen drained, off, after 5s => c1 to shutdown
		slurm, reports settings=scheduler=slurm, power-off, in drain, seen drained, after 5s => c1 to shutdown
	`)
}

func TestASchedulerDecidesWhenItsNodeIsDrained(t *testing.T) {
	play(t, nextTurn, `
		slurm, power-off, in drain:
			unknown => -
			scheduler-fails, after 5s => obstacle: no slurmctld
			scheduler-fails, seen drained busy, after 5s => obstacle: no slurmctld
			scheduler-fails, after 5s 5s, elect => obstacle: no slurmctld
			scheduler-fails, after 5s 5s, seen drained => c1 to shutdown
			seen drained, dies, reports enrolled_as=old => c1 fails: it was renamed* | done
			seen drained, off, reports enrolled_as=old, after 5s => c1 to shutdown
			seen drained, dies, at kernel, reports enrolled_as=old, after 5s => c1 to shutdown
			seen drained busy, at booted, reports rebooting, after 5s => -
			seen drained busy lost, at switched, after 5s => c1 to shutdown
			seen drained busy lost, at kernel, dies, after 5s => c1 to shutdown
			seen drained busy lost, dies, after 5s => status c1
		slurm, dies, +1s, power-off, in drain, seen drained, reports enrolled_as=old, after 5s => c1 to shutdown
		slurm, maintenance-start, in drain, reports enrolled_as=old => c1 fails: it was renamed* | done
		slurm, repair, in failed, finish, power-off, in drain, reports enrolled_as=old
			=> c1 fails: it was renamed* | done
		slurm, repair, in drain:
			dies, seen drained, after 10m => -
			dies, seen drained, after 10m1s => c1 to reset
			dies, seen drained lost, after 5s => c1 to reset
			quarantined, seen drained, after 5s => c1 to reset
		slurm, reboot c1 c2, in drain:
			after 10m => -
			after 11m => wave 2
			after 11m, seen drained => c1 to reboot
	`)
}

func TestANodeIsDoneWhenItsSchedulerHasTakenItBack(t *testing.T) {
	play(t, nextTurn, `
		slurm, reboot, in return:
			seen => -
			seen, after 5s => c1 to done | done
			after 5s => -
			seen own, after 5s => -
			unknown, after 5s => c1 to done | done
			off => c1 to done | done
			maintenance => c1 to done | done
			scheduler-fails => -
			scheduler-fails, after 5s => obstacle: no slurmctld
			seen unready=cni, after 11m => c1 fails: its scheduler has not taken it back within 10m0s: cni | done
			compute after=storage, after 11m => c1 fails: *its daemon has not registered* | done
			compute after=storage, s1 dies, after 11m 1m, s1 boots => -
		hold, set scheduler=kubernetes, revision, in reboot, in return, unknown, after 5s
			=> obstacle: kubernetes has no node named c1; add it there
	`)
}

func TestSchedulersAreToldWhichNodesToEmpty(t *testing.T) {
	play(t, func(s *scenario) []string {
		orders := s.SchedulerOrders()
		c1 := orders.Turns["c1"]
		return []string{
			reasonIf(orders.Urgent, "urgent"), string(c1.Stage), reasonIf(c1.Empties, "empty"),
			reasonIf(c1.KeepsEmpty, "keep empty"), reasonIf(c1.EmptiesAll, "all"), reasonIf(!orders.MayReturn("c1"), "wait"),
		}
	}, `
		reboot => urgent
		reboot, in drain => urgent | drain | empty
		reboot, in drain, aborted => -
		reboot, in reboot => urgent | reboot
		repair, in reset => urgent | reset | empty
		repair, in return => urgent | return
		maintenance-start => urgent
		maintenance-start, in drain => urgent | drain | empty | keep empty
		maintenance => done | keep empty
		cluster-stop, in drain => urgent | drain | empty | all
		compute after=storage, s1 dies => wait
		compute after=storage, s1 dies, set netboot=false => -
	`)
}

func TestANodeThatHasBootedSinceItsDrainIsDrainedAgain(t *testing.T) {
	play(t, nextTurn, `
		set drain=wait, health withdrawal=possible, power-off, in shutdown:
			=> wake c1
			at booted => soft c1
			health powering_off => soft c1
			health withdrawal=drained => soft c1
			health withdrawal=draining, after 1h, turn, health withdrawal=drained => soft c1
			health withdrawal= => c1 fails: its agent is of an earlier release* | done
			dies => status c1
			slurm => soft c1
		set drain=wait, health withdrawal=possible, cluster-stop stages=shutdown, in shutdown => soft c1
		set drain=wait, health withdrawal=possible, reboot stages=drain+cycle, in cycle => wake c1
		set drain=wait, at booted, mute, rollout:
			after 1m => wake c1
			after 6m => status c1
	`)
}

func TestANodeThatIsComingUpKeepsItsPowerUntilItHasDrained(t *testing.T) {
	play(t, nextTurn, `
		set drain=wait, boots, health withdrawal=possible, power-off, in drain:
			at manifest, after 5s => wake c1
			at switched, after 5s => wake c1
			at booted, health withdrawal=draining, after 5s => -
			at booted, health withdrawal=drained, after 5s => c1 to shutdown
			at image, reports failure=timeout, after 5s => c1 to shutdown
			at booted, quarantined, after 5s => c1 to shutdown
			at image, after 16m => c1 to shutdown
			at network => c1 to shutdown
			at image, health withdrawal=, after 5s => c1 to shutdown
		set drain=wait, boots, +1m, health withdrawal=possible, at switched:
			cluster-stop, in drain, after 5s => wake c1
			maintenance-start, in drain, after 5s => wake c1
			power-off, in shutdown => wake c1
			power-off, in shutdown, reports failure=timeout => soft c1
			power-off, in shutdown, dies => status c1
			power-off, in shutdown, mute, after 1h => status c1
			power-off, in shutdown, reports failure=timeout, dies => soft c1
			dies, +1m, power-off, in shutdown => soft c1
			cluster-stop, in shutdown, dies => status c1
			reboot stages=drain+cycle, in cycle, dies => status c1
			reboot stages=drain+cycle, in cycle, after 1m => wake c1
			cluster-stop stages=shutdown, in shutdown => soft c1
			rollout => wake c1
			rollback => reboot c1
		set drain=wait, boots, quarantined, repair, in drain, at image, health failure= withdrawal=possible, after 5s
			=> c1 to reset
	`)
}

func TestAReturnThatWaitsGivesWayToAnOrder(t *testing.T) {
	play(t, nextTurn, `
		compute after=storage, slurm, seen drained own, cluster-stop, paused, reboot, in return, s1 dies:
			=> -
			see cluster-stop, running, see reboot => c1 to done | done
			maintenance-start, see reboot => c1 to done | done
			power-off, see reboot => c1 to done | done
			power-off c2, see reboot => -
	`)
}

func TestPlansWarnOfNodesThatCannotBeDrained(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
	unknown, failing := scheduler.Status{Unknown: "c[2-3],s1"}, scheduler.Status{Failure: "no answer"}
	start := fleet.Rollout{Purpose: fleet.PurposePowerOn, Stages: []fleet.Stage{fleet.StageStart, fleet.StageReturn}}
	maintenance := fleet.Rollout{Purpose: fleet.PurposeMaintenanceStart, Stages: []fleet.Stage{fleet.StageDrain}}
	for name, c := range map[string]struct {
		plan   fleet.Rollout
		status scheduler.Status
		want   string // up to the advice
	}{
		"a rollout":           {fleet.Rollout{}, unknown, "c2: not known to slurm, so the drain will fail"},
		"a maintenance":       {maintenance, unknown, "c2: not known to slurm, so the drain will fail"},
		"a failing scheduler": {maintenance, failing, "c[1-2]: the drain may have to wait: no answer"},
		"a sound scheduler":   {maintenance, scheduler.Status{}, ""},
		"a refresh":           {fleet.Rollout{Method: fleet.MethodRefresh}, unknown, ""},
		"a power-on":          {start, unknown, ""},
	} {
		c.plan.Waves, l.Schedulers = [][]string{{"s1", "c1"}, {"c2"}}, scheduler.Statuses{fleet.SchedulerSlurm: c.status}
		if got, _, _ := strings.Cut(strings.Join(l.Undrainable(c.plan), "\n"), ";"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
