package bios

// This file evaluates the dependencies of an attribute registry (DMTF's schema AttributeRegistry), by which one setting
// locks others. Dell's SysProfile and HPE's WorkloadProfile are such presets.

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Lock says when other settings make a setting read-only, and which value it has then.
type Lock struct {
	When   []LockCondition            `json:"when,omitempty"`   // The setting is locked if one holds.
	Unless []LockCondition            `json:"unless,omitempty"` // If there are any, it is locked if none holds.
	Forces map[string][]LockCondition `json:"forces,omitempty"` // by the value that the BIOS gives the setting
}

func (l Lock) isZero() bool { return len(l.When)+len(l.Unless) == 0 }

// A LockCondition is terms that are combined from left to right.
type LockCondition []LockTerm

// A LockTerm compares the value of a setting with a constant.
type LockTerm struct {
	And      bool   `json:"and,omitempty"`     // It is joined to those before it by AND, and not by OR.
	Setting  string `json:"setting,omitempty"` // It is empty if the term cannot be evaluated.
	Operator string `json:"operator,omitempty"`
	Value    string `json:"value,omitempty"`
}

// A dependency gives a property of an attribute a value while a condition holds.
type dependency struct {
	MapFrom []struct {
		MapFromAttribute, MapFromProperty, MapFromCondition, MapTerms string
		MapFromValue                                                  json.RawMessage
	}
	MapToAttribute, MapToProperty string
	MapToValue                    json.RawMessage
}

// A speller returns a value of a dependency as a setting spells it. It is not ok if either must not be shown.
type speller func(setting string, value json.RawMessage) (text string, ok bool)

// lockOf returns the lock that the dependencies of a setting describe. GrayOut and Hidden are no locks, since the
// schema lets such a setting be changed.
func lockOf(isReadOnly bool, dependencies []dependency, spell speller) Lock {
	l := Lock{Forces: map[string][]LockCondition{}}
	for _, d := range dependencies {
		isLock := d.MapToProperty == "ReadOnly" || d.MapToProperty == "Immutable"
		flag, _ := settingText(d.MapToValue) // AMI writes Booleans as strings
		value, ok := spell(d.MapToAttribute, d.MapToValue)
		switch {
		case isLock && flag == "true":
			l.When = append(l.When, d.condition(spell))
		case isLock && flag == "false" && isReadOnly:
			l.Unless = append(l.Unless, d.condition(spell))
		case d.MapToProperty == "CurrentValue" && ok:
			l.Forces[value] = append(l.Forces[value], d.condition(spell))
		}
	}
	if l.isZero() {
		return Lock{}
	}
	return l
}

func (d dependency) condition(spell speller) (c LockCondition) {
	join := "OR" // Dell lists alternatives, and leaves MapTerms out.
	for _, from := range d.MapFrom {
		join = cmp.Or(from.MapTerms, join)
		next := LockTerm{And: join == "AND" && len(c) > 0}
		value, ok := spell(from.MapFromAttribute, from.MapFromValue)
		// A setting that locks itself at a value can still be given that value.
		if ok && from.MapFromProperty == "CurrentValue" && from.MapFromAttribute != d.MapToAttribute {
			next.Setting, next.Operator, next.Value = from.MapFromAttribute, from.MapFromCondition, value
		}
		c = append(c, next)
	}
	return c
}

func (c LockTerm) holdsFor(value string) bool {
	have, _ := strconv.ParseFloat(value, 64)
	limit, _ := strconv.ParseFloat(c.Value, 64)
	switch c.Operator {
	case "EQU":
		return value == c.Value
	case "NEQ":
		return value != c.Value
	case "GTR":
		return have > limit
	case "GEQ":
		return have >= limit
	case "LSS":
		return have < limit
	case "LEQ":
		return have <= limit
	}
	return false
}

// An outcome computes the settings that a machine has after a change.
type outcome struct {
	registry        Registry
	present, values map[string]string // values has the wanted ones, and all that have been computed
}

