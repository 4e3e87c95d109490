package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// RequestIDHeader holds the id of a change. A change that is sent several times with one id is made once.
const RequestIDHeader = "Samara-Request"

// ProgressHeader in a request asks for interim answers (status 102) while the request takes long. In each of these it
// holds a note for people on how far the request has come. The client passes the notes to patience.Report, and "" when
// such a request ends.
const ProgressHeader = "Samara-Progress"

const (
	answerTimeout = 15 * time.Second // for one of several controllers to begin its answer
	retryTimeout  = 30 * time.Second // for busy controllers, and to learn the outcome of a change
	maxRetryAfter = 5 * time.Second  // that a busy controller can ask for
	maxAnswer     = 256 << 20        // bytes: 10,000 nodes are 4 MB
	progressBytes = 64 << 10         // each part of an answer of this size shows that its controller is not silent
)

var retryBackoff = retry.Backoff{Base: 200 * time.Millisecond, Max: 2 * time.Second}

// A Request is sent to one controller after another until one answers. A request that may be repeated (a GET, one with an
// ID, or an Idempotent or ReadOnly one) is also sent on if a controller is slow or its answer breaks off. Otherwise the
// error is then fleet.ErrUncertain.
type Request struct {
	Method string // "" is GET
	Path   string // with its query
	Header http.Header
	Body   any // nil is none; []byte and io.Reader are sent as they are, an io.Reader once; anything else is encoded as JSON

	To         string // the only controller to ask, without a retry; "" is any
	ID         string // of a change, which is sent until its outcome is known
	Idempotent bool   // sending it twice does no harm
	ReadOnly   bool   // it changes nothing whatever its method, so its outcome is never unknown
	AskAll     bool   // a refusal is not final: that controller's state may be old, or its clock wrong
	Sorted     bool   // ask the controllers in the order of their addresses, so that all clients ask the same one
	MaxAnswer  int64  // bytes that Call accepts; 0 is 256 MiB
}

func (r Request) repeatable() bool {
	return r.Method == "" || r.Method == http.MethodGet || r.ID != "" || r.Idempotent || r.ReadOnly
}

// Call sends r and decodes the JSON of the answer into answer. The error wraps a sentinel of package fleet if a controller
// refused r (see fleet.Error), fleet.ErrNoAnswer if none was reached, and fleet.ErrUncertain if r may have been carried out
// all the same.
func (c *Client) Call(ctx context.Context, r Request, answer any) error {
	r.MaxAnswer = cmp.Or(r.MaxAnswer, maxAnswer)
	resp, err := c.send(ctx, r)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(resp.Body.(bufferedBody).Bytes(), answer); err != nil { // because of MaxAnswer
		return fmt.Errorf("answer of %s: %w", resp.Request.URL.Host, err)
	}
	return nil
}

// Do sends r and returns the answer as soon as it begins; its status is a success. The errors are those of Call. The caller
// closes the body, whose Read fails with fleet.ErrNoAnswer if the answer breaks off.
func (c *Client) Do(ctx context.Context, r Request) (*http.Response, error) {
	r.MaxAnswer = 0
	return c.send(ctx, r)
}

// An outcome is what a failed attempt means for the next one.
type outcome uint8

const (
	refused     outcome = iota // other controllers would refuse as well
	notReceived                // nothing was done; another controller may do it
	unknown                    // it may have been done
)

// A failure is why one controller did not answer with a success.
type failure struct {
	address string
	outcome outcome
	err     error
}

// send repeats rounds until a controller answers with a success, or a repetition does not help.
func (c *Client) send(ctx context.Context, r Request) (*http.Response, error) {
	end := time.Now().Add(retryTimeout)
	uncertain := false
	for rounds := 0; ; rounds++ {
		var working atomic.Bool
		resp, failures := c.round(ctx, r, &working)
		if resp != nil {
			return resp, nil
		}
		if working.Load() && !uncertain { // the work may have used up the time to learn its outcome
			end = time.Now().Add(retryTimeout)
		}
		err := joinFailures(failures, r.AskAll)
		if failures[len(failures)-1].outcome == refused || r.To != "" && r.repeatable() {
			return nil, err
		}
		for _, f := range failures {
			uncertain = uncertain || f.outcome == unknown && !r.ReadOnly && (r.ID != "" || !r.repeatable())
		}
		busy := errors.Is(err, fleet.ErrBusy)
		if r.To == "" && r.repeatable() && (busy || uncertain) && time.Now().Before(end) &&
			retry.Sleep(ctx, max(retryBackoff.Delay(rounds), retryAfter(err))) == nil {
			continue
		}
		if uncertain {
			return nil, uncertainError(ctx, err)
		}
		return nil, err
	}
}

