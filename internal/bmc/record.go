package bmc

// This file records what a BMC answers, for a bug report.

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"sync"
)

// An Answer is what a BMC has answered to a request. Logins and HTTP headers are never recorded.
type Answer struct {
	Request string          `json:"request"`        // the path of a Redfish resource, or the name of an IPMI command
	Status  string          `json:"status"`         // the HTTP status, "ok" for IPMI, or an error
	JSON    json.RawMessage `json:"json,omitempty"` // the resource
	Text    string          `json:"text,omitempty"` // any other content
}

const maxRecorded = 1 << 20 // bytes of one recording

// Record returns the answers to the requests that ask sends with its context, and how many more did not fit.
func Record(ctx context.Context, ask func(context.Context)) (answers []Answer, omitted int) {
	r := &Recorder{}
	ask(context.WithValue(ctx, recorderKey{}, r))
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]Answer{}, r.answers...), r.omitted
}

// RecorderOf returns the recorder of a context that comes from Record.
func RecorderOf(ctx context.Context) (*Recorder, bool) {
	r, ok := ctx.Value(recorderKey{}).(*Recorder)
	return r, ok
}

// recorderKey is the key of a recorder in a context.
type recorderKey struct{}

// A Recorder collects the answers of one BMC. Its methods are safe for concurrent use.
type Recorder struct {
	mu      sync.Mutex
	answers []Answer
	size    int
	omitted int
}

// Add keeps an answer, unless the same request has already had the same one.
func (r *Recorder) Add(a Answer) {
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
