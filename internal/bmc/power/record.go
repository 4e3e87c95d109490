package power

// This file records what a BMC answers, for a bug report.

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"sync"

	"github.com/bougou/go-ipmi/pkg/types"
)

// A Recording is the check and the sensors of a machine, with the answers of its BMC from which they were read.
type Recording struct {
	Check   Check    `json:"check"`
	Sensors Sensors  `json:"sensors"`
	Answers []Answer `json:"answers"`
	Omitted int      `json:"omitted,omitempty"` // the number of answers that did not fit
}

// An Answer is what a BMC has answered to a request. Logins and HTTP headers are never recorded.
type Answer struct {
	Request string          `json:"request"`        // the path of a Redfish resource, or the name of an IPMI command
	Status  string          `json:"status"`         // the HTTP status, "ok" for IPMI, or an error
	JSON    json.RawMessage `json:"json,omitempty"` // the resource
	Text    string          `json:"text,omitempty"` // any other content
}

const (
	maxRecorded    = 1 << 20 // bytes of one Recording
	recordedEvents = 20      // entries of the BMC's event log
)

// Record checks the BMCs of machines and reads their sensors, and changes nothing. Its results and progress are as
// those of Do.
func (s *Switch) Record(ctx context.Context, machines []Machine, finished func(Recording)) []Recording {
	return forEach(machines, finished, func(m Machine) Recording {
		r := &recorder{}
		ctx, one := context.WithValue(ctx, recorderKey{}, r), []Machine{m}
		check := s.Check(ctx, one, nil)[0]
		sensors := s.Sensors(ctx, one, recordedEvents, nil)[0]
		r.mu.Lock()
		defer r.mu.Unlock()
		return Recording{Check: check, Sensors: sensors, Answers: append([]Answer{}, r.answers...), Omitted: r.omitted}
	})
}

// recorderKey is the key of a recorder in a context.
type recorderKey struct{}

// A recorder collects the answers of one BMC. Its methods are safe for concurrent use.
type recorder struct {
	mu      sync.Mutex
	answers []Answer
	size    int
	omitted int
}

// add keeps an answer, unless the same request has already had the same one.
func (r *recorder) add(a Answer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	size := len(a.Request) + len(a.Status) + len(a.JSON) + len(a.Text)
	switch {
	case slices.ContainsFunc(r.answers, func(b Answer) bool {
		return a.Request == b.Request && a.Status == b.Status && a.Text == b.Text && bytes.Equal(a.JSON, b.JSON)
	}):
	case r.size+size > maxRecorded:
		r.omitted++
	default:
		r.answers, r.size = append(r.answers, a), r.size+size
	}
}

// recordRedfish records the response to a GET, if its context has a recorder. The body can still be read afterwards.
func recordRedfish(q *http.Request, resp *http.Response) error {
	r, ok := q.Context().Value(recorderKey{}).(*recorder)
	if !ok || q.Method != http.MethodGet {
		return nil
	}
	body, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close() // it was only read
	if err != nil {
		return err
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	a := Answer{Request: q.URL.RequestURI(), Status: resp.Status, JSON: body}
	if !json.Valid(body) {
		a.JSON, a.Text = nil, string(body)
	}
	r.add(a)
	return nil
}

// recordIPMI records the outcome of a command within a session, if ctx has a recorder.
func recordIPMI(ctx context.Context, request types.Request, response types.Response, err error) {
	r, ok := ctx.Value(recorderKey{}).(*recorder)
	if !ok {
		return
	}
	a := Answer{Request: request.Command().Name, Status: "ok"}
	if err == nil {
		err = guard(func() error {
			a.Text = response.Format()
			return nil
		})
	}
	if err != nil {
		a.Status = err.Error()
	}
	r.add(a)
}
