package observe

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A trio is three controllers whose wall clocks are days apart, and the updates that they have published.
type trio struct {
	now      time.Time
	journals [3]*Journal
	cursors  [3]uint64
	updates  []Updates // with their times by the clock now
}

var skews = [3]time.Duration{0, 100 * time.Hour, -100 * time.Hour}

func newTrio() *trio {
	_, start := newJournal()
	c := &trio{now: *start}
	for i := range c.journals {
		c.journals[i] = c.newJournal(skews[i])
		c.journals[i].SetView(fmt.Sprint("head", i), len(c.journals), false)
	}
	c.exchange()
	return c
}

func (c *trio) newJournal(skew time.Duration) *Journal {
	nodeOf := func(m fleet.MAC) (string, bool) { return "n1", m == testMAC }
	return New(nodeOf, func() time.Time { return c.now.Add(skew) })
}

// publish returns the new updates of a controller, and keeps them.
func (c *trio) publish(i int) Updates {
	u := c.journals[i].updates(c.cursors[i], direct).WithTimes(ToLocalClock(c.journals[i].now(), c.now, 0))
	c.cursors[i], u.From = u.Next, "other"
	c.updates = append(c.updates, u)
	return u
}

func (c *trio) exchange() {
	for i := range c.journals {
		u := c.publish(i)
		for _, j := range c.journals {
			j.Merge(u.WithTimes(ToLocalClock(c.now, j.now(), 0)))
		}
	}
}

// step lets time pass, and has one controller observe something.
func (c *trio) step(d time.Duration, i int, observe func(*Journal)) {
	c.now = c.now.Add(d)
	observe(c.journals[i])
	c.publish(i)
}

// boot has the machine boot from random controllers, which do not hear of each other meanwhile.
func (c *trio) boot(random *rand.Rand, id string, firmware time.Duration) {
	anyOne := func() int { return random.IntN(len(c.journals)) }
	c.step(time.Second, anyOne(), func(j *Journal) { j.RecordPower(testMAC, j.now(), "") })
	c.now = c.now.Add(firmware)
	for _, p := range fleet.Phases()[1:fleet.PhaseAgent.Order()] {
		c.step(time.Millisecond, anyOne(), func(j *Journal) { j.RecordPhase(testMAC, p, "") })
	}
	for version := range 3 {
		r := running(id, time.Duration(version+1)*time.Second)
		r.Image = fleet.ImageRef{Name: id, Version: version + 1}
		c.step(time.Second, anyOne(), func(j *Journal) { j.RecordReport("n1", testMAC, r) })
	}
}

// running returns the report of a ready node whose agent answers probes, and has enrolled when its kernel started.
func running(id string, uptime time.Duration) fleet.Report {
	return fleet.Report{BootID: id, Uptime: uptime, AnswersProbes: true, Phases: []fleet.PhaseReport{
		{Phase: fleet.PhaseManifest, Age: uptime - time.Second/2}, {Phase: fleet.PhaseReady},
	}}
}

func TestTheOrderOfMergesChangesNothing(t *testing.T) {
	for seed := range uint64(200) {
		random, c := rand.New(rand.NewPCG(seed, 0)), newTrio()
		const boots = maxBootsPerNode + 2
		for i := range boots {
			c.boot(random, fmt.Sprint("b", i), []time.Duration{0, 12 * time.Second, 15 * time.Minute}[random.IntN(3)])
		}
		var want string
		for round := range 3 {
			j := c.newJournal(0)
			for range round + 1 {
				for _, i := range random.Perm(len(c.updates)) {
					j.Merge(c.updates[i])
				}
			}
			if round == 0 {
				want = contents(t, j, "n1")
			} else if got := contents(t, j, "n1"); got != want {
				t.Fatalf("seed %d: one order gives %s, another %s", seed, want, got)
			}
			got := j.Boots("n1")
			for i, b := range got {
				const phases = "power dhcp loader script kernel initramfs manifest ready"
				image := fleet.ImageRef{Name: fmt.Sprint("b", boots-1-i), Version: 3}
				if len(got) != maxBootsPerNode || b.Image != image || phasesOf(b) != phases || b.Previous.Phase != "" {
					t.Fatalf("seed %d: boot %d of %d is %+v, want %s with all its phases", seed, i, len(got), b, image)
				}
			}
		}
	}
}

