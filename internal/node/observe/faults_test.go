package observe

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/samara-hpc/samara/fleet"
)

// compared returns the report of a ready node on which these units have failed.
func compared(bootID string, units ...string) fleet.Report {
	r := fleet.Report{BootID: bootID, Health: fleet.HealthReport{Compared: true}}
	r.Phases = []fleet.PhaseReport{{Phase: fleet.PhaseAgent}, {Phase: fleet.PhaseReady}}
	for _, unit := range units {
		r.Faults = append(r.Faults, fleet.Fault{Kind: fleet.FaultUnit, Name: unit, Since: time.Unix(1, 0)})
	}
	return r
}

// hoursOf returns how many hours after start each fault of a boot began.
func hoursOf(b fleet.Boot, start time.Time) map[string]int {
	hours := map[string]int{}
	for _, f := range b.Faults {
		hours[f.Name] = int(f.Since.Sub(start).Hours())
	}
	return hours
}

func TestAFaultKeepsItsTimeWhileItLasts(t *testing.T) {
	released := fleet.Report{BootID: "1", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseBooted, Detail: "degraded: a"}}}
	for name, c := range map[string]struct {
		hourly []fleet.Report
		want   map[string]int
	}{
		"in one boot":     {[]fleet.Report{compared("1", "a"), compared("1", "a", "b")}, map[string]int{"a": 0, "b": 1}},
		"across a reboot": {[]fleet.Report{compared("1", "a"), compared("2", "a", "b")}, map[string]int{"a": 0, "b": 1}},
		"across a boot that failed": {
			[]fleet.Report{compared("1", "a"), {BootID: "2"}, compared("3", "a")}, map[string]int{"a": 0}},
		"across a restart of the agent": {
			[]fleet.Report{compared("1", "a"), {BootID: "1"}, compared("1", "a")}, map[string]int{"a": 0}},
		"from a released agent": {[]fleet.Report{released, compared("2", "a", "b")}, map[string]int{"a": 0, "b": 1}},
		"not across a good boot": {
			[]fleet.Report{compared("1", "a"), compared("2"), compared("3", "a")}, map[string]int{"a": 2}},
		"not across a repair": {
			[]fleet.Report{compared("1", "a"), compared("2"), compared("2", "a")}, map[string]int{"a": 2}},
	} {
		j, now := newJournal()
		start := *now
		for _, r := range c.hourly {
			j.RecordReport("n1", testMAC, r)
			*now = now.Add(time.Hour)
		}
		if got := hoursOf(j.Present("n1"), start); !maps.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestFaultsAreBounded(t *testing.T) {
	j, _ := newJournal()
	r := compared("1", "a", "a")
	for i := range 2 * fleet.MaxFaults {
		r.Faults = append(r.Faults, fleet.Fault{Name: fmt.Sprint(i), Reason: "x" + strings.Repeat("é", 500)})
	}
	got := j.RecordReport("n1", testMAC, r).Faults
	if len(got) != fleet.MaxFaults || got[1].Name != "0" {
		t.Fatalf("got %v, want %d different faults", got, fleet.MaxFaults)
	}
	if reason := got[1].Reason; len(reason) > fleet.MaxFaultText || !utf8.ValidString(reason) {
		t.Errorf("got the reason %q, want at most %d bytes of UTF-8", reason, fleet.MaxFaultText)
	}
}

func TestMergeKeepsTheEarlierTimeOfAFault(t *testing.T) {
	j, now := newJournal()
	other, start := New(j.nodeOf, j.now), *now
	j.RecordReport("n1", testMAC, compared("1", "a", "repaired"))
	*now = now.Add(time.Hour)
	remote := other.RecordReport("n1", testMAC, compared("1", "a", "b"))
	j.Merge(Updates{Boots: []fleet.Boot{remote}})
	// The same boot from a controller of an earlier release.
	remote.Faults, remote.Health.Compared, remote.LastSeen = nil, false, now.Add(time.Minute)
	j.Merge(Updates{Boots: []fleet.Boot{remote}})
	b := j.Present("n1")
	if got, want := hoursOf(b, start), map[string]int{"a": 0, "b": 1}; !maps.Equal(got, want) || !b.Health.Compared {
		t.Errorf("got %v, compared %t; want %v, compared", got, b.Health.Compared, want)
	}
}

func TestTheFailedUnitsOfAReleasedAgentAreFaults(t *testing.T) {
	released := func(id, state string) fleet.Report {
		phases := []fleet.PhaseReport{{Phase: fleet.PhaseBooted, Detail: state}, {Phase: fleet.PhaseReady}}
		return fleet.Report{BootID: id, Phases: phases}
	}
	mounts := compared("2")
	mounts.Faults = []fleet.Fault{
		{Kind: fleet.FaultMount, Name: "/a-b/c"}, {Kind: fleet.FaultMount, Name: "/a-b"},
		{Kind: fleet.FaultMount, Name: "/home", Reason: "not mounted, var-home.mount failed"},
	}
	for name, c := range map[string]struct {
		hourly []fleet.Report
		want   map[string]int
	}{
		"but for harmless ones": {[]fleet.Report{released("1", "degraded: a user@0.service")}, map[string]int{"a": 0}},
		"across reboots": {
			[]fleet.Report{released("1", "degraded: a"), released("2", "degraded: a"), released("3", "degraded: a b")},
			map[string]int{"a": 0, "b": 2}},
		"until a good boot": {[]fleet.Report{released("1", "degraded: a"), released("2", "running")}, nil},
		"which are mounts for a later agent": {
			[]fleet.Report{released("1", `degraded: a\x2db-c.mount var-home.mount`), mounts},
			map[string]int{"/a-b/c": 0, "/a-b": 1, "/home": 0}},
	} {
		j, now := newJournal()
		start := *now
		for _, r := range c.hourly {
			j.RecordReport("n1", testMAC, r)
			*now = now.Add(time.Hour)
		}
		if got := hoursOf(j.Present("n1"), start); !maps.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestFaultReturnsOnlySoonAfterTheStartOfTheNextBoot(t *testing.T) {
	for name, c := range map[string]struct {
		first fleet.Report
		after time.Duration
		old   bool
	}{
		"soon":                    {compared("2"), faultsReturnWithin - 1, true},
		"later":                   {compared("2"), faultsReturnWithin, false},
		"in the first comparison": {fleet.Report{BootID: "2"}, time.Hour, true},
	} {
		j, now := newJournal()
		start := *now
		j.RecordReport("n1", testMAC, compared("1", "a"))
		*now = now.Add(time.Hour)
		j.RecordReport("n1", testMAC, c.first)
		*now = now.Add(c.after)
		if got := j.RecordReport("n1", testMAC, compared("2", "a")).Faults[0].Since; got.Equal(start) != c.old {
			t.Errorf("%s: the fault is there since %s", name, got)
		}
	}
}

func TestWhichFaultsTheLastOfSomeReportsLeaves(t *testing.T) {
	uncompared, twoKinds, booting := compared("1", "b"), compared("1", "a"), fleet.Report{BootID: "2"}
	uncompared.Health.Compared = false
	twoKinds.Faults = append(twoKinds.Faults, fleet.Fault{Kind: fleet.FaultMount, Name: "a"})
	otherPhase := fleet.Report{
		BootID: "2", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady, Detail: "degraded: a"}},
	}
	for name, c := range map[string]struct {
		last fleet.Report
		want int
	}{
		"a repair": {compared("1"), 0}, "faults before a comparison": {uncompared, 1}, "two kinds": {twoKinds, 2},
		"a boot that is not ready": {booting, 0}, "the detail of another phase": {otherPhase, 0},
	} {
		j, now := newJournal()
		j.RecordReport("n1", testMAC, compared("1", "x", "y", "z"))
		*now = now.Add(time.Hour)
		if j.RecordReport("n1", testMAC, c.last); len(j.Present("n1").Faults) != c.want {
			t.Errorf("%s: got %v, want %d faults", name, j.Present("n1").Faults, c.want)
		}
	}
}

func TestEarlierReleaseEndsFaultsOnlyIfItKnowsThem(t *testing.T) {
	for name, c := range map[string]struct {
		compared bool
		faults   []fleet.Fault
		want     int
	}{"it has none": {true, nil, 0}, "it knows none": {false, nil, 2},
		"it has one twice": {false, make([]fleet.Fault, 2), 1}} {
		j, now := newJournal()
		b := j.RecordReport("n1", testMAC, compared("1", "a", "b"))
		*now = now.Add(time.Minute)
		b.Health.Compared, b.Faults, b.LastSeen = c.compared, c.faults, *now
		if j.Merge(Updates{Boots: []fleet.Boot{b}}); len(j.Present("n1").Faults) != c.want {
			t.Errorf("%s: got %v, want %d faults", name, j.Present("n1").Faults, c.want)
		}
	}
}

func TestFaultIsNeverDatedLater(t *testing.T) {
	since := func(second int64) []fleet.Fault { return []fleet.Fault{{Name: "a", Since: time.Unix(second, 0)}} }
	for known, want := range map[int64]int64{1: 1, 3: 2} {
		got := since(2)
		if backdate(got, since(known)); got[0].Since.Unix() != want {
			t.Errorf("known since second %d: got %v, want second %d", known, got, want)
		}
	}
}
