package sensors

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
)

// A measurement is a reading in any of the schemas.
type measurement struct {
	redfish.Link
	DataSourceURI                       string `json:"DataSourceUri"`
	Name, FanName, DeviceName           string
	ReadingType, ReadingUnits           string
	Reading, ReadingCelsius, SpeedRPM   number
	PowerConsumedWatts, PowerInputWatts number
	LastPowerOutputWatts                number
	Status                              struct{ State, Health string }
}

// A number is the value of a sensor. Some BMCs send it as text, and send "N/A" in place of null.
type number struct{ value *float64 } // nil if the sensor measures nothing

// UnmarshalJSON implements json.Unmarshaler.
func (n *number) UnmarshalJSON(b []byte) error {
	if json.Unmarshal(bytes.Trim(b, `"`), &n.value) != nil {
		n.value = nil
	}
	return nil
}

func healthOf(text string) Health {
	return map[string]Health{"OK": HealthOK, "Warning": HealthWarning, "Critical": HealthCritical}[text]
}

// Limits of reading sensors. A server with GPUs has 40 chassis and 300 sensors, and its BMC is slow.
const (
	MaxSensorRequests = 300
	fewSensors        = 32 // of a chassis; of more, only those are read whose IDs promise a wanted kind
)

var errTooManyRequests = fmt.Errorf("they need more than %d requests", MaxSensorRequests)

// A sensorWalk collects the readings of a BMC's chassis.
type sensorWalk struct {
	bmc      *redfish.Session
	requests int
	seen     map[string]bool // the paths of sensors, which several chassis may list
	readings []Reading
	failed   error // the first one
}

// ReadRedfish adds the readings and the last entries of the event log to s, at most events of them. What it has added
// counts even if it fails.
func ReadRedfish(ctx context.Context, r *redfish.Session, events int, s *Sensors) error {
	if events > 0 { // first, since the sensors may take all the time
		limited, cancel := redfish.Share(ctx, 3)
		found, err := lastEvents(limited, r, events)
		cancel()
		if s.Events = found; err != nil {
			s.Warnings = append(s.Warnings, "its event log: "+err.Error())
		}
	}
	w := &sensorWalk{bmc: r, seen: map[string]bool{}}
	own := r.System.Links.Chassis
	for _, at := range own {
		w.readChassis(ctx, at, true)
	}
	// OpenBMC spreads the sensors over many chassis. With several hosts, the other chassis may be theirs.
	if len(missingKinds(w.readings)) > 0 && len(r.Hosts) == 1 {
		all, err := redfish.Members[redfish.Link](ctx, r, "/redfish/v1/Chassis")
		w.failed = cmp.Or(w.failed, err)
		for _, at := range all {
			if !slices.Contains(own, at) {
				w.readChassis(ctx, at, len(own) == 0)
			}
		}
	}
	switch s.Readings = numbered(w.readings); {
	case len(s.Readings) == 0 && w.failed != nil:
		return redfish.Explain(r.Machine, w.failed)
	case len(s.Readings) == 0:
		s.Warnings = append(s.Warnings, "its BMC shows no temperatures, fans or power")
	case ctx.Err() != nil:
		s.Warnings = append(s.Warnings, fmt.Sprintf("not all sensors were read within %s", bmc.InspectTimeout))
	case w.failed != nil:
		s.Warnings = append(s.Warnings, "not all sensors were read: "+w.failed.Error())
	}
	return nil
}

// get reads a resource, and reports whether it did.
func (w *sensorWalk) get(ctx context.Context, path string, v any) bool {
	if path == "" {
		return false
	}
	err := errTooManyRequests
	if w.requests++; w.requests <= MaxSensorRequests {
		err = w.bmc.Get(ctx, path, v)
	}
	if !errors.Is(err, redfish.ErrNoLink) && redfish.StatusOf(err) != http.StatusNotFound { // links to nothing are common
		w.failed = cmp.Or(w.failed, err)
	}
	return err == nil
}

