package rollout

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
)

// ownDisks returns the settings of servers that boot their own disks, and inherit a drain command.
func ownDisks(port int) fleet.Settings {
	return fleet.Settings{LocalBoot: new(true), ReadyPort: port, Drain: "wait-for-jobs"}
}

// answer makes the ready ports of nodes answer.
func (l *stageLab) answer(nodes ...string) {
	l.reach(fleet.PhaseReady, nodes...)
	for _, node := range nodes {
		b := l.Latest[node]
		b.Local = true
		l.Latest[node] = b
	}
}

func (l *stageLab) forget(nodes ...string) {
	for _, node := range nodes {
		delete(l.Latest, node)
	}
}

func TestServersWithTheirOwnDisksStopLastAndStartFirst(t *testing.T) {
	l := newStageLab(t, ownDisks(2049), afterStorage(), fleet.Limits{})
	l.answer("s1")
	l.forget("s2") // its service is stopped already
	l.Latest["s3"] = fleet.Boot{Node: "s3", Local: true, PoweredOff: l.Now, PoweredOffBy: "mia"}
	l.start("stop", OperationRequest{Purpose: fleet.PurposeClusterStop})
	l.expect("in the stop", "soft c1", "soft c2", "soft c3", "soft s1", "soft s2", "soft s3")
	l.kill("c1", "c2", "c3")
	l.forget("s1")
	l.start("start", OperationRequest{Purpose: fleet.PurposeClusterStart})
	l.expect("at first", "on s1", "on s2")
	if waits := l.view("start").Waits; waits[0].Reason != "TCP port 2049 does not answer" {
		t.Errorf("the start waits for %+v, want the port", waits)
	}
	l.answer("s1", "s2")
	l.pass(time.Minute)
	l.expect("while s3 is off")
	l.answer("s3")
	l.pass(time.Minute)
	l.expect("when all ports answer", "on c1", "on c2", "on c3")
}

func TestServerWithoutAPortStartsAfterWhatItNeedsAndUsesNoBudget(t *testing.T) {
	login := ownDisks(0)
	login.After, login.MaxDown = []string{"storage"}, "1"
	l := newStageLab(t, fleet.Settings{}, login, fleet.Limits{})
	l.forget("c1", "c2", "c3")
	l.kill("s1")
	l.start("on", powerOn(), "c1", "c2")
	l.expect("while storage lacks a node")
	l.reach(fleet.PhaseReady, "s1")
	l.pass(time.Minute)
	if l.expect("when storage is ready", "on c1", "on c2"); l.view("on").CountReady() != 2 {
		t.Errorf("the start is %s, want both done", l.view("on").Summary())
	}
	if n := l.limits().profiles["compute"].count(isDown); n != 0 {
		t.Errorf("%d nodes use the budget, want none", n)
	}
}

func TestPortThatDoesNotAnswerUsesTheBudget(t *testing.T) {
	storage := ownDisks(2049)
	storage.MaxDown = "1"
	l := newStageLab(t, storage, fleet.Settings{}, fleet.Limits{})
	l.answer("s1", "s2")
	l.forget("s3")
	l.start("out", OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "fan", Power: power.Off}, "s1")
	l.expect("while s3 does not answer")
	l.answer("s3")
	l.pass(time.Minute)
	l.expect("when it does", "soft s1")
	l.forget("s1")
	l.start("back", OperationRequest{Purpose: fleet.PurposeMaintenanceEnd}, "s1")
	if l.expect("at the end of the maintenance", "on s1"); !l.State.InMaintenance("s1") {
		t.Error("the maintenance has ended before the port answers")
	}
	l.answer("s1")
	if l.pass(time.Minute); l.State.InMaintenance("s1") {
		t.Errorf("the maintenance goes on: %s", l.view("back").Summary())
	}
}

func TestSlowShutdownOfAServerIsNotCutShort(t *testing.T) {
	l := newStageLab(t, ownDisks(2049), fleet.Settings{}, fleet.Limits{})
	l.forget("s1")
	l.answers = map[string]power.Result{"soft s1": {State: power.StateOn, Error: "it is still on"}}
	l.start("off", OperationRequest{Purpose: fleet.PurposePowerOff}, "s1")
	l.pass(2 * DefaultStopTimeout)
	if got := l.view("off").Failed["s1"]; slices.Contains(l.asked, "off s1") || !strings.Contains(got, "keeps its power") {
		t.Errorf("asked for %q, and failed with %q; want a failure without a cut of the power", l.asked, got)
	}
	l.asked = nil
	l.start("cut", OperationRequest{Purpose: fleet.PurposePowerOff, Power: power.Off}, "s1")
	l.expect("when a person asks for that", "off s1")
}

func TestNothingRestartsAMachineThatBootsItsOwnDisk(t *testing.T) {
	for kind, stage := range map[string]fleet.Stage{
		"rollout": fleet.StageReboot, "bios": fleet.StageBIOS, "firmware": fleet.StageDrain, "burn-in": fleet.StageReboot,
		"reboot": fleet.StageCycle, "repair": fleet.StageReset,
	} {
		s := siteIn(t, kind, stage)
		n, _ := s.State.Node("c1")
		n.LocalBoot = new(true)
		s.apply(fleet.Put(n))
		s.settle()
		if one, _ := s.State.Rollout("op"); len(s.requests["op c1"]) > 0 || one.Progress["c1"].Stage != fleet.StageSkipped {
			t.Errorf("%s: c1 got %q, and is in the stage %s", kind, s.requests["op c1"], one.Progress["c1"].Stage)
		}
	}
}

func TestPlansLeaveOutMachinesThatBootTheirOwnDisks(t *testing.T) {
	l := newStageLab(t, ownDisks(2049), fleet.Settings{}, fleet.Limits{})
	selectNodes := func(text string) ([]string, error) { return strings.Fields(text), nil }
	rollout, err := l.Plan(RolloutRequest{Select: "s1 c1"}, selectNodes)
	must(t, err)
	reboot, warnings, err := l.PlanOperation(OperationRequest{Purpose: fleet.PurposeReboot, Select: "s1 c1"}, selectNodes)
	must(t, err)
	if got := slices.Concat(slices.Concat(rollout.Waves, reboot.Waves)...); !slices.Equal(got, []string{"c1", "c1"}) {
		t.Errorf("the plans have %q, want c1 in each", got)
	}
	for _, warning := range []string{l.LeftOut([]string{"s1", "c1"})[0], warnings[0]} {
		if !strings.HasPrefix(warning, "s1: left out; with the setting local_boot") {
			t.Errorf("got the warning %q, want one about s1", warning)
		}
	}
	if _, err := l.Plan(RolloutRequest{Select: "s1"}, selectNodes); err == nil {
		t.Error("a rollout for s1 alone is accepted")
	}
	if n, _ := l.State.Node("s1"); l.State.RepairsNode(n) {
		t.Error("s1 would be repaired")
	}
}
