package fleet

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"
)

// This file has the faults of hardware. Agents find them, and the leader stores them so that they outlast a reboot.

// A FaultClass is the action that a hardware error requires.
type FaultClass string

// The classes.
const (
	ClassApplication FaultClass = "application" // nothing: a user's program can cause it
	ClassRecord      FaultClass = "record"      // nothing: it is harmless or unknown
	ClassReboot      FaultClass = "reboot"
	ClassPerson      FaultClass = "person"
)

// IsFault reports whether errors of a class are faults of the machine.
func (c FaultClass) IsFault() bool { return c == ClassReboot || c == ClassPerson }

// A HardwareError has the details of a Fault of the kind FaultHardware.
type HardwareError struct {
	ID    string     `json:"id"`   // the agent chooses it, and it stays the same in later boots
	Code  string     `json:"code"` // such as xid-79
	Class FaultClass `json:"class"`

	// Repeated means that the class is ClassPerson because reboots have not cured the part.
	Repeated bool `json:"repeated,omitempty"`

	// These are as in the inventory. Part and Serial are "" if that does not have the part.
	Part   PartKind `json:"part,omitempty"`
	Slot   string   `json:"slot"`
	Serial string   `json:"serial,omitempty"`

	// Only the fault of an InfiniBand or RoCE link has these.
	Port int `json:"port,omitempty"` // the number of the adapter's port, from 1
	Gbit int `json:"gbit,omitempty"` // the highest rate that this port has had

	Count    int    `json:"count,omitempty"`    // how often it has happened; only for errors that are no faults
	Evidence string `json:"evidence,omitempty"` // lines of the kernel log, or values from sysfs
}

// Limits on the faults of hardware.
const (
	MaxFaultEvidence = 800 // bytes
	MaxStoredFaults  = 32  // faults of one machine
	maxFaultClasses  = 256
)

// A FaultOrder is what an agent needs to judge the errors of its hardware.
type FaultOrder struct {
	Enforced bool              `json:"enforced,omitempty"` // faults of hardware are faults, and not notices
	Classes  map[string]string `json:"classes,omitempty"`  // the setting fault_class
	Open     []Fault           `json:"open,omitempty"`     // the stored faults of the machine that have not ended
	Cleared  []string          `json:"cleared,omitempty"`  // the IDs of the reported faults that a person has cleared

	// Hold keeps a booting node from jobs until it has compared its machine, and then while it lacks a mount or has a
	// fault of hardware. Controllers end it if they do not quarantine the node for those.
	Hold bool `json:"hold,omitempty"`
}

// checkFaultClasses validates the setting fault_class. The codes are checked before a change is proposed.
func checkFaultClasses(classes map[string]string) error {
	if len(classes) > maxFaultClasses {
		return fmt.Errorf("%w classes: %d, at most %d", ErrInvalid, len(classes), maxFaultClasses)
	}
	return checkEntries(classes, func(code, text string) error {
		if class := FaultClass(text); !class.IsFault() && class != ClassApplication && class != ClassRecord {
			return fmt.Errorf("%w class %.40q: want application, record, reboot or person", ErrInvalid, text)
		}
		return CheckName("code", code)
	})
}

// A FaultRecord has the last faults of a machine. A MAC address identifies that, as it does a Machine.
type FaultRecord struct {
	MAC     MAC           `json:"mac"`
	Faults  []StoredFault `json:"faults,omitempty"`  // the oldest first
	Cleared []string      `json:"cleared,omitempty"` // the last IDs that were cleared, also of faults that were not stored
	Changed time.Time     `json:"changed,omitzero"`  // the time of the last RecordFaults
}

// A StoredFault is a fault of hardware in the state. Its Since is when the leader stored it.
type StoredFault struct {
	Fault
	Boot      string    `json:"boot,omitempty"` // the ID of the boot in which it was found
	Ended     time.Time `json:"ended,omitzero"` // zero while it is open
	ClearedBy string    `json:"cleared_by,omitempty"`
}

// IsOpen reports whether a fault has not ended.
func (f StoredFault) IsOpen() bool { return f.Ended.IsZero() }

// FaultsOf returns the record of a node's machine. It is zero if the machine has never had a fault.
func (s State) FaultsOf(n Node) FaultRecord {
	for _, i := range n.Interfaces {
		if r, ok := s.faults.get(i.MAC[:]); ok {
			return *r
		}
	}
	return FaultRecord{}
}

