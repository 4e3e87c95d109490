package machines

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/monitor/events"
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
	bmc := fleet.Settings{BMC: fleet.BMC{Password: fleet.Secret("hunter2")}}
	state := statetest.Cluster(t, fleet.Put(fleet.Node{Name: "p1"}), fleet.Put(fleet.Node{Name: "p2", Settings: bmc}))
	r := &recorder{log: openTestEvents(t), state: func() fleet.State { return state }}
	results := []power.Result{{Node: "p1", Warning: "no override"}, {Node: "p2", Error: "pdu -P hunter2: refused"}}
	act := func() ([]power.Result, error) { return results, nil }
	do := r.power(func(context.Context, api.PowerRequest, func(api.Progress)) ([]power.Result, error) { return act() })
	for _, action := range []power.Action{power.Status, power.Certificate, "nonsense", power.Off} {
		got, err := do(t.Context(), api.PowerRequest{Nodes: []string{"p1", "p2", "p3", "["}, Action: action}, nil)
		if err != nil || !slices.Equal(got, results) {
			t.Errorf("%s: got %v, %v, want the results of the handler", action, got, err)
		}
	}
	_, err := r.rollout(t.Context(), fleet.Rollout{Name: "r1"}, api.PowerReboot, []string{"p1"}, act)
	must(t, err)
	r.wave(fleet.Rollout{Name: "r2"}, []string{"p2"})
	r.wave(fleet.Rollout{Name: "r3"}, nil)
	r.wave(fleet.Rollout{Name: "r4", Method: fleet.MethodRefresh}, []string{"p1"})
	want := []string{
		"power p[1-2]: power off requested",
		"power p1: power off done",
		"power p2: power off failed: pdu -P ***: refused",
		"power p1: power off: no override",
		"reboot p1: reboot by rollout r1 requested",
		"reboot p1: reboot by rollout r1 done",
		"reboot p1: reboot by rollout r1: no override",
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
