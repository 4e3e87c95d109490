package api

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/patience"
)

// RevisionHeader holds the revision of the state that an answer is from; after a change, of a state with that change.
const RevisionHeader = "Samara-Revision"

var consistencyParam = textParameter("consistency", "how recent the answer must be",
	string(fleet.Stale), string(fleet.Default), string(fleet.Linearizable))

// Query parameters that are "1" or absent.
var (
	forceParam = flagParameter("force", "remove it although it is in use or needed")
)

// requestTimeout is how long a request that is no stream may go without progress: see package patience.
const requestTimeout = 30 * time.Second

// A Request is an authorized request.
type Request struct {
	*http.Request
	caller
	Limit    access.Limit    // the nodes that a user may use the route for
	Accepts  harm.Acceptance // the harms that the request may cause
	DryRun   bool            // return what would change, and change nothing
	strict   bool            // it is a user's, so what is not understood in it is refused
	State    fleet.State     // that the answer is from
	Revision fleet.Revision  // for RevisionHeader
	ID       string          // of a change
	next     string          // set by a handler: the path of the next page, if any
	warnings []string        // set by a handler, for client.WarningHeader

	route  *Route
	server *Server // only the methods of Request use it
	slots  *serverSlots
	out    http.ResponseWriter // for interim answers
}

// Param returns the value of a query parameter, or "".
func (r *Request) Param(p Parameter) string { return r.URL.Query().Get(p.Name) }

// Has reports whether the request has a query parameter, even an empty one.
func (r *Request) Has(p Parameter) bool { return r.URL.Query().Has(p.Name) }

// Flag returns whether a query parameter is "1". The error is fleet.ErrInvalid if it is neither that nor absent.
func (r *Request) Flag(p Parameter) (bool, error) {
	switch v := r.Param(p); v {
	case "1":
		return true, nil
	case "":
		return false, nil
	default:
		return false, fmt.Errorf("%w %s=%q: want 1", fleet.ErrInvalid, p.Name, v)
	}
}

// Message returns the message for the audit record.
func (r *Request) Message() string { return r.Param(whyParam) }

// setNext makes the answer name its next page, which is the same request with another value of one parameter.
func (r *Request) setNext(p Parameter, value string) {
	query := r.URL.Query()
	query.Set(p.Name, value)
	r.next = r.URL.Path + "?" + query.Encode()
}

// now returns the time by the server's clock.
func (r *Request) now() time.Time { return r.server.Now() }

// entry returns an entry of the log that has the caller as its author.
func (r *Request) entry(c fleet.Command, conditions ...fleet.Condition) fleet.Entry {
	return fleet.Entry{Command: c, If: conditions, At: r.now().UTC(), Author: r.Author}
}

// ownEntry is like entry for the change that r asks for. It has the id and the message of r.
func (r *Request) ownEntry(c fleet.Command, conditions ...fleet.Condition) fleet.Entry {
	e := r.entry(c, conditions...)
	e.ID, e.Message = r.ID, r.Message()
	return e
}

// guard authorizes requests to a route, bounds their bodies, and answers errors.
func (s *Server) guard(on *Route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, in *http.Request) {
		state := s.Store.State()
		h := w.Header()
		h.Set(RevisionHeader, formatRevision(state.Revision()))
		h.Set("Cache-Control", "no-store")
		h.Set("X-Content-Type-Options", "nosniff")
		if on.limit > 0 {
			in.Body = http.MaxBytesReader(w, in.Body, on.limit)
		}
		r := &Request{Request: in, strict: on.allow.forUsers(), State: state, Revision: state.Revision()}
		r.route, r.server, r.slots, r.out = on, s, s.slots, w
		err := s.prepare(r, on)
		if err == nil {
			if on.allow.forUsers() {
				r.Request = in.WithContext(context.WithValue(in.Context(), callerKey{}, r.caller))
			}
			err = s.serveRoute(&responseWriter{w, r}, r, on)
		}
		if err != nil {
			s.recordDenial(r, on, err)
			writeError(w, in, on.allow, err, s.Logger)
		}
	})
}