// retryAfter returns how long a busy controller asks not to be asked again, with jitter.
func retryAfter(err error) time.Duration {
	var busy *fleet.Error
	if !errors.As(err, &busy) || busy.RetryAfter == 0 {
		return 0
	}
	return min(busy.RetryAfter, maxRetryAfter) + retry.Jitter(time.Second)
}

// uncertainError does not wrap err, which may read as if no controller had received the request.
func uncertainError(ctx context.Context, err error) error {
	text := fmt.Sprintf(": %v", err)
	if cause := context.Cause(ctx); cause != nil {
		return fmt.Errorf("%w%s: %w", fleet.ErrUncertain, text, cause)
	}
	return fmt.Errorf("%w%s", fleet.ErrUncertain, text)
}

// round asks each controller once at most: the next one when one fails, or is slow while r may be repeated. It
// sets working when a controller reports progress: that one is not slow, and the others would do the same work. Nor is
// one slow whose answer keeps arriving, since a second answer would have to share the link with it.
func (c *Client) round(ctx context.Context, r Request, working *atomic.Bool) (*http.Response, []failure) {
	addresses := c.Addresses()
	if r.Sorted {
		slices.Sort(addresses)
	}
	if r.To != "" {
		addresses = []string{r.To}
	}
	if _, stream := r.Body.(io.Reader); stream {
		addresses = addresses[:1]
	}
	type result struct {
		resp *http.Response
		failure
	}
	results := make(chan result, len(addresses))
	cancels := map[string]context.CancelCauseFunc{}
	asked := 0
	var receiving atomic.Bool // a part of an answer has arrived since the timer slow has last fired
	ask := func() {
		if asked == len(addresses) {
			return
		}
		address := addresses[asked]
		attempt, cancel := context.WithCancelCause(ctx)
		cancels[address] = cancel
		asked++
		go func() {
			silent := time.AfterFunc(answerTimeout, func() {
				if len(addresses) > 1 {
					cancel(ErrSilent)
				}
			})
			defer silent.Stop()
			traced := httptrace.WithClientTrace(attempt, &httptrace.ClientTrace{
				Got1xxResponse: func(_ int, h textproto.MIMEHeader) error {
					working.Store(true)
					silent.Reset(answerTimeout)
					patience.Report(ctx, h.Get(ProgressHeader))
					return nil
				},
			})
			resp, outcome, err := c.attempt(traced, cancel, address, r)
			if err == nil && r.MaxAnswer > 0 {
				outcome, err = unknown, readAll(resp, r.MaxAnswer, func() {
					receiving.Store(true)
					silent.Reset(answerTimeout)
				})
				if err != nil && address == addresses[0] && errors.Is(ctx.Err(), context.DeadlineExceeded) {
					c.postpone(address) // another one may send faster
				}
			}
			results <- result{resp, failure{address, outcome, err}}
		}()
	}
	defer func() {
		for _, cancel := range cancels {
			cancel(nil)
		}
		if working.Load() {
			patience.Report(ctx, "")
		}
	}()
	ask()
	slow := time.NewTimer(c.stagger(ctx, len(addresses)))
	defer slow.Stop()
	var failures []failure
	for len(failures) < asked {
		select {
		case <-slow.C:
			if r.repeatable() && !working.Load() {
				if !receiving.Swap(false) {
					ask()
				}
				slow.Reset(c.stagger(ctx, len(addresses)-asked+1))
			}
		case a := <-results:
			if a.err == nil {
				if !r.Sorted { // or all clients would turn to one controller
					c.prefer(a.address)
				}
				delete(cancels, a.address) // closing the answer cancels its context
				return a.resp, nil
			}
			failures = append(failures, a.failure)
			switch {
			case a.outcome == refused && !r.AskAll:
				c.prefer(a.address)
				return nil, failures
			case a.outcome == unknown && !r.repeatable():
				return nil, failures
			}
			if ctx.Err() == nil { // otherwise the attempts that are left end, too: whether they were received decides on the error
				ask()
			}
		}
	}
	return nil, failures
}

