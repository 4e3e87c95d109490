package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestStallTimeoutCountsOnlyWhatIsNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, cancel := WithStallTimeout(t.Context(), time.Minute, func(context.Context) []string {
			// A machine that comes on for ten minutes, and then begins again and again.
			minute := int(time.Since(began).Minutes()) % 10
			return []string{strings.Repeat("phase ", minute+1)}
		})
		defer cancel()
		<-ctx.Done()
		if lasted := time.Since(began); lasted < 10*time.Minute || lasted > 11*time.Minute {
			t.Errorf("gave up after %v, want a minute after the last new phase, which began after 9 minutes", lasted)
		}
		if err := context.Cause(ctx); !errors.Is(err, ErrStalled) || !strings.Contains(err.Error(), "phase phase") {
			t.Errorf("cause: got %v, want ErrStalled with the last new sign", err)
		}
	})
}

func TestPollGivesUpWithTheLastState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		err := Poll(t.Context(), func(context.Context) (bool, string) { return false, "no leader" })
		if !errors.Is(err, ErrStalled) || !strings.Contains(err.Error(), "no leader") {
			t.Errorf("got %v, want ErrStalled with the last state", err)
		}
		if lasted := time.Since(began); lasted < StallTimeout {
			t.Errorf("gave up after %v, want %v", lasted, StallTimeout)
		}
	})
}

func TestPollTellsProgressFromTimeThatPasses(t *testing.T) {
	const moving = 10 * time.Minute
	for name, c := range map[string]struct {
		state func(up time.Duration) (amount int, state string)
		want  time.Duration // until the last progress
	}{
		"an uptime": {func(up time.Duration) (int, string) { return 0, fmt.Sprintf("head1 up %v\nn1 stuck", up) }, 0},
		"a counter in a column": {func(up time.Duration) (int, string) {
			return 0, fmt.Sprintf("requests %-6d refused", up/time.Second)
		}, 0},
		"a log that repeats itself": {func(up time.Duration) (int, string) {
			return 0, strings.Repeat("retrying\n", 1+int(up/time.Minute))
		}, 0},
		"new words": {func(up time.Duration) (int, string) {
			return 0, strings.Repeat("phase ", 1+int(min(up, moving)/time.Minute))
		}, moving},
		"an amount": {func(up time.Duration) (int, string) { return int(min(up, moving) / time.Minute), "" }, moving},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			err := PollProgress(ctx, time.Second, func(context.Context) (bool, int, string) {
				amount, state := c.state(time.Since(began))
				return false, amount, state
			})
			got := (time.Since(began) - StallTimeout).Truncate(time.Minute)
			if !errors.Is(err, ErrStalled) || got != c.want {
				t.Errorf("%s: got %v with progress for %v, want ErrStalled with progress for %v", name, err, got, c.want)
			}
		})
	}
}

func TestProgressLinesAreAlikeWhenOnlyNumbersChange(t *testing.T) {
	lines := func(text string) []string {
		path := filepath.Join(t.TempDir(), "console")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return progressLines(path, 0)
	}
	first := lines("[    1.25] random: crng init done\r\nhttp://10.1.0.1/boot... ok\r\n")
	again := lines("[   77.01] random: crng init done\r\nhttp://10.1.0.2/boot... ok\r\n")
	if len(first) != 2 || !slices.Equal(first, again) {
		t.Errorf("got %q and %q, want two lines, alike", first, again)
	}
}
