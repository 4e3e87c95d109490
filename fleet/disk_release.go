package fleet

import (
	"fmt"
	"slices"
)

// A DiskRelease lets the wipe settings of a node erase some data that Samara has not made for that purpose.
type DiskRelease struct {
	Node string `json:"node"`

	// Data has an id for each disk or partition, which stands for that very device and for what it held when it was
	// released. A release without any ends the one that the node has.
	Data []string `json:"data,omitempty"`
}

// maxReleased bounds the devices in a DiskRelease.
const maxReleased = 4096

// ReleasedData returns DiskRelease.Data of a node. It must not be changed.
func (s State) ReleasedData(node string) []string {
	r, _ := found(s.releases, node)
	return r.Data
}

// withReleases replaces the releases of some nodes.
func (s State) withReleases(all []DiskRelease) (State, error) {
	for _, r := range all {
		if _, ok := s.Node(r.Node); !ok {
			return s, fmt.Errorf("node %s: %w", r.Node, ErrNotFound)
		}
		isInvalid := func(id string) bool { return checkID("data", id) != nil }
		if len(r.Data) > maxReleased || slices.ContainsFunc(r.Data, isInvalid) {
			return s, fmt.Errorf("%w release of node %s: want at most %d ids of data", ErrInvalid, r.Node, maxReleased)
		}
		if len(r.Data) == 0 {
			s.releases = s.releases.drop([]byte(r.Node))
		} else {
			store(&s.releases, r.Node, &r)
		}
	}
	return s, nil
}

// ReleaseDisks replaces the releases of some nodes.
type ReleaseDisks struct {
	Nodes []DiskRelease `json:"nodes"`
}

// Kind implements Command.
func (ReleaseDisks) Kind() string { return "disks.release" }

func (c ReleaseDisks) apply(s State, _ entryContext) (State, error) {
	if len(c.Nodes) == 0 {
		return s, fmt.Errorf("%w release: it names no node", ErrInvalid)
	}
	var names []string
	action := "cancel disk release of"
	for _, r := range c.Nodes {
		names = append(names, r.Node)
		if len(r.Data) > 0 {
			action = "release disks of"
		}
	}
	s.operation = &Operation{Kind: ObjectNode, Name: FoldNames(names), Action: action}
	return s.withReleases(c.Nodes)
}
