package power

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

func redfishSensors(t *testing.T, r *redfish.Server, events int) sensors.Sensors {
	t.Helper()
	r.Requests = nil
	return NewSwitch("").Sensors(t.Context(), []bmc.Machine{bmctest.MachineOf(t, r)}, events, nil)[0]
}

func readingsText(s sensors.Sensors) string {
	var all []string
	for _, r := range s.Readings {
		value := "-"
		if r.Value != nil {
			value = fmt.Sprint(*r.Value)
		}
		all = append(all, strings.TrimSpace(fmt.Sprintf("%s %s %s %s %s", r.Kind, r.Name, value, r.Unit, r.Health)))
	}
	return strings.Join(all, "; ")
}

func eventsText(s sensors.Sensors) string {
	var all []string
	for _, e := range s.Events {
		all = append(all, e.Message)
	}
	return strings.Join(all, "; ")
}

func TestRedfishSensorsAreRead(t *testing.T) {
	const want = "temperature Inlet Temp 21 C ok; temperature CPU Temp 88 C warning; " +
		"fan Fan 1 6000 RPM ok; fan Fan 2 - RPM critical; power Total Power 450 W ok"
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		for _, r.NoQueries = range []bool{false, true} {
			got := redfishSensors(t, r, 5)
			if readingsText(got) != want || got.Error != "" || len(got.Warnings)+len(got.Events) > 0 {
				t.Errorf("got %s in %+v,\nwant %s", readingsText(got), got, want)
			}
			if len(r.Requests) > 30 || len(changes(r)) > 0 || r.Sessions != 0 {
				t.Errorf("the BMC got %q, and has %d open sessions", r.Requests, r.Sessions)
			}
		}
	})
}

func TestSensorsInSubsystemsAndMetrics(t *testing.T) {
	type object = redfish.Object
	r := bmctest.NewRedfishServer(t, personality.IDRAC)
	c := r.Resources[r.Chassis]
	clear(c)
	inlet := object{"DataSourceUri": r.Chassis + "/Sensors/Inlet", "Reading": 20.5}
	c["ThermalSubsystem"] = r.Put(r.Chassis+"/ThermalSubsystem", object{
		"ThermalMetrics": r.Put(r.Chassis+"/ThermalMetrics", object{"TemperatureReadingsCelsius": []object{inlet}}),
		"Fans":           r.Add(r.Chassis+"/Fans", "1", object{"Name": "Fan", "SpeedPercent": object{"Reading": 40}}),
	})
	r.Add(r.Chassis+"/Fans", "2", object{"Name": "Fan", "SpeedPercent": object{"Reading": 50, "SpeedRPM": 5000}})
	c["EnvironmentMetrics"] = r.Put(r.Chassis+"/EnvironmentMetrics", object{
		"TemperatureCelsius": inlet,
		"PowerWatts":         object{"Reading": 300},
	})
	const want = "temperature Inlet 20.5 C; fan Fan 1 40 %; fan Fan 2 5000 RPM; power System.Embedded.1 300 W"
	if got := readingsText(redfishSensors(t, r, 0)); got != want {
		t.Errorf("got %s,\nwant %s", got, want)
	}
}

func TestSensorsThatAreNotReadAreReported(t *testing.T) {
	r := bmctest.NewRedfishServer(t, personality.OpenBMC)
	r.NoQueries = true
	for i := range 2 * sensors.MaxSensorRequests {
		r.AddSensor(r.Chassis, fmt.Sprint("Temp_", i), "Temp", "Temperature", 30, "OK")
	}
	got := redfishSensors(t, r, 0)
	if len(got.Readings) == 0 || len(got.Warnings) != 1 || len(r.Requests) > sensors.MaxSensorRequests+10 {
		t.Errorf("got %d readings and %q after %d requests", len(got.Readings), got.Warnings, len(r.Requests))
	}
	r = bmctest.NewRedfishServer(t, personality.ILO)
	r.Fail["GET "+r.Chassis+"/Power"] = http.StatusInternalServerError
	r.Fail["GET "+r.Log] = http.StatusForbidden
	if got := redfishSensors(t, r, 1); len(got.Readings) != 4 || len(got.Warnings) != 2 || got.Error != "" {
		t.Errorf("without Power and the log: %+v, want the rest and two warnings", got)
	}
	r.Fail["GET "+r.Chassis] = http.StatusInternalServerError
	if got := redfishSensors(t, r, 0); !strings.Contains(got.Error, "500") {
		t.Errorf("without the chassis: %+v, want an error", got)
	}
}

func TestLastEventsAreFound(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		for _, c := range []struct {
			entries   int
			noQueries bool
			want      string
		}{
			{2, false, "e1; e2"},
			{52, false, "e50; e51; e52"},
			{151, true, "e149; e150; e151"},
			{3000, false, "e2998; e2999; e3000"},
		} {
			for r.NoQueries = c.noQueries; len(r.Events) < c.entries; {
				r.Logs("Critical", fmt.Sprint("e", len(r.Events)+1))
			}
			r.Events[c.entries-1]["Created"] = "1970-01-01T00:00:10Z" // the BMC has restarted
			got := redfishSensors(t, r, 3)
			if eventsText(got) != c.want || len(got.Warnings) > 0 || len(r.Requests) > 40 {
				t.Fatalf("%+v: got %s and %q after %d requests", c, eventsText(got), got.Warnings, len(r.Requests))
			}
			if e := got.Events[0]; e.Severity != sensors.HealthCritical || e.Time.Year() != 2026 {
				t.Errorf("got %+v, want its severity and time", e)
			}
		}
	})
}

func TestOldEventsAreNotShownAsTheLast(t *testing.T) {
	r := bmctest.NewRedfishServer(t, personality.DGX)
	r.NoQueries = true
	for range 3000 {
		r.Logs("OK", "old")
	}
	if got := redfishSensors(t, r, 3); len(got.Events) > 0 || len(got.Warnings) != 1 || len(got.Readings) == 0 {
		t.Errorf("got %+v, want the readings, and a warning in place of events", got)
	}
}

func TestEventsAreReadable(t *testing.T) {
	r := bmctest.NewRedfishServer(t, personality.DGX)
	r.Logs("OK", "Sensor_Number : 7, Event_Dir : Assertion event, Event_Type : Failure detected, Sensor_Type : Fan, ")
	r.Logs("OK", "a\x1b]0;title\a\r\nb\u009b\u202e")
	r.Logs("OK", strings.Repeat("x", 10000))
	for i, e := range r.Events { // as mere links
		r.Events[i] = r.Put(e["@odata.id"].(string), e)
	}
	slices.Reverse(r.Events[:2])
	want := "Fan 7: Failure detected (Assertion event); a\ufffd]0;title\ufffd b\ufffd\ufffd; " +
		strings.Repeat("x", bmc.MaxText)
	if got := eventsText(redfishSensors(t, r, 5)); got != want {
		t.Errorf("got %.200q, want %.200q", got, want)
	}
}
