package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
)

// printed returns what a function of app prints as a table, and its error.
func printed(show func(*app, *cobra.Command) error) (string, error) {
	var out strings.Builder
	cmd := &cobra.Command{}
	cmd.SetOut(&out)
	err := show(&app{}, cmd)
	return out.String(), err
}

func TestChecksOfManyNodesAreGrouped(t *testing.T) {
	var checks []power.Check
	for i := 1; i <= 1000; i++ {
		c := power.Check{Node: fmt.Sprint("n", i), Protocol: "redfish"}
		if i <= 900 {
			c.State, c.System, c.Reason = []power.State{power.StateOn, power.StateOff}[i%2], "1", "the only host"
			c.Actions = map[power.Action]string{power.Cycle: "PowerCycle"}
		} else {
			c.Problems = []string{fmt.Sprintf("10.2.%d.%d has %064x; trust %s", i/256, i%256, i, c.Node)}
		}
		checks = append(checks, c)
	}
	checks[6].Warnings = []string{"no MAC address"}
	got, err := printed(func(a *app, cmd *cobra.Command) error { return a.printChecks(cmd, checks) })
	want := `n[1-900] (900 nodes)
  protocol  redfish
  system    1 (the only host)
  cycle     PowerCycle

warning: n7: no MAC address
problem: n[901-1000], for example n901: ` + checks[900].Problems[0] + "\n"
	if got != want || fmt.Sprint(err) != "100 machines of 1000 with problems" {
		t.Errorf("got %v and\n%s\nwant an error and\n%s", err, got, want)
	}
}

func TestSensorsOfSeveralNodesAreSummarized(t *testing.T) {
	found := []sensors.Sensors{{
		Node: "n1",
		Readings: []sensors.Reading{
			{Kind: sensors.KindTemperature, Name: "Inlet", Value: new(21.0), Unit: "C", Health: sensors.HealthOK},
			{Kind: sensors.KindTemperature, Name: "CPU", Value: new(60.26), Unit: "C"},
			{Kind: sensors.KindTemperature, Name: "TLimit", Value: new(70.0), Unit: "C"},
			{Kind: sensors.KindFan, Name: "Fan 1", Value: new(6000.0), Unit: "RPM"},
			{Kind: sensors.KindFan, Name: "Fan 2", Unit: "RPM", Health: sensors.HealthCritical},
			{Kind: sensors.KindFan, Name: "Fan 3", Value: new(5000.0), Unit: "RPM"},
			{Kind: sensors.KindPower, Name: "Total", Value: new(450.0), Unit: "W"},
		},
		Events: []sensors.Event{{Time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Message: "Fan 2 has failed"}},
	}, {Node: "n2", Error: "no answer"}}
	got, err := printed(func(a *app, cmd *cobra.Command) error { return a.printSensors(cmd, found, false) })
	const want = `NODE  POWER  FANS           HOTTEST
n1    450 W  5000-6000 RPM  60.3 C, CPU

NODE  KIND  SENSOR  VALUE  UNIT  HEALTH
n1    fan   Fan 2   -      RPM   critical

NODE  TIME (UTC)           SEVERITY  EVENT
n1    2026-01-02 03:04:05  -         Fan 2 has failed

problem: n2: no answer
`
	if got != want || err == nil {
		t.Errorf("got %v and\n%s\nwant an error and\n%s", err, got, want)
	}
	got, _ = printed(func(a *app, cmd *cobra.Command) error { return a.printSensors(cmd, found, true) })
	if !strings.Contains(got, "n1    temperature  Inlet   21     C     ok\n") {
		t.Errorf("with --all, got\n%s", got)
	}
}

func TestPowerResultsHaveALineForEachCause(t *testing.T) {
	results := []power.Result{{Node: "a1", Error: "its BMC at 10.2.9.9 is busy", Cause: "its BMC is busy"}}
	for i := 1; i <= 600; i++ {
		text := fmt.Sprintf("no answer from 10.2.%d.%d", i/256, i%256)
		results = append(results, power.Result{Node: fmt.Sprint("n", i), Error: text, Cause: "no answer"})
	}
	results = append(results, power.Result{Node: "a0", State: power.StateOn})
	got, err := printed(func(a *app, cmd *cobra.Command) error { return a.printPower(cmd, results) })
	if want := "n[1-600]  no answer\na0        on\na1        its BMC at 10.2.9.9 is busy\n"; got != want || err == nil {
		t.Errorf("got %v and\n%s\nwant an error and\n%s", err, got, want)
	}
}

func TestPowerResultsHaveALineForEachWarning(t *testing.T) {
	results := []power.Result{{Node: "n1", Warning: "no override"}, {Node: "n2", Warning: "no override"}, {Node: "n3"}}
	var warnings strings.Builder
	_, err := printed(func(a *app, cmd *cobra.Command) error {
		cmd.SetErr(&warnings)
		return a.printPower(cmd, results)
	})
	if want := "warning: n[1-2]: no override\n"; warnings.String() != want || err != nil {
		t.Errorf("got %q, %v; want %q", warnings.String(), err, want)
	}
}
