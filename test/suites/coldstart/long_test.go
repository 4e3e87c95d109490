//go:build system && long

package coldstart_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/coldstart"
)

func TestLargeClusterStopsAndStartsInOrder(t *testing.T) {
	s := newSite(t, coldstart.Large(0.5))
	for _, verb := range []coldstart.Verb{coldstart.Stop, coldstart.Start} {
		o, err := s.Operate(t.Context(), verb, s.KillLeader)
		check(t, err)
		judge(t, s, o)
		if s.LeaderGap(o) == 0 {
			t.Errorf("cluster %s: no BMC got a command after the leader was killed", verb)
		}
	}
	check(t, s.WaitReady(t.Context()))
}

func TestManyMachinesAreComparedAndUpdated(t *testing.T) { compareAndUpdate(t, 528, 72) }

// begin starts an operation, and returns once it waits for a machine that is held. Nodes of other levels are still to
// get their commands then.
func begin(t *testing.T, s *coldstart.Site, verb coldstart.Verb, held *coldstart.Machine) *coldstart.Operation {
	t.Helper()
	held.Held.Store(true)
	o := &coldstart.Operation{Verb: verb, Began: time.Now()}
	_, err := s.Controllers[0].Run(t.Context(), "cluster", string(verb), "--yes", "--detach")
	check(t, err)
	text := map[coldstart.Verb]string{
		coldstart.Stop:  ": " + held.Name + " must be off first",
		coldstart.Start: "must be ready first, and lacks " + held.Name + "\n",
	}[verb]
	check(t, waitStatus(t.Context(), s.Controllers[0], text))
	return o
}

// finish waits until an operation is done, and judges it. It fails if the operation pauses.
func finish(t *testing.T, s *coldstart.Site, o *coldstart.Operation) {
	t.Helper()
	ctx, cancel := s.WhileSwitching(t.Context())
	defer cancel()
	_, err := s.Controllers[0].Run(ctx, "operation", "watch")
	check(t, errors.Join(err, context.Cause(ctx)))
	o.Ended = time.Now()
	judge(t, s, o)
}

// observation is how long a test watches that something does not happen. The leader has many turns in that time.
const observation = 15 * time.Second

func TestOperationsPauseAfterAllControllersWereOff(t *testing.T) {
	s := newSite(t, small())
	_, err := s.Controllers[0].Run(t.Context(), "node", "hardware", "@all", "--refresh") // or a leader does that later
	check(t, err)
	held := first(s, "service")
	for _, verb := range []coldstart.Verb{coldstart.Stop, coldstart.Start} {
		o := begin(t, s, verb, held)
		for _, c := range s.Controllers {
			c.Kill()
		}
		held.Held.Store(false) // so the next level could go on
		for _, c := range s.Controllers {
			check(t, c.Start())
		}
		before := s.Requests()
		check(t, s.WaitWhole(t.Context()))
		check(t, waitStatus(t.Context(), s.Controllers[0], "paused", "all controllers were off meanwhile"))
		check(t, retry.Sleep(t.Context(), observation))
		if sent := s.Requests() - before; sent > 0 {
			t.Errorf("cluster %s: BMCs got %d requests after the outage, want none", verb, sent)
		}
		_, err := s.Controllers[0].Run(t.Context(), "operation", "resume")
		check(t, err)
		finish(t, s, o)
	}
}

// restartDuring restarts one controller after the other with the present samara, in the middle of an operation.
func restartDuring(t *testing.T, s *coldstart.Site, verb coldstart.Verb) {
	held := first(s, "service")
	o := begin(t, s, verb, held)
	for _, c := range s.Controllers {
		c.Binary = lab.Binary(t)
		check(t, c.Restart(t.Context()))
		check(t, s.WaitWhole(t.Context()))
	}
	held.Held.Store(false)
	finish(t, s, o)
}

func TestOperationsGoOnAfterARollingRestart(t *testing.T) {
	s := newSite(t, small())
	restartDuring(t, s, coldstart.Stop)
	restartDuring(t, s, coldstart.Start)
}

func TestOperationsOfAReleaseGoOnAfterTheUpgrade(t *testing.T) {
	released, err := lab.BuildRelease(t.Context(), "b164a549", t.Logf)
	check(t, err)
	t.Run("stop", func(t *testing.T) { restartDuring(t, newSiteOf(t, released, small()), coldstart.Stop) })
	t.Run("start", func(t *testing.T) {
		s := newSiteOf(t, released, small())
		_, err := s.Operate(t.Context(), coldstart.Stop, func(context.Context, *coldstart.Operation) error { return nil })
		check(t, err)
		restartDuring(t, s, coldstart.Start)
	})
}

// runWithWarnings runs samara, and returns all that it prints.
func runWithWarnings(c *lab.Controller, args ...string) (string, error) {
	out, err := c.Command(args...).CombinedOutput()
	return string(out), err
}

func TestPlainCommandsWorkWithoutAQuorum(t *testing.T) {
	s := newSite(t, small())
	c, storage := s.Controllers[0], s.Machines[:2]
	both := fleet.FoldNames([]string{storage[0].Name, storage[1].Name})
	_, err := c.Run(t.Context(), "profile", "set", "storage", "--max-down", "1")
	check(t, err)
	for _, other := range s.Controllers[1:] {
		other.Kill()
	}
	check(t, c.WaitStatus(t.Context(), func(s api.Status) bool { return !s.Quorum }))
	succeeds := func(warning string, args ...string) {
		t.Helper()
		if out, err := runWithWarnings(c, args...); err != nil || !strings.Contains(out, warning) {
			t.Fatalf("samara %q: %v, want success and the warning %q:\n%s", args, err, warning, out)
		}
	}
	waitBoots := func(want int) {
		t.Helper()
		for _, m := range storage {
			check(t, lab.Poll(t.Context(), func(context.Context) (bool, string) {
				return m.Status().Boots == want, fmt.Sprintf("%s: %+v", m.Name, m.Status())
			}))
			_, err := c.WaitAgent(t.Context(), m.Name, func(b fleet.Boot) bool {
				return b.ID == m.Status().BootID && b.Reached(fleet.PhaseReady)
			})
			check(t, err)
		}
	}

	const budget = "profile storage may have 1 node down at once, and would have 2"
	succeeds(budget, "reboot", both, "--yes")
	waitBoots(2)
	began := time.Now()
	succeeds(budget, "power", "off", both, "--yes")

	out, err := runWithWarnings(c, "power", "on", both, "--wait")
	if want := "without --wait the command needs no majority"; err == nil || !strings.Contains(out, want) {
		t.Errorf("power on --wait: %v, want an error with %q:\n%s", err, want, out)
	}
	for _, m := range storage {
		if log := m.Log(began); len(log) != 1 || log[0].Event != coldstart.PowerOff {
			t.Errorf("the BMC of %s has logged %v, want only a power-off", m.Name, log)
		}
	}
	succeeds("", "power", "on", both)
	waitBoots(3)
}