// serveRoute answers an authorized request. Few dry runs are served at a time, on any route: viewers may send them.
func (s *Server) serveRoute(w http.ResponseWriter, r *Request, on *Route) error {
	if on.serve == nil {
		return fmt.Errorf("%w: %s %s", fleet.ErrNoRoute, r.Method, r.URL.Path)
	}
	if r.DryRun || on.large {
		limit := s.slots.edits
		if r.DryRun {
			limit = s.slots.dryEdits
		}
		release, err := limit.acquire()
		if err != nil {
			return err
		}
		defer release()
	}
	if on.method == http.MethodGet {
		defer r.watchAccess()()
	}
	return on.serve(w, r)
}

// prepare authorizes r, and sets its ID and the state that it is answered from.
func (s *Server) prepare(r *Request, on *Route) (err error) {
	if err := s.authenticate(r); err != nil {
		return err
	}
	r.DryRun = r.Param(dryRunParam) == "1"
	switch err := s.authorize(r); {
	case err != nil:
		return err
	case r.DryRun && !on.changes:
		return fmt.Errorf("%w request: %s %s takes no %s", fleet.ErrInvalid, r.Method, on.pattern, dryRunParam.Name)
	}
	if r.Method != http.MethodGet {
		if r.strict && on.serve != nil {
			if err := on.checkQuery(r.URL.RawQuery); err != nil {
				return err
			}
		}
		r.ID = rand.Text()
		if ids := r.Header.Values(client.RequestIDHeader); ids != nil {
			r.ID = strings.Join(ids, ", ") // several are no valid id
		}
		if err := checkRequestID(r.ID); err != nil {
			return err
		}
		r.Accepts, err = harm.ParseAcceptance(r.URL.Query()[acceptParam.Name])
		if err != nil {
			return err
		}
	}
	if _, known := r.State.Node(r.PathValue("node")); on.reads != consistentRead && (known || r.PathValue("node") == "") {
		return nil // a controller that was just started may not know a node yet, and must not say that there is none
	}
	if err := s.readState(r); err != nil {
		return err
	}
	c, limit, err := r.authorizeAgain(r.State) // the caller may be removed in the newer state
	if on.allow.forUsers() {
		r.caller, r.Limit = c, limit
	}
	return err
}

// readState sets the state of r as its consistencyParam says.
func (s *Server) readState(r *Request) error {
	c, err := fleet.ParseConsistency(r.Param(consistencyParam))
	if err != nil || c == fleet.Stale {
		return err
	}
	ctx, cancel := r.withTimeout()
	defer cancel()
	state, err := s.Store.Read(ctx, c)
	if err != nil {
		return fmt.Errorf("%w; nodes still boot, and --stale shows what this controller knew last", err)
	}
	r.State, r.Revision = state, state.Revision()
	return nil
}

// readNewest gives r the leader's state, and reports whether it could. Without a leader a dry run uses the local state,
// and a change is rejected with a better error than that of a read.
func (r *Request) readNewest(ctx context.Context) bool {
	newest, err := r.server.Store.Read(ctx, fleet.Default)
	if err == nil && newest.Revision() >= r.State.Revision() {
		r.State, r.Revision = newest, newest.Revision()
	}
	return err == nil
}

// rewindIfRepeated gives a repeated request the state that the first one had, so that it gets the same answer.
func (r *Request) rewindIfRepeated() {
	if outcome, repeated := r.State.Outcome(r.ID); repeated && !r.DryRun {
		if before, known := r.server.Store.StateAt(outcome.Revision - 1); known {
			r.State = before
		}
	}
}

// A responseWriter adds RevisionHeader with the header of the answer: a change has its revision then.
type responseWriter struct {
	http.ResponseWriter
	r *Request
}

func (w *responseWriter) WriteHeader(status int) {
	h := w.Header()
	h.Set(RevisionHeader, formatRevision(w.r.Revision))
	if w.r.next != "" {
		h.Set("Link", "<"+w.r.next+`>; rel="next"`)
	}
	h[client.WarningHeader] = w.r.warnings
	w.ResponseWriter.WriteHeader(status)
}

// formatRevision returns the form of a revision in a header or a query.
func formatRevision(r fleet.Revision) string { return strconv.FormatUint(uint64(r), 10) }

