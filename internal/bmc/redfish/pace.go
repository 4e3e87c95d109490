package redfish

// This file has the sessions that take minutes. They leave the BMC to power commands between any two requests.

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// Limits of a long session.
const (
	sessionTimeout = 30 * time.Minute
	logoutTimeout  = 5 * time.Second
	maxTries       = 3 // A request that finds the BMC busy is sent this often.
	maxFailures    = 3 // After this many failed requests in a row, the BMC is left alone.
)

// A Pacer runs long sessions. Set all its exported fields before use. It is safe for concurrent use.
type Pacer struct {
	Locks         *bmc.Locks // A session holds its BMC's lock during each request. Power commands take the same locks.
	LoginTimeout  time.Duration
	AnswerTimeout time.Duration // limits each request
	Pause         time.Duration // separates two tries of a request

	sessions bmc.Locks
}

// InLongSession logs in to the Redfish BMC of a machine, makes sure that it is the right one, and calls use. Each BMC
// has one such session at a time.
func (p *Pacer) InLongSession(ctx context.Context, m bmc.Machine, use func(context.Context, *Session) error) error {
	if bmc.ProtocolOf(m) != string(fleet.BMCRedfish) {
		return fmt.Errorf("only Redfish has parts and BIOS settings, and the protocol of its BMC is %s", bmc.ProtocolOf(m))
	}
	if err := m.CheckLogin(); err != nil {
		return err
	}
	session := p.sessions.Of(m.BMC.Address)
	if err := session.Acquire(ctx, 1); err != nil {
		return err
	}
	defer session.Release(1)
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	login, cancelLogin := context.WithTimeout(ctx, p.LoginTimeout)
	defer cancelLogin()
	t := &pacedTransport{
		tolerantTransport: redfishTransport(m),
		lock:              p.Locks.Of(m.BMC.Address),
		timeout:           p.AnswerTimeout,
		pause:             p.Pause,
	}
	r, err := bmc.RetryWhileBusy(login, func() (*Session, error) { return openBy(login, t, m, true) })
	if err != nil {
		return err
	}
	defer r.Close()
	return use(ctx, r)
}

// ExplainInSession is explain after a login, when the status Forbidden no longer means a wrong password.
func ExplainInSession(m bmc.Machine, err error) error {
	if StatusOf(err) == http.StatusForbidden {
		return bmc.Errorf("%s: %w; check its license, and the privileges of its user", m.ItsBMC(), err)
	}
	return Explain(m, err)
}

// A pacedTransport holds the lock of a BMC during each request, repeats a GET while the BMC is busy, and gives up on a
// BMC that keeps failing. It is for one goroutine.
type pacedTransport struct {
	tolerantTransport
	lock           *semaphore.Weighted
	timeout, pause time.Duration
	failures       int // in a row
}

var errGivenUp = fmt.Errorf("%d requests in a row have failed; if that lasts, restart the BMC", maxFailures)

// RoundTrip implements http.RoundTripper.
func (t *pacedTransport) RoundTrip(q *http.Request) (*http.Response, error) {
	if q.Context().Value(logoutKey{}) != nil { // it waits for its turn in any case, since a BMC has few sessions
		return t.send(q.WithContext(context.WithoutCancel(q.Context())), min(t.timeout, logoutTimeout))
	}
	if t.failures >= maxFailures {
		return nil, errGivenUp
	}
	for try := 1; ; try++ {
		resp, err := t.send(q, t.timeout)
		busy := err == nil && errors.Is(statusError{status: resp.StatusCode}, bmc.ErrBusy)
		if busy && q.Method == http.MethodGet && try < maxTries && retry.Sleep(q.Context(), t.pause) == nil {
			_ = resp.Body.Close() // it is in memory
			continue
		}
		if err != nil || busy || resp.StatusCode == http.StatusUnauthorized {
			t.failures++
		} else {
			t.failures = 0
		}
		return resp, err
	}
}

// logoutKey marks the context of a request that ends a session.
type logoutKey struct{}

// send waits for the lock, and returns a response whose body has been read.
func (t *pacedTransport) send(q *http.Request, timeout time.Duration) (*http.Response, error) {
	if err := t.lock.Acquire(q.Context(), 1); err != nil {
		return nil, err
	}
	defer t.lock.Release(1)
	ctx, cancel := context.WithTimeout(q.Context(), timeout)
	defer cancel()
	resp, err := t.tolerantTransport.RoundTrip(q.WithContext(ctx))
	if err == nil {
		err = editBody(resp, decompress)
	}
	switch {
	case err == nil:
		return resp, nil
	case bmc.Expired(ctx) && !bmc.Expired(q.Context()):
		return nil, fmt.Errorf("no answer within %s", timeout)
	}
	return nil, err
}

// decompress returns the contents of a body in gzip's format, and any other body as it is. An iLO compresses its
// registries without being asked to.
func decompress(body []byte) []byte {
	r, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return body
	}
	plain, _ := io.ReadAll(io.LimitReader(r, maxResponse)) // what is cut off is no JSON, and fails as that
	return plain
}
