package fleet

import (
	"errors"
	"iter"
	"strings"
	"time"
)

// Reasons why a request fails. An error of any package wraps one of them if a caller may act on the reason; its text
// says what was wrong, where, and what to do.
var (
	// Refusals: the state and the request alone decide them, so that every replica refuses alike, and repeating the
	// request does not help.
	ErrInvalid        = errors.New("invalid")                 // malformed, or against a rule
	ErrNotFound       = errors.New("not found")               // names an object that does not exist
	ErrExists         = errors.New("already exists")          // names an object that exists, or an address in use
	ErrInUse          = errors.New("in use")                  // another object refers to it
	ErrConflict       = errors.New("has changed")             // the state is not the one that the caller saw
	ErrUnknownMachine = errors.New("unknown machine")         // no node has the MAC address
	ErrFormat         = errors.New("needs newer controllers") // some controller would not understand it
	ErrJoin           = errors.New("join refused")            // the token does not admit this controller

	ErrNotTrusted  = errors.New("not trusted")           // a certificate is missing, foreign, expired or for another role
	ErrRevoked     = errors.New("revoked")               // a user's certificate is no longer in the state
	ErrStaleBoot   = errors.New("boot is out of date")   // its image or its node has changed, or the node has booted again: boot once more
	ErrNoLease     = errors.New("no DHCP exchange seen") // that gave the machine its address: repeat it
	ErrForbidden   = errors.New("not allowed")           // the caller's role does not permit it
	ErrHarm        = errors.New("harm not accepted")     // it would lose something: see Harms
	ErrNotLeader   = errors.New("not the leader")        // nothing was done: ask another controller
	ErrUnavailable = errors.New("unavailable")           // no quorum, a full disk or a shutdown: try another controller, or later
	ErrUncertain   = errors.New("outcome unknown")       // the change may have been made, or still be: ask again with the same id
	ErrBusy        = errors.New("busy")                  // a limit on concurrent requests: ask again after Retry-After
	ErrTimeout     = error(timeoutError{})               // the controller did not finish in time; also a context.DeadlineExceeded
	ErrClockSkew   = errors.New("clock is wrong")        // the clocks of two machines differ too much
	ErrCompacted   = errors.New("no longer known")       // a watch from a revision that is forgotten: list, and watch from there
	ErrTooLarge    = errors.New("request too large")     // the body exceeds the limit of the route
	ErrNoRoute     = errors.New("no such route")         // the path or its method is not served
	ErrRange       = errors.New("beyond the end")        // a byte range starts after the last byte
	ErrInternal    = errors.New("internal error")        // any error without a code
	ErrNoAnswer    = errors.New("no answer")             // a client reached no controller, or lost it; it has no code
)

// codes names the reasons in remembered outcomes and in answers over HTTP. It is append-only: snapshots and clients know
// the names. An error that wraps several reasons has the code of the first.
var codes = []struct {
	name    string
	err     error
	refusal bool
}{
	{"not_trusted", ErrNotTrusted, false},
	{"stale_boot", ErrStaleBoot, false},
	{"no_lease", ErrNoLease, false},
	{"forbidden", ErrForbidden, false},
	{"uncertain", ErrUncertain, false},
	{"not_leader", ErrNotLeader, false},
	{"unavailable", ErrUnavailable, false},
	{"too_large", ErrTooLarge, false},
	{"no_route", ErrNoRoute, false},
	{"unknown_machine", ErrUnknownMachine, true},
	{"not_found", ErrNotFound, true},
	{"exists", ErrExists, true},
	{"in_use", ErrInUse, true},
	{"conflict", ErrConflict, true},
	{"needs_upgrade", ErrFormat, true},
	{"join_refused", ErrJoin, true},
	{"clock_skew", ErrClockSkew, false},
	{"compacted", ErrCompacted, false},
	{"invalid", ErrInvalid, true},
	{"timeout", ErrTimeout, false},
	{"busy", ErrBusy, false},
	{"beyond_end", ErrRange, false},
	{"revoked", ErrRevoked, false},
	{"internal", ErrInternal, false},
	{"harm", ErrHarm, false},
}

