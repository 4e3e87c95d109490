package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

var getWatch = RawEndpoint[WatchLine]{route: "GET /v1/watch", allow: viewers, query: []Parameter{AfterParam},
	doc: "Watch changes: lines of JSON, or server-sent events if Accept names them."}

// A WatchHandler sends the changes of the configuration as they happen.
type WatchHandler struct {
	Store     Store
	Inventory *inventory.Store // may be nil

	heartbeat time.Duration // 0 is watchHeartbeat
	feed      watchCache
}

// Routes implements Handler.
func (h *WatchHandler) Routes() []Route { return []Route{getWatch.Bind(h.watch)} }

// AfterParam is the query parameter with the revision or the mark after which to tell.
var AfterParam = textParameter("after",
	"where to continue: after a node's name, a revision, or the cursor of an earlier answer")

// A WatchLine is one line of a watch: all that changed since the line before. A line without changes says that the
// controller lives.
type WatchLine struct {
	Revision fleet.Revision `json:"revision"` // of the state that the changes lead to
	Changed  []Difference   `json:"changed"`
	Error    *fleet.Error   `json:"error,omitempty"` // why this is the last line
}

// Bounds on watches.
const (
	maxWatchers    = 64                     // at a time
	watchHeartbeat = 10 * time.Second       // a line comes even if nothing changed
	watchRest      = 100 * time.Millisecond // after a line with changes: those that come meanwhile make one line
	maxSteps       = 8                      // lines that are kept for the other watchers
)

// watch sends changes until the client disconnects or the controller shuts down.
func (h *WatchHandler) watch(w http.ResponseWriter, r *Request) error {
	release, err := r.slots.watchers.acquire()
	if err != nil {
		return fmt.Errorf("%w: %d watches are under way at this controller; ask another, or end some", fleet.ErrUnavailable, maxWatchers)
	}
	defer release()
	ctx, cancel := shutdownContext(r.Context())
	defer cancel()
	before, err := h.watchFrom(ctx, r)
	if err != nil {
		return err
	}
	r.Revision = before.Revision()
	lines, err := beginWatch(w, r, cancel)
	if err != nil {
		return err
	}
	// The first line has the revision at which the watch resumes if it breaks before the first change.
	if err := lines.send(WatchLine{Revision: before.Revision(), Changed: []Difference{}}); err != nil {
		return err
	}
	heartbeat := cmp.Or(h.heartbeat, watchHeartbeat)
	for lastSent := r.now(); ctx.Err() == nil || r.lostAccess() != nil; {
		after, err := nextState(ctx, h.Store, before, lastSent.Add(heartbeat).Sub(r.now()))
		if err = cmp.Or(r.lostAccess(), err); err == nil { // the change that ends the access must not be sent
			_, _, err = r.authorizeAgain(after)
		}
		if err != nil {
			return lines.send(WatchLine{Revision: before.Revision(), Changed: []Difference{}, Error: encodeError(err)})
		}
		line, changed, err := h.feed.line(before, after, h.Inventory)
		if err != nil {
			return err
		}
		before = after
		if changed || r.now().Sub(lastSent) >= heartbeat {
			lines.sendLine(after.Revision(), line)
			lastSent = r.now()
		}
		_ = retry.Sleep(ctx, watchRest)
	}
	return nil
}

// nextState returns the state as soon as its revision is above that of before, and before after a while. The error is
// the store's failure.
func nextState(ctx context.Context, store Store, before fleet.State, while time.Duration) (fleet.State, error) {
	waiting, cancel := context.WithTimeout(ctx, while)
	defer cancel()
	after, err := store.Wait(waiting, before.Revision())
	switch {
	case err == nil:
		return after, nil
	case waiting.Err() != nil:
		return before, nil
	}
	return before, fmt.Errorf("%w: %w", fleet.ErrUnavailable, err)
}

// watchFrom returns the state that a watch begins at. What the client has seen already may be newer than what this
// controller has: then it waits.
func (h *WatchHandler) watchFrom(ctx context.Context, r *Request) (fleet.State, error) {
	text := r.Param(AfterParam)
	if last := r.Header.Get(lastEventHeader); last != "" {
		text = last // a browser goes on by itself, with the query that it began with
	}
	if text == "" {
		return r.State, nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return fleet.State{}, fmt.Errorf("%w %s %q: want a revision", fleet.ErrInvalid, AfterParam.Name, text)
	}
	after := fleet.Revision(n)
	if now := h.Store.State(); after > now.Revision() {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		if _, err := h.Store.Wait(ctx, after-1); err != nil {
			return fleet.State{}, fmt.Errorf("%w: this controller is at revision %d, before %d, and does not catch up: %w", fleet.ErrUnavailable, now.Revision(), after, err)
		}
	}
	state, ok := h.Store.StateAt(after)
	if !ok {
		now := h.Store.State().Revision()
		return fleet.State{}, fmt.Errorf("revision %d is %w: list what you watch again, and watch from the revision that comes with it (now %d)", after, fleet.ErrCompacted, now)
	}
	return state, nil
}

