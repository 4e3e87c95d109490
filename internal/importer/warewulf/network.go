package warewulf

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// addNetworks adds the networks that nodes have addresses in and the cluster does not have: those of the Warewulf
// server, and those that follow from addresses and netmasks.
func (e *editor) addNetworks() {
	e.addServerNetwork(e.ipv4, e.ipv4.line > 0 || e.ipv6.line == 0)
	e.addServerNetwork(e.ipv6, e.bootsOverIPv6())
	e.noteAdvertisements()
	netmask := fleet.Netmask(24)
	if e.device != nil {
		mask, _ := fleet.ParseNetmask(e.device.Netmask.text) // setDefaults reports a wrong one
		netmask = cmp.Or(mask, netmask)
	}
	for _, name := range e.NodeNames() {
		all := e.interfaces(e.Nodes[name])
		for _, device := range slices.Sorted(maps.Keys(all)) {
			i := all[device]
			address, field := netip.PrefixFrom(i.IP, int(cmp.Or(i.Netmask, netmask))), ".ip"
			if !i.IP.IsValid() && i.IP6.IsGlobalUnicast() && e.ipv6.subnet.IsValid() { // a further address needs no network
				address, field = e.State.Prefix6Of(i), ".ip6"
			}
			if _, known := e.State.NetworkOf(address.Addr()); known || !address.IsValid() {
				continue
			}
			n := fleet.Network{Name: i.Name, Subnet: address.Masked(), DHCP: fleet.DHCPOff}
			e.AddNetwork(e.PositionOf(fleet.Ref{Kind: fleet.ObjectNode, Name: name}, "interfaces."+i.Name+field), n)
		}
	}
}

// bootsOverIPv6 reports whether machines may boot in the server's IPv6 network: Warewulf answers DHCPv6, or the server
// or a node has no IPv4 address. Otherwise the network only has further addresses.
func (e *editor) bootsOverIPv6() bool {
	if !e.ipv6.subnet.IsValid() {
		return false
	}
	for _, n := range e.Nodes {
		if slices.ContainsFunc(n.Interfaces, fleet.Network{Subnet: e.ipv6.subnet}.Has) &&
			!slices.ContainsFunc(n.Interfaces, func(i fleet.Interface) bool { return i.IP.IsValid() }) {
			return true
		}
	}
	return e.ipv6.servesDHCP() || !e.ipv4.subnet.IsValid()
}

// addServerNetwork adds a network of the Warewulf server. If nodes boot there, the server keeps booting them until they
// are moved.
func (e *editor) addServerNetwork(from serverNetwork, boots bool) {
	if from.subnet.IsValid() {
		e.addBootNetwork(from, boots)
	} else if from.line > 0 {
		e.Add(migrate.NotTaken, e.serverFile, from.line, fleet.Ref{}, from.addressKey+", "+from.maskKey,
			"they give no network to boot on; those of this cluster: samara network list")
	}
	if boots && !from.servesDHCP() {
		e.noteOtherDHCP(from)
	}
	e.noteRange(from)
}

func (e *editor) addBootNetwork(from serverNetwork, boots bool) {
	boots = boots && from.address.BitLen() == from.subnet.Addr().BitLen()
	for n := range e.State.Networks() {
		if n.Subnet.Overlaps(from.subnet) {
			if n.Subnet != from.subnet {
				e.Add(migrate.NotTaken, e.serverFile, from.line, fleet.Ref{}, from.maskKey,
					fmt.Sprintf("the server's network is %s; network %s stays %s", from.subnet, n.Name, n.Subnet))
			}
			isReplaced := e.MigrateFrom(from.address) != from.address
			if e.IsFirst && boots && !isReplaced && n.DHCP != fleet.DHCPOff && !n.MigrateFrom.IsValid() {
				e.Add(migrate.NotTaken, "", 0, fleet.Ref{}, "", fmt.Sprintf(
					"two servers would answer the nodes; if %s still boots them: samara network set %s --migrate-from %s",
					from.address, n.Name, from.address))
			}
			return
		}
	}
	n := fleet.Network{Name: from.name, Subnet: from.subnet, DHCP: fleet.DHCPOff}
	if boots {
		n.DHCP, n.MigrateFrom = fleet.DHCPFull, e.MigrateFrom(from.address)
		if !from.servesDHCP() {
			n.DHCP = fleet.DHCPProxy
		}
	}
	if from.servesDHCP() {
		n.Discovery = e.discoveryPool(from, n)
	}
	e.AddNetwork(migrate.Position{File: e.serverFile, Line: from.line}, n)
}

