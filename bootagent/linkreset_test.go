package bootagent

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestAFailureCountsOnceAllPortsForward(t *testing.T) {
	const second, never = time.Second, time.Hour
	for name, c := range map[string]struct {
		resets      []time.Duration // since the first attempt began
		takes       time.Duration   // each attempt
		worksFrom   time.Duration
		wantAt      time.Duration
		wantFailure bool
	}{
		"a fast link":               {resets: []time.Duration{0}},
		"no reset":                  {worksFrom: never, wantFailure: true},
		"a slow link":               {resets: []time.Duration{0}, worksFrom: 50 * second, wantAt: 50 * second},
		"a fault":                   {resets: []time.Duration{0}, worksFrom: never, wantAt: 60 * second, wantFailure: true},
		"a reset during an attempt": {[]time.Duration{second}, 100 * second, 51 * second, 202 * second, false},
		"a port that flaps": {
			[]time.Duration{0, 49 * second, 99 * second, 149 * second, 199 * second}, 0, never, 182 * second, true,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var resets linkResets
			for _, at := range c.resets {
				defer time.AfterFunc(at, resets.record).Stop()
			}
			synctest.Wait()
			began := time.Now()
			err := resets.retry(t.Context(), func() error {
				defer time.Sleep(c.takes)
				if time.Since(began) < c.worksFrom {
					return errors.New("no route to host")
				}
				return nil
			})
			if took := time.Since(began); (err != nil) != c.wantFailure || took != c.wantAt {
				t.Errorf("%s: got %v after %s, want the result after %s", name, err, took, c.wantAt)
			}
		})
	}
}

func TestChecksAndUndrainAreRepeatedAfterAReset(t *testing.T) {
	failsOnce := func() string {
		file := filepath.Join(t.TempDir(), "tried")
		return "test -e " + file + " || { touch " + file + "; exit 1; }"
	}
	a := testAgent(quietLog(), t.TempDir())
	a.resets.record()
	checks := fleet.HealthChecks{Commands: map[string]string{"storage": failsOnce()}, Timeout: time.Minute}
	if failure := a.checker.runChecks(t.Context(), checks); failure != "" {
		t.Error(failure)
	}
	a.manifest.Undrain = failsOnce()
	if _, err := a.drain.undrainStep().Do(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestReportsDoNotBackOffWhileAPortMayBeBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, dials := time.Now(), make(chan time.Duration, 1000)
		a := testAgent(quietLog(), "")
		a.session.dialer = func(netip.Addr) func(context.Context, string, string) (net.Conn, error) {
			return func(context.Context, string, string) (net.Conn, error) {
				dials <- time.Since(began)
				return nil, &net.OpError{Op: "dial", Err: errors.New("no route to host")}
			}
		}
		a.session.trust([]netip.AddrPort{netip.MustParseAddrPort("10.1.0.1:7600")}, "")
		defer a.close()
		a.resets.record()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		reporting(a).runReporter(ctx)
		close(dials)
		var last, longest time.Duration
		for at := range dials {
			if last < 55*time.Second && at-last > 3*time.Second {
				t.Errorf("no report was tried from %s to %s", last, at)
			}
			last, longest = at, max(longest, at-last)
		}
		if longest < 10*time.Second {
			t.Errorf("later reports were at most %s apart, want a backoff", longest)
		}
	})
}
