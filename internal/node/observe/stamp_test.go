package observe

import (
	"bytes"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A laggingPair is two controllers that have not been in touch. The wall clock of late is an hour behind.
type laggingPair struct {
	right, late *Journal
	now         *time.Time
}

func newLaggingPair() laggingPair {
	right, now := newJournal()
	return laggingPair{right, New(right.nodeOf, func() time.Time { return now.Add(-time.Hour) }), now}
}

func (p laggingPair) pass(d time.Duration) { *p.now = p.now.Add(d) }

// fetchAll copies the facts of source to reader, as a request for a page does.
func fetchAll(reader, source *Journal) {
	source.ReceiveClock(reader.Clock())
	page := source.Page("", true)
	page.Updates = page.WithTimes(ToLocalClock(source.now(), reader.now(), 0))
	reader.MergePage(page)
}

func reportReady(j *Journal, boot string) {
	j.RecordReport("n1", testMAC, fleet.Report{BootID: boot, Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady}}})
}

func TestFactsOfALaggingClockKeepTheirPlace(t *testing.T) {
	logged := time.Unix(1, 0)
	stories := map[string]struct {
		do    func(laggingPair)
		holds func(*Journal) bool
	}{
		"a power-off follows the last report": {
			func(p laggingPair) { reportReady(p.right, "b1"); p.pass(time.Second); p.late.RecordOff(testMAC, "mia") },
			func(j *Journal) bool { return j.Present("n1").PoweredOffBy == "mia" },
		},
		"a power-off precedes the next boot": {
			func(p laggingPair) { p.late.RecordOff(testMAC, "mia"); p.pass(time.Minute); reportReady(p.right, "b2") },
			func(j *Journal) bool { return j.Present("n1").PoweredOffBy == "" },
		},
		"a boot follows the one before": {
			func(p laggingPair) { reportReady(p.right, "b1"); p.pass(time.Minute); reportReady(p.late, "b2") },
			func(j *Journal) bool { return j.Present("n1").ID == "b2" },
		},
		"an order follows an operation": {
			func(p laggingPair) {
				p.right.RecordOperation("n1", testMAC, logged)
				p.pass(time.Second)
				p.late.RecordOrder("n1", testMAC, "mia")
			},
			func(j *Journal) bool { return j.PrecedenceOf("n1", logged).OffBy == "mia" },
		},
		"an operation follows an order": {
			func(p laggingPair) {
				p.right.RecordOrder("n1", testMAC, "mia")
				p.pass(time.Second)
				p.right.RecordOperation("n1", testMAC, logged)
				p.late.RecordOperation("n1", testMAC, logged)
			},
			func(j *Journal) bool { return j.PrecedenceOf("n1", logged).OffBy == "" },
		},
	}
	meetings := map[string]func(laggingPair){
		"it asks first":     func(p laggingPair) { fetchAll(p.late, p.right); fetchAll(p.right, p.late) },
		"it is asked first": func(p laggingPair) { fetchAll(p.right, p.late); fetchAll(p.late, p.right) },
	}
	for name, story := range stories {
		for first, meet := range meetings {
			p := newLaggingPair()
			story.do(p)
			p.pass(10 * time.Minute)
			meet(p)
			if right, late := story.holds(p.right), story.holds(p.late); !right || !late {
				t.Errorf("%s, and %s: true on the other controller: %t; on the lagging one: %t", name, first, right, late)
			}
		}
	}
}

func TestStampsThatOthersMayKnowStay(t *testing.T) {
	for name, share := range map[string]func(p laggingPair) *Journal{
		"an earlier release has asked": func(p laggingPair) *Journal { p.late.ReceiveClock(0); return p.late },
		"it has had a reading":         func(p laggingPair) *Journal { p.late.ReceiveClock(1); return p.late },
		"it was restarted": func(p laggingPair) *Journal {
			var file bytes.Buffer
			restarted := New(p.late.nodeOf, p.late.now)
			if err := p.late.SaveAll(&file, Source{Cluster: "c"}); err != nil {
				t.Fatal(err)
			}
			if _, err := restarted.Load(&file, "c"); err != nil {
				t.Fatal(err)
			}
			return restarted
		},
	} {
		p := newLaggingPair()
		p.late.RecordOff(testMAC, "mia")
		want := p.late.recordOf("n1").newest(kindOff).Stamp
		j := share(p)
		j.ReceiveClock(p.right.Clock())
		if got := j.recordOf("n1").newest(kindOff).Stamp; got != want {
			t.Errorf("%s: the stamp has moved by %s", name, time.Duration(got-want))
		}
	}
}
