package inventory

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// This file has the conditions of selections that are about machines.

// Observed returns which nodes have a value in a field of selections, or nil if the field is not about machines.
func (s *Store) Observed(field, value string) (func(node string) bool, error) {
	field = strings.ReplaceAll(field, `"`, "") // in the paths of settings, a name with a dot or a blank is in quotes
	if name, ok := strings.CutPrefix(field, "found.bios."); ok {
		err := s.checkKnown("BIOS setting", name, func(m Machine) bool { _, has := m.Settings()[name]; return has })
		return func(node string) bool { return s.Machine(node).Settings()[name] == value }, err
	}
	if name, ok := strings.CutPrefix(field, "found.firmware."); ok {
		err := s.checkKnown("firmware", name, func(m Machine) bool { return m.Firmware()[name] != nil })
		return func(node string) bool { return slices.Contains(s.Machine(node).Firmware()[name], value) }, err
	}
	switch field {
	case "model":
		return func(node string) bool { return strings.EqualFold(s.Machine(node).Model(), value) }, nil
	case "serial":
		return func(node string) bool { return s.Machine(node).hasSerial(value) }, nil
	case "baseline":
		if !slices.Contains([]Status{Matches, Differs, Unchecked}, Status(value)) {
			return nil, fmt.Errorf("%w condition baseline=%.40q: want matches, differs or unchecked", fleet.ErrInvalid, value)
		}
		a := s.Assess()
		return func(node string) bool { return a.StatusOf(node) == Status(value) }, nil
	}
	return nil, nil
}

// checkKnown returns an error unless a machine has something with a name. With a mistyped name, "!=" would select all
// nodes.
func (s *Store) checkKnown(what, name string, has func(Machine) bool) error {
	if s.hasMachine(has) {
		return nil
	}
	return fmt.Errorf("%s %.80q: %w in any machine; samara node hardware NODES --bios shows the names of settings, "+
		"and the flag --parts those of parts", what, name, fleet.ErrNotFound)
}
