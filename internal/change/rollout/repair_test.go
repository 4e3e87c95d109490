package rollout

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func TestARepairRestartsOnlyANodeThatIsStillBroken(t *testing.T) {
	play(t, nextTurn, `
		repair:
			=> c1 to done | done
			at booted => -
			at booted, after 11m => c1 to skipped | done
			dies => c1 to reset
			dies, wipe => c1 to skipped | done
			dies, wipe, unwipe => c1 to reset
			dies, outbreak => -
		repair, in reset:
			=> c1 to done | done
			at booted => -
			at booted, after 11m => c1 fails: not ready* | done
			quarantined => reset c1
			quarantined, after 4m => -
			dies, outbreak => c1 to waiting
			dies, paused => c1 to waiting
			dies, set drain=wait => c1 to cycle
			quarantined, set drain=wait, health withdrawal=draining, after 5s => -
			dies, slurm => -
			dies, slurm, after 5s => c1 to waiting
			dies, slurm, seen drained, after 5s => reset c1
		repair, in reset, dies, after 11m:
			=> c1 to cycle
			paused => c1 to waiting
			outbreak => c1 to waiting
			cluster-stop c2, paused, repair name=second, in reset, after 11m, see cluster-stop, running, see second
				=> c1 to waiting
			cluster max_starting=1, c2 reports rebooting => -
			compute max_down=1, c2 dies, boots, quarantined => c1 to waiting
		repair stages=reboot, in reboot:
			quarantined => reboot c1
			dies => reboot c1
		repair, in return, slurm => -
	`)
}

func TestOnlyAnUnfinishedRepairNeedsAnAssessment(t *testing.T) {
	play(t, func(s *scenario) []string {
		return printed(slices.Sorted(maps.Keys(maps.Collect(Repairs(s.State)))), NeedsAssessment(s.State))
	}, `
		reboot => [] | false
		repair, finish => [c1] | false
		repair, repair c2 name=second => [c1 c2] | true
	`)
}

func TestARepairIsNamedAfterTheNextStep(t *testing.T) {
	s := newScenario(t)
	s.do("reboot")
	if got, want := PlanRepair(s.State, "c1", "", "", false).Name, fmt.Sprint("repair-", s.one().Revision+1); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRepairCutsThePowerOnlyIfTheSchedulerAgrees(t *testing.T) {
	for name, c := range map[string]struct {
		seen scheduler.Node
		mute bool
		want []string
	}{
		"it has given the node up": {seen: scheduler.Node{Drained: true, Lost: true}, want: []string{"reset c1"}},
		"it has only lost it":      {seen: scheduler.Node{Drained: true, Busy: true, Lost: true}},
		"it has no job":            {seen: scheduler.Node{Drained: true}, want: []string{"reset c1"}},
		"it reaches a job":         {seen: scheduler.Node{Drained: true, Busy: true}},
		"it does not answer":       {seen: scheduler.Node{Drained: true, Lost: true}, mute: true},
	} {
		l := newStageLab(t, fleet.Settings{}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
		l.kill("c1")
		l.Scheduled.Nodes["c1"], l.mute = c.seen, c.mute
		l.repair("a", "c1")
		l.pass(2 * lostPatience)
		l.expect(name, c.want...)
	}
}

func TestRepairLeavesANodeToAPersonAfterAPowerCycle(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{}, fleet.Limits{})
	l.kill("c1")
	l.repair("a", "c1")
	l.pass(3 * time.Hour)
	l.expect("in the repair", "reset c1", "cycle c1")
	if m, _ := l.State.Maintenance("c1"); !m.Unrepaired {
		t.Errorf("c1 has the maintenance %+v, want that of a failed repair", m)
	}
}

func TestRepairThatWaitsForStorageLetsThatBeRepaired(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, afterStorage(), fleet.Limits{Repair: fleet.RepairLimits{AtOnce: 1}})
	l.kill("c1")
	l.repair("a", "c1")
	l.kill("s1")
	l.repair("b", "s1")
	l.pass(40 * time.Minute)
	l.expect("after the reset of c1 has failed", "reset c1", "reset s1")
}

func TestRepairGivesUpItsNodeInAnOutbreak(t *testing.T) {
	l := newStageLab(t, fleet.Settings{}, fleet.Settings{Scheduler: fleet.SchedulerSlurm}, fleet.Limits{})
	l.kill("c1")
	l.repair("a", "c1")
	l.Outbreak = "repairs have stopped"
	l.start("b", powerOn(), "c1")
	l.expect("when a person switches the node on", "on c1")
}
