package events

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(dir string, budget int) *Log {
	return Open(Config{Dir: dir, Controller: "head", Budget: budget, Logger: slog.New(slog.DiscardHandler)})
}

// list returns the events that f selects, the earliest first. It reads them in small pages.
func list(t *testing.T, l *Log, f Filter) (all []Event) {
	t.Helper()
	for before := (Position{}); ; {
		page, err := l.List(t.Context(), f, before, 7)
		must(t, err)
		if all = append(all, page.Events...); !page.More {
			slices.Reverse(all)
			return all
		}
		before, err = ParsePosition(page.Last.String())
		must(t, err)
	}
}

func texts(events []Event) string {
	var all []string
	for _, e := range events {
		all = append(all, e.Text)
	}
	return strings.Join(all, "|")
}

func wantTexts(t *testing.T, l *Log, want string) {
	t.Helper()
	if got := texts(list(t, l, Filter{})); got != want {
		t.Errorf("got the events %q, want %q", got, want)
	}
}

// pending returns all events after a cursor, without waiting for more. It runs in a synctest bubble.
func pending(t *testing.T, l *Log, after Cursor) (all []Event, next Cursor) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	for {
		page, next := l.After(ctx, after)
		if len(page) == 0 {
			return all, next
		}
		var err error
		after, err = ParseCursor(next.String())
		must(t, err)
		all = append(all, page...)
	}
}

func copyEvents(t *testing.T, to, from *Log) {
	t.Helper()
	all, _ := pending(t, from, nil)
	to.Merge(t.Context(), all)
}

// commit records an event, and lets a second pass. It runs in a synctest bubble.
func commit(l *Log, text string) {
	l.Commit(Event{Kind: KindPower, User: "operator/mia", Text: text})
	time.Sleep(time.Second)
}

func TestTheFileOfVersion1Opens(t *testing.T) {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata")))
	at := time.Date(2026, 12, 26, 8, 0, 0, 0, time.UTC)
	want := []Event{
		{ID: ID{"revision", 12}, Time: at.Add(time.Second / 2), Kind: KindChange, User: "admin/ann", Nodes: "n[1-4]",
			NodeCount: 4, Text: "add node n[1-4]", Revision: 12, Message: "rack 3"},
		{ID: ID{"k3x7qpa2mz", 1}, Time: at.Add(time.Minute), Kind: KindPower, User: "root@local", Login: "mia",
			Controller: "head1", Nodes: "n[1-4]", NodeCount: 4, Text: "power off requested", Code: "off",
			Outcome: Requested},
		{ID: ID{"k3x7qpa2mz", 2}, Time: at.Add(2 * time.Minute), Kind: KindReboot, User: "operator/bob",
			Controller: "head1", Nodes: "n2", NodeCount: 1, Text: "reboot by rollout r1 done", Code: "kexec",
			Subject: "rollout/r1", Outcome: Done},
	}
	if got := list(t, open(dir, 0), Filter{}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestFilters(t *testing.T) {
	l := open("testdata", 0) // nothing is saved
	const change, power, reboot = "add node n[1-4]", "power off requested", "reboot by rollout r1 done"
	at := time.Date(2026, 12, 26, 8, 1, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		given Filter
		want  []string
	}{
		"a node in a range":     {Filter{Nodes: map[string]bool{"n3": true}}, []string{change, power}},
		"a longer name":         {Filter{Nodes: map[string]bool{"n22": true}}, nil},
		"no nodes":              {Filter{Nodes: map[string]bool{}}, nil},
		"a user":                {Filter{Users: []string{"ann"}}, []string{change}},
		"a user with the role":  {Filter{Users: []string{"operator/bob"}}, []string{reboot}},
		"a part of a name":      {Filter{Users: []string{"nn", ""}}, nil},
		"the socket":            {Filter{Users: []string{"root"}}, []string{power}},
		"a login":               {Filter{Users: []string{"mia"}}, []string{power}},
		"two kinds":             {Filter{Kinds: []Kind{KindReboot, KindChange}}, []string{change, reboot}},
		"times, which are kept": {Filter{Since: at, Until: at}, []string{power}},
	} {
		if got, want := texts(list(t, l, c.given)), strings.Join(c.want, "|"); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestDamageLosesOnlyItsLinesAndOthersRestoreThem(t *testing.T) {
	for name, c := range map[string]struct {
		damage func([]byte) []byte
		want   string
	}{
		"none":           {func(b []byte) []byte { return b }, "one|two|three|four"},
		"a torn end":     {func(b []byte) []byte { return b[:len(b)-9] }, "one|two|four"},
		"zeros appended": {func(b []byte) []byte { return append(b, 0, 0, 0) }, "one|two|three|four"},
		"a flipped bit": {
			func(b []byte) []byte { return bytes.Replace(b, []byte(`"two"`), []byte(`"twn"`), 1) }, "one|three|four"},
		"emptied": {func([]byte) []byte { return nil }, "four"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				l, other := open(dir, 0), open(t.TempDir(), 0)
				for _, text := range []string{"one", "two", "three"} {
					commit(l, text)
				}
				copyEvents(t, other, l)
				data, err := os.ReadFile(filepath.Join(dir, fileName))
				must(t, err)
				must(t, os.WriteFile(filepath.Join(dir, fileName), c.damage(data), 0o600))
				commit(open(dir, 0), "four")
				l = open(dir, 0)
				wantTexts(t, l, c.want)
				copyEvents(t, l, other)
				wantTexts(t, open(dir, 0), "one|two|three|four")
			})
		})
	}
}

func TestEventsAreSavedWhenTheDiskWorksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "events")
		must(t, os.WriteFile(dir, nil, 0o600)) // no directory can be made
		l := open(dir, 0)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- l.Run(ctx) }()
		commit(l, "one")
		wantTexts(t, l, "one")
		must(t, os.Remove(dir))
		time.Sleep(replaceInterval + saveInterval)
		synctest.Wait()
		wantTexts(t, open(dir, 0), "one")
		l.Record(Event{Text: "last"})
		cancel()
		must(t, <-ended)
		wantTexts(t, open(dir, 0), "one|last")
	})
}

