package observe

import (
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestMachineKeepsItsPortWhileItAsks(t *testing.T) {
	now, mac := time.Unix(1e9, 0), fleet.MAC{2, 9}
	j := New(func(fleet.MAC) (string, bool) { return "", false }, func() time.Time { return now })
	for _, step := range []struct {
		pause      time.Duration
		sent, want string
	}{{0, "sw1:7", "sw1:7"}, {time.Second, "", "sw1:7"}, {time.Second, "sw1:8", "sw1:8"}, {time.Hour, "", ""}} {
		now = now.Add(step.pause)
		j.RecordUnknown(fleet.UnknownMachine{MAC: mac, SwitchPort: step.sent})
		if got := j.UnknownMachine(mac).SwitchPort; got != step.want || len(j.MachinesAt(step.want)) != 1 {
			t.Errorf("%+v: got %q", step, got)
		}
	}
}

func TestNodeRunsUntilItIsSilentOrOff(t *testing.T) {
	now, mac := time.Unix(1e9, 0), fleet.MAC{2, 1}
	j := New(func(fleet.MAC) (string, bool) { return "n1", true }, func() time.Time { return now })
	up := fleet.Report{BootID: "b", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady}}}
	on := func() { j.RecordPower(mac, now, "") }
	for _, step := range []struct {
		name string
		do   func()
		want bool
	}{
		{"never seen", func() {}, false},
		{"switched on", on, false},
		{"asks to boot", func() { j.RecordPhase(mac, fleet.PhaseDHCP, "") }, true},
		{"silent", func() { now = now.Add(fleet.SilentAfter) }, false},
		{"reports", func() { j.RecordReport("n1", mac, up) }, true},
		{"switched on while it runs", on, true},
		{"switched off", func() { j.RecordPowerOff([]string{"n1"}, now, "mia") }, false},
		{"switched on with a new board", on, false},
		{"refused", func() { j.RecordWarning(fleet.Warning{MAC: mac, Phase: fleet.PhaseDHCP, Reason: "no loader"}) }, true},
	} {
		now = now.Add(time.Second)
		if step.do(); j.Runs("n1") != step.want {
			t.Errorf("%s: got %t", step.name, !step.want)
		}
	}
}
