package inventory

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// This file compares one machine with its baseline, which is the settings firmware and bios of its node.

// A Status is how a machine compares with its baseline.
type Status string

// The statuses.
const (
	Matches   Status = "matches"
	Differs   Status = "differs"
	Unchecked Status = "unchecked" // nothing is known to differ, but not everything could be compared
)

// The settings of a node that a Difference can be about.
const (
	SettingFirmware = "firmware"
	SettingBIOS     = "bios"
)

// A Difference is an entry of a baseline that a machine does not have, or is not known to have.
type Difference struct {
	Setting string `json:"setting"` // firmware or bios
	Name    string `json:"name"`
	Want    string `json:"want"`
	Have    string `json:"have,omitempty"`
	Unknown string `json:"unknown,omitempty"` // why Have is not known
}

// String returns "BIOS setting LogicalProc is Enabled instead of Disabled".
func (d Difference) String() string {
	what := "firmware " + d.Name
	if d.Setting == SettingBIOS {
		what = "BIOS setting " + d.Name
	}
	if d.Unknown != "" {
		return what + " cannot be checked: " + d.Unknown
	}
	return fmt.Sprintf("%s is %s instead of %s", what, shown(d.Have), shown(d.Want))
}

// Differences are those of one machine: first of firmware and then of BIOS settings, each by name.
type Differences []Difference

// Known returns those that are certain.
func (all Differences) Known() Differences {
	return slices.DeleteFunc(slices.Clone(all), func(d Difference) bool { return d.Unknown != "" })
}

// Status returns that of a machine with a baseline.
func (all Differences) Status() Status {
	switch {
	case slices.ContainsFunc(all, func(d Difference) bool { return d.Unknown == "" }):
		return Differs
	case len(all) > 0:
		return Unchecked
	}
	return Matches
}

// String names the first few.
func (all Differences) String() string {
	const most = 3
	var texts []string
	for _, d := range all[:min(len(all), most)] {
		texts = append(texts, d.String())
	}
	if len(all) > most {
		texts = append(texts, fmt.Sprintf("and %d more", len(all)-most))
	}
	return strings.Join(texts, "; ")
}

// Check compares m with the baseline of a resolved node.
func (m Machine) Check(n fleet.Node) Differences {
	return append(m.CheckFirmware(n.Firmware), m.CheckBIOS(n.BIOS, IsReadable(n.BMC))...)
}

// CheckFirmware compares m with firmware versions. Each part with the name of an entry must have its version.
func (m Machine) CheckFirmware(want map[string]string) (all Differences) {
	if len(want) == 0 {
		return nil
	}
	versions := m.Firmware()
	for name, version := range want {
		found := versionsOf(versions, name, version)
		others := slices.DeleteFunc(slices.Clone(found), func(have string) bool { return have == version })
		d := Difference{Setting: SettingFirmware, Name: name, Want: version, Have: strings.Join(others, ", ")}
		switch {
		case len(versions) == 0:
			d.Unknown = "no firmware version of the machine is known"
		case len(found) == 0 && m.BMC.parts == nil:
			d.Unknown = "the agent has found none of that name, and no BMC has been read" + suggest(name, versions)
		case len(found) == 0:
			d.Unknown = "the machine has none of that name" + suggest(name, versions)
		case len(others) == 0:
			continue
		}
		all = append(all, d)
	}
	return byName(all)
}

