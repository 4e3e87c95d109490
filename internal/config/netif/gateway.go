package netif

import (
	"net/netip"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// A Family is a version of IP. A node has a default route for each.
type Family int

// The families.
const (
	IPv4 Family = iota
	IPv6
)

func (f Family) has(a netip.Addr) bool { return a.IsValid() && a.Is6() == (f == IPv6) }

// settings returns the address and the gateway that are set for an interface.
func (f Family) settings(i fleet.Interface) (address, gateway netip.Addr) {
	if f == IPv6 {
		return i.IP6, i.Gateway6
	}
	return i.IP, i.Gateway
}

// Gateway returns the gateway of an interface: its own setting, or else that of its network if it is the GatewayOwner.
func (f Family) Gateway(s fleet.State, i fleet.Interface, isOwner bool) netip.Addr {
	address, gateway := f.settings(i)
	if gateway.IsValid() || !isOwner {
		return gateway
	}
	network, _ := s.NetworkOf(address)
	if f == IPv6 && network.Gateway == address { // a router whose primary interface boots over IPv4
		return netip.Addr{}
	}
	return network.Gateway
}

// GatewayOwner returns the name of the interface that takes the gateway of its network; "" if none does.
//
// At overlay version 1 that is the primary interface. From version 2 on, none does if the node's settings have a
// default route, and an interface that the node boots from does if the primary one's network has no gateway.
func (f Family) GatewayOwner(s fleet.State, of fleet.Settings) string {
	primary, _ := s.Primary(of)
	if s.OverlayVersion() == 1 {
		return primary.Name
	}
	if slices.ContainsFunc(of.Interfaces, f.hasDefaultRoute) {
		return ""
	}
	routed := func(i fleet.Interface) bool {
		address, _ := f.settings(i)
		network, _ := s.NetworkOf(address)
		return network.Gateway.IsValid() && network.Gateway != address
	}
	if len(of.Interfaces) > 1 && !routed(primary) && slices.ContainsFunc(of.Interfaces, routed) {
		boot := s.BootInterfaces(of)
		if at := slices.IndexFunc(boot, routed); at >= 0 {
			return boot[at].Name
		}
	}
	return primary.Name
}

// hasDefaultRoute reports whether the settings of an interface give the node a default route. One with a metric does
// not count: it is meant to stand beside another.
func (f Family) hasDefaultRoute(i fleet.Interface) bool {
	address, gateway := f.settings(i)
	if !address.IsValid() || !isUp(i) {
		return false
	}
	for name, value := range i.Tags {
		if roleOf(name, value) == routeTag {
			if r, err := parseRoute(value); err == nil && f.has(r.Via) && r.To.Bits() == 0 && r.Metric == nil {
				return true
			}
		}
	}
	return gateway.IsValid()
}

// routesAll reports whether a link has a static default route.
func (f Family) routesAll(l *Link) bool {
	return l.Up && slices.ContainsFunc(l.Gateways, f.has) || f.hasDefaultRoute(l.from)
}

// chooseDefaultRoutes sets Rerouted, AcceptRA and KernelRA. A static default route replaces those of the boot and of
// router advertisements.
func (p *parser) chooseDefaultRoutes() {
	isStatic := func(f Family) bool { return slices.ContainsFunc(p.Links, f.routesAll) }
	for _, l := range p.Links {
		boot := IPv4
		if l.Boot6 {
			boot = IPv6
		}
		l.Rerouted = l.Boot && !boot.routesAll(l) && isStatic(boot)
		if network, ok := p.state.NetworkOf(l.from.IP6); ok {
			l.AcceptRA = new(!network.NoRouter && !network.Gateway.IsValid() && !isStatic(IPv6))
			l.KernelRA = *l.AcceptRA && p.state.OverlayVersion() >= 4
		}
	}
}
