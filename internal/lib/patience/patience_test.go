package patience

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const limit = 10 * time.Second

// beat is the time of some notes. It ends between two of them, so that their number is certain.
func beat(notes int) time.Duration { return time.Duration(notes)*Interval + Interval/10 }

func TestTimeoutEndsOnlyWithoutProgress(t *testing.T) {
	for name, c := range map[string]struct {
		do    func(context.Context)
		notes []string
		end   time.Duration
	}{
		"nothing happens": {do: func(context.Context) {}, end: limit},
		"a short step has no note": {
			do:  func(ctx context.Context) { defer Step(ctx, "a")(); time.Sleep(beat(0)) },
			end: limit,
		},
		"a step outlasts the limit": {
			do:    func(ctx context.Context) { defer Step(ctx, "a")(); time.Sleep(beat(25)) },
			notes: slices.Repeat([]string{"a"}, 25), end: 25*Interval + limit,
		},
		"a wait within a step is no progress": {
			do:  func(ctx context.Context) { defer Step(ctx, "a")(); defer Wait(ctx)(); <-ctx.Done() },
			end: limit,
		},
		"the latest step is shown": {
			do: func(ctx context.Context) {
				defer Step(ctx, "a")()
				progress, done := Count(ctx, "b", "nodes")
				time.Sleep(beat(1))
				progress(3, 7)
				time.Sleep(beat(1))
				done()
				time.Sleep(beat(1))
			},
			notes: []string{"b", "b  3 of 7 nodes", "a"}, end: 3*Interval + limit,
		},
		"a note reaches outer timeouts": {
			do: func(ctx context.Context) {
				inner, release := WithTimeout(ctx, time.Hour, nil)
				defer release()
				time.Sleep(limit / 2)
				Report(inner, "a")
			},
			notes: []string{"a"}, end: limit/2 + limit,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var notes []string
			began := time.Now()
			ctx, release := WithTimeout(t.Context(), limit, func(note string) { notes = append(notes, note) })
			c.do(ctx)
			<-ctx.Done()
			release()
			if got := time.Since(began); got != c.end || !slices.Equal(notes, c.notes) {
				t.Errorf("%s: ended after %s with the notes %q, want %s and %q", name, got, notes, c.end, c.notes)
			}
		})
	}
}

func TestDerivedContextsHaveTheErrorOfADeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, release := WithTimeout(t.Context(), limit, nil)
		defer release()
		derived, cancel := context.WithCancel(ctx)
		defer cancel()
		<-derived.Done()
		for _, err := range []error{ctx.Err(), context.Cause(ctx), derived.Err(), context.Cause(derived)} {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v, want %v", err, context.DeadlineExceeded)
			}
		}
	})
}

func TestCauseOfTheParentIsKept(t *testing.T) {
	parent, cancel := context.WithCancelCause(t.Context())
	ctx, release := WithTimeout(parent, time.Hour, nil)
	defer release()
	cause := errors.New("interrupted")
	cancel(cause)
	if !errors.Is(ctx.Err(), context.Canceled) || !errors.Is(context.Cause(ctx), cause) {
		t.Errorf("got %v because of %v, want %v because of %v", ctx.Err(), context.Cause(ctx), context.Canceled, cause)
	}
}

func TestNothingIsShownAfterTheRelease(t *testing.T) {
	ctx, release := WithTimeout(t.Context(), time.Hour, func(note string) { t.Errorf("got the note %q", note) })
	release()
	Report(ctx, "late")
}