func TestFloodsDisplaceOnlyTheirOwnKind(t *testing.T) {
	const budget = 20_000
	dir := t.TempDir()
	l := open(dir, budget)
	l.Commit(Event{Kind: KindPower, User: "operator/mia", Text: "off"})
	for i := range 1000 {
		l.Record(Event{Kind: KindNode, Text: fmt.Sprint(i)})
		l.Record(Event{Kind: KindConsole, User: "operator/mia"})
		l.Record(Event{Kind: KindPower, User: "operator/cron"})
		if i%50 == 49 {
			l.save(t.Context())
		}
	}
	info, err := os.Stat(filepath.Join(dir, fileName))
	must(t, err)
	if info.Size() > budget*3/2 {
		t.Errorf("the file has %d bytes, want at most %d", info.Size(), budget*3/2)
	}
	for _, l := range []*Log{l, open(dir, budget)} {
		all, nodes := list(t, l, Filter{}), list(t, l, Filter{Kinds: []Kind{KindNode}})
		if all[0].Text != "off" || len(nodes) > 100 || nodes[len(nodes)-1].Text != "999" {
			t.Errorf("got %q, want the first event and the last few of nodes", texts(all))
		}
	}
}

func TestRestartsKeepTheCursorShortAndActions(t *testing.T) {
	l := open(os.DevNull, 0)
	l.Record(Event{Kind: KindPower, User: "operator/mia", Text: "off"})
	for i := range maxOrigins + 10 {
		l.insert([]Event{{ID: ID{fmt.Sprintf("%010d", i), 1}, Time: time.Now(), Kind: KindProblem}})
	}
	page, err := l.List(t.Context(), Filter{Kinds: []Kind{KindPower}}, Position{}, 1)
	must(t, err)
	if len(page.Cursor) != maxOrigins || texts(page.Events) != "off" {
		t.Errorf("got %d origins and %q, want %d and off", len(page.Cursor), texts(page.Events), maxOrigins)
	}
}

