// Package sensors reads temperatures, fans, power and the event log of a machine, by Redfish or IPMI.
package sensors

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/samara-hpc/samara/internal/bmc"
)

// Sensors is what a machine's BMC measures and has logged.
type Sensors struct {
	Node     string    `json:"node"`
	Readings []Reading `json:"readings,omitempty"`
	Events   []Event   `json:"events,omitempty"`   // the last entries of the event log, the oldest first
	Warnings []string  `json:"warnings,omitempty"` // about what could not be read
	Error    string    `json:"error,omitempty"`
	Cause    string    `json:"cause,omitempty"` // of Error; see power.Result
}

// A Reading is the value of one sensor.
type Reading struct {
	Kind   Kind     `json:"kind"`
	Name   string   `json:"name"`
	Value  *float64 `json:"value,omitempty"` // nil if a sensor has failed and measures nothing
	Unit   string   `json:"unit"`            // C, RPM, % or W
	Health Health   `json:"health,omitempty"`
}

// A Kind is what a sensor measures.
type Kind string

// The kinds of sensors.
const (
	KindTemperature Kind = "temperature"
	KindFan         Kind = "fan"
	KindPower       Kind = "power"
)

func kinds() []Kind { return []Kind{KindTemperature, KindFan, KindPower} }

// Health is how a BMC judges a reading or an event. "" is unknown.
type Health string

// The levels of health.
const (
	HealthOK       Health = "ok"
	HealthWarning  Health = "warning"
	HealthCritical Health = "critical"
)

// An Event is an entry of a BMC's event log.
type Event struct {
	Time     time.Time `json:"time,omitzero"` // by the BMC's clock
	Severity Health    `json:"severity,omitempty"`
	Message  string    `json:"message"`
}

// MaxEvents is how many entries of an event log may be asked for.
const MaxEvents = 100

// maxReadings bounds the readings of one machine. A server with eight GPUs has about 200.
const maxReadings = 500

// Clean bounds the readings, sorts them by kind, and makes the texts printable. Of each kind they keep the BMC's order.
func (s *Sensors) Clean() {
	if len(s.Readings) > maxReadings {
		s.Warnings = append(s.Warnings, fmt.Sprintf("only %d of its %d sensors are shown", maxReadings, len(s.Readings)))
		s.Readings = s.Readings[:maxReadings]
	}
	slices.SortStableFunc(s.Readings, func(a, b Reading) int {
		return slices.Index(kinds(), a.Kind) - slices.Index(kinds(), b.Kind)
	})
	for i, r := range s.Readings {
		s.Readings[i].Name = fmt.Sprintf("%.80s", bmc.Printable(r.Name))
		if r.Value != nil && (math.IsNaN(*r.Value) || math.IsInf(*r.Value, 0)) { // which JSON does not have
			s.Readings[i].Value = nil
		}
	}
	for i, e := range s.Events {
		s.Events[i].Message = bmc.Printable(e.Message)
	}
	bmc.MakePrintable(s.Warnings)
}
