package observe

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

const (
	controls = "\x1b\r\u009b\u202e\u2066\u2028"
	hostile  = "a" + controls + "b"
)

// fillTexts sets every string in a value, so that the test covers fields that are added later.
func fillTexts(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(hostile)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillTexts(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillTexts(v.Index(0))
	case reflect.Map:
		key, item := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fillTexts(key)
		fillTexts(item)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, item)
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				fillTexts(value)
			}
		}
	}
}

// hostileReport returns a report with control characters in each text that a node chooses.
func hostileReport() (r fleet.Report) {
	fillTexts(reflect.ValueOf(&r).Elem())
	r.BootID, r.CA, r.EnrolledAs, r.Attestation = "b1", "", "", fleet.Attestation{}     // the controller sets these
	r.Files.Needs, r.Wipe.Order, r.Wipe.Result = fleet.OverlayStatus{}.Needs, "w1", nil // and checks these
	r.Phases[0].Phase, r.Prefetch.Store = fleet.PhaseBooted, fleet.PrefetchToRAM
	return r
}

func TestTheTextOfANodeIsCleanedOnEveryWayIn(t *testing.T) {
	r := hostileReport()
	_, now := newJournal()
	boot := fleet.Boot{
		ID: "b1", Node: "n1", MAC: testMAC, LastSeen: *now,
		Phases:  []fleet.PhaseEvent{{Phase: fleet.PhaseBooted, At: *now, Detail: hostile}},
		Failure: hostile, Crash: hostile, Faults: r.Faults, Health: r.Health, Files: r.Files, Wipe: r.Wipe,
	}
	sighting := Sighting{MAC: testMAC, Kind: Kind(fleet.PhaseDHCP), Stamp: 1, At: *now, Detail: hostile}
	warning := fleet.Warning{Node: "n1", MAC: testMAC, Phase: fleet.PhaseManifest, At: *now, Reason: hostile}
	for name, add := range map[string]func(*Journal){
		"a report":                func(j *Journal) { j.RecordReport("n1", testMAC, r) },
		"a request":               func(j *Journal) { j.RecordPhase(testMAC, fleet.PhaseDHCP, hostile) },
		"a warning":               func(j *Journal) { j.RecordWarning(warning) },
		"the run of a peer":       func(j *Journal) { j.Merge(Updates{Facts: Facts{Runs: []Run{{Boot: boot}}}}) },
		"the sighting of a peer":  func(j *Journal) { j.Merge(Updates{Facts: Facts{Sightings: []Sighting{sighting}}}) },
		"the warning of a peer":   func(j *Journal) { j.Merge(Updates{Warnings: []fleet.Warning{warning}}) },
		"the boot of an old peer": func(j *Journal) { j.Merge(Updates{Boots: []fleet.Boot{boot}}) },
		"a saved run":             func(j *Journal) { j.loadFacts("n1", Facts{Runs: []Run{{Boot: boot}}}) },
		"a saved sighting":        func(j *Journal) { j.loadFacts("n1", Facts{Sightings: []Sighting{sighting}}) },
	} {
		t.Run(name, func(t *testing.T) {
			j, _ := newJournal()
			add(j)
			got := contents(t, j, "n1")
			for _, control := range controls {
				encoded, _ := json.Marshal(string(control))
				if strings.Contains(got, strings.Trim(string(encoded), `"`)) {
					t.Fatalf("%q is in %s", control, got)
				}
			}
			if !strings.Contains(got, "a      b") {
				t.Errorf("the text is missing in %s", got)
			}
		})
	}
}