// A watchCache makes the lines of watches. Watchers mostly ask for the same step at the same time: it is compared once. The
// zero value is ready.
type watchCache struct {
	mu    sync.Mutex
	steps []step // the latest last
}

// A step is a line that was made, without an error.
type step struct {
	from, to fleet.Revision
	line     []byte
	changed  bool
}

// line returns what differs between two states as a WatchLine in JSON with its end, and whether anything does.
func (f *watchCache) line(
	before, after fleet.State, machines *inventory.Store,
) (line []byte, changed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	from, to := before.Revision(), after.Revision()
	for _, s := range f.steps {
		if s.from == from && s.to == to {
			return s.line, s.changed, nil
		}
	}
	all := difference.Between(before, after, machines)
	b, err := json.Marshal(WatchLine{Revision: to, Changed: all})
	if err != nil {
		return nil, false, fmt.Errorf("encode line: %w", err)
	}
	s := step{from, to, append(b, '\n'), len(all) > 0}
	if len(f.steps) == maxSteps {
		f.steps = append([]step{}, f.steps[1:]...)
	}
	f.steps = append(f.steps, s)
	return s.line, s.changed, nil
}

// A watch in server-sent events (HTML Standard, 9.2) has the same lines: each is the data of an event
// whose id is the revision that it leads to, so that who reconnects goes on where it was.

// lastEventHeader holds the id of the last event that a client saw, when it reconnects.
const lastEventHeader = "Last-Event-ID"

// A watchWriter sends the lines of a watch, as events if that is asked for.
type watchWriter struct {
	*lineWriter
	events bool
}

// beginWatch begins the answer to a watch.
func beginWatch(w http.ResponseWriter, r *Request, lost func()) (watchWriter, error) {
	events := wantsEvents(r.Header.Values("Accept"))
	kind := linesType
	if events {
		kind = eventsType
	}
	lines, err := beginLines(w, kind, lost)
	return watchWriter{lines, events}, err
}

// wantsEvents reports whether an Accept header names server-sent events. Lines are what others get.
func wantsEvents(accept []string) bool {
	for _, value := range accept {
		for word := range strings.SplitSeq(value, ",") {
			if kind, _, err := mime.ParseMediaType(word); err == nil && kind == eventsType {
				return true
			}
		}
	}
	return false
}

// send sends one line.
func (w watchWriter) send(line WatchLine) error {
	b, err := json.Marshal(line)
	if err != nil {
		return fmt.Errorf("encode line: %w", err)
	}
	w.sendLine(line.Revision, append(b, '\n'))
	return nil
}

// sendLine sends a line that is JSON with its end and leads to a revision.
func (w watchWriter) sendLine(rev fleet.Revision, line []byte) {
	if w.events {
		line = fmt.Appendf(nil, "id: %d\ndata: %s\n", rev, line) // the line's own end, and an empty one
	}
	w.writeLine(line)
}

const (
	watchSilence = 3*watchHeartbeat + 5*time.Second // that a watch tolerates
	watchRetry   = time.Minute                      // for which a lost watch looks for another controller
)

// WatchOptions are the options of a watch. The zero value watches from now.
type WatchOptions struct {
	After fleet.Revision // of the state that the caller has; 0 is now
}

// Watch calls do for each line of a watch, in order of revision, until ctx ends or do returns an error. If a controller is
// lost, another continues. The error wraps fleet.ErrCompacted if the changes after o.After are forgotten: the caller then lists
// what it watches, and watches from the revision of the list.
func (c *Client) Watch(ctx context.Context, o WatchOptions, do func(WatchLine) error) error {
	return resume(ctx, func() (progress, lost bool, err error) {
		before := o.After
		lost, err = c.watchOnce(ctx, &o.After, do)
		return o.After != before, lost, err
	})
}

// resume repeats a stream that was lost, until ctx ends, or until it has made no progress for watchRetry.
func resume(ctx context.Context, stream func() (progress, lost bool, err error)) error {
	backoff := retry.Backoff{Base: 200 * time.Millisecond, Max: 2 * time.Second}
	progressed := time.Now()
	for failures := 0; ; failures++ {
		progress, lost, err := stream()
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !lost:
			return err
		case progress:
			progressed, failures = time.Now(), 0
		case time.Since(progressed) > watchRetry:
			return err
		}
		_ = backoff.Sleep(ctx, failures)
	}
}

// watchOnce watches at one controller, and moves after to the revision of the last line. It reports whether another
// controller, or the same one later, may continue.
func (c *Client) watchOnce(ctx context.Context, after *fleet.Revision, do func(WatchLine) error) (lost bool, err error) {
	query := params{AfterParam: *after}.query()
	resp, err := c.Do(ctx, newRequest(getWatch, None{}, query))
	if err != nil {
		return client.Temporary(err), err
	}
	var stopped error
	err = client.Lines(resp, watchSilence, func(line WatchLine) error {
		if line.Error != nil {
			return line.Error
		}
		if stopped = do(line); stopped == nil {
			*after = line.Revision
		}
		return stopped
	})
	return stopped == nil && client.Temporary(err), err
}
