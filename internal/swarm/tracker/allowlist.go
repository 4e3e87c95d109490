package tracker

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// allowlistInterval limits how often the list is built again while the state changes.
const allowlistInterval = 250 * time.Millisecond

// An Allowlist holds the addresses of the cluster's nodes and controllers, which may take part in swarms. Its
// methods are safe for concurrent use.
type Allowlist struct {
	state func() fleet.State
	now   func() time.Time

	mu     sync.Mutex
	latest familyLists
	of     fleet.Revision
	with   []netip.Addr // extra addresses in latest
	made   time.Time    // when latest was built
}

// NewAllowlist returns an Allowlist that follows a state.
func NewAllowlist(state func() fleet.State, now func() time.Time) *Allowlist {
	return &Allowlist{state: state, now: now}
}

// nodeAt returns the node that has an interface with an address.
func (r *Allowlist) nodeAt(a netip.Addr) (fleet.Node, bool) { return r.state().NodeByIP(a.Unmap()) }

// nodeOf returns the name of the node at an address, or "".
func (r *Allowlist) nodeOf(a netip.Addr) string {
	n, _ := r.nodeAt(a)
	return n.Name
}

// RackOf returns the rack of the node at an address, or "".
func (r *Allowlist) RackOf(a netip.Addr) string {
	state := r.state()
	n, _ := state.NodeByIP(a.Unmap())
	return state.RackOf(n)
}

// minSupply is the rate, in bytes per second, below which seeds do not suffice for a node that boots: about 1 GbE.
const minSupply = 100e6

// AreThrottled reports whether the nodes at some addresses may together upload less than minSupply once they have
// booted. It is false without any.
func (r *Allowlist) AreThrottled(addrs ...netip.Addr) bool {
	state, supply := r.state(), fleet.Rate(0)
	for _, a := range addrs {
		n, known := state.NodeByIP(a.Unmap())
		limit := state.SeedingOf(n).NodeUpload
		if supply += min(limit, minSupply); !known || limit == 0 || supply >= minSupply {
			return false
		}
	}
	return supply > 0
}

// Allows reports whether an address is a node's or a controller's.
func (r *Allowlist) Allows(a netip.Addr) bool {
	_, node := r.nodeAt(a)
	return node || r.IsController(a)
}

// IsController reports whether an address is a controller's.
func (r *Allowlist) IsController(a netip.Addr) bool {
	a = a.Unmap()
	cluster, _ := r.state().Cluster()
	return slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool { return c.Address == a })
}

// Controllers returns how many controllers the cluster has.
func (r *Allowlist) Controllers() int {
	cluster, _ := r.state().Cluster()
	return len(cluster.Controllers)
}

// routedIPv6 is the domain of all routed IPv6 networks. No network can have this name.
const routedIPv6 = "routed IPv6"

// DomainOf returns the network of an address if that is not routed. All other addresses of a family are in one domain,
// which is "" for IPv4. Nodes of different domains cannot reach each other.
func (r *Allowlist) DomainOf(a netip.Addr) string {
	a = a.Unmap()
	n, known := r.state().NetworkOf(a)
	if !known {
		n.Subnet = netip.PrefixFrom(a, 0) // which counts as routed
	}
	return domainOf(n)
}

func domainOf(n fleet.Network) string {
	switch {
	case !n.Routed():
		return n.Name
	case n.IsIPv6():
		return routedIPv6
	}
	return ""
}

// Serves reports whether nodes of a domain reach a controller, which has further addresses.
func (r *Allowlist) Serves(c fleet.Controller, further fleet.Addresses, domain string) bool {
	for n := range r.state().Networks() {
		if _, reaches := further.Reach(c, n); reaches && domainOf(n) == domain {
			return true
		}
	}
	return false
}

// List returns the list for the node at an address: the addresses of its family of all nodes and controllers, at most
// allowlistInterval old. others are the addresses that controllers have beside those in the state.
func (r *Allowlist) List(at netip.Addr, others []netip.Addr) fleet.Allowlist {
	lists := r.lists(others)
	if at.Is6() {
		return lists.ipv6()
	}
	return lists.ipv4()
}

// familyLists return the list of each address family, which is built when a node first needs it.
type familyLists struct{ ipv4, ipv6 func() fleet.Allowlist }

func (r *Allowlist) lists(others []netip.Addr) familyLists {
	r.mu.Lock()
	defer r.mu.Unlock()
	state, now := r.state(), r.now()
	age := now.Sub(r.made)
	if !r.made.IsZero() && (state.Revision() == r.of && slices.Equal(others, r.with) || age >= 0 && age < allowlistInterval) {
		return r.latest
	}
	r.latest = familyLists{
		ipv4: sync.OnceValue(func() fleet.Allowlist { return buildAllowlist(state, others, netip.Addr.Is4) }),
		ipv6: sync.OnceValue(func() fleet.Allowlist { return buildAllowlist(state, others, netip.Addr.Is6) }),
	}
	r.of, r.with, r.made = state.Revision(), others, now
	return r.latest
}

func buildAllowlist(state fleet.State, others []netip.Addr, inFamily func(netip.Addr) bool) fleet.Allowlist {
	cluster, _ := state.Cluster()
	addresses := make([]netip.Addr, 0, 2*state.CountNodes()+len(cluster.Controllers)+len(others))
	addresses = append(addresses, others...)
	for _, c := range cluster.Controllers {
		addresses = append(addresses, c.Address)
	}
	for n := range state.Nodes() {
		for _, i := range n.Interfaces {
			addresses = append(addresses, i.IP, i.IP6)
		}
	}
	return fleet.NewAllowlist(slices.DeleteFunc(addresses, func(a netip.Addr) bool { return !inFamily(a) })).Pack()
}