// FaultRecords yields the records of all machines, also of those that no node has any more.
func (s State) FaultRecords() iter.Seq[FaultRecord] { return values(s.faults) }

func (s State) putFaults(r FaultRecord) State {
	s.faults = s.faults.put(r.MAC[:], &r)
	return s
}

// faultsToChange returns a copy of the record of the machine with a MAC address, and its node; false if it has no node.
func (s State) faultsToChange(mac MAC) (FaultRecord, string, bool) {
	n, exists := s.NodeByMAC(mac)
	r := s.FaultsOf(n)
	r.MAC, r.Faults = cmp.Or(r.MAC, mac), slices.Clone(r.Faults)
	return r, n.Name, exists
}

// end ends the open faults with some IDs.
func (r *FaultRecord) end(ids []string, at time.Time, clearedBy string) {
	for i, f := range r.Faults {
		if f.IsOpen() && slices.Contains(ids, f.Hardware.ID) {
			r.Faults[i].Ended, r.Faults[i].ClearedBy = at.UTC(), clearedBy
		}
	}
}

// add stores a fault, or updates the one with its ID. A full record drops its oldest fault that has ended.
func (r *FaultRecord) add(f StoredFault) {
	if at := slices.IndexFunc(r.Faults, func(s StoredFault) bool { return s.Hardware.ID == f.Hardware.ID }); at >= 0 {
		f.Since, f.Boot = r.Faults[at].Since, r.Faults[at].Boot
		r.Faults[at] = f
		return
	}
	if len(r.Faults) == MaxStoredFaults {
		oldest := slices.IndexFunc(r.Faults, func(s StoredFault) bool { return !s.IsOpen() })
		if oldest < 0 {
			return
		}
		r.Faults = slices.Delete(r.Faults, oldest, oldest+1)
	}
	r.Faults = append(r.Faults, f)
}

// RecordFaults stores what agents have reported of their hardware. It ignores faults that were cleared, and machines
// that no node has.
type RecordFaults struct {
	Machines []FaultChange `json:"machines"`
}

// A FaultChange is the part of a RecordFaults for one machine.
type FaultChange struct {
	MAC   MAC      `json:"mac"`
	Boot  string   `json:"boot"`
	Found []Fault  `json:"found,omitempty"`
	Ended []string `json:"ended,omitempty"` // IDs
}

// Kind implements Command.
func (RecordFaults) Kind() string { return "fault.record" }

func (c RecordFaults) apply(s State, a entryContext) (State, error) {
	for _, change := range c.Machines {
		r, _, exists := s.faultsToChange(change.MAC)
		if !exists {
			continue
		}
		r.Changed = a.at.UTC()
		r.end(change.Ended, a.at, "")
		for _, f := range change.Found {
			if !slices.Contains(r.Cleared, f.Hardware.ID) {
				f.Since = a.at.UTC()
				r.add(StoredFault{Fault: f, Boot: change.Boot})
			}
		}
		s = s.putFaults(r)
	}
	return s, nil
}

// ClearFaults ends faults of hardware for a person, and has agents forget them.
type ClearFaults struct {
	Machines []ClearedFaults `json:"machines"`
}

// ClearedFaults is the part of a ClearFaults for one machine.
type ClearedFaults struct {
	MAC MAC      `json:"mac"`
	IDs []string `json:"ids"`
}

// Kind implements Command.
func (ClearFaults) Kind() string { return "fault.clear" }

func (c ClearFaults) apply(s State, a entryContext) (State, error) {
	var nodes []string
	for _, cleared := range c.Machines {
		r, node, exists := s.faultsToChange(cleared.MAC)
		if !exists {
			return s, fmt.Errorf("machine %s: %w; no node has it any more, so try again", cleared.MAC, ErrNotFound)
		}
		r.end(cleared.IDs, a.at, cmp.Or(a.author, "unknown"))
		all := slices.Concat(r.Cleared, cleared.IDs)
		r.Cleared = all[max(0, len(all)-MaxStoredFaults-2*MaxFaults):]
		s, nodes = s.putFaults(r), append(nodes, node)
	}
	s.operation = &Operation{Kind: ObjectNode, Name: FoldNames(nodes), Action: "clear faults of"}
	return s, nil
}
