package rules

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// NetworkWarnings returns what a change leaves wrong with IPv6 networks and their nodes. addresses returns the further
// addresses of controllers, by their ids. It may be nil if these are not known.
func NetworkWarnings(c Change, addresses func() map[string]fleet.Addresses) (warnings []string) {
	if !usesIPv6(c.After) {
		return nil
	}
	for n := range c.After.Networks() {
		was, _ := c.Before.Network(n.Name)
		if advertisesWithoutDHCP(n) && !advertisesWithoutDHCP(was) {
			warnings = append(warnings, fmt.Sprintf("network %s has no_router, but DHCP is off: controllers on its "+
				"link tell machines to use DHCPv6, so machines boot there only if another server answers it", n.Name))
		}
	}
	warnings = append(warnings, addressesWithoutNetwork(c)...)
	if addresses != nil {
		warnings = append(warnings, unservedNetworks(c, sync.OnceValue(addresses))...)
	}
	return warnings
}

// usesIPv6 reports whether the controllers or one of the networks have IPv6 addresses.
func usesIPv6(s fleet.State) bool {
	cluster, _ := s.Cluster()
	return slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool { return c.Address.Is6() }) ||
		slices.ContainsFunc(slices.Collect(s.Networks()), fleet.Network.IsIPv6)
}

func advertisesWithoutDHCP(n fleet.Network) bool { return n.NoRouter && n.DHCP == fleet.DHCPOff }

// addressesWithoutNetwork warns of nodes that get an IPv6 address outside all networks, and have no other to boot with.
// The state refuses that mistake only for IPv4.
func addressesWithoutNetwork(c Change) []string {
	var names []string
	var example netip.Addr
	for n := range nodestate.Resolve(c.After, c.Nodes) {
		primary, _ := c.After.Primary(n.Settings)
		if !primary.IP6.IsValid() || c.After.AddressOf(primary).IsValid() {
			continue
		}
		if _, had := c.Before.NodeByIP(primary.IP6); !had {
			names, example = append(names, n.Name), primary.IP6
		}
	}
	if len(names) == 0 {
		return nil
	}
	reason := "in no network; correct --ip6, or: samara network add NAME --subnet SUBNET"
	if example.IsLinkLocalUnicast() {
		reason = "link-local; set --ip6 to an address in one of the cluster's networks"
	}
	return []string{fmt.Sprintf("%s cannot boot, because addresses such as %s are %s",
		fleet.NodeRange(names), example, reason)}
}

// unservedNetworks warns of networks that get nodes or no_router, and that no controller can serve like that.
// Controllers report their addresses only for networks with DHCP, so the status has to tell about new ones.
func unservedNetworks(c Change, addresses func() map[string]fleet.Addresses) (warnings []string) {
	cluster, _ := c.After.Cluster()
	joined := joinedNetworks(c)
	for n := range c.After.Networks() {
		was, _ := c.Before.Network(n.Name)
		isReported := was.Subnet == n.Subnet && was.DHCP != fleet.DHCPOff && n.DHCP != fleet.DHCPOff
		if !isReported || !joined[n.Name] && was.NoRouter == n.NoRouter {
			continue
		}
		serves := func(ctl fleet.Controller) bool {
			at, ok := addresses()[ctl.ID].Reach(ctl, n)
			return ok && (!n.NoRouter || n.Subnet.Contains(at.Address))
		}
		switch {
		case slices.ContainsFunc(cluster.Controllers, serves):
		case n.NoRouter:
			warnings = append(warnings, fmt.Sprintf("network %s has no_router, but no controller reports an address "+
				"in %s, and router advertisements pass no relay; give the controllers addresses there, or else "+
				"let a router advertise it: samara network set %[1]s --no-router=false", n.Name, n.Subnet))
		case n.IsIPv6() != cluster.Controllers[0].Address.Is6():
			warnings = append(warnings, fmt.Sprintf("nodes cannot boot on network %s (%s): no controller reports an "+
				"%s address that they can reach; give each controller one",
				n.Name, n.Subnet, fleet.FamilyName(n.Subnet.Addr())))
		}
	}
	return warnings
}

// joinedNetworks returns the names of the networks on which a change lets further nodes boot.
func joinedNetworks(c Change) map[string]bool {
	joined, before := map[string]bool{}, c.Before.Resolver()
	for n := range nodestate.Resolve(c.After, c.Nodes) {
		was, _ := before(n.Name)
		old, _ := c.Before.NetworkOf(bootAddress(c.Before, was))
		if next, ok := c.After.NetworkOf(bootAddress(c.After, n)); ok && next.Name != old.Name {
			joined[next.Name] = true
		}
	}
	return joined
}

// bootAddress returns the address with which a resolved node boots, if it has one.
func bootAddress(s fleet.State, n fleet.Node) netip.Addr {
	for _, i := range s.BootInterfaces(n.Settings) {
		if a := s.AddressOf(i); a.IsValid() {
			return a
		}
	}
	return netip.Addr{}
}

// FamilyWarnings names the nodes that boot over the other address family after a change of a network. runs reports
// whether a node runs.
func FamilyWarnings(c Change, runs func(node string) bool) (warnings []string) {
	isNetwork := func(r fleet.Ref) bool { return r.Kind == fleet.ObjectNetwork }
	if !usesIPv6(c.Before) && !usesIPv6(c.After) || !slices.ContainsFunc(c.Edit.Refs(), isNetwork) {
		return nil
	}
	moved, before := map[string][]string{}, c.Before.Resolver() // nodes by their new family
	for n := range nodestate.Resolve(c.After, c.Nodes) {
		was, _ := before(n.Name)
		old, next := bootAddress(c.Before, was), bootAddress(c.After, n)
		if old.IsValid() && next.IsValid() && old.Is6() != next.Is6() {
			family := fleet.FamilyName(next)
			moved[family] = append(moved[family], n.Name)
		}
	}
	for _, family := range slices.Sorted(maps.Keys(moved)) {
		warning := fmt.Sprintf("%s will boot over %s from now on", fleet.NodeRange(moved[family]), family)
		if running := slices.DeleteFunc(moved[family], func(node string) bool { return !runs(node) }); len(running) > 0 {
			warning += "; reboot required: samara reboot " + NodesArgument(running) + " --drain"
		}
		warnings = append(warnings, warning)
	}
	return warnings
}
