package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// The endpoints of serial consoles.
var (
	ReadConsole = RawEndpoint[ConsoleOutput]{
		route: "GET /v1/nodes/{node}/console", allow: viewers, scoped: true,
		query: []Parameter{linesParam, AfterParam, followParam, sessionParam, ownParam},
		doc:   "The last lines of a node's serial console, and with follow what it prints from then on, as lines of JSON.",
	}
	WriteConsole = Endpoint[ConsoleInput, None]{
		route: "POST /v1/nodes/{node}/console", allow: technicians, scoped: true, limit: fleet.MaxAgentRequest,
		doc: "Send input to a node's serial console. " +
			"One session at a time may do so, for as long as it reads the console.",
	}
)

// Query parameters of ReadConsole.
var (
	linesParam   = numberParameter("lines", "how many of the last lines to return")
	followParam  = flagParameter("follow", "go on with what is printed later")
	sessionParam = textParameter("session", "an id of the reader, who may also write")
	ownParam     = flagParameter("own", "only what this controller itself has; for controllers")
)

// A ConsoleQuery selects output of a console.
type ConsoleQuery struct {
	Lines   int           // that were printed before
	After   ConsoleCursor // in place of Lines: go on there
	Follow  bool          // go on with what is printed later
	Session string        // of the reader, who may also write: see ConsoleInput
	Own     bool          // only what the controller itself has, which asks other ones otherwise
}

func (q ConsoleQuery) values() url.Values {
	return params{
		linesParam:   strconv.Itoa(q.Lines),
		followParam:  q.Follow,
		ownParam:     q.Own,
		AfterParam:   q.After,
		sessionParam: q.Session,
	}.query()
}

// maxConsoleLines bounds ConsoleQuery.Lines.
const maxConsoleLines = 100_000

func parseConsoleQuery(r *Request) (q ConsoleQuery, err error) {
	if text := r.Param(linesParam); text != "" {
		if q.Lines, err = strconv.Atoi(text); err != nil || q.Lines < 0 || q.Lines > maxConsoleLines {
			return q, fmt.Errorf("%w %s %.40q: want 0 to %d", fleet.ErrInvalid, linesParam.Name, text, maxConsoleLines)
		}
	}
	if q.After, err = parseConsoleCursor(r.Param(AfterParam)); err != nil {
		return q, err
	}
	q.Session = r.Param(sessionParam)
	var followErr, ownErr error
	q.Follow, followErr = r.Flag(followParam)
	q.Own, ownErr = r.Flag(ownParam)
	return q, errors.Join(followErr, ownErr)
}

// A ConsoleCursor is a position in the log that a controller has of a console.
type ConsoleCursor struct {
	Controller string
	Position   int64
}

// String returns "head1:1234", and "" for the zero value.
func (c ConsoleCursor) String() string {
	if c == (ConsoleCursor{}) {
		return ""
	}
	return fmt.Sprintf("%s:%d", c.Controller, c.Position)
}

func parseConsoleCursor(text string) (ConsoleCursor, error) {
	if text == "" {
		return ConsoleCursor{}, nil
	}
	id, position, _ := strings.Cut(text, ":")
	n, err := strconv.ParseInt(position, 10, 64)
	if err != nil || n < 0 {
		return ConsoleCursor{}, fmt.Errorf("%w %s %.40q: want the next of an earlier answer", fleet.ErrInvalid,
			AfterParam.Name, text)
	}
	return ConsoleCursor{id, n}, nil
}

// MarshalText implements encoding.TextMarshaler.
func (c ConsoleCursor) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *ConsoleCursor) UnmarshalText(text []byte) (err error) {
	*c, err = parseConsoleCursor(string(text))
	return err
}

// ConsoleOutput is one line of the answer: some output of a console, in which each line begins with its time in UTC and a space.
type ConsoleOutput struct {
	Text  []byte        `json:"text,omitempty"`
	Gap   bool          `json:"gap,omitempty"` // Text begins a line, and output before it may be missing
	Next  ConsoleCursor `json:"next"`          // after Text
	Error *fleet.Error  `json:"error,omitempty"`
}

// ConsoleInput is input for a console.
type ConsoleInput struct {
	Session string `json:"session"`         // one that reads the console: no other one may write until it ends
	Text    []byte `json:"text,omitempty"`  // as a keyboard sends it
	Steal   bool   `json:"steal,omitempty"` // take the console over from another session, also from another program at the BMC
	From    string `json:"from,omitempty"`  // the user, if a controller passes the input on
}

const (
	maxConsoleReaders = 256             // at a time
	consoleHeartbeat  = 2 * time.Second // a line comes even if nothing is printed
	consoleSilence    = 5 * consoleHeartbeat
)

// A ConsoleReader sends the output of a console. It calls send from one goroutine, and soon for the first time.
type ConsoleReader = func(ctx context.Context, node string, q ConsoleQuery, send func(ConsoleOutput)) error