func TestAnEventIsSmallAndPlainText(t *testing.T) {
	var names []string
	for i := range 50_000 {
		names = append(names, fmt.Sprintf("n%05d", i))
	}
	l := open(os.DevNull, 0)
	l.Record(Event{Nodes: Fold(append(names, "no[name")), Text: "a\x1b[2J\n" + strings.Repeat("ü", 5000)})
	all := list(t, l, Filter{Nodes: map[string]bool{"n31415": true}})
	if len(all) != 1 || all[0].NodeCount != 50_000 || len(encode(all[0])) > maxText+200 ||
		!strings.HasPrefix(all[0].Text, "a [2J ü") || !strings.HasSuffix(all[0].Text, "ü...") {
		t.Errorf("got %+v, want one short event of 50,000 nodes without control characters", all)
	}
}

func TestACursorGoesOnAtAnotherControllerWithLateEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, cutOff := open(t.TempDir(), 0), open(t.TempDir(), 0), open(t.TempDir(), 0)
		commit(cutOff, "late")
		commit(a, "a1")
		copyEvents(t, b, a)
		commit(a, "a2") // which b gets only after the reader has come
		_, cursor := pending(t, a, nil)
		commit(b, "b1")
		got, cursor := pending(t, b, cursor)
		copyEvents(t, cutOff, a) // and a is lost
		copyEvents(t, b, cutOff)
		more, _ := pending(t, b, cursor)
		if got := texts(append(got, more...)); got != "b1|late" {
			t.Errorf("the reader got %q, want b1|late", got)
		}
		wantTexts(t, b, "late|a1|a2|b1")
	})
}

func TestPagesMissNothingWhenAClockIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(os.DevNull, 0)
		for i := range 2*MaxPage + 1 {
			l.Record(Event{Time: time.Now().Add(-time.Duration(i))})
		}
		if all, _ := pending(t, l, nil); len(all) != 2*MaxPage+1 {
			t.Errorf("got %d events, want %d", len(all), 2*MaxPage+1)
		}
	})
}

func TestCommitWaitsForACopyButNotLong(t *testing.T) {
	for name, c := range map[string]struct {
		peers bool
		delay time.Duration // of the other controller
		want  time.Duration
	}{
		"alone":             {false, time.Hour, 0},
		"a peer":            {true, time.Millisecond, time.Millisecond},
		"a peer that hangs": {true, time.Hour, commitTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := open(t.TempDir(), 0)
			l.HasPeers = func() bool { return c.peers }
			defer time.AfterFunc(c.delay, func() { _, end := l.entries(); l.Copied(end) }).Stop()
			began := time.Now()
			l.Commit(Event{})
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: waited %s of virtual time, want %s", name, got, c.want)
			}
		})
	}
}

func FuzzParse(f *testing.F) {
	f.Add("k3x7qpa2mz.1_revision.12")
	f.Add("2026-12-26T08:00:00.5Z_revision.12")
	f.Add(string(encode(Event{ID: ID{"a", 1}})))
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := ParseCursor(text); err == nil {
			if again, err := ParseCursor(c.String()); err != nil || !reflect.DeepEqual(again, c) {
				t.Errorf("cursor %q: got %v, %v from its own text, want %v", text, again, err, c)
			}
		}
		_, _ = ParsePosition(text)
		decode([]byte(text))
	})
}

func TestOfKindsKnowsSinceWhenTheLogIsComplete(t *testing.T) {
	l, start := open(t.TempDir(), 16<<10), time.Now().Add(-time.Hour)
	l.Record(Event{Time: start, Kind: KindProblem})
	l.Record(Event{Time: start.Add(time.Second), Kind: KindNode})
	if got, reach := l.OfKinds([]Kind{KindNode}); len(got) != 1 || !reach.Equal(start) {
		t.Errorf("with room: got %d events since %s, want 1 since %s", len(got), reach, start)
	}
	for i := range 1000 {
		l.Record(Event{Time: start.Add(time.Duration(2+i) * time.Second), Kind: KindNode})
	}
	if got, reach := l.OfKinds([]Kind{KindNode}); len(got) > 500 || !reach.Equal(got[0].Time) {
		t.Errorf("after a flood: got %d events since %s, want the last ones since %s", len(got), reach, got[0].Time)
	}
	if got, reach := l.OfKinds([]Kind{KindProblem}); len(got) != 1 || !reach.Equal(start) {
		t.Errorf("after a flood of another kind: got %d events since %s, want 1 since %s", len(got), reach, start)
	}
}
