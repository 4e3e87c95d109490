package warewulf

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// addNetworks adds the networks that nodes have addresses in and the cluster does not have: that of the Warewulf server, and those
// that follow from addresses and netmasks.
func (e *editor) addNetworks() {
	if subnet, ok := e.server.subnet(); ok {
		e.addBootNetwork(subnet)
	} else if line := max(e.server.Ipaddr.line, e.server.Netmask.line, e.server.Network.line); line > 0 {
		e.Add(migrate.NotTaken, e.serverFile, line, fleet.Ref{}, "ipaddr, netmask",
			"they give no network to boot on; those of this cluster: samara network list")
	}
	e.noteRange()
	netmask := fleet.Netmask(24)
	if e.device != nil {
		mask, _ := fleet.ParseNetmask(e.device.Netmask.text) // setDefaults reports a wrong one
		netmask = cmp.Or(mask, netmask)
	}
	for _, name := range e.NodeNames() {
		all := e.interfaces(e.Nodes[name])
		for _, device := range slices.Sorted(maps.Keys(all)) {
			i := all[device]
			if _, known := e.State.NetworkOf(i.IP); known || !i.IP.IsValid() {
				continue
			}
			if i.Netmask == 0 {
				i.Netmask = netmask
			}
			n := fleet.Network{Name: i.Name, Subnet: netip.PrefixFrom(i.IP, int(i.Netmask)).Masked(), DHCP: fleet.DHCPOff}
			e.AddNetwork(e.PositionOf(fleet.Ref{Kind: fleet.ObjectNode, Name: name}, "interfaces."+i.Name+".ip"), n)
		}
	}
}

// addBootNetwork adds the network of the Warewulf server, which keeps booting nodes until they are moved.
func (e *editor) addBootNetwork(subnet netip.Prefix) {
	line := e.server.Ipaddr.line
	for n := range e.State.Networks() {
		if n.Subnet.Overlaps(subnet) {
			if n.Subnet != subnet {
				e.Add(migrate.NotTaken, e.serverFile, line, fleet.Ref{}, "netmask",
					fmt.Sprintf("the server's network is %s; network %s stays %s", subnet, n.Name, n.Subnet))
			}
			if e.IsFirst && e.Server.Is4() && n.DHCP != fleet.DHCPOff && !n.MigrateFrom.IsValid() {
				e.Add(migrate.NotTaken, "", 0, fleet.Ref{}, "", fmt.Sprintf(
					"two servers would answer the nodes; if %s still boots them: samara network set %s --migrate-from %s",
					e.Server, n.Name, e.Server))
			}
			return
		}
	}
	n := fleet.Network{Name: "boot", Subnet: subnet, DHCP: fleet.DHCPOff}
	if e.Server.Is4() {
		n.DHCP, n.MigrateFrom = fleet.DHCPFull, e.Server
	}
	if pool, ok := e.discoveryPool(); ok {
		n.Discovery = pool
	}
	e.AddNetwork(migrate.Position{File: e.serverFile, Line: line}, n)
}

// discoveryPool returns the server's range of addresses, and whether it is valid and free for unknown machines.
func (e *editor) discoveryPool() (fleet.Range, bool) {
	pool, err := fleet.ParseRange(e.server.DHCP.RangeStart.text + "-" + e.server.DHCP.RangeEnd.text)
	inPool := func(i fleet.Interface) bool { return pool.Contains(i.IP) }
	return pool, err == nil && !slices.ContainsFunc(e.NodeNames(), func(name string) bool {
		return pool.Contains(e.Nodes[name].BMC.Address) || slices.ContainsFunc(e.Nodes[name].Interfaces, inPool)
	})
}

// noteRange notes the server's range of addresses, unless a network has it.
func (e *editor) noteRange() {
	first, last := e.server.DHCP.RangeStart, e.server.DHCP.RangeEnd
	pool, usable := e.discoveryPool()
	n, known := e.State.NetworkOf(e.Server)
	if first.text+last.text == "" || usable && n.Discovery == pool {
		return
	}
	reason, remedy := "the network stays as it is", phrase.ShellWord(first.text+"-"+last.text)
	switch {
	case !usable:
		reason, remedy = "nodes have some of them, or they are no range", "FIRST-LAST"
	case !known:
		reason = "there is no network for them"
	}
	e.Add(migrate.NotTaken, e.serverFile, cmp.Or(first.line, last.line), fleet.Ref{}, "dhcp.range start, dhcp.range end",
		fmt.Sprintf("addresses for unknown machines: %s; samara network set %s --discovery %s",
			reason, cmp.Or(n.Name, "NETWORK"), remedy))
}
