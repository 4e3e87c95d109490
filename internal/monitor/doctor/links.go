package doctor

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/hostaddr"
	"github.com/samara-hpc/samara/internal/monitor/problem"
)

// A link is the way from a boot network to this machine.
type link struct {
	network fleet.Network // before init, only the subnet of the address
	device  net.Interface
	address netip.Addr // of this machine, as nodes use it
	routed  bool       // the network is behind a router

	peer fleet.Controller // set if the link leads from another controller, and not from nodes
}

// client returns the address of a machine at the far end: that of the peer, or else the last one of the network that
// is not this machine's.
func (l link) client() netip.Addr {
	if l.peer.Address.IsValid() {
		return l.peer.Address
	}
	last := l.network.Broadcast().Prev()
	if last == l.address {
		return last.Prev()
	}
	return last
}

// origin describes the far end, and the interface at which its packets arrive.
func (l link) origin() string {
	if l.peer.Address.IsValid() {
		return fmt.Sprintf("controller %s (%s) on %s", l.peer.ID, l.peer.Address, l.device.Name)
	}
	return fmt.Sprintf("%s on %s", l.network.Subnet, l.device.Name)
}

// isIPv6 reports whether the link's packets are IPv6.
func (l link) isIPv6() bool { return l.address.Is6() }

// familiesOf returns the values of isIPv6 among links and the controller's own address, IPv4 first. It is never empty.
func familiesOf(h Head, links []link) (families []bool) {
	for _, ipv6 := range []bool{false, true} {
		isOwn := h.Self.Address.Is6() == ipv6 && (h.Self.Address.IsValid() || len(links) == 0)
		if isOwn || slices.ContainsFunc(links, func(l link) bool { return l.isIPv6() == ipv6 }) {
			families = append(families, ipv6)
		}
	}
	return families
}

// routeTo returns the index of the link through which this machine reaches an address, or -1.
func routeTo(a netip.Addr, own []link) int {
	routes, _ := netlink.RouteGet(a.AsSlice()) // its error means that there is no route
	return slices.IndexFunc(own, func(l link) bool {
		return len(routes) > 0 && l.device.Index == routes[0].LinkIndex && l.isIPv6() == a.Is6()
	})
}

// peerLinks returns the links from the other controllers to which this machine has a route.
func peerLinks(h Head) (links []link, _ error) {
	own, err := ownLinks(h.Self.Address)
	if err != nil || h.Cluster == nil {
		return nil, err
	}
	for _, c := range h.Cluster.Controllers {
		if at := routeTo(c.Address, own); at >= 0 && c.ID != h.Self.ID {
			links = append(links, link{network: own[at].network, device: own[at].device, address: h.Self.Address, peer: c})
		}
	}
	return links, nil
}

// needsAddress is the finding of a check that must know the boot network.
func needsAddress(h Head) Finding {
	if h.Self.Address.IsValid() {
		return Finding{Result: Unchecked, What: "no boot network was found", Fix: "see the check of the address"}
	}
	return Finding{
		Result: Unchecked,
		What:   "it is not known which interface leads to the nodes",
		Fix:    "name this machine's address on the boot network: samara doctor --address ADDRESS",
	}
}

// ownLinks returns a link for each stable address of this machine, and for that of the controller.
func ownLinks(self netip.Addr) (links []link, _ error) {
	all, err := hostaddr.All()
	if err != nil {
		return nil, err
	}
	stable := hostaddr.Stable(all)
	for _, a := range all {
		if !slices.Contains(stable, a) && (a.Addr() != self || a.IsDuplicate() || !self.IsGlobalUnicast()) {
			continue
		}
		device, err := net.InterfaceByIndex(a.Link)
		if err != nil {
			return nil, err
		}
		links = append(links, link{network: fleet.Network{Subnet: a.Masked()}, device: *device, address: a.Addr()})
	}
	return links, nil
}