// stagger returns how long to wait for an answer while so many controllers, the slow one included, are left to be asked.
func (c *Client) stagger(ctx context.Context, left int) time.Duration {
	wait, shares := c.config.Stagger, time.Duration(max(left, 1))
	if limit, ok := patience.Limit(ctx); ok {
		wait = min(wait, limit/shares)
	}
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)/shares)
	}
	return wait
}

// joinFailures returns one error for what several controllers answered. With refusals, a refusal counts before silence.
func joinFailures(failures []failure, refusals bool) error {
	if len(failures) == 1 {
		return failures[0].err
	}
	texts, errs := make([]string, len(failures)), make([]error, len(failures))
	for i, f := range failures {
		if refusals && f.outcome == refused {
			return f.err
		}
		texts[i], errs[i] = fmt.Sprintf("%s: %v", f.address, f.err), f.err
		if i > 0 && f.reason() == failures[i-1].reason() {
			texts[i] = f.address + ": the same"
		}
	}
	return &noneAnswered{"no controller could answer: " + strings.Join(texts, "; "), errs}
}

// noneAnswered is the error of several controllers, in one line.
type noneAnswered struct {
	text string
	errs []error
}

func (e *noneAnswered) Error() string   { return e.text }
func (e *noneAnswered) Unwrap() []error { return e.errs }

// reason returns the text of the error without the controller's address.
func (f failure) reason() string { return strings.ReplaceAll(f.err.Error(), f.address, "") }

// ErrSilent is the cause when a controller takes too long to answer, or to go on with its answer.
var ErrSilent = errors.New("it is silent")

// attempt asks one controller. Its answer is a success. Closing the answer calls cancel, which cancels ctx.
func (c *Client) attempt(ctx context.Context, cancel context.CancelCauseFunc, address string, r Request) (*http.Response, outcome, error) {
	var connected atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	req, err := c.newRequest(traced, address, r)
	if err != nil {
		return nil, refused, err
	}
	c.mu.Lock()
	client := c.http
	c.mu.Unlock()
	resp, err := client.Do(req)
	switch {
	case err == nil:
	case connected.Load() && !rejectedTLS(err):
		return nil, unknown, noAnswer(ctx, address, err)
	default:
		return nil, notReceived, noAnswer(ctx, address, err)
	}
	resp.Body = &body{resp.Body, ctx, cancel, address}
	reportWarnings(ctx, resp.Header)
	if resp.StatusCode/100 != 2 {
		err := decodeError(resp, address)
		return nil, outcomeOf(err), err
	}
	return resp, refused, nil
}

func (c *Client) newRequest(ctx context.Context, address string, r Request) (*http.Request, error) {
	base := "https://" + address
	if c.config.Socket != "" {
		base = "http://samara"
	}
	content, contentType := io.Reader(nil), "application/octet-stream"
	switch b := r.Body.(type) {
	case nil:
	case []byte:
		content = bytes.NewReader(b)
	case io.Reader:
		content = b
	case SessionBody:
		reader := &sessionReader{body: b}
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: reader.connected})
		content, contentType = reader, "application/json"
	default:
		encoded, err := json.Marshal(b)
		if err != nil {
			return nil, fmt.Errorf("encode request: %w", err)
		}
		content, contentType = bytes.NewReader(encoded), "application/json"
	}
	req, err := http.NewRequestWithContext(ctx, r.Method, base+r.Path, content)
	if err != nil {
		return nil, err
	}
	if content != nil {
		req.Header.Set("Content-Type", contentType)
	}
	if r.ID != "" {
		req.Header.Set(RequestIDHeader, r.ID)
	}
	if _, patient := patience.Limit(ctx); patient || r.ID != "" {
		req.Header.Set(ProgressHeader, "1")
	}
	maps.Copy(req.Header, r.Header)
	return req, nil
}

