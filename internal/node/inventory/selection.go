package inventory

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// This file has the conditions of selections that are about machines.

// Observed returns which nodes have a value in a field of selections, or nil if the field is not about machines.
// A name that no machine has is an error, because "!=" with a mistyped name would select all nodes.
func (s *Store) Observed(field, value string) (func(node string) bool, error) {
	if name, ok := biosSettingAt(field); ok && slices.Contains(s.knownPasswords(), name) {
		return nil, fmt.Errorf("a condition on the BIOS setting %.80q is %w, since it is a password; leave it out",
			name, fleet.ErrForbidden)
	}
	field = strings.ReplaceAll(field, `"`, "") // in the paths of settings, a name with a dot or a blank is in quotes
	if name, ok := strings.CutPrefix(field, "found.bios."); ok {
		var err error
		if !s.hasMachine(func(m Machine) bool { _, has := m.Settings()[name]; return has }) {
			err = fmt.Errorf("BIOS setting %.80q: %w in any machine; to see the names: samara node hardware NODES --bios",
				name, fleet.ErrNotFound)
		}
		return func(node string) bool { return s.Machine(node).Settings()[name] == value }, err
	}
	if name, ok := strings.CutPrefix(field, "found.firmware."); ok {
		var err error
		if !s.hasMachine(func(m Machine) bool { return m.Firmware()[name] != nil }) {
			err = fmt.Errorf("firmware %.80q: %w in any machine; want bios, bmc, microcode, or the model of a part; "+
				"to see the models: samara node hardware NODES --parts", name, fleet.ErrNotFound)
		}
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
