package events

import (
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

const (
	defaultBudget = 16 << 20    // bytes: about 70,000 events
	maxOrigins    = 2000        // so that a Cursor fits into a URL
	commitTimeout = time.Second // the longest that an action waits for disks and other controllers
)

// Config is what a Log needs.
type Config struct {
	Dir        string // of its file; it is created with the first event
	Controller string // the id of this controller
	Logger     *slog.Logger

	// HasPeers reports whether another controller that fetches events is alive. nil means that none is.
	HasPeers func() bool
	// Budget bounds the encoded events, in bytes; 0 is 16 MiB. The file grows to one and a half times that.
	Budget int

	// The simulation sets the remaining fields, so that a seed repeats exactly.
	Now    func() time.Time // nil is time.Now
	Origin string           // the name of this run of the controller; "" is a random one
	Sync   func()           // if it is set, the log has no file, and Commit calls it instead of waiting
}

// A Log has the events that one controller knows: its own, and those of the others. It keeps them in memory, and saves
// them in the background. Its methods are safe for concurrent use.
type Log struct {
	Config

	disk    chan struct{} // held by the goroutine that uses the fields below it
	file    *file
	written chan struct{} // what changed was at the last successful write
	failing bool

	mu      sync.Mutex
	origins map[string][]*entry // each by number
	shares  map[shareKey]*share
	bytes   int
	latest  int64         // the greatest order of an entry
	seq     uint64        // of the last event of this origin
	copied  uint64        // the last event of this origin that another controller has
	changed chan struct{} // closed and replaced when events are added or copied

	historyMu sync.Mutex
	revision  fleet.Revision // up to which AddChanges has read the history
	opened    time.Time
}

// An entry is an event in a Log. The event never changes.
type entry struct {
	Event
	bytes int          // of its line in the file
	saved bool         // guarded by Log.disk
	order atomic.Int64 // the time by which it is sorted, in Unix nanoseconds; see place
}

// A share is the events of one kind and one user. A full log drops the oldest event of its largest share, so a flood
// displaces only events like itself.
type share struct {
	entries []*entry // by time
	bytes   int
}

type shareKey struct {
	kind        Kind
	user, login string
}

func (e *entry) share() shareKey { return shareKey{e.Kind, e.User, e.Login} }

// Open returns the log in a directory. It never fails: it logs what it cannot read, and goes on without.
func Open(c Config) *Log {
	c.Budget = cmp.Or(c.Budget, defaultBudget)
	c.Origin = cmp.Or(c.Origin, strings.ToLower(rand.Text()[:10]))
	if c.Now == nil {
		c.Now = time.Now
	}
	l := &Log{
		Config:  c,
		file:    &file{path: filepath.Join(c.Dir, fileName), limit: c.Budget * 3 / 2},
		disk:    make(chan struct{}, 1),
		origins: map[string][]*entry{},
		shares:  map[shareKey]*share{},
		changed: make(chan struct{}),
		opened:  c.Now(),
	}
	if c.Sync != nil {
		return l
	}
	if err := l.file.read(func(e Event, bytes int) { l.add(&entry{Event: e, bytes: bytes, saved: true}) }); err != nil {
		l.Logger.Warn("events are missing, fetching them from other controllers if there are any", "err", err)
	}
	return l
}

// Record adds an event of this controller, and never waits for a disk. It sets ID, Controller and NodeCount, and Time
// if that is zero. What a user did also gets a line in the controller's log.
func (l *Log) Record(e Event) { l.record(e) }

func (l *Log) record(e Event) (seq uint64) {
	if e.Time.IsZero() {
		e.Time = l.Now()
	}
	e.Controller, e.NodeCount = l.Controller, len(e.Nodes.Names())
	e = e.cleaned()
	l.print(e)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seq++
	e.ID = ID{l.Origin, l.seq}
	l.add(&entry{Event: e, bytes: len(encode(e))})
	l.notify()
	return l.seq
}

// print writes what a user did to the controller's log.
func (l *Log) print(e Event) {
	if e.User == "" {
		return
	}
	attrs := []any{"kind", e.Kind, "user", e.User}
	if e.Login != "" {
		attrs = append(attrs, "login", e.Login)
	}
	if e.Nodes != "" {
		attrs = append(attrs, "node", fleet.FoldNames(e.Nodes.Names()))
	}
	if e.Revision != 0 {
		attrs = append(attrs, "revision", e.Revision)
	}
	l.Logger.Info(e.Text, attrs...)
}

// Commit records events, and waits until they are on this controller's disk and another controller has them. After
// a second it returns all the same: no action depends on a disk or on other controllers.
func (l *Log) Commit(events ...Event) {
	var seq uint64
	for _, e := range events {
		seq = l.record(e)
	}
	if l.Sync != nil {
		l.Sync()
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), commitTimeout)
	defer cancel()
	l.save(ctx)
	if l.HasPeers != nil && l.HasPeers() {
		l.waitUntil(ctx, func() bool { return l.copied >= seq })
	}
}

// Merge adds the events of another controller that l lacks, and waits for the disk as Commit does.
func (l *Log) Merge(ctx context.Context, events []Event) {
	l.insert(events)
	if l.Sync != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	l.save(ctx)
}

