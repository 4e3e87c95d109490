package observe

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestRecordsFollowTheirMachines(t *testing.T) {
	a, b := fleet.MAC{2, 1}, fleet.MAC{2, 2}
	type owners = map[fleet.MAC]string
	for name, c := range map[string]struct {
		owners owners
		want   map[string]string // boot IDs by node
	}{
		"no change":                   {owners{a: "n1", b: "n2"}, map[string]string{"n1": "a", "n2": "b"}},
		"a deleted node":              {owners{b: "n2"}, map[string]string{"n2": "b"}},
		"a renamed node":              {owners{a: "n3", b: "n2"}, map[string]string{"n3": "a", "n2": "b"}},
		"an old name for another MAC": {owners{{2, 3}: "n1", b: "n2"}, map[string]string{"n2": "b"}},
		"swapped names":               {owners{a: "n2", b: "n1"}, map[string]string{"n2": "a", "n1": "b"}},
	} {
		j, now := newJournal()
		state := owners{a: "n1", b: "n2"}
		j.nodeOf = func(m fleet.MAC) (string, bool) { node, ok := state[m]; return node, ok }
		for id, mac := range map[string]fleet.MAC{"a": a, "b": b} {
			bootUp(j, now, mac, id)
			j.RecordWarning(fleet.Warning{MAC: mac, Phase: fleet.PhaseDHCP, Reason: id})
		}
		file := saved(t, j)
		state = c.owners
		j.Reconcile(func(string) bool { return true })
		appendChanges(t, j, file)
		for _, j := range []*Journal{j, loaded(t, j, file)} {
			boots, warnings := map[string]string{}, map[string]string{}
			for _, b := range j.Latest() {
				boots[b.Node] = b.ID
			}
			for _, w := range j.Warnings() {
				warnings[w[0].Node] = w[0].Reason
			}
			if !maps.Equal(boots, c.want) || !maps.Equal(warnings, c.want) || len(j.nodes()) != len(c.want) {
				t.Errorf("%s: got the boots %v and the warnings %v, want %v", name, boots, warnings, c.want)
			}
		}
	}
}

func TestABootWithoutAMACStaysWhileItsNodeExists(t *testing.T) {
	j, _ := newJournal()
	j.nodeOf = func(fleet.MAC) (string, bool) { return "", false }
	j.RecordReport("n1", fleet.MAC{}, compared("b1"))
	for _, exists := range []bool{true, false} {
		if j.Reconcile(func(string) bool { return exists }); (len(j.Boots("n1")) == 1) != exists {
			t.Errorf("the node exists: %t; got %v", exists, j.Boots("n1"))
		}
	}
}

func TestHardwareOutlastsBootsThatFail(t *testing.T) {
	j, now := newJournal()
	want := bootUp(j, now, testMAC, "good").Health.Hardware
	for i := range 3 * maxBootsPerNode {
		*now = now.Add(time.Hour)
		j.RecordPhase(testMAC, fleet.PhaseDHCP, "")
		if i%3 > 0 {
			r := fleet.Report{BootID: fmt.Sprint(i), Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent}}}
			j.RecordReport("n1", testMAC, r)
		}
		if j = loaded(t, j, saved(t, j)); j.Latest()["n1"].Health.Hardware != want {
			t.Fatalf("after %d boots that fail: got %+v, want %+v", i+1, j.Latest()["n1"].Health.Hardware, want)
		}
	}
}

func TestAMachineThatWasSwitchedOffStaysOffUnderANewName(t *testing.T) {
	j, now := newJournal()
	bootUp(j, now, testMAC, "b1")
	j.RecordWarning(fleet.Warning{MAC: testMAC, Phase: fleet.PhasePower, Reason: "refused"})
	*now = now.Add(time.Second)
	j.RecordPowerOff([]string{"n1"}, *now, "mia")
	j.nodeOf = func(fleet.MAC) (string, bool) { return "login1", true }
	j.Reconcile(func(string) bool { return true })
	if b := j.Present("login1"); !b.IsSilent(*now) || b.PoweredOffBy != "mia" || len(j.Warnings()) > 0 {
		t.Errorf("got %+v with the warnings %v, want it off and without any", b, j.Warnings())
	}
}

func TestNodeWithOnlyAWarningOrAnInventoryIsOnOnePage(t *testing.T) {
	j, _ := newJournal()
	j.nodeOf = func(m fleet.MAC) (string, bool) { return fmt.Sprint("n", m[0]), true }
	j.Merge(Updates{
		Warnings:    []fleet.Warning{{Node: "n1", MAC: fleet.MAC{1}}, {Node: "n2", MAC: fleet.MAC{2}}},
		Inventories: []Inventory{{Node: "n2", MAC: fleet.MAC{2}}, {Node: "n3", MAC: fleet.MAC{3}}},
	})
	j.RecordUnknown(fleet.UnknownMachine{})
	for after, want := range map[string]string{"": "2 2 1", "n2": "0 1 0"} {
		p := j.Page(after, true)
		if got := fmt.Sprint(len(p.Warnings), len(p.Inventories), len(p.Unknown)); got != want {
			t.Errorf("after %q: got the counts %s, want %s", after, got, want)
		}
	}
}

func TestOnlyTheFactsOfAFormerMachineLeaveItsNode(t *testing.T) {
	j, now := newJournal()
	bootUp(j, now, testMAC, "b1")
	*now = now.Add(time.Hour)
	j.RecordReport("n1", fleet.MAC{9}, running("b2", time.Second))
	j.nodeOf = func(m fleet.MAC) (string, bool) { return map[fleet.MAC]string{testMAC: "n1"}[m], m == testMAC }
	before := j.Present("n1").ID
	if j.Reconcile(func(string) bool { return true }); before != "b2" || j.Present("n1").ID != "b1" {
		t.Errorf("got the boot %s, and before that %s; want b1 after b2", j.Present("n1").ID, before)
	}
}
