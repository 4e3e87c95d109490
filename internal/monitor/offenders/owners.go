package offenders

import (
	"cmp"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A machine is the hardware that an event was about.
type machine struct {
	node   string // the node that it is now, or that it was at the time of the event if it is gone
	isGone bool   // it was replaced, or its node was deleted
}

// owners finds the machine that had a node's name at some time. A machine is known by its MAC address, so it keeps its
// incidents through a rename or a swap of names. Changes that the history has dropped are not seen.
type owners struct {
	state   fleet.State
	changes map[string][]nodeChange // by the node's name, the latest first
}

// A nodeChange is a change of a node, with the machine that had the name until then.
type nodeChange struct {
	at     time.Time
	before machine
}

func newOwners(state fleet.State) owners {
	o := owners{state, map[string][]nodeChange{}}
	for r := range state.History() {
		for _, c := range r.Changed {
			if c.Kind == fleet.ObjectNode {
				o.changes[c.Name] = append(o.changes[c.Name], nodeChange{r.At, o.machineOf(c.Name, c.Before.Node)})
			}
		}
	}
	return o
}

// machineOf returns the machine of an earlier version of a node, which is nil if the name was not in use.
func (o owners) machineOf(name string, was *fleet.Node) machine {
	if was != nil {
		primary, _ := o.state.Primary(was.Settings)
		mac := primary.MAC
		for _, i := range was.Interfaces {
			mac = cmp.Or(mac, i.MAC)
		}
		if n, ok := o.state.NodeByMAC(mac); ok {
			return machine{node: n.Name}
		}
	}
	return machine{node: name, isGone: true}
}

func (o owners) machineAt(name string, at time.Time) machine {
	_, exists := o.state.Node(name)
	m := machine{node: name, isGone: !exists}
	for _, c := range o.changes[name] {
		if !c.at.After(at) {
			break
		}
		m = c.before
	}
	return m
}
