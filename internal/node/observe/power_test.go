package observe

import (
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestWhichNewsOfPowerAndPanicsIsRecorded(t *testing.T) {
	type step = func(*Journal)
	on := func(ago time.Duration, progress string) step {
		return func(j *Journal) { j.RecordPower(testMAC, j.now().Add(-ago), progress) }
	}
	foundOff := func(j *Journal) { j.RecordFoundOff("n1") }
	panics := func(node string) step { return func(j *Journal) { j.RecordPanic(node, "oops") } }
	reboots := func(j *Journal) {
		r := running("b1", 2*time.Hour)
		r.Rebooting = true
		j.RecordReport("n1", testMAC, r)
	}
	legacyOff := func(j *Journal) { j.RecordPowerOff([]string{"n1"}, j.now(), "mia") }
	stranger := func(j *Journal) {
		j.RecordPhase(fleet.MAC{9}, fleet.PhaseDHCP, "")
		j.RecordWave(fleet.MAC{9}, j.now())
		j.RecordPower(fleet.MAC{9}, j.now(), "")
	}
	for name, c := range map[string]struct {
		first, then step
		news        bool
	}{
		"progress of the firmware": {on(0, "a"), on(0, "b"), true},
		"the same progress":        {on(0, "a"), on(0, "a"), false},
		"no progress":              {on(0, "a"), on(0, ""), false},
		"an earlier power-on":      {on(0, ""), on(time.Second, ""), false},
		"found off twice":          {foundOff, foundOff, false},
		"found off in a reboot":    {reboots, foundOff, false},
		"found off in its firmware": {
			func(j *Journal) { j.RecordPhase(testMAC, fleet.PhasePower, "") }, foundOff, false,
		},
		"a second panic":                 {panics("n1"), panics("n1"), false},
		"the panic of an unseen node":    {stranger, panics("n2"), false},
		"a machine of no node":           {foundOff, stranger, false},
		"one event of a power-off twice": {legacyOff, legacyOff, false},
	} {
		j, now := probed()
		*now = now.Add(time.Minute)
		c.first(j)
		before := j.changes
		if c.then(j); (j.changes != before) != c.news {
			t.Errorf("%s: want news: %t", name, c.news)
		}
	}
}

func TestMachineThatWasSwitchedOffAgainIsNotWaitedFor(t *testing.T) {
	j, now := newJournal()
	on := *now
	j.RecordPower(testMAC, on, "")
	*now = now.Add(time.Second)
	j.RecordOff(testMAC, "mia")
	j.RecordOff(testMAC, "")
	if j.RecordPower(testMAC, on, "") || j.Present("n1").PoweredOffBy != "mia" {
		t.Errorf("got %+v, want it off by mia", j.Present("n1"))
	}
}

func TestPowerOnThatIsRecordedLateKeepsItsPlace(t *testing.T) {
	j, now := newJournal()
	on := *now
	*now = now.Add(time.Minute)
	j.RecordPhase(testMAC, fleet.PhaseDHCP, "")
	if j.RecordPower(testMAC, on, "") || phasesOf(j.Present("n1")) != "power dhcp" {
		t.Errorf("got the phases %q, want the power-on before the request", phasesOf(j.Present("n1")))
	}
}

func TestWhatAControllerWithAFasterClockHasSeenCountsAtOnce(t *testing.T) {
	now, mac := time.Now(), fleet.MAC{2, 1}
	nodeOf := func(fleet.MAC) (string, bool) { return "n1", true }
	for name, record := range map[string]func(*Journal){
		"a power-off": func(j *Journal) { j.RecordOff(mac, "mia") },
		"a panic":     func(j *Journal) { j.RecordPanic("n1", "oops") },
	} {
		ahead := New(nodeOf, func() time.Time { return now.Add(ClockTolerance) })
		ahead.RecordReport("n1", mac, fleet.Report{BootID: "b", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady}}})
		record(ahead)
		j := New(nodeOf, func() time.Time { return now })
		j.Merge(ahead.Since(t.Context(), 0, []string{"head2"}))
		if b := j.Present("n1"); b.Node == "" || !b.IsSilent(now) {
			t.Errorf("after %s: got %+v, want a silent boot", name, b)
		}
	}
}