// findLinks returns the links on which nodes boot, and the findings about this machine's addresses.
func findLinks(h Head) (links []link, findings []Finding) {
	own, err := ownLinks(h.Self.Address)
	if err != nil {
		return nil, []Finding{unchecked("the addresses of this machine cannot be listed", err)}
	}
	if !h.Self.Address.IsValid() && slices.ContainsFunc(own, func(l link) bool { return !l.isIPv6() }) {
		own = slices.DeleteFunc(own, link.isIPv6) // machines often have IPv6 addresses that nobody has asked for
	}
	if h.Self.Address.IsValid() || len(own) == 0 {
		at := slices.IndexFunc(own, func(l link) bool { return l.address == h.Self.Address })
		if at < 0 {
			return nil, []Finding{missingAddress(h.Self.Address)}
		}
		own[0], own[at] = own[at], own[0]
	} else if len(own) > 1 { // one of them may be the site's network, which is to stay closed
		return nil, []Finding{needsAddress(h)}
	}
	links = own[:1]
	if h.Cluster != nil {
		links, findings = linksOfNetworks(h.Cluster.Networks, own)
	}
	var texts []string
	for _, l := range links {
		findings = append(findings, l.faults(h.Interfaces)...)
		texts = append(texts, fmt.Sprintf("%s reaches %s on %s", l.network.Subnet, l.address, l.device.Name))
	}
	if len(texts) == 0 {
		return nil, orPassed(findings, "DHCP is off on all networks")
	}
	return links, orPassed(findings, "%s", strings.Join(texts, ", "))
}

func missingAddress(a netip.Addr) Finding {
	if !a.IsValid() {
		return Finding{Result: Problem, What: "this machine has no IP address", Fix: "give it one on the boot network"}
	}
	if own, _ := hostaddr.Find(a); own.IsDuplicate() {
		return Finding{
			Result: Problem,
			What:   fmt.Sprintf("another machine on the link has the controller's address %s too", a),
			Fix:    "remove it there, then remove it here and add it again",
		}
	}
	return Finding{
		Result: Problem,
		What:   fmt.Sprintf("no interface that nodes can reach has the controller's address %s", a),
		Fix:    "add that address to the network configuration of this machine; ip address shows those it has",
	}
}

// linksOfNetworks returns the link of each boot network. The first of own has the controller's address.
func linksOfNetworks(networks []fleet.Network, own []link) (links []link, findings []Finding) {
	for _, n := range networks {
		if n.DHCP == fleet.DHCPOff && !n.Subnet.Contains(own[0].address) {
			continue
		}
		if at := slices.IndexFunc(own, func(l link) bool { return n.Subnet.Contains(l.address) }); at >= 0 {
			links = append(links, link{network: n, device: own[at].device, address: own[at].address})
			continue
		}
		at := routeTo(n.Broadcast().Prev(), own)
		address := own[0].address
		if at >= 0 && n.IsIPv6() != address.Is6() { // it is served at this machine's address in another of the networks
			address = own[at].address
			if !slices.ContainsFunc(networks, func(via fleet.Network) bool { return via.Subnet.Contains(address) }) {
				at = -1
			}
		}
		if at < 0 || !n.Routed() {
			what := fmt.Sprintf("nodes on network %s (%s) do not reach this machine", n.Name, n.Subnet)
			findings = append(findings, Finding{Result: Warning, What: what, Fix: problem.ReachFix(n)})
			continue
		}
		links = append(links, link{network: n, device: own[at].device, address: address, routed: true})
	}
	return links, findings
}

// faults returns what is wrong with the interface of a link. served are those of samara serve --interface.
func (l link) faults(served []string) []Finding {
	f := Finding{Result: Problem, What: fmt.Sprintf("the interface %s to %s ", l.device.Name, l.network.Subnet)}
	switch {
	case l.device.Flags&net.FlagUp == 0:
		f.What += "is down"
		f.Fix = "bring it up, now and in the network configuration of this machine"
		f.Command = shellLine("ip", "link", "set", l.device.Name, "up")
	case l.device.Flags&net.FlagRunning == 0:
		f.What += "has no carrier"
		f.Fix = "check its cable and its switch port"
	case len(served) > 0 && !slices.Contains(served, l.device.Name):
		f.Result = Warning // another controller may serve that network
		f.What += "is not among those on which the controller answers DHCP"
		f.Fix = "add it to the controller's flag --interface, in " + ServeSettings
	default:
		return nil
	}
	return []Finding{f}
}

// ServeSettings is the file with the flags of the packages' service.
const ServeSettings = "/etc/samara/serve.env"
