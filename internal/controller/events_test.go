package controller

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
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

// eventLines returns the events of a log, the earliest first, as "KIND NODES: TEXT".
func eventLines(t *testing.T, log *events.Log) []string {
	t.Helper()
	page, err := log.List(t.Context(), events.Filter{}, events.Position{}, events.MaxPage)
	must(t, err)
	var all []string
	for _, e := range slices.Backward(page.Events) {
		all = append(all, fmt.Sprintf("%s %s: %s", e.Kind, e.Nodes, e.Text))
	}
	return all
}

func TestActionsThatSwitchAreRecordedWithoutPasswords(t *testing.T) {
	_, state, _ := initialised(t)
	bmc := fleet.Settings{BMC: fleet.BMC{Password: fleet.Secret("hunter2")}}
	state = statetest.Apply(t, state, fleet.Put(fleet.Node{Name: "p1"}), fleet.Put(fleet.Node{Name: "p2", Settings: bmc}))
	r := &recorder{log: openTestEvents(t), state: func() fleet.State { return state }}
	results := []power.Result{{Node: "p1"}, {Node: "p2", Error: "pdu -P hunter2: refused"}}
	act := func() ([]power.Result, error) { return results, nil }
	do := r.power(func(context.Context, api.PowerRequest, func(api.Progress)) ([]power.Result, error) { return act() })
	for _, action := range []power.Action{power.Status, power.Certificate, "nonsense", power.Off} {
		got, err := do(t.Context(), api.PowerRequest{Nodes: []string{"p1", "p2", "p3", "["}, Action: action}, nil)
		if err != nil || !slices.Equal(got, results) {
			t.Errorf("%s: got %v, %v, want the results of the handler", action, got, err)
		}
	}
	_, err := r.rollout(t.Context(), fleet.Rollout{Name: "r1"}, []string{"p1"}, act)
	must(t, err)
	r.wave(fleet.Rollout{Name: "r2"}, []string{"p2"})
	r.wave(fleet.Rollout{Name: "r3"}, nil)
	r.wave(fleet.Rollout{Name: "r4", Method: fleet.MethodRefresh}, []string{"p1"})
	want := []string{
		"power p[1-2]: power off requested",
		"power p1: power off done",
		"power p2: power off failed: pdu -P ***: refused",
		"reboot p1: reboot by rollout r1 requested",
		"reboot p1: reboot by rollout r1 done",
		"reboot p2: drain and reboot by rollout r2",
		"refresh p1: refresh by rollout r4",
	}
	if got := eventLines(t, r.log); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAConsoleSessionIsRecordedOnce(t *testing.T) {
	r := &recorder{log: openTestEvents(t)}
	read := r.consoleOutput(func(_ context.Context, id string, _ api.ConsoleQuery, send func(api.ConsoleOutput)) error {
		if id == "broken" {
			return fleet.ErrInvalid
		}
		send(api.ConsoleOutput{})
		send(api.ConsoleOutput{})
		return nil
	})
	for _, request := range []string{"n1 a", "n1 a", "broken b", "n2 ", "n2 "} {
		node, session, _ := strings.Cut(request, " ")
		_ = read(t.Context(), node, api.ConsoleQuery{Session: session, Own: true}, func(api.ConsoleOutput) {})
	}
	const text = ": console opened for reading"
	want := []string{"console n1" + text, "console n2" + text, "console n2" + text}
	if got := eventLines(t, r.log); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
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
	observeEvents(w.journal, news)
	o := nodestate.New(w.state, w.state.ResolveAll(), nodestate.Source{Now: time.Now(), Latest: w.journal.Latest()})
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
		const off = "p1: powered off by operator/mia at 2000-01-01 00:00:02 UTC"
		w.want("after power off", "silent", off)
		w.restart(time.Second)
		w.want("after a restart", "silent", off)
		w.report()
		w.want("after a report", "ready", "")
		time.Sleep(time.Second)
		act(power.Soft, "")
		w.want("after a shutdown", "silent", "p1: powered off by operator/mia at 2000-01-01 00:00:06 UTC")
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
		recordOutage(w.journal, w.log)
		time.Sleep(23 * time.Hour)
		w.restart(time.Second)
		w.want("after another restart", "silent", lost)
		time.Sleep(time.Hour)
		w.want("after a day with a controller", "silent", "")
		w.restart(72 * time.Hour)
		w.want("after the next outage", "silent", "")
	})
}
