package api

// This file applies a redact.Mask to all that the roles below operator get.

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/monitor/redact"
)

// A maskKey identifies all that a mask depends on.
type maskKey struct {
	change   fleet.Revision
	readings uint64
}

// isMasked reports whether the caller of r has a role below operator.
func (r *Request) isMasked() bool { return r.route.allow.forUsers() && !r.may(operators) }

// mask returns the mask for the newest state, and nil if the caller of r may see everything.
func (r *Request) mask() *redact.Mask {
	if !r.isMasked() {
		return nil
	}
	s, state := r.server, r.server.Store.State()
	key := maskKey{change: state.LastChange()}
	if s.Inventory != nil {
		_, key.readings = s.Inventory.Changes()
	}
	return s.masks.Get(key, func() *redact.Mask { return redact.NewMask(state, s.Inventory) })
}

// masked returns the route with a handler whose answers are masked for those who need that.
func (on Route) masked() Route {
	if serve := on.serve; serve != nil {
		on.serve = func(w http.ResponseWriter, r *Request) error {
			if r.isMasked() {
				w = maskWriter{w, r}
			}
			return serve(w, r)
		}
	}
	return on
}

// A maskWriter masks the JSON of an answer. Each write has one whole value, which an event has after its id.
type maskWriter struct {
	http.ResponseWriter
	r *Request
}

func (w maskWriter) WriteHeader(status int) {
	w.Header().Del("Content-Length")
	w.ResponseWriter.WriteHeader(status)
}

func (w maskWriter) Write(b []byte) (int, error) {
	start, end := bytes.IndexAny(b, "{["), bytes.LastIndexAny(b, "}]")+1
	if start < 0 || !slices.Contains([]string{jsonType, linesType, eventsType}, w.Header().Get("Content-Type")) {
		return w.ResponseWriter.Write(b)
	}
	masked, err := w.r.mask().JSON(b[start:end])
	if err == nil {
		_, err = w.ResponseWriter.Write(slices.Concat(b[:start], masked, b[end:]))
	}
	return len(b), err
}

// Unwrap lets http.ResponseController reach the connection.
func (w maskWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// maskedObserver returns an observer that refuses conditions on the values that the caller of r may not see.
func (r *Request) maskedObserver(observer selection.Observer) selection.Observer {
	return func(field, value string) (func(string) bool, error) {
		if m := r.mask(); m != nil && m.HidesCondition(field, value) {
			return nil, fmt.Errorf("a condition on %.80q is %w below the role operator, since its value may have a "+
				"password; leave it out", field, fleet.ErrForbidden)
		}
		return observer(field, value)
	}
}
