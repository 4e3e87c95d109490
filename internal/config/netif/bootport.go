package netif

import (
	"bytes"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// maxPortNames limits Link.PortNames, which are part of the kernel's command line.
const maxPortNames = 8

// BootPortNames returns the Link.PortNames of the interface that a machine boots from.
func BootPortNames(s fleet.State, plan fleet.BootPlan) []string {
	for _, l := range Parse(s, plan.Node.Settings).Links {
		if l.from.Name == plan.Interface.Name {
			return l.PortNames
		}
	}
	return nil
}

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
			mayHaveMAC := port.MAC == nil || bytes.Equal(port.MAC, l.MAC)
			if mayHaveMAC && port.Device != "" && len(l.PortNames) < maxPortNames {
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
