// Package patience has timeouts that start again whenever there is progress.
//
// Progress is a note for people, such as "check files  200 of 1000 nodes". Code that computes for long announces that
// with Work, and code that receives a note from another process passes it to Report. So a timeout only ends a wait in
// which nothing moves, on whichever machine the work is done.
package patience

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Interval is the time between two notes of Work. Work that takes less has no note.
const Interval = time.Second

// A timeout is a context from WithTimeout.
type timeout struct {
	context.Context                 // has Done and the cause of the end
	parent          context.Context // has the values
	limit           time.Duration
	show            func(note string)

	mu       sync.Mutex
	expiry   *time.Timer
	nextNote *time.Timer      // nil until the first Work
	works    []*func() string // in progress, the latest last
	released bool
}

type timeoutKey struct{}

// WithTimeout returns a context that ends with context.DeadlineExceeded after limit has passed without progress.
// show gets each note, from any goroutine but from one at a time, and not after release has returned. It may be nil.
func WithTimeout(
	parent context.Context, limit time.Duration, show func(note string),
) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(parent)
	t := &timeout{Context: ctx, parent: parent, limit: limit, show: show}
	t.expiry = time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	return t, func() {
		cancel(nil)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.released = true
		t.expiry.Stop()
	}
}

// Err implements context.Context.
func (t *timeout) Err() error {
	err := t.Context.Err()
	if err != nil && errors.Is(context.Cause(t.Context), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}

// Value implements context.Context. It hides the embedded context from package context, which would otherwise give
// derived contexts the error of that one, context.Canceled.
func (t *timeout) Value(key any) any {
	if key == (timeoutKey{}) {
		return t
	}
	return t.parent.Value(key)
}

// AfterFunc lets package context derive a context without a goroutine.
func (t *timeout) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(t.Context, f) }

// timeoutOf returns the innermost timeout of a context, or nil.
func timeoutOf(ctx context.Context) *timeout {
	t, _ := ctx.Value(timeoutKey{}).(*timeout)
	return t
}

// Limit returns how long ctx waits for progress; false if it is not derived from WithTimeout.
func Limit(ctx context.Context) (time.Duration, bool) {
	if t := timeoutOf(ctx); t != nil {
		return t.limit, true
	}
	return 0, false
}

// Report starts all timeouts of ctx again, and shows them a note.
func Report(ctx context.Context, note string) {
	for t := timeoutOf(ctx); t != nil; t = timeoutOf(t.parent) {
		t.mu.Lock()
		if !t.released {
			t.expiry.Reset(t.limit)
			if t.show != nil {
				t.show(note)
			}
		}
		t.mu.Unlock()
	}
}

// Work reports what note returns once in each Interval, until done is called. note is called from another goroutine,
// and returns "" while there is no progress. If works overlap, the one that began last is reported.
func Work(ctx context.Context, note func() string) (done func()) {
	t := timeoutOf(ctx)
	if t == nil {
		return func() {}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.works = append(t.works, &note)
	if t.nextNote == nil {
		t.nextNote = time.AfterFunc(Interval, t.reportWork)
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.works = slices.DeleteFunc(t.works, func(w *func() string) bool { return w == &note })
	}
}

// Wait suspends the works of ctx until done is called. It is for a wait in the middle of a Step.
func Wait(ctx context.Context) (done func()) { return Step(ctx, "") }

// Step is Work with a note that does not change. It is for a computation, which ends by itself, and not for a wait.
func Step(ctx context.Context, note string) (done func()) {
	return Work(ctx, func() string { return note })
}

// Count is Step with a function that adds to the note how many items are finished.
func Count(ctx context.Context, step, items string) (progress func(finished, total int), done func()) {
	var note atomic.Pointer[string]
	note.Store(&step)
	progress = func(finished, total int) {
		note.Store(new(fmt.Sprintf("%s  %d of %d %s", step, finished, total, items)))
	}
	return progress, Work(ctx, func() string { return *note.Load() })
}

// reportWork reports the latest work. It repeats itself while there is one.
func (t *timeout) reportWork() {
	note := ""
	t.mu.Lock()
	if len(t.works) == 0 {
		t.nextNote = nil
	} else {
		note = (*t.works[len(t.works)-1])()
		t.nextNote.Reset(Interval)
	}
	t.mu.Unlock()
	if note != "" {
		Report(t, note)
	}
}