func missingKinds(readings []Reading) []Kind {
	return slices.DeleteFunc(kinds(), func(k Kind) bool {
		return slices.ContainsFunc(readings, func(r Reading) bool { return r.Kind == k })
	})
}

// readChassis takes each kind of reading from the first schema that has it. The metrics repeat what Sensors has, so
// they are read only where that is missing, and of the machine's own chassis.
func (w *sensorWalk) readChassis(ctx context.Context, at redfish.Link, own bool) {
	var c redfish.ChassisResource
	if !w.get(ctx, at.Path, &c) {
		return
	}
	start := len(w.readings)
	w.readThermalAndPower(ctx, c)
	if wanted := missingKinds(w.readings[start:]); len(wanted) > 0 {
		if listed := w.readSensors(ctx, c.Sensors, wanted); own || !listed {
			w.readMetrics(ctx, at, c, missingKinds(w.readings[start:]))
		}
	}
}

// add adds a reading, unless the sensor is absent, or measures nothing without having failed.
func (w *sensorWalk) add(kind Kind, s measurement, n number, unit string) {
	health := healthOf(s.Status.Health)
	failed := health == HealthWarning || health == HealthCritical
	if s.Status.State == "Absent" || !failed && (n.value == nil || s.Status.State == "Disabled") {
		return
	}
	source := redfish.Link{Path: cmp.Or(s.DataSourceURI, s.Path)}
	if strings.Contains(source.Path, "/Sensors/") {
		if w.seen[source.Path] {
			return
		}
		w.seen[source.Path], s.Name = true, cmp.Or(s.Name, source.ID())
	}
	name := cmp.Or(s.Name, s.FanName, s.DeviceName, string(kind))
	w.readings = append(w.readings, Reading{Kind: kind, Name: name, Value: n.value, Unit: unit, Health: health})
}

func (w *sensorWalk) readThermalAndPower(ctx context.Context, c redfish.ChassisResource) {
	var old struct{ Temperatures, Fans, PowerControl, PowerSupplies []measurement }
	w.get(ctx, c.Thermal.Path, &old)
	w.get(ctx, c.Power.Path, &old)
	for _, s := range old.Temperatures {
		w.add(KindTemperature, s, s.ReadingCelsius, "C")
	}
	for _, s := range old.Fans {
		w.add(KindFan, s, s.Reading, fanUnit(s))
	}
	for _, s := range old.PowerControl {
		s.Name = cmp.Or(s.Name, "Total")
		w.add(KindPower, s, s.PowerConsumedWatts, "W")
	}
	for _, s := range old.PowerSupplies {
		w.add(KindPower, s, cmp.Or(s.PowerInputWatts, s.LastPowerOutputWatts), "W")
	}
}

func fanUnit(s measurement) string {
	if s.ReadingUnits == "Percent" || s.ReadingUnits == "%" || s.ReadingType == "Percent" {
		return "%"
	}
	return "RPM"
}

// What the IDs of sensors have in them.
var (
	temperatureID = regexp.MustCompile(`(?i)temp|therm|inlet|ambient`)
	fanID         = regexp.MustCompile(`(?i)fan|tach|pump`)
	powerID       = regexp.MustCompile(`(?i)pwr|power|watt`)
)

// readSensors reads the collection Sensors, and reports whether it could. It takes one request if the BMC expands it.
func (w *sensorWalk) readSensors(ctx context.Context, collection redfish.Link, wanted []Kind) bool {
	if collection.Path == "" {
		return false
	}
	var all []measurement
	err := redfish.ErrNoLink
	if w.requests++; w.bmc.Service().ProtocolFeaturesSupported.ExpandQuery.NoLinks {
		all, err = redfish.Members[measurement](ctx, w.bmc, collection.Path+"?$expand=.($levels=1)")
	}
	if err != nil {
		all, err = redfish.Members[measurement](ctx, w.bmc, collection.Path)
		if err != nil && redfish.StatusOf(err) != http.StatusNotFound {
			w.failed = cmp.Or(w.failed, err)
		}
	}
	ids := map[Kind]*regexp.Regexp{KindTemperature: temperatureID, KindFan: fanID, KindPower: powerID}
	for _, s := range all {
		likely := len(all) <= fewSensors ||
			slices.ContainsFunc(wanted, func(k Kind) bool { return ids[k].MatchString(s.ID()) })
		if w.seen[s.Path] || s.Name == "" && (!likely || !w.get(ctx, s.Path, &s)) {
			continue
		}
		if kind, unit := quantityOf(s); slices.Contains(wanted, kind) {
			w.add(kind, s, s.Reading, unit)
		}
	}
	return err == nil
}

