package observe

import (
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// readPages merges all pages of one journal into another, and returns their number.
func readPages(from, to *Journal) (pages int) {
	for after := ""; pages == 0 || after != ""; pages++ {
		p := from.Page(after, true)
		p.From = "other"
		to.MergePage(p)
		after = p.Last
	}
	return pages
}

func TestPagesHaveWhatALostControllerSaw(t *testing.T) {
	lost, _ := crowd(nodesPerPage+1, 2)
	lost.RecordWarning(fleet.Warning{MAC: fleet.MAC{2}, Phase: fleet.PhaseDHCP, Reason: "no loader"})
	stays, joins := New(lost.nodeOf, lost.now), New(lost.nodeOf, lost.now)
	stays.Merge(lost.updates(0, direct))
	for range 2 { // the second time changes nothing
		if got := readPages(stays, joins); got != 2 {
			t.Errorf("got %d pages, want 2", got)
		}
	}
	for node := range lost.Latest() {
		if got, want := contents(t, joins, node), contents(t, lost, node); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	if got := joins.updates(0, direct).Facts.Runs; len(got) > 0 {
		t.Errorf("%d runs of other controllers count as its own", len(got))
	}
}

func TestAControllerThatWasDownGetsTheBootsThatItMissed(t *testing.T) {
	stays, now := newJournal()
	boots := func(prefix string) {
		for i := range maxBootsPerNode {
			*now = now.Add(time.Hour)
			bootUp(stays, now, testMAC, fmt.Sprint(prefix, i))
		}
	}
	boots("old")
	file := saved(t, stays)
	boots("new")
	returns := loaded(t, stays, file)
	returns.Merge(Updates{Boots: stays.Boots("n1")[:1]})
	readPages(stays, returns)
	if got, want := contents(t, returns, "n1"), contents(t, stays, "n1"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestOnlyTheLastPageShowsUntilWhenAnotherControllerHasWatched(t *testing.T) {
	j, now := newJournal()
	for i, step := range []struct {
		last     string
		ago, gap time.Duration
	}{{"n1", 9 * time.Hour, 9 * time.Hour}, {"n2", time.Hour, 9 * time.Hour}, {"", 2 * time.Hour, 2 * time.Hour},
		{"", 3 * time.Hour, 2 * time.Hour}} {
		j.MergePage(Page{Last: step.last, Watched: now.Add(-step.ago)})
		if got, _ := j.Outage(); got.To.Sub(got.From) != step.gap {
			t.Errorf("page %d: got the outage %v, want one of %s", i, got, step.gap)
		}
	}
}

func TestFullPageMayBeTheLast(t *testing.T) {
	j, _ := crowd(nodesPerPage, 1)
	if got := j.Page("", true); got.Last != "" || len(got.Facts.Runs) != nodesPerPage {
		t.Errorf("got %d runs up to %q, want all on the last page", len(got.Facts.Runs), got.Last)
	}
}
