package fleet

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// A Replacement is the request of a technician to give a node in maintenance the identity of its new parts. It has no
// effect. It ends with the maintenance, or with the Edit by which an operator gives the node all that it asks for.
type Replacement struct {
	MACs        map[string]MAC `json:"macs,omitempty"`        // by the name of the interface
	Certificate string         `json:"certificate,omitempty"` // see BMC.Certificate

	// RequestReplacement sets these fields.
	Author   string    `json:"author,omitempty"`
	At       time.Time `json:"at,omitzero"`
	Revision Revision  `json:"revision,omitempty"`
}

// isMetBy reports whether a node has all that r asks for.
func (r *Replacement) isMetBy(n Node) bool {
	for name, mac := range r.MACs {
		if !slices.ContainsFunc(n.Interfaces, func(i Interface) bool { return i.Name == name && i.MAC == mac }) {
			return false
		}
	}
	return r.Certificate == "" || r.Certificate == n.BMC.Certificate
}

func (r *Replacement) check(n Node) error {
	for _, name := range slices.Sorted(maps.Keys(r.MACs)) {
		if !slices.ContainsFunc(n.Interfaces, func(i Interface) bool { return i.Name == name }) {
			return fmt.Errorf("interface %.40q of node %s: %w; samara node show %[2]s", name, n.Name, ErrNotFound)
		}
	}
	if r.Certificate != "" && !isFingerprint(r.Certificate) {
		return fmt.Errorf("%w fingerprint %.80q: want 64 hexadecimal digits", ErrInvalid, r.Certificate)
	}
	if r.isMetBy(n) {
		return fmt.Errorf("%w request: node %s has all of that already", ErrInvalid, n.Name)
	}
	return nil
}

// RequestReplacement sets Maintenance.Replacement of a node, in the place of an earlier one. With nil it removes that.
type RequestReplacement struct {
	Node        string       `json:"node"`
	Replacement *Replacement `json:"replacement,omitempty"`
}

// Kind implements Command.
func (RequestReplacement) Kind() string { return "repair.request" }

func (c RequestReplacement) apply(s State, a entryContext) (State, error) {
	m, ok := s.Maintenance(c.Node)
	if !ok {
		return s, fmt.Errorf("maintenance of %.80s: %w; samara maintenance list shows all", c.Node, ErrNotFound)
	}
	m.Replacement = nil
	s.operation = &Operation{Kind: ObjectNode, Name: c.Node, Action: "cancel replacement for"}
	if r := c.Replacement; r != nil {
		n, _ := s.Node(c.Node)
		if err := r.check(n); err != nil {
			return s, err
		}
		m.Replacement = &Replacement{r.MACs, r.Certificate, a.author, a.at.UTC(), a.rev}
		s.operation.Action = "request replacement for"
	}
	return s.putMaintenance(m), nil
}

// settleReplacements follows each command, and ends the requests that it has met.
func (s State) settleReplacements() State {
	for c := s.pending; c != nil && s.maintenance.len() > 0; c = c.next {
		m, _ := s.Maintenance(c.value.Name)
		if n, _ := s.Node(m.Node); m.Replacement != nil && m.Replacement.isMetBy(n) {
			m.Replacement = nil
			s = s.putMaintenance(m)
		}
	}
	return s
}