// insert adds the events that l lacks. They have their IDs.
func (l *Log) insert(events []Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range events {
		if _, has := l.find(e.ID, e.Time); !has && e.ID.Origin != "" {
			e = e.cleaned()
			l.add(&entry{Event: e, bytes: len(encode(e))})
			l.notify()
		}
	}
}

// Copied notes that another controller has the events up to a cursor.
func (l *Log) Copied(c Cursor) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if seq := c[l.Origin]; seq > l.copied {
		l.copied = seq
		l.notify()
	}
}

// notify wakes waitUntil. The caller holds l.mu.
func (l *Log) notify() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// waitUntil waits until done, which it calls with l.mu held, is true or ctx ends.
func (l *Log) waitUntil(ctx context.Context, done func() bool) {
	for ctx.Err() == nil {
		l.mu.Lock()
		ok, changed := done(), l.changed
		l.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// find returns the index of an event among those of its origin. The time is compared too, since a cluster that was
// restored uses revisions again. The caller holds l.mu.
func (l *Log) find(id ID, at time.Time) (int, bool) {
	return slices.BinarySearchFunc(l.origins[id.Origin], id.Seq, func(e *entry, seq uint64) int {
		return cmp.Or(cmp.Compare(e.ID.Seq, seq), e.Time.Compare(at))
	})
}

// add adds an entry unless l has it, and drops what exceeds the bounds. The caller holds l.mu.
func (l *Log) add(e *entry) {
	at, has := l.find(e.ID, e.Time)
	if has {
		return
	}
	l.place(e, l.Now())
	l.origins[e.ID.Origin] = slices.Insert(l.origins[e.ID.Origin], at, e)
	s := l.shares[e.share()]
	if s == nil {
		s = &share{}
		l.shares[e.share()] = s
	}
	at, _ = slices.BinarySearchFunc(s.entries, e, byTime)
	s.entries = slices.Insert(s.entries, at, e)
	s.bytes += e.bytes
	l.bytes += e.bytes
	for l.bytes > l.Budget {
		bySize := func(a, b *share) int { return cmp.Compare(a.bytes, b.bytes) }
		l.drop(slices.MaxFunc(slices.Collect(maps.Values(l.shares)), bySize).entries[0])
	}
	if len(l.origins) > maxOrigins {
		for _, old := range slices.Clone(l.leastOrigin()) {
			l.drop(old)
		}
	}
}

// leastOrigin returns the events of the oldest origin. It prefers those in which no user did anything, of which a
// controller that keeps crashing leaves many.
func (l *Log) leastOrigin() []*entry {
	var all, observed [][]*entry
	for _, entries := range l.origins {
		all = append(all, entries)
		if !slices.ContainsFunc(entries, func(e *entry) bool { return e.User != "" }) {
			observed = append(observed, entries)
		}
	}
	if len(observed) > maxOrigins/2 {
		all = observed
	}
	return slices.MinFunc(all, func(a, b []*entry) int { return byTime(a[len(a)-1], b[len(b)-1]) })
}

// drop removes an entry. The caller holds l.mu.
func (l *Log) drop(e *entry) {
	at, _ := l.find(e.ID, e.Time)
	if l.origins[e.ID.Origin] = without(l.origins[e.ID.Origin], at); len(l.origins[e.ID.Origin]) == 0 {
		delete(l.origins, e.ID.Origin)
	}
	s := l.shares[e.share()]
	at, _ = slices.BinarySearchFunc(s.entries, e, byTime)
	if s.entries = without(s.entries, at); len(s.entries) == 0 {
		delete(l.shares, e.share())
	}
	s.bytes -= e.bytes
	l.bytes -= e.bytes
}

// without removes an entry by moving those before it, which are few when old entries are dropped.
func without(entries []*entry, at int) []*entry {
	copy(entries[1:], entries[:at])
	entries[0] = nil
	return entries[1:]
}

// entries returns all entries, each origin in its order, and the cursor after them.
func (l *Log) entries() ([]*entry, Cursor) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []*entry
	end := Cursor{}
	for origin, entries := range l.origins {
		all = append(all, entries...)
		end[origin] = entries[len(entries)-1].ID.Seq
	}
	return all, end
}

// saveInterval is the longest that an event of Record is only in memory.
const saveInterval = time.Second

// Run saves new events until ctx ends, and once more then.
func (l *Log) Run(ctx context.Context) error {
	tick := time.NewTicker(saveInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			l.save(ctx)
		case <-ctx.Done():
			last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*commitTimeout)
			defer cancel()
			l.save(last)
			return nil
		}
	}
}

// save writes the events that are not in the file. If ctx ends first, it returns while the write goes on.
func (l *Log) save(ctx context.Context) {
	select {
	case l.disk <- struct{}{}:
	case <-ctx.Done():
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() { <-l.disk }()
		l.write()
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// write brings the file up to date, and logs when that begins or ceases to fail. The caller holds l.disk.
func (l *Log) write() {
	l.mu.Lock()
	version := l.changed
	l.mu.Unlock()
	if version == l.written {
		return
	}
	all, _ := l.entries()
	err := l.file.write(all)
	switch {
	case err != nil && !l.failing:
		l.Logger.Error("cannot save events, keeping them in memory and retrying", "err", err)
	case err == nil && l.failing:
		l.Logger.Info("events are saved again")
	}
	if l.failing = err != nil; !l.failing {
		l.written = version
	}
}