func (r Registry) outcomeOf(present, want map[string]string) outcome {
	o := outcome{r, present, map[string]string{}}
	maps.Copy(o.values, want)
	return o
}

func (o outcome) value(name string) string {
	if _, known := o.values[name]; !known {
		o.values[name] = o.present[name] // This ends a cycle of dependencies.
		if o.lockedBy(name) != "" && o.isAffected(name) {
			o.values[name] = cmp.Or(o.forcedValue(name), o.present[name])
		}
	}
	return o.values[name]
}

// holds evaluates a condition. A term that cannot be evaluated counts as ifUnknown.
func (o outcome) holds(condition LockCondition, ifUnknown bool) (result bool) {
	for _, c := range condition {
		holds := c.Setting == "" && ifUnknown || c.Setting != "" && c.holdsFor(o.value(c.Setting))
		if c.And {
			result = result && holds
		} else {
			result = result || holds
		}
	}
	return result
}

// lockedBy returns the settings that lock a setting, as in "SysProfile is PerfOptimized", or "" if none is known to.
func (o outcome) lockedBy(name string) string {
	l := o.registry[name].Lock
	for _, c := range l.When {
		if o.holds(c, false) {
			return o.describe(c, true)
		}
	}
	if slices.ContainsFunc(l.Unless, func(c LockCondition) bool { return o.holds(c, true) }) {
		return ""
	}
	return o.describe(slices.Concat(l.Unless...), false)
}

// describe returns the settings of the terms with the given result.
func (o outcome) describe(condition LockCondition, result bool) string {
	var texts []string
	for _, c := range condition {
		if c.Setting != "" && c.holdsFor(o.value(c.Setting)) == result {
			texts = append(texts, c.Setting+" is "+o.value(c.Setting))
		}
	}
	return strings.Join(slices.Compact(texts), " and ")
}

// forcedValue returns the value that a locked setting gets, or "" if the registry does not say.
func (o outcome) forcedValue(name string) string {
	forces := o.registry[name].Lock.Forces
	for _, value := range slices.Sorted(maps.Keys(forces)) {
		if slices.ContainsFunc(forces[value], func(c LockCondition) bool { return o.holds(c, false) }) {
			return value
		}
	}
	return ""
}

// isAffected reports whether the change reaches a setting on which the lock of a setting depends.
func (o outcome) isAffected(name string) bool {
	l := o.registry[name].Lock
	conditions := slices.Concat(l.When, l.Unless, slices.Concat(slices.Collect(maps.Values(l.Forces))...))
	return slices.ContainsFunc(slices.Concat(conditions...), func(c LockTerm) bool {
		return c.Setting != "" && o.value(c.Setting) != o.present[c.Setting]
	})
}

// Effects are what locks add to a change of settings.
type Effects struct {
	Forced   map[string]string // Forced has the new values of settings that nobody has asked to change.
	Doubtful []string          // Doubtful has the locked settings that must change, and whose new values are not known.
}

// EffectsOf returns what follows if a machine with the present settings gets the wanted ones. The error names the
// wanted values that a lock rules out.
func (r Registry) EffectsOf(present, want map[string]string) (Effects, error) {
	o, effects := r.outcomeOf(present, want), Effects{Forced: map[string]string{}}
	var impossible []string
	for _, name := range slices.Sorted(maps.Keys(present)) {
		locker := o.lockedBy(name)
		if locker == "" {
			continue
		}
		result := present[name]
		if o.isAffected(name) {
			result = o.forcedValue(name)
		}
		switch wanted, isWanted := want[name]; {
		case !isWanted && o.value(name) != present[name]:
			effects.Forced[name] = o.value(name)
		case !isWanted, result == wanted:
		case result != "":
			impossible = append(impossible, fmt.Sprintf("%s is locked at %s while %s", name, result, locker))
		case wanted != present[name]:
			effects.Doubtful = append(effects.Doubtful, name)
		}
	}
	if len(impossible) > 0 {
		return Effects{}, fmt.Errorf("%s; in the baseline, change the setting that locks, or remove each locked one",
			phrase.List(impossible, 20))
	}
	return effects, nil
}