func TestALateReportChangesNothing(t *testing.T) {
	for name, late := range map[string]fleet.Report{
		"of the same boot":   running("b2", time.Second),
		"of the boot before": running("b1", time.Hour+time.Second),
	} {
		c := newTrio()
		c.step(time.Hour, 1, func(j *Journal) { j.RecordReport("n1", testMAC, running("b1", time.Hour)) })
		latest := running("b2", 2*time.Second)
		latest.Image = fleet.ImageRef{Name: "debian", Version: 2}
		c.step(5*time.Second, 2, func(j *Journal) { j.RecordReport("n1", testMAC, latest) })
		c.now = c.now.Add(20 * time.Second)
		c.journals[0].RecordReport("n1", testMAC, late)
		c.cursors = [3]uint64{}
		c.exchange()
		for i, j := range c.journals {
			if got := j.Present("n1").Image; got != latest.Image {
				t.Errorf("%s: controller %d has the image %q, want %s", name, i, got, latest.Image)
			}
		}
	}
}

func TestAReportThatWaitedInAFrozenControllerRevivesNoNode(t *testing.T) {
	c := newTrio()
	report := func(uptime time.Duration) func(*Journal) {
		return func(j *Journal) { j.RecordReport("n1", testMAC, running("b1", time.Hour+uptime)) }
	}
	miss := func(j *Journal) { j.RecordProbe("n1", "b1", ProbeMissed) }
	for _, step := range []struct {
		after      time.Duration
		controller int
		observe    func(*Journal)
		want       string
	}{
		{time.Hour, 1, report(0), "ready"},
		{45 * time.Second, 1, miss, "ready"},
		{0, 2, miss, "ready"},
		{time.Minute, 0, report(20 * time.Second), "dead"},
		{time.Second, 0, report(21 * time.Second), "ready"}, // it was the node that had been frozen
	} {
		c.now = c.now.Add(step.after)
		step.observe(c.journals[step.controller])
		c.exchange()
		for i, j := range c.journals {
			if got := verdict(j.Present("n1"), j.now()); got != step.want {
				t.Errorf("after %s more, controller %d concludes %q, want %q", step.after, i, got, step.want)
			}
		}
	}
}

func TestFactsGetAroundABrokenLink(t *testing.T) {
	c := newTrio()
	origin, relay := c.journals[0], c.journals[1]
	origin.RecordReport("n1", testMAC, running("b1", time.Second))
	u := origin.updates(0, direct)
	u.From = "head0"
	relay.Merge(u)
	for name, r := range map[string]struct {
		hears []string
		want  int
	}{
		"that hears the origin": {[]string{"head2", "head0", "head1"}, 0},
		"that does not":         {[]string{"head2", "head1"}, 1},
		"of an earlier release": {nil, 0},
	} {
		if got := relay.updates(0, r.hears); len(got.Facts.Runs)+len(got.Boots) != r.want {
			t.Errorf("a reader %s: got %+v, want %d runs", name, got, r.want)
		}
	}
}

func TestAControllerOfAnEarlierReleaseTakesPart(t *testing.T) {
	j, now := newJournal()
	bootUp(j, now, testMAC, "b1")
	*now = now.Add(time.Hour)
	bootUp(j, now, testMAC, "b2")
	want, other := contents(t, j, "n1"), New(j.nodeOf, j.now)
	for range 2 {
		other.Merge(j.updates(0, nil))
		j.MergePage(other.Page("", false))
	}
	for _, got := range []string{contents(t, other, "n1"), contents(t, j, "n1")} {
		if got != want {
			t.Errorf("after an exchange of whole boots: got %s, want %s", got, want)
		}
	}
}