// discoveryPool returns the part of the server's range that a network can give to unknown machines. That is none if
// nodes have some of its addresses.
func (e *editor) discoveryPool(from serverNetwork, n fleet.Network) fleet.Range {
	n.MigrateFrom = from.address
	pool := e.UsablePool(from.addressRange(), n)
	inPool := func(i fleet.Interface) bool { return pool.Contains(n.AddressOf(i)) }
	for _, node := range e.Nodes {
		if pool.Contains(node.BMC.Address) || slices.ContainsFunc(node.Interfaces, inPool) {
			return fleet.Range{}
		}
	}
	return pool
}

// noteAdvertisements notes that the nodes lose their router advertisements with Warewulf's dnsmasq. No file says
// whether a router sends them too, and controllers send none unless the site asks for it.
func (e *editor) noteAdvertisements() {
	n, known := e.State.NetworkOf(e.ipv6.address)
	if e.IsFirst && known && e.ipv6.servesDHCP() && !n.NoRouter && !n.Gateway.IsValid() {
		e.Add(migrate.NotTaken, e.serverFile, e.ipv6.line, fleet.Ref{}, e.ipv6.addressKey, fmt.Sprintf(
			"Warewulf's dnsmasq sends the router advertisements that machines need to boot over IPv6; "+
				"before you stop it, unless a router advertises %s: samara network set %s --no-router", n.Subnet, n.Name))
	}
}

// noteOtherDHCP notes that a third server gives the nodes their addresses, since Warewulf does not.
func (e *editor) noteOtherDHCP(from serverNetwork) {
	reason := "another DHCP server gives the nodes their addresses. " +
		"So that it does not send moved nodes to Warewulf, give it the output of samara network exclusions. "
	if from.address.Is6() {
		reason = "Warewulf answers no DHCPv6 here, so another server must give the nodes their addresses. " +
			"Make it name no boot file for moved nodes. "
	}
	at, field := migrate.Position{File: e.serverFile, Line: from.noDHCP.line}, from.noDHCP.path
	switch n, known := e.State.NetworkOf(from.address); {
	case !known:
		e.Note(migrate.NotTaken, at, fleet.Ref{}, field, reason+"The nodes' network needs --dhcp proxy")
	case n.DHCP == fleet.DHCPProxy:
		e.Note(migrate.Changed, at, fleet.Ref{}, field, reason+"Network "+n.Name+" has --dhcp proxy")
	default:
		e.Suggest(migrate.NetworkChange{
			At:      at,
			Field:   field,
			Reason:  reason + "Controllers must then add only the boot options",
			Network: n.Name,
			Values:  [][2]string{{"dhcp", string(fleet.DHCPProxy)}},
		})
	}
}

// noteRange notes the server's range of addresses, unless a network has it.
func (e *editor) noteRange(from serverNetwork) {
	const what = "addresses for unknown machines: "
	if from.first.text+from.last.text == "" {
		return
	}
	at, field := migrate.Position{File: e.serverFile, Line: cmp.Or(from.first.line, from.last.line)}, from.rangeKeys
	n, known := e.State.NetworkOf(from.address)
	switch {
	case !from.servesDHCP():
		e.Note(migrate.NotTaken, at, fleet.Ref{}, field, unread)
		return
	case !known:
		e.Note(migrate.NotTaken, at, fleet.Ref{}, field, what+"there is no network for them")
		return
	}
	switch pool := e.discoveryPool(from, n); {
	case pool.IsZero():
		e.Note(migrate.NotTaken, at, fleet.Ref{}, field, fmt.Sprintf(what+"nodes have some of them, or they are no "+
			"range of the network; samara network set %s --discovery FIRST-LAST", n.Name))
	case pool == n.Discovery:
		e.NoteShortened(at, field, from.addressRange(), pool)
	default:
		e.Suggest(migrate.NetworkChange{
			At:      at,
			Field:   field,
			Reason:  what + "the network stays as it is; for the part of the range that it can use",
			Network: n.Name,
			Values:  [][2]string{{"discovery", pool.String()}},
		})
	}
}
