package faultrecord

import (
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/hwfault"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

const (
	maxMachines = 100              // in one entry of the log
	changeGap   = 15 * time.Second // between two entries for one machine, which root on its node could else send freely

	actionableFormat = 19 // has fleet.Fault.Actionable

	// A part needs a person if it fails in one more boot after maxReboots within repeatWindow. That ends the repairs of a
	// machine that fails only under load.
	maxReboots   = 2
	repeatWindow = 30 * 24 * time.Hour
)

// A Recorder finds what the state lacks of the faults that agents report. The zero value is that of a new leader.
type Recorder struct {
	due map[linkFault]time.Time // when each is to be stored, by this controller's clock
}

// A linkFault identifies the fault of a link that is not stored.
type linkFault struct{ node, id string }

// Changes returns the command to propose; false if there is none. boots has the present boots with errors of hardware,
// and latest returns those of all nodes. The leader never raises the format, so an older cluster stores nothing.
func (r *Recorder) Changes(
	state fleet.State, boots map[string]fleet.Boot, latest func() map[string]fleet.Boot, now time.Time,
) (c fleet.RecordFaults, found bool) {
	if state.Format() < hwfault.Format {
		return c, false
	}
	r.followLinks(state, boots, latest, now)
	for _, name := range slices.Sorted(maps.Keys(boots)) {
		n, _ := state.Node(name)
		b, record := boots[name], state.FaultsOf(n)
		_, isItsMachine := n.Interface(b.MAC)
		if !isItsMachine || now.Sub(record.Changed).Abs() < changeGap || len(c.Machines) == maxMachines {
			continue
		}
		if change := r.changeOf(name, b, record, now); len(change.Found)+len(change.Ended) > 0 {
			for i, f := range change.Found {
				change.Found[i].Actionable = f.Actionable && state.Format() >= actionableFormat
			}
			c.Machines = append(c.Machines, change)
		}
	}
	return c, len(c.Machines) > 0
}

// followLinks decides when each fault of a link counts as that of its node. While many nodes have one, none does. After
// that, the links have time to come back and the agents to forget.
func (r *Recorder) followLinks(
	state fleet.State, boots map[string]fleet.Boot, latest func() map[string]fleet.Boot, now time.Time,
) {
	due, failing := map[linkFault]time.Time{}, map[string]bool{}
	for name, b := range boots {
		if state.InMaintenance(name) || !nodestate.IsAlive(b, now) { // a technician may be pulling its cables
			continue
		}
		n, _ := state.Node(name)
		for _, f := range hwfault.FaultsOf(b) {
			if key := (linkFault{name, f.Hardware.ID}); hwfault.IsNewLinkFault(state.FaultsOf(n), f) {
				due[key], failing[name] = r.due[key], true
				if due[key].IsZero() {
					due[key] = now.Add(hwfault.LinkDelay)
				}
			}
		}
	}
	r.due = due
	if len(failing) < 2 {
		return
	}
	withPorts := 0
	for name, b := range latest() {
		if b.Health.RDMAPorts > 0 && nodestate.IsAlive(b, now) && !state.InMaintenance(name) {
			withPorts++
		}
	}
	if hwfault.IsOfFabric(len(failing), withPorts) {
		for key := range due {
			due[key] = now.Add(hwfault.LinkMemory + hwfault.LinkDelay)
		}
	}
}

// changeOf compares the record of a node's machine with its boot.
func (r *Recorder) changeOf(node string, b fleet.Boot, record fleet.FaultRecord, now time.Time) fleet.FaultChange {
	change := fleet.FaultChange{MAC: b.MAC, Boot: b.ID}
	room := fleet.MaxStoredFaults
	for _, f := range hwfault.OpenFaults(record) {
		if slices.Contains(b.EndedFaults, f.Hardware.ID) {
			change.Ended = append(change.Ended, f.Hardware.ID)
		} else {
			room--
		}
	}
	for _, f := range hwfault.FaultsOf(b) {
		at := indexOf(record, f)
		due, isDue := r.due[linkFault{node, f.Hardware.ID}]
		switch {
		case slices.Contains(record.Cleared, f.Hardware.ID):
		case at >= 0 && record.Faults[at].IsOpen():
			// The site can change its class, and the agent can learn its serial number.
			stored, h := record.Faults[at].Hardware, f.Hardware
			if stored.Repeated == h.Repeated && (stored.Class != h.Class || stored.Serial != h.Serial) {
				change.Found = append(change.Found, f)
			}
		case f.Hardware.Port > 0 && (!isDue || now.Before(due)), room == 0:
		default:
			if f.Hardware.Class == fleet.ClassReboot && failedBoots(record, f, b.ID, now) >= maxReboots {
				f = hwfault.Repeated(f)
			}
			change.Found, room = append(change.Found, f), room-1
		}
	}
	return change
}

// failedBoots returns in how many other boots the part of a fault has lately failed, since a person last cleared it.
func failedBoots(record fleet.FaultRecord, f fleet.Fault, boot string, now time.Time) int {
	boots := map[string]bool{}
	for _, earlier := range record.Faults {
		switch {
		case !mayBeSamePart(earlier.Hardware, f.Hardware):
		case earlier.ClearedBy != "":
			clear(boots)
		case earlier.Boot != boot && now.Sub(earlier.Since).Abs() < repeatWindow:
			boots[earlier.Boot] = true
		}
	}
	return len(boots)
}

// mayBeSamePart reports whether nothing shows that two errors are those of different parts. A part that fails early in
// a boot may never show its serial number.
func mayBeSamePart(a, b fleet.HardwareError) bool {
	return a.Slot == b.Slot && a.Port == b.Port && (a.Serial == b.Serial || a.Serial == "" || b.Serial == "")
}