func TestAClockThatWasAheadAtAStartAgesNoNodeForGood(t *testing.T) {
	stays, now := newJournal()
	bootUp(stays, now, testMAC, "b1")
	restarted := New(stays.nodeOf, func() time.Time { return now.Add(skews[1]) })
	if _, err := restarted.Load(saved(t, stays), testSource.Cluster); err != nil {
		t.Fatal(err)
	}
	page := stays.Page("", true)
	page.Updates = page.WithTimes(ToLocalClock(*now, restarted.now(), 0))
	restarted.MergePage(page)
	if age := restarted.now().Sub(restarted.Boots("n1")[0].LastSeen); age != 0 {
		t.Errorf("the last report is %s old, want the age that the other controller has", age)
	}
}

func TestWhichOfTwoRecordsOfABootCounts(t *testing.T) {
	ours := Run{Boot: fleet.Boot{LastSeen: time.Unix(1e9, 0), Failure: "ours"}, Uptime: 5, Stamp: 5, Start: 5, Heard: 5}
	later := func(d time.Duration) func(*Run) { return func(r *Run) { r.Boot.LastSeen = r.Boot.LastSeen.Add(d) } }
	for name, c := range map[string]struct {
		change func(*Run)
		want   string // whose report, its sender, Start, Heard, and how much later LastSeen is
	}{
		"the same":             {func(*Run) {}, "ours first 5 5 0s"},
		"a higher uptime":      {func(r *Run) { r.Uptime++ }, "theirs second 5 5 0s"},
		"a higher stamp":       {func(r *Run) { r.Stamp++ }, "theirs second 5 5 0s"},
		"an earlier start":     {func(r *Run) { r.Start-- }, "theirs second 4 5 0s"},
		"a later sign":         {func(r *Run) { r.Heard++; later(time.Second)(r) }, "theirs second 5 6 1s"},
		"both have news":       {func(r *Run) { r.Uptime--; r.Heard++; later(time.Second)(r) }, "ours  5 6 1s"},
		"an older sign":        {func(r *Run) { r.Uptime++; r.Heard--; later(-time.Second)(r) }, "theirs  5 5 0s"},
		"a slow message":       {later(maxReportDelay), "ours first 5 5 0s"},
		"a clock that was set": {later(2 * maxReportDelay), "theirs second 5 5 2m0s"},
	} {
		var f facts
		theirs := ours
		theirs.Boot.Failure = "theirs"
		c.change(&theirs)
		f.addRun(heldRun{ours, origin{from: "first"}})
		f.addRun(heldRun{theirs, origin{from: "second"}})
		r := f.runs[0]
		got := fmt.Sprintf("%s %s %d %d %s", r.Boot.Failure, r.from, r.Start, r.Heard,
			r.Boot.LastSeen.Sub(ours.Boot.LastSeen))
		if got != c.want || len(f.runs) != 1 {
			t.Errorf("%s: got %q of %d runs, want %q", name, got, len(f.runs), c.want)
		}
	}
}

func TestSightingIsNewsUnlessItIsKnownOrTooOld(t *testing.T) {
	var f facts
	for i, step := range []struct {
		Sighting
		news bool
	}{
		{Sighting{Kind: kindPanic, Stamp: 2}, true},
		{Sighting{Kind: kindPanic, Stamp: 2}, false},
		{Sighting{Kind: kindPanic, Stamp: 3}, true},
		{Sighting{Kind: kindPanic, Stamp: 1}, false},
		{Sighting{Kind: kindPanic, Stamp: 4}, true},
		{Sighting{Kind: "of a later release", Stamp: 5}, false},
		{Sighting{Kind: kindWave, Stamp: 7, Subject: "a"}, true},
		{Sighting{Kind: kindOff, Stamp: 8, Subject: "a"}, true},
		{Sighting{Kind: kindWave, Stamp: 8, Subject: "a"}, false},
	} {
		if got := f.addSighting(heldSighting{Sighting: step.Sighting}); got != step.news {
			t.Errorf("sighting %d: got news %t", i, got)
		}
	}
}

