package migrate

import (
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/overlay"
)

// FinishWithoutFaults is Finish for the editor that build returns, without the values for which one of Samara's
// overlays fails. Other systems store any text as a route or a name server, and the cluster would refuse the whole
// change for one of them. build is called again after such values were found. replaced are the overlays of Samara that
// the site has its own versions of.
func FinishWithoutFaults(build func() *Editor, replaced []string) (fleet.Edit, []Finding) {
	faults := map[string][]tagvalue.Fault{} // by node
	for {
		e := build()
		e.leaveOutFaults(faults)
		edit, findings := e.Finish()
		found := overlay.ShippedFaults(e.State, e.NodeNames(), replaced)
		if len(found) == 0 {
			return edit, findings
		}
		for node, f := range found {
			faults[node] = append(faults[node], f)
		}
	}
}

// leaveOutFaults removes wrong values of tags and interfaces from nodes. It removes the node if that has not helped, or
// if the fault is in another field: a resource has all mounts or all users. If the cluster has the node already, a
// value that the node cannot be kept from inheriting is first removed from the profile.
func (e *Editor) leaveOutFaults(faults map[string][]tagvalue.Fault) {
	excluded := map[FieldRef][]string{}
	for _, name := range slices.Sorted(maps.Keys(faults)) {
		o, tries := fleet.Object{Node: e.Nodes[name]}, map[string]int{}
		for _, f := range faults[name] {
			from := FieldRef{Ref: o.Ref(), Path: f.Field}
			isOwn := HasField(o, f.Field)
			if profile := e.ProfileWith(o.Node, f.Field); !isOwn && e.Profiles[profile] != nil {
				from.Ref = fleet.Ref{Kind: fleet.ObjectProfile, Name: profile}
			}
			isSingle := strings.HasPrefix(f.Field, "tags.") || strings.HasPrefix(f.Field, "interfaces.")
			_, exists := e.before.Node(name)
			switch {
			case tries[f.Field] == 1 && isSingle && from.Ref != o.Ref() && exists:
				// The node stays in the cluster even if the import leaves it out, and would inherit the wrong value.
				_ = e.Profiles[from.Name].Set(f.Field, "") // it has the field
			case tries[f.Field] > 0 || !isSingle || !isOwn && from.Ref == o.Ref():
				f.Reason = "the node is not imported: " + f.Reason
				delete(e.Nodes, name)
			case isOwn:
				_ = o.Set(f.Field, "") // it has the field
			default:
				excluded[from] = append(excluded[from], name)
			}
			tries[f.Field]++
			e.Note(NotTaken, e.PositionOf(from.Ref, f.Field), o.Ref(), f.Field, f.Reason)
		}
	}
	e.Exclude(excluded)
}
