package fleet

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// gatewayFormat is the first format in which a node may be the gateway of a network.
const gatewayFormat = 11

// GatewayOf returns the gateway of an interface on n: its own setting, or else that of n. It returns none for the
// interface that is itself the gateway.
func (n Network) GatewayOf(i Interface) netip.Addr {
	own := i.Gateway
	if n.IsIPv6() {
		own = i.Gateway6
	}
	if gateway := cmp.Or(own, n.Gateway); gateway != n.AddressOf(i) {
		return gateway
	}
	return netip.Addr{}
}

// checkInterfaceAddress reports why an interface on network n cannot have the address a. Whether it may be the gateway
// depends on the node's profiles, so checkGateway decides that, except in entries of earlier formats.
func (e *editor) checkInterfaceAddress(n Network, a netip.Addr) error {
	if e.oldFormat == 0 || e.oldFormat >= gatewayFormat {
		n.Gateway = netip.Addr{}
	}
	return cmp.Or(e.checkHostAddress(n, a), n.checkOutsideBMCPool(a))
}

// checkGateway refuses the address of a gateway as a resolved node's own address. A node can route a further network,
// but the one that it boots from must work while the node is off.
func (s State) checkGateway(n Node) error {
	primary, _ := s.Primary(n.Settings)
	network, known := s.NetworkOfInterface(primary)
	if !known || !primary.HasAddress(network.Gateway) {
		return nil
	}
	field := "interfaces." + pathKey(primary.Name) + "." + strings.TrimPrefix(AddressFlag(network.Gateway), "--")
	return inField(field, fmt.Errorf("%w address %s: the gateway of network %s; "+
		"a node can be a gateway only on a further interface, not on the primary one that it boots from",
		ErrInvalid, network.Gateway, network.Name))
}

// FormatIn is Entry.Format for an entry that is to be applied to s. It also knows what needs a newer format only
// together with the state: a node that gets the address of a gateway, or the other way round.
func (e Entry) FormatIn(s State) (format int, feature string) {
	format, feature = e.Format()
	edit, isEdit := e.Command.(interface{ makesNodeAGateway(State) bool })
	if isEdit && max(format, s.Format()) < gatewayFormat && edit.makesNodeAGateway(s) {
		return gatewayFormat, "a node as gateway"
	}
	return format, feature
}

// makesNodeAGateway reports whether a node has the address of a gateway after c. No node of s has one.
func (c Edit) makesNodeAGateway(s State) bool {
	replaced := map[Ref]bool{}
	for _, r := range c.Refs() {
		replaced[r] = true
	}
	gateways := map[netip.Addr]bool{}
	for n := range s.Networks() {
		if !replaced[Ref{ObjectNetwork, n.Name}] {
			gateways[n.Gateway] = true
		}
	}
	for _, o := range c.Puts {
		if o.Network == nil || !o.Network.Gateway.IsValid() {
			continue
		}
		if holder, taken := s.ips.get(o.Network.Gateway.AsSlice()); taken && !replaced[Ref{ObjectNode, holder}] {
			return true
		}
		gateways[o.Network.Gateway] = true
	}
	isGateway := func(i Interface) bool { return i.IP.IsValid() && gateways[i.IP] }
	return slices.ContainsFunc(c.Puts, func(o Object) bool {
		return o.Node != nil && slices.ContainsFunc(o.Node.Interfaces, isGateway)
	})
}
