package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// StallTimeout is how long a wait lasts while nothing moves. It is many times what a step takes on a quiet host: an
// emulated machine on a busy one is slow, not stuck.
const StallTimeout = 3 * time.Minute

// ErrStalled is why a wait was given up: what it waited for made no progress.
var ErrStalled = errors.New("no progress")

// WithStallTimeout returns a context that ends once nothing has moved for timeout. signs returns the signs of progress
// that there are now; only one that it has never returned before counts, so that a machine which repeats itself is stuck.
// The context's cause then wraps ErrStalled and names the last new sign.
func WithStallTimeout(ctx context.Context, timeout time.Duration, signs func(context.Context) []string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		tick := time.NewTicker(timeout / 20)
		defer tick.Stop()
		seen, last, moved := map[string]bool{}, "", time.Now()
		for {
			for _, sign := range signs(ctx) {
				if !seen[sign] {
					seen[sign], last, moved = true, sign, time.Now()
				}
			}
			if time.Since(moved) >= timeout {
				cancel(fmt.Errorf("%w for %v; the last was %q", ErrStalled, timeout, last))
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
		}
	}()
	return ctx, func() { cancel(context.Canceled) }
}

// Poll calls ready ten times a second until it returns true. It gives up once the state that ready describes has had no
// new line for StallTimeout; the error ends with the last state. Lines are compared without their numbers, because
// uptimes, ages and counters change while nothing moves.
func Poll(ctx context.Context, ready func(context.Context) (done bool, state string)) error {
	return PollEvery(ctx, 100*time.Millisecond, ready)
}

// PollLasting is Poll for a state that lasts once it is reached, and that is expensive to ask for, as by a command.
// It also pauses for a fifth of the time that has passed, up to a second.
func PollLasting(ctx context.Context, ready func(context.Context) (done bool, state string)) error {
	began := time.Now()
	return Poll(ctx, func(ctx context.Context) (bool, string) {
		done, state := ready(ctx)
		if !done {
			_ = retry.Sleep(ctx, min(time.Since(began)/5, time.Second)) // Poll reports the end of ctx
		}
		return done, state
	})
}

// PollEvery is Poll with another interval.
func PollEvery(ctx context.Context, interval time.Duration, ready func(context.Context) (bool, string)) error {
	return PollProgress(ctx, interval, func(ctx context.Context) (bool, int, string) {
		done, state := ready(ctx)
		return done, 0, state
	})
}

// PollProgress is PollEvery for progress that is a number, such as nodes that are up or MiB that have arrived.
// An amount that ready has not returned before counts as progress, so it must be bounded.
func PollProgress(
	ctx context.Context, interval time.Duration, ready func(context.Context) (done bool, amount int, state string),
) error {
	type answer struct {
		amount int
		state  string
	}
	var last atomic.Pointer[answer]
	last.Store(&answer{})
	ctx, cancel := WithStallTimeout(ctx, StallTimeout, func(context.Context) []string {
		a := last.Load()
		return append([]string{fmt.Sprintf("an amount of %d", a.amount)}, withoutNumbers([]byte(a.state))...)
	})
	defer cancel()
	err := poll(ctx, interval, func() (bool, error) {
		done, amount, state := ready(ctx)
		if ctx.Err() == nil { // else it was cut short
			last.Store(&answer{amount, state})
		}
		return done, nil
	})
	if err != nil {
		return fmt.Errorf("%w; the last state: %s", err, last.Load().state)
	}
	return nil
}

// whileLogging returns a context that ends once none of the controllers has logged anything new for StallTimeout.
func whileLogging(ctx context.Context, controllers ...*Controller) (context.Context, context.CancelFunc) {
	return WithStallTimeout(ctx, StallTimeout, func(context.Context) []string {
		var signs []string
		for _, c := range controllers {
			signs = append(signs, progressLines(c.Log, 0)...)
		}
		return signs
	})
}

// progressLines returns the lines of a console or a log from an offset on, without numbers. The file may not exist yet.
func progressLines(path string, from int) []string {
	text, _ := os.ReadFile(path)
	return withoutNumbers(text[min(from, len(text)):])
}

// withoutNumbers returns the lines of text without the words that hold a digit: times, addresses and counters make a
// repeated line look new.
func withoutNumbers(text []byte) []string {
	lines := printable(text)
	for i, line := range lines {
		words := strings.Fields(line)
		kept := words[:0]
		for _, w := range words {
			if !strings.ContainsAny(w, "0123456789") {
				kept = append(kept, w)
			}
		}
		lines[i] = strings.Join(kept, " ")
	}
	return lines
}

// WhileBooting returns a context that ends once a machine has made no progress for StallTimeout: no new line on its console,
// and no new phase or further MiB of its image in the eyes of any controller. It is for one boot: the lines of a second one are not new.
func (c *Cluster) WhileBooting(ctx context.Context, vm *VM) (context.Context, context.CancelFunc) {
	before, _ := os.ReadFile(vm.Console.Path) // it may not exist yet
	return WithStallTimeout(ctx, StallTimeout, func(ctx context.Context) []string {
		signs := progressLines(vm.Console.Path, len(before))
		for _, one := range c.Controllers {
			asking, cancel := context.WithTimeout(ctx, 5*time.Second)
			boot, _, _ := one.Boot(asking, vm.Name) // a controller that was killed has nothing to add
			cancel()
			for _, e := range boot.Phases {
				signs = append(signs, "phase "+string(e.Phase))
			}
			signs = append(signs, fmt.Sprintf("%d MiB of the image", boot.Swarm.Have>>20))
		}
		return signs
	})
}

// WaitAgent is WaitBoot for a node without a console to watch. It gives up once the node's boot has had no new phase
// and no further MiB of its image for StallTimeout.
func (c *Controller) WaitAgent(ctx context.Context, node string, wanted func(fleet.Boot) bool) (fleet.Boot, error) {
	var boot fleet.Boot
	err := PollProgress(ctx, 100*time.Millisecond, func(ctx context.Context) (bool, int, string) {
		b, seen, err := c.Boot(ctx, node)
		boot = b
		state := fmt.Sprintf("%s is in phase %q, with failure %q: %v", node, b.Progress().Phase, b.Failure, err)
		return seen && wanted(b), int(b.Swarm.Have >> 20), state
	})
	return boot, err
}
