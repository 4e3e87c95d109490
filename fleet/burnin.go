package fleet

import (
	"fmt"
	"slices"
	"time"
)

// A Machine is what the state keeps about the hardware of a node that has the setting burn_in. A MAC address
// identifies it, so it stays with the hardware when a node is renamed or gets another machine.
type Machine struct {
	MAC MAC `json:"mac"`

	Due     string   `json:"due,omitempty"`     // the operation for which its next boot has a burn-in, or BurnInOfNew
	Ordered Revision `json:"ordered,omitempty"` // when an operation last set Due

	BurnIns []BurnIn `json:"burn_ins,omitempty"` // the last maxBurnIns, the oldest first
}

// BurnInOfNew is why a machine gets a burn-in that has never been in service.
const BurnInOfNew = "new machine"

// A BurnIn is the result of the long checks of one boot.
type BurnIn struct {
	Node string    `json:"node"`
	Boot string    `json:"boot"` // its ID
	At   time.Time `json:"at"`
	Why  string    `json:"why"` // as Machine.Due
	BurnInReport
}

// A BurnInOrder has the long checks that a boot must pass before its node takes jobs.
type BurnInOrder struct {
	Ordered  Revision          `json:"ordered,omitempty"` // as in Machine
	Commands map[string]string `json:"commands"`          // by name
	Timeout  time.Duration     `json:"timeout_ns"`        // the time that each command has
}

// A BurnInReport is how far a boot is with a BurnInOrder. It is zero if the boot has not begun one.
type BurnInReport struct {
	Ordered Revision `json:"ordered,omitempty"` // as in the order
	Running string   `json:"running,omitempty"` // the name of the check that runs
	Passed  string   `json:"passed,omitempty"`  // the names of those that have passed, separated by blanks
	Failure string   `json:"failure,omitempty"` // the check that has failed, and how
	Seconds int64    `json:"seconds,omitempty"` // how long the finished checks took
}

// Ended reports whether all checks have passed, or one has failed.
func (r BurnInReport) Ended() bool { return r != BurnInReport{} && r.Running == "" }

// Limits on burn-in.
const (
	maxBurnIns           = 10
	defaultBurnInTimeout = 24 * time.Hour
)

// MachineOf returns the machine of a node. If the state has no record of it, the result has only its MAC address, which
// is zero for a node without one.
func (s State) MachineOf(n Node) (m Machine, known bool) {
	for _, i := range n.Interfaces {
		if stored, ok := s.machines.get(i.MAC[:]); ok {
			return *stored, true
		}
		if m.MAC == (MAC{}) {
			m.MAC = i.MAC
		}
	}
	return m, false
}

// HasBurnIn reports whether a node of s has the setting burn_in.
func (s State) HasBurnIn(n Node) bool {
	return lastValue(s, n, func(s Settings) bool { return len(s.BurnIn) > 0 })
}

// BurnInDue returns why the next boot of a resolved node has a burn-in, or "".
func (s State) BurnInDue(n Node) string {
	if len(n.BurnIn) == 0 {
		return ""
	}
	if m, known := s.MachineOf(n); known {
		return m.Due
	}
	return BurnInOfNew
}

// BurnInOf returns Manifest.BurnIn of a resolved node.
func (s State) BurnInOf(n Node) *BurnInOrder {
	if s.BurnInDue(n) == "" {
		return nil
	}
	timeout, err := time.ParseDuration(n.BurnInTimeout)
	if err != nil { // it is not set
		timeout = defaultBurnInTimeout
	}
	m, _ := s.MachineOf(n)
	return &BurnInOrder{Ordered: m.Ordered, Commands: n.BurnIn, Timeout: timeout}
}

func (s State) putMachine(m Machine) State {
	s.machines = s.machines.put(m.MAC[:], &m)
	return s
}

// orderBurnIn gives the next boots of a node a burn-in until one passes, if the node has such checks.
func (s State) orderBurnIn(node, operation string, rev Revision) State {
	n, _ := s.Resolve(node)
	m, _ := s.MachineOf(n)
	if len(n.BurnIn) == 0 || m.MAC == (MAC{}) {
		return s
	}
	m.Due, m.Ordered = operation, rev
	return s.putMachine(m)
}

// RecordBurnIns records what nodes have reported of their burn-ins. It ignores results that it has, and those of
// machines that no node has.
type RecordBurnIns struct {
	Results []MachineResult `json:"results"`
}

// A MachineResult is the part of a RecordBurnIns for one machine. Without a report, it says that the machine was in
// service before its node got the setting burn_in, and so is not new.
type MachineResult struct {
	MAC    MAC          `json:"mac"`
	Boot   string       `json:"boot"`
	Report BurnInReport `json:"report,omitzero"`
}

// Kind implements Command.
func (RecordBurnIns) Kind() string { return "burnin.record" }

func (c RecordBurnIns) apply(s State, a entryContext) (State, error) {
	for _, r := range c.Results {
		if max(len(r.Boot), len(r.Report.Running), len(r.Report.Passed), len(r.Report.Failure)) > MaxReportText {
			return s, fmt.Errorf("%w burn-in of %s: a text has more than %d bytes", ErrInvalid, r.MAC, MaxReportText)
		}
		n, exists := s.NodeByMAC(r.MAC)
		m, known := s.MachineOf(n)
		if !exists || m.HasBurnIn(r.Boot) {
			continue
		}
		if r.Report.Ended() {
			if !known {
				m.Due = BurnInOfNew
			}
			earlier := m.BurnIns[max(0, len(m.BurnIns)+1-maxBurnIns):]
			m.BurnIns = append(slices.Clip(earlier), BurnIn{n.Name, r.Boot, a.at.UTC(), m.Due, r.Report})
			if r.Report.Failure == "" && r.Report.Ordered == m.Ordered {
				m.Due = ""
			}
		}
		s = s.putMachine(m)
	}
	return s, nil
}

// HasBurnIn reports whether m has the result of the boot with that ID.
func (m Machine) HasBurnIn(boot string) bool {
	return slices.ContainsFunc(m.BurnIns, func(b BurnIn) bool { return b.Boot == boot })
}
