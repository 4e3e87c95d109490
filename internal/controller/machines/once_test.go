package machines

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A restartRig has two controllers, and the machine of n1 with an agent that obeys and a BMC.
type restartRig struct {
	t           *testing.T
	controllers [2]*Power
	report      fleet.Report
	restarts    int
	queued      func() // is called once, while a request waits for the BMC
}

func newRestartRig(t *testing.T, mac fleet.MAC) *restartRig {
	r := &restartRig{t: t, report: oldBoot()}
	n := fleet.Node{Name: "n1"}
	if mac != (fleet.MAC{}) {
		n.Interfaces = []fleet.Interface{{Name: "eth0", MAC: mac}}
	}
	state := statetest.Cluster(t, fleet.Put(n))
	for i := range r.controllers {
		journal := observe.New(func(fleet.MAC) (string, bool) { return "n1", true }, time.Now)
		m := NewPower(func() fleet.State { return state }, journal, openTestEvents(t), nil)
		wake := func(fleet.State, []fleet.Boot, fleet.WakeUp) error {
			r.restarts++
			r.report.Rebooting = true
			journal.RecordReport("n1", mac, r.report)
			return nil
		}
		act := func(_ context.Context, all []bmc.Machine, _ power.Action, _ func(power.Result)) []power.Result {
			return power.ForEach(all, 1, nil, func(one bmc.Machine) power.Result { return r.switchOne(m, one) })
		}
		m.SetEnvironment(Environment{Now: time.Now, Sleep: retry.Sleep, Wake: wake, Switch: act})
		r.controllers[i] = m
	}
	time.Sleep(fleet.ReportsWithin)
	return r
}

func (r *restartRig) switchOne(m *Power, one bmc.Machine) power.Result {
	if queued := r.queued; queued != nil {
		r.queued = nil
		queued()
	}
	if err := one.Veto(); err != nil {
		return power.Result{Node: one.Node, Error: err.Error(), Cause: bmc.CauseOf(err)}
	}
	time.Sleep(time.Millisecond)
	r.restarts++
	m.Started(one, time.Now(), "")
	return power.Result{Node: one.Node, State: power.StateOn}
}

// boot lets the node report a boot that has just begun.
func (r *restartRig) boot(id string) {
	time.Sleep(time.Second)
	r.report = fleet.Report{BootID: id, Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady}}}
	r.controllers[0].journal.RecordReport("n1", fleet.MAC{2}, r.report)
	time.Sleep(time.Second)
}

// send sends a request for n1 to a controller, which has all facts and events of the first one.
func (r *restartRig) send(to int, q api.PowerRequest) power.Result {
	r.t.Helper()
	ctx, first, m := r.t.Context(), r.controllers[0], r.controllers[to]
	if to != 0 {
		brief, cancel := context.WithTimeout(ctx, time.Millisecond) // the journal may be empty
		defer cancel()
		m.journal.Merge(first.journal.Since(brief, 0, nil))
		all, _ := first.record.log.OfKinds(events.Kinds())
		m.record.log.Merge(ctx, all)
	}
	q.Nodes = []string{"n1"}
	results, err := m.Do(ctx, q, func(api.Progress) {})
	if err != nil || len(results) != 1 || results[0].Error != "" {
		r.t.Fatalf("%+v: got %+v, %v; want a success", q, results, err)
	}
	return results[0]
}

func TestARestartThatIsSentTwiceActsOnce(t *testing.T) {
	for name, c := range map[string]struct{ before, between func(*restartRig) }{
		"the node is back":      {func(r *restartRig) { r.boot("1") }, func(r *restartRig) { r.boot("2") }},
		"it is in its firmware": {func(r *restartRig) { r.boot("1") }, func(*restartRig) { time.Sleep(time.Hour) }},
		"it was never seen":     {func(*restartRig) {}, func(*restartRig) {}},
	} {
		for _, action := range []power.Action{api.PowerReboot, power.Cycle, power.Reset} {
			for _, by := range []string{"id", "boots"} {
				for to := range 2 {
					synctest.Test(t, func(t *testing.T) {
						r := newRestartRig(t, fleet.MAC{2})
						c.before(r)
						q := map[string]api.PowerRequest{
							"id":    {Action: action, ID: "a"},
							"boots": {Action: action, Boots: r.controllers[0].journal.Clock().Name()},
						}[by]
						r.send(0, q)
						c.between(r)
						if got := r.send(to, q); r.restarts != 1 || got.State != powerplan.StateRestarted {
							t.Errorf("%s, %s by %s at %d: %d restarts, %+v; want 1", name, action, by, to, r.restarts, got)
						}
					})
				}
			}
		}
	}
}

func TestOnlyARepeatedRestartIsLeftOut(t *testing.T) {
	cycle := api.PowerRequest{Action: power.Cycle, ID: "a"}
	for name, c := range map[string]struct {
		mac  fleet.MAC
		do   func(*restartRig)
		want int
	}{
		"another id": {fleet.MAC{2}, func(r *restartRig) {
			r.send(0, cycle)
			r.send(0, api.PowerRequest{Action: power.Cycle, ID: "b"})
		}, 2},
		"no id": {fleet.MAC{2}, func(r *restartRig) {
			r.send(0, api.PowerRequest{Action: power.Cycle})
			r.send(0, api.PowerRequest{Action: power.Cycle})
		}, 2},
		"a cycle of a node that hangs in its shutdown": {fleet.MAC{2}, func(r *restartRig) {
			r.boot("1")
			boots := r.controllers[0].journal.Clock().Name()
			r.send(0, api.PowerRequest{Action: api.PowerReboot})
			r.send(0, api.PowerRequest{Action: power.Cycle, Boots: boots})
		}, 2},
		"an old boot that is reported late": {fleet.MAC{2}, func(r *restartRig) {
			boots := r.controllers[0].journal.Clock().Name()
			r.controllers[0].journal.RecordReport("n1", fleet.MAC{2}, oldBoot())
			r.send(0, api.PowerRequest{Action: power.Cycle, Boots: boots})
		}, 1},
		"a retry that overtakes the first attempt": {fleet.MAC{2}, func(r *restartRig) {
			r.queued = func() { r.send(0, cycle) }
			r.send(0, cycle)
		}, 1},
		"a machine without a MAC": {fleet.MAC{}, func(r *restartRig) {
			r.send(0, cycle)
			r.send(1, cycle)
		}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRestartRig(t, c.mac)
			if c.do(r); r.restarts != c.want {
				t.Errorf("%s: %d restarts, want %d", name, r.restarts, c.want)
			}
		})
	}
}

func TestBootsThatCannotBeObeyedAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestartRig(t, fleet.MAC{2})
		for action, boots := range map[power.Action]string{power.Cycle: "last", power.Reset: "-1", power.Off: "1"} {
			q := api.PowerRequest{Nodes: []string{"n1"}, Action: action, Boots: boots}
			_, err := r.controllers[0].Do(t.Context(), q, func(api.Progress) {})
			if !errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), "boots") || r.restarts != 0 {
				t.Errorf("%+v: got %v and %d restarts, want a refusal", q, err, r.restarts)
			}
		}
	})
}
