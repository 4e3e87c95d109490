package inventory

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Machine is the readings of one node. A reading that was never made is zero.
type Machine struct {
	Agent, BMC Reading

	passwords []string // Store.passwords
}

// Machines returns the machine of a node. A nil function knows none.
type Machines func(node string) Machine

// Of returns the machine of a node.
func (f Machines) Of(node string) Machine {
	if f == nil {
		return Machine{}
	}
	return f(node)
}

// sourceOf returns whose parts of a kind count. The two sources name slots and models differently, so they are never
// mixed within a kind. The agent is preferred, since it reads at each boot. But it sees only a short form of the BMC's
// own version, and only the volumes of a RAID controller.
func (m Machine) sourceOf(kind fleet.PartKind) Source {
	agent, bmc := m.Agent.parts.get().of(kind), m.BMC.parts.get().of(kind)
	isKnownToAgent := func(p fleet.Part) bool {
		return slices.ContainsFunc(agent, func(other fleet.Part) bool { return other.Model == p.Model })
	}
	switch {
	case len(agent) == 0, kind == fleet.PartBMC && len(bmc) > 0:
		return FromBMC
	case kind == fleet.PartDisk && len(bmc) > len(agent) && !slices.ContainsFunc(bmc, isKnownToAgent):
		return FromBMC
	}
	return FromAgent
}

func (m Machine) reading(source Source) Reading {
	if source == FromAgent {
		return m.Agent
	}
	return m.BMC
}

// Parts returns all parts, by kind and slot.
func (m Machine) Parts() (parts []fleet.Part) {
	found := map[Source][]fleet.Part{FromAgent: m.Agent.allParts(), FromBMC: m.BMC.allParts()}
	for _, kind := range fleet.PartKinds() {
		parts = append(parts, ofKind(found[m.sourceOf(kind)], kind)...)
	}
	return parts
}

// first returns the first part of a kind, or the zero value.
func (m Machine) first(kind fleet.PartKind) fleet.Part {
	r := m.reading(m.sourceOf(kind))
	serials := r.Serials
	for _, p := range r.parts.get().Parts {
		if p.Serial, serials, _ = strings.Cut(serials, "\n"); p.Kind == kind {
			return p
		}
	}
	return fleet.Part{}
}

// Model returns the model of the machine, or else that of its board; "" if neither is known.
func (m Machine) Model() string {
	if model := m.first(fleet.PartSystem).Model; model != "" {
		return model
	}
	return m.first(fleet.PartBoard).Model
}

// Settings returns the BIOS settings, or nil if they were never read. The result must not be changed.
func (m Machine) Settings() map[string]string { return m.BMC.settings.get() }

// Registry returns what the BIOS settings may be. The result must not be changed.
func (m Machine) Registry() bios.Registry { return m.BMC.registry.get() }

// Firmware returns the distinct versions of each firmware, sorted, by fleet.Part.FirmwareName.
func (m Machine) Firmware() map[string][]string {
	versions := map[string][]string{}
	for _, kind := range fleet.PartKinds() {
		for _, p := range m.reading(m.sourceOf(kind)).parts.get().of(kind) {
			if p.Firmware == "" {
				continue
			}
			name := p.FirmwareName()
			if at, has := slices.BinarySearch(versions[name], p.Firmware); name != "" && !has {
				versions[name] = slices.Insert(versions[name], at, p.Firmware)
			}
		}
	}
	return versions
}

// hasSerial reports whether either source has found a part with a serial number, in upper or lower case.
func (m Machine) hasSerial(serial string) bool {
	for line := range strings.SplitSeq(m.Agent.Serials+"\n"+m.BMC.Serials, "\n") {
		if strings.EqualFold(line, serial) {
			return true
		}
	}
	return false
}

// A View is what is known of the machine of a node.
type View struct {
	Node        string `json:"node"`
	Vendor      string `json:"vendor,omitempty"`
	Model       string `json:"model,omitempty"`
	Serial      string `json:"serial,omitempty"`
	BIOSVersion string `json:"bios_version,omitempty"`
	BMCVersion  string `json:"bmc_version,omitempty"`

	AgentRead  time.Time `json:"agent_read,omitzero"`   // since when the agent has found these parts
	BMCRead    time.Time `json:"bmc_read,omitzero"`     // when the BMC last answered
	BMCFailure string    `json:"bmc_failure,omitempty"` // why the last attempt did not read everything

	Pending  map[string]string `json:"pending,omitempty"`  // BIOS settings that the next boot applies
	Baseline Status            `json:"baseline,omitempty"` // "" if the node has none

	// The remaining fields are set on request.
	Parts       []fleet.Part      `json:"parts,omitempty"`
	Settings    map[string]string `json:"settings,omitempty"` // of the BIOS
	Differences []Difference      `json:"differences,omitempty"`
}

// View returns the view of a node's machine, without the fields that are set on request, and without Baseline.
func (m Machine) View(node string) View {
	system, board := m.first(fleet.PartSystem), m.first(fleet.PartBoard)
	return View{
		Node:        node,
		Vendor:      cmp.Or(system.Vendor, board.Vendor),
		Model:       m.Model(),
		Serial:      cmp.Or(system.Serial, board.Serial),
		BIOSVersion: m.first(fleet.PartBIOS).Firmware,
		BMCVersion:  m.first(fleet.PartBMC).Firmware,
		AgentRead:   m.Agent.At,
		BMCRead:     m.BMC.At,
		BMCFailure:  m.BMC.Attempt.Failure,
		Pending:     m.BMC.Pending,
	}
}

// DescribePending returns pending BIOS settings as "LogicalProc=Disabled, SubNumaCluster=Enabled".
func DescribePending(pending map[string]string) string {
	var texts []string
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		texts = append(texts, name+"="+pending[name])
	}
	return phrase.List(texts, maxSlots)
}