// ServeConsole returns a handler for ReadConsole.
func ServeConsole(h ConsoleReader) func(http.ResponseWriter, *Request) error {
	slots := make(chan struct{}, maxConsoleReaders)
	return func(w http.ResponseWriter, r *Request) error {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		default:
			return fmt.Errorf("%w: %d consoles are being read at this controller; ask another, or end some", fleet.ErrUnavailable, maxConsoleReaders)
		}
		n, err := r.Node()
		if err != nil {
			return err
		}
		q, err := parseConsoleQuery(r)
		if err != nil {
			return err
		}
		ctx, end := shutdownContext(r.Context())
		out := &consoleWriter{begin: func() (*lineWriter, error) { return beginLines(w, linesType, end) }}
		var beating sync.WaitGroup
		defer beating.Wait()
		defer end()
		beating.Go(func() { out.beat(ctx) })
		err = h(ctx, n.Name, q, out.send)
		if denial := r.lostAccess(); denial != nil {
			err = denial
		} else if ctx.Err() != nil {
			return nil // the client has gone, or it asks another controller since this one ends
		}
		if err == nil || out.fail(err) {
			return nil
		}
		return err
	}
}

// A consoleWriter sends the output of a console, and heartbeats while there is none.
type consoleWriter struct {
	begin func() (*lineWriter, error)

	mu    sync.Mutex
	lines *lineWriter // nil before the first output
	next  ConsoleCursor
	last  time.Time // when something was sent
}

func (w *consoleWriter) send(o ConsoleOutput) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lines == nil {
		lines, err := w.begin()
		if err != nil {
			return // the client has gone, and with it the context
		}
		w.lines = lines
	}
	w.next, w.last = o.Next, time.Now()
	w.lines.write(o)
}

// fail sends an error as the last line. It returns false if there was no line before.
func (w *consoleWriter) fail(err error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lines == nil {
		return false
	}
	w.lines.write(ConsoleOutput{Next: w.next, Error: encodeError(err)})
	return true
}

// beat sends heartbeats until ctx ends.
func (w *consoleWriter) beat(ctx context.Context) {
	for retry.Sleep(ctx, consoleHeartbeat) == nil {
		w.mu.Lock()
		if w.lines != nil && time.Since(w.last) >= consoleHeartbeat {
			w.lines.write(ConsoleOutput{Next: w.next})
		}
		w.mu.Unlock()
	}
}

// readConsole reads a console at one controller, or at any if to is "". It reports whether another one, or the same later, may continue.
func readConsole(ctx context.Context, over *client.Client, to, node string, q ConsoleQuery, do func(ConsoleOutput) error) (lost bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(consoleSilence, func() { cancel(fleet.ErrTimeout) })
	r := newRequest(ReadConsole, None{}, q.values(), node)
	r.To = to
	resp, err := over.Do(ctx, r)
	timeout.Stop()
	if err != nil {
		return client.Temporary(err), err
	}
	var stopped error
	err = client.Lines(resp, consoleSilence, func(o ConsoleOutput) error {
		if o.Error != nil {
			return o.Error
		}
		if stopped = do(o); stopped == nil && !q.Follow {
			return client.ErrLastLine
		}
		return stopped
	})
	return stopped == nil && client.Temporary(err), err
}

// ReadConsole calls do with the output of a node's console. If a controller is lost, another one continues.
func (c *Client) ReadConsole(ctx context.Context, node string, q ConsoleQuery, do func(ConsoleOutput) error) error {
	return resume(ctx, func() (progress, lost bool, err error) {
		lost, err = readConsole(ctx, c.Client, "", node, q, func(o ConsoleOutput) error {
			progress = true
			err := do(o)
			if err == nil {
				q.After = o.Next
			}
			return err
		})
		return progress, lost, err
	})
}

// ReadConsole is Client.ReadConsole at the controller at address alone.
func (c *PeerClient) ReadConsole(ctx context.Context, address, node string, q ConsoleQuery, do func(ConsoleOutput) error) error {
	_, err := readConsole(ctx, c.streams, address, node, q, do)
	return err
}

// WriteConsole sends input to a node's console through one controller.
func (c *PeerClient) WriteConsole(ctx context.Context, address, node string, in ConsoleInput) error {
	_, err := callPeer[None](ctx, c.calls, address, newRequest(WriteConsole, in, nil, node))
	return err
}

// terminalCodes are the control sequences of terminals (ECMA-48, 5.4 and 5.6).
var terminalCodes = regexp.MustCompile(`\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)|[@-_=>78])`)

// ConsoleLines returns the lines of console output, without what would control a terminal.
func ConsoleLines(text []byte) []string {
	var lines []string
	for line := range bytes.Lines(terminalCodes.ReplaceAll(text, nil)) {
		lines = append(lines, phrase.Printable(strings.ReplaceAll(string(line), "\t", " "), -1))
	}
	return lines
}
