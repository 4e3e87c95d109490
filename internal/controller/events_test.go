package controller

import (
	"bytes"
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func openTestEvents(t *testing.T) *events.Log {
	return events.Open(events.Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
}

// A watched is the journal and the events of a controller whose node p1 is ready, in virtual time.
type watched struct {
	t       *testing.T
	state   fleet.State
	log     *events.Log
	journal *observe.Journal
	cursor  events.Cursor
}

func newWatched(t *testing.T, state fleet.State) *watched {
	w := &watched{t: t, state: statetest.Apply(t, state, fleet.Put(fleet.Node{Name: "p1"})), log: openTestEvents(t)}
	w.start()
	w.report()
	return w
}

func (w *watched) start() {
	w.journal, w.cursor = observe.New(func(fleet.MAC) (string, bool) { return "p1", true }, time.Now), nil
}

func (w *watched) report() {
	time.Sleep(time.Second)
	ready := fleet.Report{BootID: "b", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady}}}
	ready.Image = fleet.ImageRef{Name: "os", Version: 1}
	w.journal.RecordReport("p1", fleet.MAC{}, ready)
	time.Sleep(time.Second)
}

// restart stops the controller for a time.
func (w *watched) restart(down time.Duration) {
	var file bytes.Buffer
	must(w.t, w.journal.SaveAll(&file, observe.Source{}))
	time.Sleep(down)
	w.start()
	_, err := w.journal.Load(&file, "")
	must(w.t, err)
}

// want checks the state of p1, and the reason of its problem node-silent; "" is none.
func (w *watched) want(when, state, reason string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Millisecond)
	defer cancel()
	var news []events.Event
	news, w.cursor = w.log.After(ctx, w.cursor)
	events.Observe(w.journal, news)
	o := nodestate.New(nodestate.NewRoster(w.state, w.state.ResolveAll()),
		nodestate.Source{Now: time.Now(), Latest: w.journal.Latest()})
	facts, got := problem.Facts{State: w.state, Nodes: o.Sum(w.state.Nodes())}, ""
	for _, p := range problem.Check(facts).Problems(problem.Query{Code: "node-silent"}) {
		got += p.What
	}
	v := o.View(fleet.Node{Name: "p1"})
	if v.State != state || got != reason || v.Running.IsZero() != (state == nodestate.StateSilent) {
		w.t.Errorf("%s: %s with the image %q and %q, want %s and %q", when, v.State, v.Running, got, state, reason)
	}
}

func TestAPowerOffThatIsDoneEndsTheBootAtOnce(t *testing.T) {
	_, state, _ := initialised(t)
	synctest.Test(t, func(t *testing.T) {
		w := newWatched(t, state)
		act := func(a power.Action, failure string) {
			e := events.Event{Kind: events.KindPower, Code: string(a), User: "operator/mia", Nodes: "p1"}
			w.log.Act(t.Context(), e, func() (map[string]string, error) { return map[string]string{"p1": failure}, nil })
		}
		act(power.Off, "no answer")
		act(power.On, "")
		w.want("after a failure and power on", "ready", "")
		act(power.Off, "")
		w.want("after power off", "silent", "")
		w.restart(time.Second)
		w.want("after a restart", "silent", "")
		w.report()
		w.want("after a report", "ready", "")
		time.Sleep(time.Second)
		act(power.Soft, "")
		w.want("after a shutdown", "silent", "")
	})
}

func TestTheTimeWithoutControllersSwitchesNoNodeOffOnPurpose(t *testing.T) {
	_, state, _ := initialised(t)
	synctest.Test(t, func(t *testing.T) {
		const lost = "p1 stopped reporting: powered off, crashed or disconnected"
		w := newWatched(t, state)
		w.restart(72 * time.Hour)
		time.Sleep(fleet.ReportsWithin)
		w.want("after the outage", "silent", lost)
		w.log.RecordOutage(w.journal)
		time.Sleep(23 * time.Hour)
		w.restart(time.Second)
		w.want("after another restart", "silent", lost)
		time.Sleep(time.Hour)
		w.want("after a day with a controller", "silent", "")
		w.restart(72 * time.Hour)
		w.want("after the next outage", "silent", "")
	})
}
