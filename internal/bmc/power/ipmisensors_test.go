package power

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
)

func sensorsByIPMI(t *testing.T, m bmc.Machine, events int) sensors.Sensors {
	return NewSwitch("").Sensors(t.Context(), []bmc.Machine{m}, events, nil)[0]
}

// readingLines returns readings as sorted lines.
func readingLines(readings []sensors.Reading) (lines []string) {
	for _, r := range readings {
		lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s %s %g %s %s", r.Kind, r.Name, *r.Value, r.Unit, r.Health)))
	}
	return slices.Sorted(slices.Values(lines))
}

func TestSensorsByIPMI(t *testing.T) {
	const tooLong, canceled = types.CodeCannotReturnRequestedDataBytes, types.CodeReservationCanceled
	for what, codes := range map[string]nextCodes{
		"whole records":          nil,
		"records in pieces":      {"Get SDR": {tooLong}},
		"another reader":         {"Get SDR": {tooLong, 0, 0, 0, 0, canceled}},
		"a BMC that has no time": {"Get SDR": {types.CodeNodeBusy}, "Get Sensor Reading": {types.CodeNodeBusy}},
	} {
		t.Run(what, func(t *testing.T) {
			bmctest.EachVersion(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
				b.SetFaults(ipmi.Faults{Codes: codes})
				want := []string{
					"fan Fan1 8400 RPM ok",
					"fan Fan2 0 RPM critical",
					"power PSU1 Input Power 420 W ok",
					"power System (DCMI) 394 W",
					"temperature CPU1 Temp 88.5 C warning",
					"temperature Inlet Temp -3 C ok",
				}
				if b.Model.DiscreteFans {
					want = slices.Insert(want, 2, "fan Fan3 DutyCycle 23.4 %")
				}
				got := sensorsByIPMI(t, m, 10)
				if lines := readingLines(got.Readings); !slices.Equal(lines, want) || got.Error != "" || len(got.Warnings) > 0 {
					t.Errorf("got %q, want %q; %q, %q", lines, want, got.Error, got.Warnings)
				}
				at := ipmi.Events()[1].Time
				events := []sensors.Event{
					{Message: "Event Logging Disabled sensor 114: Log Area Reset/Cleared"},
					{Time: at, Severity: sensors.HealthCritical, Message: "Fan2: Lower Critical - going low"},
					{Time: at.Add(time.Minute), Message: "Fan2: Lower Critical - going low (deasserted)"},
					{
						Time:     at.Add(time.Hour),
						Severity: sensors.HealthCritical,
						Message:  "Memory sensor 83: Uncorrectable ECC / other uncorrectable memory error",
					},
				}
				if !slices.Equal(got.Events, events) || b.Sessions() != 0 {
					t.Errorf("got %+v, want %+v; %d sessions are open", got.Events, events, b.Sessions())
				}
			})
		})
	}
}

func TestSensorsByIPMIAreReadAsFarAsTheBMCHasThem(t *testing.T) {
	for command, c := range map[string]struct {
		readings, events int
		warning          string
	}{
		"Get DCMI Power Reading": {5, 2, ""},
		"Get SDR":                {1, 2, "cannot list the sensors"},
		"Get Sensor Reading":     {1, 2, "cannot read the sensors Inlet Temp, CPU1 Temp"},
		"Get SEL Info":           {6, 0, "cannot read the event log"},
	} {
		b, m := bmctest.NewIPMI(t, personality.XCC)
		b.SetFaults(ipmi.Faults{Always: allCodes{command: types.CodeInvalidCommand}})
		got := sensorsByIPMI(t, m, 2)
		if len(got.Readings) != c.readings || len(got.Events) != c.events || !hasOnly(got.Warnings, c.warning) ||
			got.Error != "" {
			t.Errorf("without %s: got %+v, want %+v", command, got, c)
		}
	}
}

func TestTheEndOfALongEventLogIsFound(t *testing.T) {
	for what, c := range map[string]struct {
		length   int
		id       func(i int) int
		requests int // at most
	}{
		"numbered from 1":  {3000, func(i int) int { return 1 + i }, 7},
		"in steps of 20":   {3000, func(i int) int { return 4 + 20*i }, 7},
		"with gaps":        {50, func(i int) int { return 1 + i + i/3 }, 57},
		"in unequal steps": {50, func(i int) int { return 1 + i*i }, 57},
		"short":            {3, func(i int) int { return 1 + i }, 3},
		"empty":            {0, nil, 0},
	} {
		b, m := bmctest.NewIPMI(t, personality.OpenBMC)
		var log []ipmi.Event
		for i := range c.length {
			log = append(log, ipmi.Event{ID: uint16(c.id(i)), Time: time.Unix(int64(1e9+i), 0), Type: 4, Class: 1})
		}
		b.SetEvents(log)
		got := sensorsByIPMI(t, m, 5)
		same := func(e sensors.Event, want ipmi.Event) bool { return e.Time.Equal(want.Time) }
		if want := log[max(len(log)-5, 0):]; !slices.EqualFunc(got.Events, want, same) || got.Error != "" {
			t.Errorf("%s: got %+v, want %+v; %s", what, got.Events, want, got.Error)
		}
		if n := strings.Count(strings.Join(b.Requests(), "\n"), "Get SEL Entry"); n > c.requests {
			t.Errorf("%s: %d records were read, want at most %d", what, n, c.requests)
		}
	}
}
