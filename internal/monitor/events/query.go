package events

import (
	"context"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/samara-hpc/samara/internal/lib/memo"
)

// Bounds of one answer of a Log.
const (
	MaxPage      = 1000
	maxPageBytes = 4 << 20
)

// A Filter selects events. The zero value selects all.
type Filter struct {
	Nodes        map[string]bool // those with any of these nodes; nil is all, also those without nodes
	Users        []string        // of any of these: "operator/mia" or "mia", "root@local" or "root", or a login
	Kinds        []Kind
	Since, Until time.Time // inclusive
}

// matcher returns a function that reports whether f selects an event. It is not safe for concurrent use.
func (f Filter) matcher() func(*Event) bool {
	hits := map[Nodes]bool{} // lists of nodes repeat, and a long one takes milliseconds to expand
	return func(e *Event) bool {
		switch {
		case e.Time.Before(f.Since), !f.Until.IsZero() && e.Time.After(f.Until),
			len(f.Kinds) > 0 && !slices.Contains(f.Kinds, e.Kind),
			len(f.Users) > 0 && !slices.ContainsFunc(f.Users, e.isBy):
			return false
		case f.Nodes == nil:
			return true
		}
		return memo.Get(hits, e.Nodes, func() bool {
			return slices.ContainsFunc(e.Nodes.Names(), func(name string) bool { return f.Nodes[name] })
		})
	}
}

func (e *Event) isBy(user string) bool {
	return user != "" &&
		(user == e.User || user == e.Login || strings.HasSuffix(e.User, "/"+user) || e.User == user+"@local")
}

// Select returns the events that f selects.
func (f Filter) Select(events []Event) []Event {
	matches := f.matcher()
	return slices.DeleteFunc(slices.Clone(events), func(e Event) bool { return !matches(&e) })
}

// A Page is a part of a list of events.
type Page struct {
	Events []Event  // the latest first
	More   bool     // there are earlier ones
	Last   Position // of the last of Events, for the next page
	Cursor Cursor   // after all events that the log had, for After
}

// List returns the latest events before a position that f selects: at most limit, and fewer if they are large. The
// error is that of ctx.
func (l *Log) List(ctx context.Context, f Filter, before Position, limit int) (Page, error) {
	all, end := l.entries()
	slices.SortFunc(all, byTime)
	page := Page{Events: []Event{}, Cursor: end}
	matches, bytes := f.matcher(), 0
	for _, e := range slices.Backward(all) {
		if err := ctx.Err(); err != nil {
			return Page{}, err
		}
		if before != (Position{}) && e.position().compare(before) >= 0 || !matches(&e.Event) {
			continue
		}
		if page.More = len(page.Events) >= min(limit, MaxPage) || bytes > maxPageBytes; page.More {
			break
		}
		page.Events, page.Last = append(page.Events, e.Event), e.position()
		bytes += e.bytes
	}
	return page, nil
}

// OfKinds returns all events of some kinds, the earliest first, and the time since which the log is complete for
// them: that of its first event, or a later one if it is full and drops events of these kinds.
func (l *Log) OfKinds(kinds []Kind) (events []Event, reach time.Time) {
	all, _ := l.entries()
	slices.SortFunc(all, byTime)
	reach = l.opened
	for _, e := range all {
		if e.ID.Origin != changesOrigin && e.Time.Before(reach) { // the history may be older than the log
			reach = e.Time
		}
		if slices.Contains(kinds, e.Kind) {
			events = append(events, e.Event)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	largest := 0
	for _, s := range l.shares {
		largest = max(largest, s.bytes)
	}
	// Drops are not stored. But a log that has dropped events is still full, and so are the shares that lost them.
	isNear := func(bytes, limit int) bool { return bytes >= limit*9/10 }
	for key, s := range l.shares {
		oldest := s.entries[0].position().time
		hasDropped := isNear(l.bytes, l.Budget) && isNear(s.bytes, largest)
		if hasDropped && slices.Contains(kinds, key.kind) && oldest.After(reach) {
			reach = oldest
		}
	}
	return events, reach
}

// After returns one page of the events after a cursor, the earliest first, and the cursor after them. If there are
// none, it waits for some until ctx ends.
func (l *Log) After(ctx context.Context, after Cursor) ([]Event, Cursor) {
	l.waitUntil(ctx, func() bool { return l.hasAfter(after) })
	return l.Since(after)
}

// hasAfter reports whether there are events after a cursor. The caller holds l.mu.
func (l *Log) hasAfter(after Cursor) bool {
	for origin, entries := range l.origins {
		if entries[len(entries)-1].ID.Seq > after[origin] {
			return true
		}
	}
	return false
}

// Since returns what After does, and never waits.
func (l *Log) Since(after Cursor) ([]Event, Cursor) {
	var queues [][]*entry // the new events of each origin
	next := Cursor{}
	maps.Copy(next, after)
	l.mu.Lock()
	for origin, entries := range l.origins {
		at := sort.Search(len(entries), func(i int) bool { return entries[i].ID.Seq > after[origin] })
		if at < len(entries) {
			queues = append(queues, slices.Clone(entries[at:min(len(entries), at+MaxPage)]))
		}
	}
	if len(next) > maxOrigins { // below that, origins that only other controllers have stay in the cursor
		maps.DeleteFunc(next, func(origin string, _ uint64) bool { return l.origins[origin] == nil })
	}
	l.mu.Unlock()
	// Each origin keeps its order, also if its clock was set back: the cursor must not pass an event that is not sent.
	events := []Event{}
	for bytes := 0; len(queues) > 0 && len(events) < MaxPage && bytes <= maxPageBytes; {
		first := 0
		for i, q := range queues {
			if byTime(q[0], queues[first][0]) < 0 {
				first = i
			}
		}
		e := queues[first][0]
		if queues[first] = queues[first][1:]; len(queues[first]) == 0 {
			queues = slices.Delete(queues, first, first+1)
		}
		events, next[e.ID.Origin] = append(events, e.Event), e.ID.Seq
		bytes += e.bytes
	}
	return events, next
}
