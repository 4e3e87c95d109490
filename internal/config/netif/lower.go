package netif

import (
	"slices"
	"strings"
)

// ethernetMTU is the MTU of a port or bond that has no other in its settings.
const ethernetMTU = 1500

// lower returns the links that directly carry the packets of a VLAN, a bond or a bridge.
func (l *Link) lower() []*Link {
	if l.Kind == VLAN && l.Parent != nil {
		return []*Link{l.Parent}
	}
	return l.Members
}

func (l *Link) inBond() bool { return l.Master != nil && l.Master.Kind == Bond }

// effectiveMTU returns the MTU that a link has on the node, or for InfiniBand in datagram mode the largest that it can
// have. The kernel gives a port the MTU of its bond, and a VLAN or a bridge the smallest of the devices below it.
func (l *Link) effectiveMTU() int {
	switch {
	case l.MTU != 0:
		return l.MTU
	case l.Kind == InfiniBand:
		return maxDatagramMTU
	case l.inBond():
		return l.Master.effectiveMTU()
	case l.Kind == Bond, len(l.lower()) == 0:
		return ethernetMTU
	}
	var mtus []int
	for _, lower := range l.lower() {
		mtus = append(mtus, lower.effectiveMTU())
	}
	return slices.Min(mtus)
}

// checkLower warns if the links below a VLAN, a bond or a bridge lack what that needs of them. These are warnings,
// since a user sets one interface after the other.
func (p *parser) checkLower(l *Link) {
	lower := l.lower()
	if len(lower) == 0 {
		return
	}
	names := func(keep func(*Link) bool) string {
		var found []string
		for _, o := range lower {
			if keep(o) {
				found = append(found, o.Name)
			}
		}
		return strings.Join(found, " and ")
	}
	mtu := l.effectiveMTU()
	if small := names(func(o *Link) bool { return o.effectiveMTU() < mtu }); small != "" {
		p.warn(l, "mtu", "%d is more than the MTU of %s below it; set the MTU %[1]d there too", mtu, small)
	} else if large := names(func(o *Link) bool { return o.MTU > mtu }); large != "" && l.Kind == Bond {
		p.warn(l, "mtu", "a bond gives its own MTU, %d, to its ports, so the larger one of %s has no effect; "+
			"give the bond and its ports the same MTU", mtu, large)
	}
	if l.Up && !slices.ContainsFunc(lower, func(o *Link) bool { return o.Up }) {
		p.warn(l, "onboot", "the interface may stay down, because onboot is false for %s below it; unset that",
			names(func(o *Link) bool { return !o.Up }))
	}
	fabric := names(func(o *Link) bool { return o.Kind == InfiniBand })
	if others := names(func(o *Link) bool { return o.Kind != InfiniBand }); fabric != "" && others != "" {
		p.warn(l, "type", "a bond cannot have both InfiniBand (%s) and Ethernet (%s); "+
			"correct the type or the tag master of these ports", fabric, others)
	}
}
