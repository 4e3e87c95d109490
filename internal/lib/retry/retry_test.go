package retry

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelayDoublesUpToMax(t *testing.T) {
	b := Backoff{Base: time.Second, Max: 30 * time.Second}
	for failures, nominal := range map[int]time.Duration{0: 1, 1: 2, 2: 4, 4: 16, 5: 30, 6: 30, 29: 30, 40: 30, 100: 30} {
		nominal *= time.Second
		for range 100 {
			if d := b.Delay(failures); d < nominal/2 || d > nominal {
				t.Fatalf("after %d earlier failures: %v, want %v to %v", failures, d, nominal/2, nominal)
			}
		}
	}
	if d := (Backoff{Base: time.Hour, Max: 24 * time.Hour}).Delay(29); d < 12*time.Hour {
		t.Errorf("a long base overflows: %v", d)
	}
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		if err := Sleep(t.Context(), time.Minute); err != nil || time.Since(start) != time.Minute {
			t.Errorf("slept %v: %v", time.Since(start), err)
		}
		ctx, cancel := context.WithCancelCause(t.Context())
		stopped := errors.New("stopped")
		time.AfterFunc(time.Second, func() { cancel(stopped) })
		start = time.Now()
		if err := (Backoff{Base: time.Minute, Max: time.Hour}).Sleep(ctx, 0); !errors.Is(err, stopped) || time.Since(start) != time.Second {
			t.Errorf("slept %v: %v, want 1 s and the cause", time.Since(start), err)
		}
		if err := Sleep(ctx, 0); !errors.Is(err, stopped) {
			t.Errorf("the context has ended: %v", err)
		}
	})
}

func TestWakeNeverBlocksAndCountsOnce(t *testing.T) {
	c := make(chan struct{}, 1)
	Wake(c)
	Wake(c)
	if len(c) != 1 {
		t.Errorf("got %d signals after two calls, want 1", len(c))
	}
}