// rejectedTLS reports whether err is a controller's refusal of a TLS session: it did not read a request.
func rejectedTLS(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// noAnswer returns an error that wraps fleet.ErrNoAnswer, without what net/http and net put around the reason.
func noAnswer(ctx context.Context, address string, err error) error {
	var request *url.Error
	if errors.As(err, &request) {
		err = request.Err
	}
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "dial" {
		err = op.Err
		if op.Timeout() {
			err = errors.New("timed out (is that TCP port open?)")
		}
	}
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	return fmt.Errorf("%w from %s: %w", fleet.ErrNoAnswer, address, err)
}

// maxError bounds the body of an error, whose harms may name every node of the cluster.
const maxError = 16 << 20

// decodeError returns the error in an answer that is no success, and closes the answer.
func decodeError(resp *http.Response, address string) error {
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxError))
	if err != nil {
		return err
	}
	e := &fleet.Error{}
	if err := json.Unmarshal(text, e); err != nil || e.Code == "" {
		return fmt.Errorf("%s answers %s, not like a controller", address, resp.Status)
	}
	if seconds, err := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 16); err == nil {
		e.RetryAfter = time.Duration(seconds) * time.Second
	}
	return e
}

// outcomeOf returns what a controller's refusal means for other controllers.
func outcomeOf(err error) outcome {
	switch {
	case errors.Is(err, fleet.ErrUncertain), errors.Is(err, fleet.ErrTimeout), errors.Is(err, fleet.ErrNoAnswer):
		return unknown
	case errors.Is(err, fleet.ErrNotLeader), errors.Is(err, fleet.ErrUnavailable), errors.Is(err, fleet.ErrBusy),
		errors.Is(err, fleet.ErrNoRoute): // an older controller may lack what a newer one has
		return notReceived
	}
	return refused
}

// Temporary reports whether another controller, or the same one later, may answer what failed with err.
func Temporary(err error) bool { return outcomeOf(err) != refused }

// readAll replaces the body of an answer by its bytes: a change whose answer breaks off has an unknown outcome. It
// calls progress after each progressBytes.
func readAll(resp *http.Response, limit int64, progress func()) error {
	all, from := bufferedBody{new(bytes.Buffer)}, resp.Body
	defer func() { _ = from.Close() }()
	resp.Body = all
	for {
		n, err := all.ReadFrom(io.LimitReader(from, progressBytes))
		if int64(all.Len()) > limit {
			return fmt.Errorf("answer of more than %d bytes from %s", limit, resp.Request.URL.Host)
		}
		if err != nil || n < progressBytes {
			return err
		}
		progress()
	}
}

// A bufferedBody is that of an answer that was read completely.
type bufferedBody struct{ *bytes.Buffer }

func (bufferedBody) Close() error { return nil }

// A body is that of an answer that is read as it comes.
type body struct {
	io.ReadCloser
	ctx     context.Context // of the request
	cancel  context.CancelCauseFunc
	address string
}

// Read fails with fleet.ErrNoAnswer if the answer breaks off.
func (b *body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = noAnswer(b.ctx, b.address, err)
	}
	return n, err
}

func (b *body) Close() error {
	err := b.ReadCloser.Close()
	b.cancel(nil)
	return err
}

// WarningHeader in an answer holds a warning for people about the request. An answer may have several.
const WarningHeader = "Samara-Warning"

type warningsKey struct{}

// WithWarnings returns a context for whose requests show gets each warning, from any goroutine.
func WithWarnings(ctx context.Context, show func(warning string)) context.Context {
	return context.WithValue(ctx, warningsKey{}, show)
}

func reportWarnings(ctx context.Context, h http.Header) {
	if show, ok := ctx.Value(warningsKey{}).(func(string)); ok {
		for _, warning := range h.Values(WarningHeader) {
			show(warning)
		}
	}
}