// quantityOf returns what a resource Sensor measures, or "" if it is none of the kinds.
func quantityOf(s measurement) (kind Kind, unit string) {
	switch {
	case s.ReadingType == "Temperature", s.ReadingUnits == "Cel":
		return KindTemperature, "C"
	case s.ReadingType == "Power", s.ReadingUnits == "W":
		return KindPower, "W"
	case s.ReadingType == "Rotational", s.ReadingUnits == "RPM", fanUnit(s) == "%" && fanID.MatchString(s.Name):
		return KindFan, fanUnit(s)
	}
	return "", ""
}

// readMetrics reads ThermalSubsystem, and then EnvironmentMetrics for the kinds that are still missing.
func (w *sensorWalk) readMetrics(ctx context.Context, at redfish.Link, c redfish.ChassisResource, wanted []Kind) {
	start := len(w.readings)
	wants := func(k Kind) bool {
		return slices.Contains(wanted, k) && slices.Contains(missingKinds(w.readings[start:]), k)
	}
	var subsystem struct{ ThermalMetrics, Fans redfish.Link }
	if wants(KindTemperature) || wants(KindFan) {
		w.get(ctx, c.ThermalSubsystem.Path, &subsystem)
	}
	var thermal struct{ TemperatureReadingsCelsius []measurement }
	if wants(KindTemperature) && w.get(ctx, subsystem.ThermalMetrics.Path, &thermal) {
		for _, s := range thermal.TemperatureReadingsCelsius {
			w.add(KindTemperature, s, s.Reading, "C")
		}
	}
	var fans redfish.Page[redfish.Link]
	if wants(KindFan) && w.get(ctx, subsystem.Fans.Path, &fans) {
		for _, l := range fans.Members {
			var fan struct {
				measurement
				SpeedPercent measurement
			}
			if w.get(ctx, l.Path, &fan) {
				w.addSpeed(fan.measurement, fan.SpeedPercent)
			}
		}
	}
	var environment struct {
		TemperatureCelsius, PowerWatts measurement
		FanSpeedsPercent               []measurement
	}
	if !slices.ContainsFunc(wanted, wants) || !w.get(ctx, c.EnvironmentMetrics.Path, &environment) {
		return
	}
	if wants(KindFan) {
		for _, s := range environment.FanSpeedsPercent {
			w.addSpeed(s, s)
		}
	}
	if s := environment.TemperatureCelsius; wants(KindTemperature) {
		s.DeviceName = at.ID()
		w.add(KindTemperature, s, s.Reading, "C")
	}
	if s := environment.PowerWatts; wants(KindPower) {
		s.DeviceName = at.ID()
		w.add(KindPower, s, s.Reading, "W")
	}
}

func (w *sensorWalk) addSpeed(fan, speed measurement) {
	if speed.SpeedRPM.value != nil {
		w.add(KindFan, fan, speed.SpeedRPM, "RPM")
	} else {
		w.add(KindFan, fan, speed.Reading, "%")
	}
}

// numbered appends numbers to names that several readings of a kind have, as the power supplies of an iLO do.
func numbered(readings []Reading) []Reading {
	total, sofar := map[Reading]int{}, map[Reading]int{}
	for _, r := range readings {
		total[Reading{Kind: r.Kind, Name: r.Name}]++
	}
	for i, r := range readings {
		if key := (Reading{Kind: r.Kind, Name: r.Name}); total[key] > 1 {
			sofar[key]++
			readings[i].Name = fmt.Sprintf("%s %d", r.Name, sofar[key])
		}
	}
	return readings
}
