package logs

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/nodelog"
	"github.com/samara-hpc/samara/test/fakes/clustertest"
)

// A logReceiver takes the batches of a Forwarder that runs in virtual time.
type logReceiver struct {
	*Forwarder
	seq uint64

	mu       sync.Mutex
	err      error
	requests int
	lines    []nodelog.SentLine
}

func runLogs(t *testing.T, test func(*testing.T, *logReceiver)) {
	synctest.Test(t, func(t *testing.T) {
		r := &logReceiver{Forwarder: New(nil, nil, false)}
		go r.run(t.Context(), func(_ context.Context, b nodelog.Batch) error {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.requests++
			if r.err == nil {
				r.lines = append(r.lines, b.Lines...)
			}
			return r.err
		})
		test(t, r)
	})
}

func (r *logReceiver) log(q *logQueue, text string) {
	r.seq++
	q.add(nodelog.Line{Seq: r.seq, Time: time.Now(), Text: text})
}

func (r *logReceiver) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

// after returns what was received once some time has passed.
func (r *logReceiver) after(d time.Duration) (requests int, lines []nodelog.SentLine) {
	time.Sleep(d)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requests, r.lines
}

func TestLineIsSentAtOnceAndOnlyOnce(t *testing.T) {
	runLogs(t, func(t *testing.T, r *logReceiver) {
		r.log(r.kernel, "one")
		if _, lines := r.after(100 * time.Millisecond); len(lines) != 1 {
			t.Errorf("after 100 ms: got %v", lines)
		}
		if requests, _ := r.after(time.Hour); requests != 1 {
			t.Errorf("an hour later: got %d requests, want 1", requests)
		}
	})
}

func TestFloodIsLimitedAndDelaysNoLastLine(t *testing.T) {
	runLogs(t, func(t *testing.T, r *logReceiver) {
		const seconds = 100
		for range seconds * 100 {
			r.log(r.journal, strings.Repeat("x", nodelog.MaxText))
			time.Sleep(10 * time.Millisecond)
		}
		r.log(r.kernel, "of the kernel")
		for range 1000 {
			r.log(r.journal, "x")
		}
		r.log(r.journal, "the last")
		requests, lines := r.after(600 * time.Millisecond)
		size := 0
		for _, l := range lines {
			size += l.Size()
		}
		if size > logBurst+seconds*logRate*11/10 || requests > 2*seconds+2 {
			t.Errorf("got %d bytes in %d requests", size, requests)
		}
		for _, want := range []string{"of the kernel", "the last"} {
			if !slices.ContainsFunc(lines, func(l nodelog.SentLine) bool { return l.Text == want }) {
				t.Errorf("%q was not sent", want)
			}
		}
	})
}

func TestLinesWaitForAController(t *testing.T) {
	for err, most := range map[error]int{fleet.ErrNoAnswer: 250, fleet.ErrForbidden: 20} {
		runLogs(t, func(t *testing.T, r *logReceiver) {
			r.fail(err)
			r.log(r.kernel, "one")
			if requests, _ := r.after(time.Hour); requests > most {
				t.Errorf("%v: got %d requests in an hour, want at most %d", err, requests, most)
			}
			r.fail(nil)
			if _, lines := r.after(2 * logRefused); len(lines) != 1 || lines[0].Age < time.Hour {
				t.Errorf("%v: got %v, want the line with its age", err, lines)
			}
		})
	}
}

func TestLogsGoToAControllerThatStoresThem(t *testing.T) {
	l := clustertest.New(t, time.Now())
	serve := func(h http.HandlerFunc) string {
		return l.Controller(l.Issue(identity.RoleController, time.Now()), h).String()
	}
	refusing := func(status int, code string) string {
		return serve(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = fmt.Fprintf(w, `{"code":%q,"error":"no"}`, code)
		})
	}
	old, busy := refusing(http.StatusForbidden, "forbidden"), refusing(http.StatusServiceUnavailable, "busy")
	full, sound := refusing(http.StatusServiceUnavailable, "unavailable"), serve(clustertest.Answer(struct{}{}))
	for name, c := range map[string]struct {
		controllers []string
		want        error
	}{
		"an earlier release and a full disk are passed over": {[]string{old, full, sound}, nil},
		"a busy controller ends the attempt":                 {[]string{busy, sound}, fleet.ErrBusy},
		"all are of an earlier release":                      {[]string{old}, fleet.ErrForbidden},
		"one may store lines again soon":                     {[]string{full, old}, fleet.ErrUnavailable},
	} {
		controllers := client.New(client.Config{Addresses: c.controllers, Pins: func() []string { return []string{l.Pin} }})
		t.Cleanup(controllers.Close)
		if err := New(nil, controllers, false).postLogs(t.Context(), nodelog.Batch{}); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
