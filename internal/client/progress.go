package client

import (
	"context"
	"time"
)

// ProgressHeader in a request asks for interim answers (status 102) while the request takes long. In each of these it
// holds a note for people on how far the request has come.
const ProgressHeader = "Samara-Progress"

// A patience is the value of a context from WithPatience.
type patience struct {
	timeout time.Duration
	timer   *time.Timer
	show    func(note string)
}

type patienceKey struct{}

// A patientContext has the error of a context with a deadline, once its timer has canceled it.
type patientContext struct{ context.Context }

func (c patientContext) Err() error {
	if context.Cause(c.Context) == context.DeadlineExceeded {
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}

// WithPatience returns a context that ends after a timeout, with the error context.DeadlineExceeded. The timeout starts
// again whenever a controller reports progress with a request of the context. show gets each note, and "" when such a
// request ends, from any goroutine.
func WithPatience(ctx context.Context, timeout time.Duration, show func(note string)) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	p := &patience{timeout, time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) }), show}
	return patientContext{context.WithValue(ctx, patienceKey{}, p)}, func() {
		p.timer.Stop()
		cancel(nil)
	}
}

// reportProgress passes the note of an interim answer to the caller, if its context is from WithPatience.
func reportProgress(ctx context.Context, note string) {
	if p, ok := ctx.Value(patienceKey{}).(*patience); ok {
		p.timer.Reset(p.timeout)
		p.show(note)
	}
}

// timeLeft returns how long a request may take at most without progress; false if there is no limit.
func timeLeft(ctx context.Context) (time.Duration, bool) {
	p, patient := ctx.Value(patienceKey{}).(*patience)
	end, limited := ctx.Deadline()
	switch {
	case patient && (!limited || p.timeout < time.Until(end)):
		return p.timeout, true
	case limited:
		return time.Until(end), true
	}
	return 0, false
}