// Unwrap lets http.ResponseController reach the connection.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// writeError answers with an error. An internal error is only logged if the route needs no certificate.
func writeError(w http.ResponseWriter, r *http.Request, allow permission, err error, logger *slog.Logger) {
	if errors.Is(err, context.Canceled) && r.Context().Err() != nil && !errors.Is(err, fleet.ErrUncertain) {
		// Either the client went away and reads nothing, or this server ends, and an answer of no words is a success.
		err = fmt.Errorf("%w: this controller ends", fleet.ErrUnavailable)
	}
	answer := encodeError(err)
	if answer.Code == "timeout" {
		answer.Text += fmt.Sprintf(" (in %s %s)", r.Method, r.URL.Path)
	}
	status, ok := statuses[answer.Code]
	if !ok {
		status = http.StatusInternalServerError
	}
	if errors.Is(answer, fleet.ErrInternal) && allow == anyone {
		logger.Error("request failed", "path", r.URL.Path, "from", r.RemoteAddr, "err", err)
		answer = encodeError(fleet.ErrInternal)
	}
	if errors.Is(answer, fleet.ErrBusy) && w.Header().Get("Retry-After") == "" {
		w.Header().Set("Retry-After", "1")
	}
	// A browser has no certificate, and Chromium can fail its other requests when their connection is told to end.
	if status == http.StatusUnauthorized && r.Context().Value(browserKey{}) == nil {
		w.Header().Set("Connection", "close") // the certificate belongs to the connection: a better one needs another
	}
	body, marshalErr := json.Marshal(answer)
	if marshalErr != nil {
		return // strings always encode
	}
	w.Header().Set("Content-Type", jsonType)
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // the client may have disconnected
}

const (
	jsonType    = "application/json"
	octetType   = "application/octet-stream"
	tarType     = "application/x-tar"
	linesType   = "application/x-ndjson"
	eventsType  = "text/event-stream"                        // server-sent events
	metricsType = "text/plain; version=0.0.4; charset=utf-8" // Prometheus' text format
)

// decode reads r's body into to: nothing, bytes, or one JSON value. Its error wraps fleet.ErrTooLarge or fleet.ErrInvalid.
func decode(r *Request, to any) (err error) {
	switch b := to.(type) {
	case *None:
		if !r.strict || r.Method == http.MethodGet || r.ContentLength == 0 {
			return nil // a body that is sent all the same must be {}
		}
	case *Bytes:
		if *b, err = io.ReadAll(r.Body); err != nil {
			return bodyError(err)
		}
		return nil
	case *ImportRequest:
		return b.decode(r)
	}
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); r.strict && (err != nil || kind != jsonType) {
		return fmt.Errorf("%w request: its Content-Type is %q, want %s", fleet.ErrInvalid, r.Header.Get("Content-Type"), jsonType)
	}
	options := json.DefaultOptionsV1()
	if r.strict {
		options = strictJSON
	}
	text, err := io.ReadAll(r.Body)
	if err == nil {
		err = jsonv2.Unmarshal(text, to, options)
	}
	if r.strict && errors.As(err, new(*json.SyntaxError)) { // this error says where, and names a repeated key
		err = cmp.Or(jsontext.NewDecoder(bytes.NewReader(text)).SkipValue(), err)
	}
	if v, ok := to.(validator); ok && err == nil {
		return v.validate(r)
	}
	if err == nil || fleet.IsRefusal(err) {
		return err
	}
	return bodyError(err)
}

// A validator is the body of a request that has rules, or takes more from the request than its JSON.
type validator interface{ validate(r *Request) error }

// bodyError returns the error for a body that cannot be read.
func bodyError(err error) error {
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
		return fmt.Errorf("%w: at most %d bytes; send it in smaller parts, or put what nodes share into a profile",
			fleet.ErrTooLarge, tooLarge.Limit)
	}
	return fmt.Errorf("%w request: %w", fleet.ErrInvalid, err)
}

// writeAnswer sends a success.
func writeAnswer(w http.ResponseWriter, answer any) error {
	kind, body := jsonType, []byte(nil)
	switch a := answer.(type) {
	case metricsText:
		kind, body = metricsType, a
	default:
		var b bytes.Buffer
		if err := json.NewEncoder(&b).Encode(answer); err != nil {
			return fmt.Errorf("encode answer: %w", err)
		}
		body = b.Bytes()
	}
	w.Header().Set("Content-Type", kind)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(http.StatusOK)
	_, _ = w.Write(body) // the client may have disconnected
	return nil
}

// Remote returns where r came from; the zero AddrPort if that is not an address.
func (r *Request) Remote() netip.AddrPort {
	a, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}

// maxRequestID bounds an id, to which the number of an attempt is added.
const maxRequestID = fleet.MaxID - 2

