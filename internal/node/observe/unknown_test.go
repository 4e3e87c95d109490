package observe

import (
	"reflect"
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

func TestRecordsOfAnUnknownMachineAddUp(t *testing.T) {
	mac := fleet.MAC{2, 9}
	here, now := newJournal()
	there, first := New(here.nodeOf, here.now), *now
	here.RecordUnknown(fleet.UnknownMachine{MAC: mac, SwitchPort: "sw1:7", HostName: "bmc", Networks: []string{"a"}})
	*now = now.Add(time.Second)
	here.RecordUnknown(fleet.UnknownMachine{MAC: mac})
	there.RecordUnknown(fleet.UnknownMachine{MAC: fleet.MAC{2, 10}})
	*now = now.Add(samePlace)
	for _, other := range []fleet.MAC{mac, {2, 8}, testMAC} {
		there.RecordUnknown(fleet.UnknownMachine{MAC: other})
	}
	stale := here.updates(0, direct)
	here.Merge(there.updates(0, direct))
	here.Merge(stale)
	want := fleet.UnknownMachine{
		MAC: mac, First: first, Last: *now, Requests: 2, SwitchPort: "sw1:7", HostName: "bmc", Networks: []string{"a"},
	}
	if got := here.UnknownMachines(); len(got) != 3 || got[0].MAC[1] != 8 || !reflect.DeepEqual(got[1], want) {
		t.Errorf("got %+v, want three, the second of them %+v", got, want)
	}
	if there.Merge(stale); !there.UnknownMachine(mac).First.Equal(first) || len(here.MachinesAt("")) != 2 {
		t.Errorf("the other controller has %+v, want the earlier first request", there.UnknownMachine(mac))
	}
}

func TestFullJournalForgetsTheUnknownMachineThatWasSeenLongestAgo(t *testing.T) {
	j, now := newJournal()
	macOf := func(i int) fleet.MAC { return fleet.MAC{2, 0, 0, 0, byte(i >> 8), byte(i)} }
	for i := range maxUnknown {
		*now = now.Add(time.Second)
		j.RecordUnknown(fleet.UnknownMachine{MAC: macOf(i)})
	}
	j.RecordUnknown(fleet.UnknownMachine{MAC: macOf(9)})
	j.Merge(Updates{Unknown: []fleet.UnknownMachine{{MAC: macOf(maxUnknown), Last: *now}}})
	if len(j.UnknownMachines()) != maxUnknown || j.UnknownMachine(macOf(0)).Requests != 0 {
		t.Errorf("got %d machines, want %d without the first", len(j.UnknownMachines()), maxUnknown)
	}
}

func TestMachineIsForgottenAsUnknownOnceItIsSeenAsANode(t *testing.T) {
	for name, see := range map[string]func(*Journal){
		"a request": func(j *Journal) { j.RecordPhase(testMAC, fleet.PhaseDHCP, "") },
		"a warning": func(j *Journal) { j.RecordWarning(fleet.Warning{MAC: testMAC}) },
		"a fact":    func(j *Journal) { j.Merge(Updates{Facts: Facts{Sightings: []Sighting{{MAC: testMAC}}}}) },
		"a boot":    func(j *Journal) { j.Merge(Updates{Boots: []fleet.Boot{{Node: "n1", MAC: testMAC}}}) },
	} {
		j, _ := newJournal()
		j.RecordUnknown(fleet.UnknownMachine{MAC: testMAC})
		if see(j); j.UnknownMachine(testMAC).Requests != 0 {
			t.Errorf("it is still unknown after %s", name)
		}
	}
}

func TestRequestWithoutAPortKeepsItsOwnNetworks(t *testing.T) {
	for port, want := range map[string]string{"sw1:7": "bmc", "": ""} {
		before := fleet.UnknownMachine{SwitchPort: port, HostName: "bmc", Networks: []string{"a"}}
		got := withPortOf(before, fleet.UnknownMachine{Networks: []string{"b"}})
		if got.SwitchPort != port || got.HostName != want || got.Networks[0] != "b" {
			t.Errorf("after a request at %q: got %+v", port, got)
		}
	}
}