func TestLogicalClockOnlyMovesForward(t *testing.T) {
	now := time.Unix(0, 100)
	c := newLogicalClock(now)
	c.receive(0, now)
	alone := c.synced
	c.receive(200, now)
	c.receive(0, now)
	got := []Stamp{
		c.next(now), c.read(now.Add(-50)), c.read(now), c.stampOf(now.Add(-1), now), c.stampOf(now.Add(9), now),
	}
	if want := []Stamp{201, 201, 251, 250, 251}; !slices.Equal(got, want) || alone || !c.synced {
		t.Errorf("got %v, and synced %t and then %t; want %v, and synced by a reading", got, alone, c.synced, want)
	}
}

func TestEarlierReleaseGetsOnlyTheBootsThatHaveChanged(t *testing.T) {
	j, now := newJournal()
	for i, step := range []struct {
		change func()
		want   string
	}{
		{func() { bootUp(j, now, testMAC, "b1") }, "b1/"},
		{func() { j.RecordPhase(testMAC, fleet.PhaseDHCP, "") }, "/"},
		{func() { j.RecordReport("n1", testMAC, running("b2", time.Second)) }, "b2/"},
		{func() { j.RecordReport("n1", testMAC, running("b2", time.Hour+time.Second)) }, "b2/"},
	} {
		*now = now.Add(time.Hour)
		before, got := j.changes, ""
		step.change()
		for _, b := range j.updates(before, nil).Boots {
			got += b.ID + "/"
		}
		if got != step.want {
			t.Errorf("change %d: got the boots %q, want %q", i, got, step.want)
		}
	}
}

func TestFactsOfAnEarlierReleaseAreDatedByTheirAge(t *testing.T) {
	j, now := newJournal()
	j.RecordReport("n1", testMAC, running("b1", time.Hour))
	*now = now.Add(time.Minute)
	b := j.Present("n1")
	b.LastSeen, b.Failure = *now, "relayed"
	j.Merge(Updates{Boots: []fleet.Boot{b}})
	j.RecordReport("n1", testMAC, running("b1", time.Hour+time.Minute/2)) // it was sent before the relayed one
	j.RecordPowerOff([]string{"n1"}, now.Add(-10*time.Minute), "mia")
	if got := j.Present("n1"); got.Failure != "relayed" || got.PoweredOffBy != "" {
		t.Errorf("got %+v, want the relayed report, and no power-off", got)
	}
	*now = now.Add(time.Hour)
	j.RecordPowerOff([]string{"n1"}, now.Add(-time.Minute), "mia")
	if got := now.Sub(j.Present("n1").PoweredOff); got != time.Minute {
		t.Errorf("it was switched off %s ago, want a minute", got)
	}
}

func TestBootOfAnEarlierReleaseKeepsItsLoopAndItsSize(t *testing.T) {
	here, now := newJournal()
	for range 3 * maxBootsPerNode {
		*now = now.Add(time.Minute)
		here.RecordPhase(testMAC, fleet.PhaseDHCP, "")
		here.RecordPhase(testMAC, fleet.PhaseScript, "")
	}
	there := New(here.nodeOf, here.now)
	there.MergePage(here.Page("", false))
	before := there.changes
	*now = now.Add(time.Second)
	there.Merge(here.Page("", false).WithTimes(func(at *time.Time) { *at = at.Add(time.Second) }))
	got, want := there.Present("n1").Previous, here.Present("n1").Previous
	if got != want || there.changes != before {
		t.Errorf("got the loop %+v, and %d changes by a repeat; want %+v and none", got, there.changes-before, want)
	}
}
