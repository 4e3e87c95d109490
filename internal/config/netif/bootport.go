package netif

import (
	"bytes"
	"net"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// Limits on Link.PortNames and BootLinks, which are part of the kernel's command line.
const (
	maxPortNames = 8
	maxBootLinks = 8
)

// BootPortNames returns the Link.PortNames of the interface that a machine boots from.
func BootPortNames(s fleet.State, plan fleet.BootPlan) []string {
	for _, l := range Parse(s, plan.Node.Settings).Links {
		if l.from.Name == plan.Interface.Name {
			return l.PortNames
		}
	}
	return nil
}

// BootLinks returns the VLANs, bonds and bridges between the port that a machine boots from and its address, the lowest
// first. It is nil unless the switch may need one of them: a VLAN, or a bond with LACP.
func BootLinks(s fleet.State, plan fleet.BootPlan) []*Link {
	all := Parse(s, plan.Node.Settings).Links
	at := slices.IndexFunc(all, func(l *Link) bool { return l.from.Name == plan.Interface.Name })
	if at < 0 {
		return nil
	}
	var links []*Link
	top := all[at]
	if top.Kind == Ethernet && top.Master != nil { // a port with an address for the boot
		links = []*Link{top.Master}
	}
	for l := top; l != nil && !l.physical(); l = l.below(top.MAC) {
		links = slices.Insert(links, 0, l)
	}
	isFaulty := func(l *Link) bool { return l.Device == "" || l.Kind == VLAN && l.VLAN == 0 }
	isNeeded := func(l *Link) bool { return l.Kind == VLAN || l.Bond.Mode == "802.3ad" }
	if len(links) > maxBootLinks || slices.ContainsFunc(links, isFaulty) || !slices.ContainsFunc(links, isNeeded) {
		return nil
	}
	return links
}

// below returns the next link on the way from l to the port with a MAC address, or nil.
func (l *Link) below(mac net.HardwareAddr) *Link {
	for _, member := range l.Members {
		if slices.ContainsFunc(member.ports(), func(port *Link) bool { return port.mayHave(mac) }) {
			return member
		}
	}
	return l.Parent
}

// mayHave reports whether the settings of a port leave it open that it has a MAC address.
func (l *Link) mayHave(mac net.HardwareAddr) bool { return l.MAC == nil || bytes.Equal(l.MAC, mac) }

// nameBootPorts sets PortNames. Before overlay version 3 the boot port keeps the name that the kernel gave it.
func (p *parser) nameBootPorts() {
	if p.state.OverlayVersion() < 3 {
		return
	}
	for _, l := range p.Links {
		if l.MAC == nil || !p.state.AddressOf(l.from).IsValid() {
			continue
		}
		for _, port := range l.ports() {
			if port.mayHave(l.MAC) && port.Device != "" && len(l.PortNames) < maxPortNames {
				l.PortNames = append(l.PortNames, port.Device)
			}
		}
	}
}

// ports returns the Ethernet ports that carry the packets of l, the primary one of a bond first.
func (l *Link) ports() (ports []*Link) {
	switch {
	case l.Kind == Ethernet:
		return []*Link{l}
	case l.Parent != nil:
		return l.Parent.ports()
	}
	for _, member := range l.Members {
		at := len(ports)
		if member == l.Bond.Primary {
			at = 0
		}
		ports = slices.Insert(ports, at, member.ports()...)
	}
	return ports
}

// BootOrder returns the interfaces that a resolved node may boot from, the primary one first.
func BootOrder(state fleet.State, n fleet.Node) []fleet.Interface {
	boot := state.BootInterfaces(n.Settings)
	primary, _ := state.Primary(n.Settings)
	if at := slices.IndexFunc(boot, func(i fleet.Interface) bool { return i.Name == primary.Name }); at > 0 {
		return slices.Insert(slices.Delete(boot, at, at+1), 0, primary)
	}
	return boot
}