// checkRequestID keeps an id one word of a header and of the log.
func checkRequestID(id string) error {
	if id == "" || len(id) > maxRequestID {
		return fmt.Errorf("%w %s of %d characters: want 1 to %d", fleet.ErrInvalid, client.RequestIDHeader, len(id), maxRequestID)
	}
	if strings.Trim(id, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_") != "" {
		return fmt.Errorf("%w %s %q: want one id of letters, digits, - and _",
			fleet.ErrInvalid, client.RequestIDHeader, id)
	}
	return nil
}

// statuses maps the codes of errors to HTTP; that of any other is 500.
var statuses = map[string]int{
	"not_trusted":     http.StatusUnauthorized,
	"revoked":         http.StatusUnauthorized,
	"stale_boot":      http.StatusForbidden,
	"no_lease":        http.StatusForbidden,
	"forbidden":       http.StatusForbidden,
	"join_refused":    http.StatusForbidden,
	"no_route":        http.StatusNotFound,
	"unknown_machine": http.StatusNotFound,
	"not_found":       http.StatusNotFound,
	"exists":          http.StatusConflict,
	"in_use":          http.StatusConflict,
	"conflict":        http.StatusConflict,
	"harm":            http.StatusConflict,
	"needs_upgrade":   http.StatusConflict,
	"compacted":       http.StatusGone,
	"invalid":         http.StatusBadRequest,
	"clock_skew":      http.StatusBadRequest,
	"too_large":       http.StatusRequestEntityTooLarge,
	"beyond_end":      http.StatusRequestedRangeNotSatisfiable,
	"uncertain":       http.StatusServiceUnavailable,
	"not_leader":      http.StatusServiceUnavailable,
	"unavailable":     http.StatusServiceUnavailable,
	"busy":            http.StatusServiceUnavailable,
	"timeout":         http.StatusGatewayTimeout,
}

// encodeError returns err as a client gets it.
func encodeError(err error) *fleet.Error {
	e := fleet.EncodeError(err)
	if errors.Is(e, fleet.ErrInternal) && errors.Is(err, context.DeadlineExceeded) {
		e.Code = "timeout"
	}
	return e
}

// serverSlots limit the expensive requests to a server, whichever handler answers them.
type serverSlots struct{ edits, dryEdits, recalling, overviews, watchers slots }

func newServerSlots() *serverSlots {
	limit := func(n int, what string) slots { return slots{make(chan struct{}, n), what} }
	return &serverSlots{
		edits:     limit(4, "edits"),                          // each body may have MaxEdit bytes
		dryEdits:  limit(2, "dry runs"),                       // viewers may send them as well
		recalling: limit(2, "requests for earlier revisions"), // each may undo the whole history
		overviews: limit(256, "overviews"),
		watchers:  limit(maxWatchers, "watches"),
	}
}

// slots limit how many requests of one kind are served at a time.
type slots struct {
	taken chan struct{}
	what  string // names the requests, in the plural
}

// acquire returns a function that releases the slot. The error wraps fleet.ErrBusy if none is free.
func (s slots) acquire() (release func(), err error) {
	select {
	case s.taken <- struct{}{}:
		return func() { <-s.taken }, nil
	default:
		const text = "%w: %d %s are being served; ask again in a second or two"
		return nil, fmt.Errorf(text, fleet.ErrBusy, cap(s.taken), s.what)
	}
}

// withTimeout returns a context that ends after requestTimeout without progress. Until it is released, notes of
// progress go to the client, so the answer must not begin before that.
func (r *Request) withTimeout() (_ context.Context, release func()) {
	return patience.WithTimeout(r.Context(), requestTimeout, r.sendNote)
}

// sendNote extends the deadlines of the connection. A client that has sent client.ProgressHeader also gets the note,
// in an interim answer.
func (r *Request) sendNote(note string) {
	c := http.NewResponseController(r.out)
	wanted := note != "" && r.Header.Get(client.ProgressHeader) != ""
	if wanted && c.SetWriteDeadline(time.Now().Add(lineTimeout)) == nil {
		r.out.Header().Set(client.ProgressHeader, note)
		r.out.WriteHeader(http.StatusProcessing)
		r.out.Header().Del(client.ProgressHeader)
	}
	// When the deadline for reading passes, the server takes the client for gone. Only a closed connection fails here.
	end := time.Now().Add(2 * requestTimeout)
	_, _ = c.SetReadDeadline(end), c.SetWriteDeadline(end)
}
