package rules

import (
	"maps"
	"reflect"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/nodesecrets"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A Change is a command that the log would accept, as the states before and after it.
type Change struct {
	Before, After fleet.State
	Edit          fleet.Edit // empty for other commands
	Nodes         []string   // of After, whose settings, overlays, secrets or network it changes; sorted
	Secrets       bool       // whether it changes a shared secret or one of a node
}

// NewChange applies an entry to a copy of a state, without its ID and conditions. The error is the reason why the log
// would refuse it.
func NewChange(s fleet.State, e fleet.Entry) (Change, error) {
	e.ID, e.If = "", nil
	after, err := s.Apply(e, s.Revision()+1)
	if err != nil {
		return Change{}, err
	}
	c := Change{Before: s, After: after}
	c.Edit, _ = e.Command.(fleet.Edit)
	shared, owners := !maps.Equal(secretRevisions(s), secretRevisions(after)), nodesecrets.Owners(e.Command, s, after)
	c.Nodes, c.Secrets = c.touched(shared, owners), shared || len(owners) > 0
	return c, nil
}

// ChangesNodes reports whether a node or a profile differs afterwards.
func (c Change) ChangesNodes() bool {
	return slices.ContainsFunc(c.Edit.Refs(), func(r fleet.Ref) bool {
		return (r.Kind == fleet.ObjectNode || r.Kind == fleet.ObjectProfile) && c.changes(r)
	})
}

// changes reports whether an object that the edit names differs afterwards.
func (c Change) changes(ref fleet.Ref) bool {
	switch o, _ := c.After.Object(ref); {
	case o.Node != nil:
		return o.Node.Revision == c.After.Revision()
	case o.Profile != nil:
		return o.Profile.Revision == c.After.Revision()
	case o.Network != nil:
		return o.Network.Revision == c.After.Revision()
	case o.Overlay != nil:
		return o.Overlay.Revision == c.After.Revision()
	case o.Cluster != nil:
		was, _ := c.Before.Cluster()
		// Templates read nothing else of it.
		return !slices.Equal(was.AuthorizedKeys, o.Cluster.AuthorizedKeys) ||
			!reflect.DeepEqual(was.Services, o.Cluster.Services)
	}
	return true // it is deleted
}

func (c Change) touched(sharedSecrets bool, ownersOfSecrets map[string][]string) []string {
	every := sharedSecrets || c.Before.OverlayVersion() != c.After.OverlayVersion() ||
		c.Before.DisksEnabled() != c.After.DisksEnabled()
	changed := map[string][]string{} // names by kind
	for _, ref := range c.Edit.Refs() {
		if c.changes(ref) {
			changed[ref.Kind] = append(changed[ref.Kind], ref.Name)
		}
	}
	if every || len(changed[fleet.ObjectNetwork])+len(changed[fleet.ObjectCluster]) > 0 {
		return slices.Sorted(slices.Values(overlay.NodeNames(c.After)))
	}
	nodes := slices.DeleteFunc(changed[fleet.ObjectNode], func(name string) bool {
		_, exists := c.After.Node(name)
		return !exists
	})
	nodes = append(nodes, c.After.NodesUsing(changed[fleet.ObjectProfile]...)...)
	nodes = append(nodes, overlay.NodesUsing(c.After, changed[fleet.ObjectOverlay])...)
	for _, owners := range ownersOfSecrets {
		nodes = append(nodes, owners...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

func secretRevisions(s fleet.State) map[string]fleet.Revision {
	all := map[string]fleet.Revision{}
	for f := range s.SecretFiles() {
		all[f.Path] = f.Revision
	}
	return all
}
