package tracker

import (
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// fedOf has nodes start or report again, and returns the names of those that get the origin.
func fedOf(table *Tracker, nodes int, now time.Time) (fed []string) {
	for i := range nodes {
		if answer, _ := start(table, i, "b1", now); answer.Origin {
			fed = append(fed, fmt.Sprint("n", i))
		}
	}
	return fed
}

func TestTrackersShareTheQuotaOfTheOrigin(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, controllers := range []int{1, 3, 5} {
		table := New(oneDomain, func() int { return controllers })
		ever := map[string]bool{}
		for round, quota := range []int{firstOriginQuota, originQuota, originQuota} {
			for _, name := range fedOf(table, 600, now.Add(time.Duration(round)*time.Second)) {
				ever[name] = true
			}
			if want := quota/controllers + 1; len(ever) != want { // the first node has no other peer
				t.Errorf("%d controllers, report %d: %d nodes have got the origin, want %d",
					controllers, round+1, len(ever), want)
			}
		}
	}
}

func TestTheQuotaCountsOnlyNodesThatStillDownload(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	part := swarmPart{blob: theImage}
	reports := func(r fleet.Report) func(*Tracker) {
		return func(t *Tracker) { t.Report("n1", "", swarmPort(1), r, now) }
	}
	for name, c := range map[string]struct {
		after time.Duration
		ends  func(*Tracker)
		free  bool
	}{
		"they download":     {time.Second, func(*Tracker) {}, false},
		"they are silent":   {FetchTimeout, func(*Tracker) {}, true},
		"one is complete":   {0, reports(report(theImage, 9, true)), true},
		"one boots another": {0, reports(report(otherImage, 0, false)), true},
	} {
		table := New(oneDomain, func() int { return 3 })
		fedOf(table, 100, now)
		c.ends(table)
		if got := table.grantOrigin(part, "new", true, now.Add(c.after)); got != c.free {
			t.Errorf("%s: another node gets the origin: %t, want %t", name, got, c.free)
		}
		if !table.grantOrigin(swarmPart{theImage, "other"}, "apart", true, now) {
			t.Errorf("%s: a node of another domain does not get the origin", name)
		}
		if table.sweep(now.Add(forgetAfter)); len(table.grants) > 0 {
			t.Errorf("%s: the tracker still counts %v", name, table.grants)
		}
	}
}

func TestANodeThatStarvesGetsTheOriginBeyondTheQuota(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	table := New(oneDomain, func() int { return 3 })
	fedOf(table, 200, now)
	fedOf(table, 200, now.Add(starvingAfter/2))
	if fed := fedOf(table, 200, now.Add(starvingAfter+1)); len(fed) != 200 {
		t.Errorf("%d of 200 starving nodes get the origin", len(fed))
	}
}
