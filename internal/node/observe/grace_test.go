package observe

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func isSilent(j *Journal) bool { return j.now().Sub(j.Present("n1").LastSeen) > fleet.SilentAfter }

func TestBansLastWhileTheirNodeRuns(t *testing.T) {
	j, _ := newJournal()
	peer := netip.MustParseAddr("10.0.0.9")
	j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1", Swarm: fleet.SwarmReport{BannedPeers: []netip.Addr{peer}}})
	j = loaded(t, j, saved(t, j))
	if got := j.Bans(); got[peer] != 1 {
		t.Errorf("after a restart: got %v, want one ban of %s", got, peer)
	}
	later := j.now().Add(time.Hour)
	j.now = func() time.Time { return later }
	if got := j.Bans(); len(got) > 0 {
		t.Errorf("of a silent node: got %v, want none", got)
	}
}

func TestTheTimeWithoutControllersMakesNoNodeSilent(t *testing.T) {
	const down = 10 * time.Minute
	for name, c := range map[string]struct {
		runs []time.Duration // of processes, of which the first begins with the last report; each restart takes down
		want bool
	}{
		"at once":                    {[]time.Duration{time.Minute, 0}, false},
		"within the grace":           {[]time.Duration{4 * time.Minute, fleet.ReportsWithin - 1}, false},
		"after the grace":            {[]time.Duration{time.Minute, fleet.ReportsWithin}, true},
		"a node that was silent":     {[]time.Duration{6 * time.Minute, 0}, true},
		"a node that missed a grace": {[]time.Duration{time.Minute, time.Minute, 0}, true},
		"a restart in the grace":     {[]time.Duration{time.Minute, 40 * time.Second, 40 * time.Second}, false},
		"many such restarts":         {append(slices.Repeat([]time.Duration{40 * time.Second}, 9), 0), true},
	} {
		j, now := newJournal()
		bootUp(j, now, testMAC, "b1")
		reported := *now
		*now = now.Add(c.runs[0])
		for _, run := range c.runs[1:] {
			file := saved(t, j)
			*now = now.Add(down)
			j = loaded(t, j, file)
			*now = now.Add(run)
		}
		seen := j.Present("n1").LastSeen
		if isSilent(j) != c.want || seen.Equal(reported) != c.want || !seen.Before(j.grace.started) {
			t.Errorf("%s: last seen %s ago; want silent with its true time: %t", name, now.Sub(seen), c.want)
		}
		if got := j.Page("", true).Facts.Runs[0].Boot.LastSeen; !got.Equal(reported) {
			t.Errorf("%s: other controllers get the time %s, want %s", name, got, reported)
		}
	}
}

func TestTheTimeWithoutControllersStallsNoBoot(t *testing.T) {
	j, now := newJournal()
	j.RecordReport("n1", testMAC, fleet.Report{BootID: "b1", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseManifest}}})
	*now = now.Add(50 * time.Second)
	file := saved(t, j)
	*now = now.Add(time.Hour)
	if got := now.Sub(loaded(t, j, file).Present("n1").Progress().At); got != 50*time.Second {
		t.Errorf("no progress for %s, want 50s", got)
	}
	j = loaded(t, j, file)
	*now = now.Add(40 * time.Second)
	if got := now.Sub(loaded(t, j, saved(t, j)).Present("n1").Progress().At); got != 90*time.Second {
		t.Errorf("after a restart in the grace: no progress for %s, want 90s", got)
	}
}

func TestAControllerThatRanEndsTheGraceOfAnother(t *testing.T) {
	stays, now := newJournal()
	bootUp(stays, now, testMAC, "b1")
	file := saved(t, stays)
	*now = now.Add(10 * time.Minute)
	returns := loaded(t, stays, file)
	stays.MergePage(returns.Page("", true))
	returns.MergePage(stays.Page("", true))
	if !isSilent(stays) || !isSilent(returns) {
		t.Errorf("silent: got %t and %t, want it on both", isSilent(stays), isSilent(returns))
	}
}

func TestAControllerThatJoinsSharesTheGrace(t *testing.T) {
	j, now := newJournal()
	bootUp(j, now, testMAC, "b1")
	file := saved(t, j)
	*now = now.Add(10 * time.Minute)
	joins := New(j.nodeOf, j.now)
	joins.MergePage(loaded(t, j, file).Page("", true))
	if isSilent(joins) {
		t.Error("the node is silent before it had the time to report")
	}
}

func TestOutagesCountOnceAndOnlyAfterTheLastReport(t *testing.T) {
	j, now := newJournal()
	bootUp(j, now, testMAC, "b1")
	at := func(hours time.Duration) time.Time { return j.Present("n1").LastSeen.Add(hours * time.Hour) }
	for _, o := range []Outage{{at(11), at(20)}, {at(-9), at(-5)}, {at(10), at(19)}, {at(30), at(31)}} {
		j.RecordOutage(o)
	}
	if got := j.Present("n1").Unwatched; got != 11*time.Hour {
		t.Errorf("got %s, want 11h", got)
	}
}

func TestOutageIsATimeWithoutControllersInWhichANodeWouldFallSilent(t *testing.T) {
	for down, want := range map[time.Duration]bool{fleet.SilentAfter: false, fleet.SilentAfter + time.Second: true} {
		j, now := newJournal()
		*now = now.Add(time.Hour)
		j.RecordReport("n1", testMAC, running("b1", time.Hour))
		_, first := j.Outage()
		file := saved(t, j)
		*now = now.Add(down)
		j = loaded(t, j, file)
		*now = now.Add(time.Hour)
		got, was := j.Outage()
		if first || was != want || got.To.Sub(got.From) != down || (j.Present("n1").Unwatched == down) != want {
			t.Errorf("down for %s: got %v, %t, and %s unwatched", down, got, was, j.Present("n1").Unwatched)
		}
	}
}

func TestGraceLeavesTheTimesAloneThatNeedNone(t *testing.T) {
	for name, c := range map[string]struct {
		down    time.Duration
		phase   fleet.Phase
		reports bool
	}{
		"a short restart":        {fleet.ReportsWithin, fleet.PhaseManifest, false},
		"a report after a start": {time.Hour, fleet.PhaseManifest, true},
		"a ready node":           {2 * fleet.ReportsWithin, fleet.PhaseReady, false},
	} {
		j, now := newJournal()
		r := fleet.Report{BootID: "b1", Phases: []fleet.PhaseReport{{Phase: c.phase}}}
		*now = now.Add(time.Hour)
		want, file := j.RecordReport("n1", testMAC, r), saved(t, j)
		*now = now.Add(c.down)
		if j = loaded(t, j, file); c.reports {
			want = j.RecordReport("n1", testMAC, r)
		}
		if got := j.Present("n1"); !got.LastSeen.Equal(want.LastSeen) || !got.LastProgress.IsZero() {
			t.Errorf("%s: got %s and progress at %s, want %s and none", name, got.LastSeen, got.LastProgress,
				want.LastSeen)
		}
	}
}
