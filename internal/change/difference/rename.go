package difference

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A Rename is a change that gave the MAC and IP addresses of one node to a node of another name. The log has no
// command for it: "node rename" deletes a node and adds one, and an edit may swap the names of two.
type Rename struct {
	From, To NodeID // before and after the change
	Revision fleet.Revision
	At       time.Time
	Reused   bool // the node From still exists, for another machine

	Addresses []netip.Addr // of the machine, if Reused
}

// A NodeID distinguishes a node from others that had its name.
type NodeID struct {
	Name    string
	Created fleet.Revision
}

// renamesIn returns the renames among the changes of one record.
func renamesIn(record fleet.Record) []Rename {
	var left []fleet.Change
	arrived := map[string]*fleet.Node{}
	for _, c := range record.Changed {
		was, is := c.Before.Node, c.After.Node
		if was != nil && is != nil && slices.EqualFunc(was.Interfaces, is.Interfaces, sameAddresses) {
			continue
		}
		if was != nil {
			left = append(left, c)
		}
		if key := machineOf(is); key != "" {
			arrived[key] = is
		}
	}
	var all []Rename
	for _, c := range left {
		from := c.Before.Node
		to := arrived[machineOf(from)]
		if to == nil || to.Name == c.Name {
			continue
		}
		r := Rename{From: NodeID{from.Name, from.Created}, To: NodeID{to.Name, to.Created},
			Revision: record.Revision, At: record.At, Reused: c.After.Node != nil}
		if r.Reused {
			for _, i := range from.Interfaces {
				r.Addresses = append(r.Addresses, i.IP, i.IP6)
			}
		}
		all = append(all, r)
	}
	return all
}

// FollowRenames returns an edit that also takes the holds, maintenances, silences and secrets of the nodes that it
// renames along. The edit is unchanged if they have none, so that such a rename does not raise the cluster's format.
func FollowRenames(s fleet.State, e fleet.Edit, now time.Time) fleet.Edit {
	silenced := map[string]bool{}
	for _, one := range s.Silences(now) {
		for _, name := range one.Nodes {
			silenced[name] = true
		}
	}
	follows := func(name string) bool {
		return silenced[name] || s.HeldAt(name) != 0 || s.InMaintenance(name) || len(s.NodeSecrets(name).Files) > 0
	}
	refs := e.Refs()
	if len(e.Renames) > 0 || !slices.ContainsFunc(refs, func(r fleet.Ref) bool { return follows(r.Name) }) {
		return e
	}
	newNames := newNodeNames(s, refs, func(at int) fleet.Object {
		if at < len(e.Puts) {
			return e.Puts[at]
		}
		return fleet.Object{}
	})
	for _, from := range slices.Sorted(maps.Keys(newNames)) {
		if follows(from) {
			e.Renames = append(e.Renames, fleet.Rename{From: from, To: newNames[from]})
		}
	}
	return e
}

// NewNodeNames returns the later names of the nodes among some objects that were renamed between two states, by their
// earlier names.
func NewNodeNames(before, after fleet.State, changed []fleet.Ref) map[string]string {
	return newNodeNames(before, changed, func(at int) fleet.Object {
		o, _ := after.Object(changed[at])
		return o
	})
}

// newNodeNames takes what each of the changed objects becomes from a function, which gets its index.
func newNodeNames(before fleet.State, changed []fleet.Ref, becomes func(at int) fleet.Object) map[string]string {
	var record fleet.Record
	for at, r := range changed {
		if r.Kind == fleet.ObjectNode {
			c := fleet.Change{Kind: r.Kind, Name: r.Name, After: becomes(at)}
			c.Before, _ = before.Object(r)
			record.Changed = append(record.Changed, c)
		}
	}
	newNames := map[string]string{}
	for _, r := range NewNames(record.Changed) {
		newNames[r.From] = r.To
	}
	for _, r := range renamesIn(record) { // which also finds swaps
		newNames[r.From.Name] = r.To.Name
	}
	return newNames
}

func sameAddresses(a, b fleet.Interface) bool {
	return a.MAC == b.MAC && mainAddress(a) == mainAddress(b)
}

// mainAddress returns the IPv4 address of an interface, or else its IPv6 address. A record has no networks to tell
// which of the two the node boots with.
func mainAddress(i fleet.Interface) netip.Addr { return cmp.Or(i.IP, i.IP6) }

// machineOf returns the MAC addresses of a node with their IP addresses, as a key. It is "" if there are none.
func machineOf(n *fleet.Node) string {
	if n == nil {
		return ""
	}
	var ports []string
	for _, i := range n.Interfaces {
		if i.MAC != (fleet.MAC{}) {
			ports = append(ports, i.MAC.String()+"="+mainAddress(i).String())
		}
	}
	slices.Sort(ports)
	return strings.Join(ports, " ")
}

// Renames is an index of the renames in the history of a cluster. It keeps those that leave the history later. The zero
// value is ready, and its methods may be called from any goroutine.
type Renames struct {
	mu      sync.Mutex
	indexed fleet.Revision      // the last change that was read
	from    map[string][]Rename // by the old name, oldest first
}

// Follow returns the renames of a machine, oldest first, since it enrolled as the node with that name and
// fleet.Node.Created.
func (x *Renames) Follow(s fleet.State, name string, created fleet.Revision, enrolled time.Time) []Rename {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.update(s)
	var path []Rename
	for {
		at := slices.IndexFunc(x.from[name], func(r Rename) bool {
			switch {
			case r.From.Created != created || r.Revision > s.Revision():
				return false
			case len(path) > 0:
				return r.Revision > path[len(path)-1].Revision
			}
			return !r.Reused || enrolled.Before(r.At) // a later boot is one of the other machine
		})
		if at < 0 {
			return path
		}
		next := x.from[name][at]
		path, name, created = append(path, next), next.To.Name, next.To.Created
	}
}

// update reads the records that are new in a state.
func (x *Renames) update(s fleet.State) {
	if s.LastChange() <= x.indexed {
		return
	}
	var found []Rename
	for record := range s.History() {
		if record.Revision <= x.indexed {
			break
		}
		found = append(found, renamesIn(record)...)
	}
	if x.from == nil {
		x.from = map[string][]Rename{}
	}
	for _, r := range slices.Backward(found) {
		x.from[r.From.Name] = append(x.from[r.From.Name], r)
	}
	x.indexed = s.LastChange()
}