// versionsOf returns the versions that a machine has of the firmware in an entry of a baseline, sorted.
func versionsOf(versions map[string][]string, name, want string) (found []string) {
	if exact, exists := versions[name]; exists {
		return exact
	}
	for other, all := range versions {
		for _, version := range all {
			if hwinventory.IsSameFirmware(name, want, other, version) {
				found = append(found, version)
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// CheckBIOS compares m with BIOS settings. isReadable is whether its BMC speaks Redfish.
func (m Machine) CheckBIOS(want map[string]string, isReadable bool) (all Differences) {
	settings := m.Settings()
	for name, value := range want {
		have, exists := settings[name]
		d := Difference{Setting: SettingBIOS, Name: name, Want: value, Have: have}
		switch {
		case m.isPassword(name):
			d.Want, d.Unknown = bios.Hidden, "it is a password; remove it from the baseline, and change it in the BIOS"
		case exists && have == value:
			continue
		case exists:
		case !isReadable:
			d.Unknown = "BIOS settings need a BMC address and the driver redfish"
		case m.BMC.settings == nil:
			d.Unknown = cmp.Or(m.BMC.Attempt.Failure, "the BMC has not been read yet")
		case len(settings) == 0:
			d.Unknown = "the BMC offers no BIOS settings by Redfish"
		default:
			d.Unknown = "the BIOS has none of that name" + suggest(name, settings)
		}
		all = append(all, d)
	}
	return byName(all)
}

func byName(all Differences) Differences {
	slices.SortFunc(all, func(a, b Difference) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// suggest returns a hint if one of the keys of known differs from name only in its case.
func suggest[V any](name string, known map[string]V) string {
	for other := range known {
		if strings.EqualFold(name, other) {
			return " (did you mean " + other + "?)"
		}
	}
	return ""
}

// CopyBaseline returns the edit that gives a profile the firmware versions and BIOS settings of a node's machine, in
// place of those that it has, and warnings about what it leaves out.
func CopyBaseline(state fleet.State, node, profile string, machines Machines) (fleet.Edit, []string, error) {
	if _, exists := state.Node(node); !exists {
		return fleet.Edit{}, nil, fmt.Errorf("node %s: %w", node, fleet.ErrNotFound)
	}
	p, exists := state.Profile(profile)
	if !exists {
		missing := fleet.Ref{Kind: fleet.ObjectProfile, Name: profile}
		return fleet.Edit{}, nil, &fleet.Refusal{Object: missing, Err: fleet.ErrNotFound}
	}
	m := machines(node)
	firmware, ambiguous := m.firmwareToCopy()
	settings := m.settingsToCopy()
	if len(firmware)+len(settings) == 0 {
		return fleet.Edit{}, nil, fmt.Errorf("%w baseline: no firmware version and no BIOS setting of %s is known; "+
			"boot it, or read its BMC: samara node hardware %[2]s --refresh", fleet.ErrInvalid, node)
	}
	var warnings []string
	if len(ambiguous) > 0 {
		warnings = append(warnings, fmt.Sprintf("left out, since %s has several versions of each: %s",
			node, phrase.List(ambiguous, maxSlots)))
	}
	if len(m.BMC.Pending) > 0 {
		warnings = append(warnings, node+" has pending BIOS settings; the baseline has the values from before them")
	}
	otherModels := slices.DeleteFunc(state.NodesUsing(profile), func(other string) bool {
		model := machines(other).Model()
		return model == "" || model == m.Model()
	})
	if len(otherModels) > 0 {
		warnings = append(warnings, fmt.Sprintf("the baseline also applies to machines of another model than %s: %s; "+
			"give each model a profile of its own", node, fleet.FoldNames(otherModels)))
	}
	p = p.WithoutSecrets()
	p.Firmware = firmware
	if len(m.Settings()) > 0 {
		p.BIOS = settings
	} else {
		warnings = append(warnings, "no BIOS setting of "+node+" is known, so only firmware versions were copied; "+
			"BIOS settings need the driver redfish, and a BMC that offers them")
	}
	return fleet.Edit{Puts: []fleet.Object{{Profile: &p}}}, warnings, nil
}

// firmwareToCopy leaves out the microcode, which the image may replace at each boot.
func (m Machine) firmwareToCopy() (firmware map[string]string, ambiguous []string) {
	firmware = map[string]string{}
	versions := m.Firmware()
	delete(versions, fleet.Microcode)
	for _, name := range slices.Sorted(maps.Keys(versions)) {
		if len(versions[name]) == 1 {
			firmware[name] = versions[name][0]
		} else {
			ambiguous = append(ambiguous, name)
		}
	}
	return firmware, ambiguous
}

// settingsToCopy leaves out what decides whether and how a machine boots, since a wrong value there needs a visit to
// each machine. It also leaves out what cannot be written, and empty values, which a profile cannot hold.
func (m Machine) settingsToCopy() map[string]string {
	settings := maps.Clone(m.Settings())
	maps.DeleteFunc(settings, func(name, value string) bool {
		return value == "" || bios.IsBootSetting(name) || m.Registry()[name].ReadOnly
	})
	return settings
}