// Codes returns the codes of errors and the reasons that they stand for.
func Codes() iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for _, c := range codes {
			if !yield(c.name, c.err) {
				return
			}
		}
	}
}

// timeoutError is the type of ErrTimeout. errors.Is takes it for any other error that is a timeout, such as that of a context.
type timeoutError struct{}

func (timeoutError) Error() string { return "timeout" }
func (timeoutError) Timeout() bool { return true }

func (timeoutError) Is(target error) bool {
	t, ok := target.(interface{ Timeout() bool })
	return ok && t.Timeout()
}

// IsRefusal reports whether err is a refusal: every replica decides alike, and repeating the request does not help.
func IsRefusal(err error) bool {
	for _, c := range codes {
		if c.refusal && errors.Is(err, c.err) {
			return true
		}
	}
	return false
}

// A Refusal is the reason why a change was refused, and which object and field it is about.
type Refusal struct {
	Object Ref    // the zero Ref: the change as a whole
	Field  string // its path, as Set takes it; "" is the object as a whole
	Err    error  // the reason, which wraps a sentinel
}

// Error returns "node n1: interfaces.default.ip: REASON", without the field if the reason begins with it.
func (r *Refusal) Error() string {
	text := r.Err.Error()
	if r.Field != "" && !strings.HasPrefix(text, r.Field+" ") {
		text = r.Field + ": " + text
	}
	if r.Object.Kind != "" {
		text = r.Object.String() + ": " + text
	}
	return text
}

func (r *Refusal) Unwrap() error { return r.Err }

// inField returns err as the Refusal of a field, or of one below it if err has one; nil for nil.
func inField(path string, err error) error {
	if err == nil {
		return nil
	}
	if r, ok := err.(*Refusal); ok && r.Object == (Ref{}) {
		return &Refusal{Field: path + "." + r.Field, Err: r.Err}
	}
	return &Refusal{Field: path, Err: err}
}

// inObject returns err as the Refusal of an object, with the field that err has; nil for nil. An object without a valid name
// is not named: err is about that.
func inObject(o Ref, err error) error {
	if err == nil || o.Name != "" && CheckLabel(o.Kind, o.Name) != nil {
		return err
	}
	if r, ok := err.(*Refusal); ok && r.Object == (Ref{}) {
		return &Refusal{Object: o, Field: r.Field, Err: r.Err}
	}
	return &Refusal{Object: o, Err: err}
}

// An Error is an error in a remembered outcome or in an answer over HTTP. errors.Is finds the reason that Code names.
type Error struct {
	Code string `json:"code"`
	Text string `json:"error"`

	// Those of a Refusal:
	Object *Ref   `json:"object,omitempty"`
	Field  string `json:"field,omitempty"`
	Reason string `json:"reason,omitempty"` // Text without the object and the field

	Harms []Harm `json:"harms,omitempty"` // what the request would lose, and has not accepted

	RetryAfter time.Duration `json:"-"` // how long the controller asks not to be asked again
}

// EncodeError returns err as an Error. The code is that of ErrInternal if err wraps no reason that has one.
func EncodeError(err error) *Error {
	e := &Error{Code: "internal", Text: err.Error()}
	for _, c := range codes {
		if errors.Is(err, c.err) {
			e.Code = c.name
			break
		}
	}
	e.Harms, _ = errors.AsType[Harms](err)
	if r := (*Refusal)(nil); errors.As(err, &r) {
		e.Field, e.Reason = r.Field, r.Err.Error()
		if r.Object.Kind != "" {
			e.Object = &r.Object
		}
	}
	return e
}

func (e *Error) Error() string { return e.Text }

// Unwrap returns the Harms or the Refusal, if e has them, and otherwise the reason: ErrInternal if this release does
// not know the code.
func (e *Error) Unwrap() error {
	if len(e.Harms) > 0 {
		return Harms(e.Harms)
	}
	if e.Object != nil || e.Field != "" {
		r := &Refusal{Field: e.Field, Err: &Error{Code: e.Code, Text: e.Reason}}
		if e.Object != nil {
			r.Object = *e.Object
		}
		return r
	}
	for _, c := range codes {
		if c.name == e.Code {
			return c.err
		}
	}
	return ErrInternal
}
