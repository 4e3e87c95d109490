package oci

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// Limits on how one request follows Retry-After.
const (
	maxWait  = 10 * time.Minute // in total
	maxWaits = 10
)

// A retryTransport repeats requests that a server cannot answer for the moment, after the delay that the server asks
// for or else with a backoff. It ends responses whose data stop arriving. It lies below the login, and so it also
// covers the requests for tokens.
type retryTransport struct {
	http.RoundTripper
	backoff  retry.Backoff
	attempts int           // if the server names no delay
	idle     time.Duration // after which a response without data fails with errIdle
	warn     func(string)

	mu        sync.Mutex
	announced time.Time // the end of the last delay that warn was told of
}

var errIdle = errors.New("no data arrives any more")

// A busyError means that a server asks for a longer delay than a request waits.
type busyError struct {
	host, status  string
	delay, waited time.Duration
}

func (e *busyError) Error() string {
	if e.delay > maxWait {
		return fmt.Sprintf("%s answers %s and asks to wait %s, which is more than %s: try again then",
			e.host, e.status, e.delay, maxWait)
	}
	return fmt.Sprintf("%s still answers %s after %s of waiting: try again later",
		e.host, e.status, e.waited.Round(time.Second))
}

func (t *retryTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	var waited time.Duration
	for failures := 0; ; failures++ {
		resp, err := t.send(r)
		if err != nil || !temporary(resp.StatusCode) || r.Body != nil && r.GetBody == nil {
			return resp, err
		}
		asked, told := retryAfter(resp.Header, time.Now())
		if !told && failures+1 >= t.attempts {
			return resp, nil
		}
		_ = resp.Body.Close() // nothing of it is needed
		if asked > maxWait-waited || failures == maxWaits {
			return nil, &busyError{r.URL.Host, status(resp.StatusCode), asked, waited}
		}
		delay := max(asked, t.backoff.Delay(failures))
		if asked > 0 {
			t.announce(r.URL.Host, resp.StatusCode, delay)
		}
		if err := retry.Sleep(r.Context(), delay); err != nil {
			return nil, err
		}
		waited += delay
		if r.Body != nil { // of a request for an OAuth token
			r = r.Clone(r.Context())
			if r.Body, err = r.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// temporary reports whether the same request may get another status later.
func temporary(code int) bool {
	switch code {
	case http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError, http.StatusBadGateway,
		http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	return false
}

// status formats a status code without the server's own words.
func status(code int) string { return fmt.Sprintf("%d %s", code, http.StatusText(code)) }

// retryAfter returns the delay that a response asks for, in seconds or as a date (RFC 9110, section 10.2.3). A date
// counts from the response's own Date, since the server's clock may differ from ours.
func retryAfter(h http.Header, now time.Time) (delay time.Duration, ok bool) {
	value := h.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 64); err == nil || errors.Is(err, strconv.ErrRange) {
		return time.Duration(min(seconds, math.MaxInt32)) * time.Second, true
	}
	until, err := http.ParseTime(value)
	if err != nil {
		return 0, false
	}
	if sent, err := http.ParseTime(h.Get("Date")); err == nil {
		now = sent
	}
	return max(until.Sub(now).Round(time.Second), 0), true
}

// announce warns of a delay, once for requests that wait together.
func (t *retryTransport) announce(host string, code int, delay time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now := time.Now(); now.Add(delay / 2).After(t.announced) {
		t.announced = now.Add(delay)
		t.warn(fmt.Sprintf("%s answers %s: waiting %s, as it asks", host, status(code), delay.Round(time.Second)))
	}
}

// send makes one attempt.
func (t *retryTransport) send(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	resp, err := t.RoundTripper.RoundTrip(r.WithContext(ctx))
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Request, resp.Body = r, &watchedBody{resp.Body, ctx, cancel, t.idle}
	return resp, nil
}

// A watchedBody cancels its request if a Read takes too long.
type watchedBody struct {
	body   io.ReadCloser
	ctx    context.Context
	cancel context.CancelCauseFunc
	idle   time.Duration
}

func (b *watchedBody) Read(p []byte) (int, error) {
	watchdog := time.AfterFunc(b.idle, func() { b.cancel(errIdle) })
	defer watchdog.Stop()
	n, err := b.body.Read(p)
	if err != nil && b.ctx.Err() != nil {
		err = context.Cause(b.ctx)
	}
	return n, err
}

func (b *watchedBody) Close() error {
	defer b.cancel(nil)
	return b.body.Close()
}
