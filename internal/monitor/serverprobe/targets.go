package serverprobe

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/config/nodetime"
)

// A Target is a server that nodes are given, or to which controllers forward their queries.
type Target struct {
	Server
	Nodes      []string
	Address    netip.Addr // invalid if Host is a name that must be resolved
	Port       uint16     // 0 for the protocol's own
	Controller string     // the id of the one that has the address; "" if none has
	Near       bool       // it is a controller, or in a network of the cluster
	OfMachine  bool       // this controller forwards to it only because its own resolv.conf has it

	// Questions are the names that a name server is asked for, or that a time server may have at NameServers.
	Questions   []string
	NameServers []netip.Addr
}

// MaxTargets is how many servers are probed: those with most nodes.
const MaxTargets = 128

// A Reach returns a controller with the address at which nodes on a network reach it; false if they cannot.
type Reach = func(fleet.Controller, fleet.Network) (fleet.Controller, bool)

// Targets returns the name servers and time servers of all nodes. machine has the name servers of this controller's
// own machine, to which it forwards if the cluster names no others.
func Targets(state fleet.State, reach Reach, machine []netip.Addr) []Target {
	cluster, _ := state.Cluster()
	c := collector{state: state, owners: map[netip.Addr]string{}, targets: map[Server]*Target{}}
	for _, controller := range cluster.Controllers {
		c.owners[controller.Address] = controller.ID
		for n := range state.Networks() {
			there, _ := reach(controller, n)
			c.owners[there.Address] = controller.ID
		}
	}
	for n := range state.ResolveAll() {
		primary, _ := state.Primary(n.Settings)
		network, _ := state.NetworkOfInterface(primary)
		ofNetwork := func(on fleet.Network) []netip.Addr { return hostnames.Servers(state, n, on, reach) }
		nameServers := netif.ParseWithServers(state, n.Settings, ofNetwork).Servers
		from := user{n.Name, network.Domain, slices.DeleteFunc(nameServers, isLocal)}
		for _, a := range from.nameServers {
			c.add(Server{DNS, a.String()}, from)
		}
		if state.ServesDNS() && slices.ContainsFunc(from.nameServers, c.isController) {
			c.addUpstreams(network, machine, from)
		}
		timeServers, _ := nodetime.ServersOf(state, n.Tags, network, reach) // wrong tags are a problem of their own
		for _, host := range timeServers {
			c.add(Server{NTP, host}, from)
		}
	}
	var all []Target
	for _, t := range c.targets {
		if t.Host != "localhost" && (!t.Address.IsValid() || !isLocal(t.Address)) {
			all = append(all, *t)
		}
	}
	slices.SortFunc(all, func(a, b Target) int { return cmp.Or(len(b.Nodes)-len(a.Nodes), a.compare(b.Server)) })
	return all[:min(len(all), MaxTargets)]
}

// isLocal reports whether an address may mean another machine on a node than on a controller.
func isLocal(a netip.Addr) bool { return !a.IsGlobalUnicast() || a.Zone() != "" }

// A collector groups nodes by their servers.
type collector struct {
	state   fleet.State
	owners  map[netip.Addr]string // the ids of controllers, by each of their addresses
	targets map[Server]*Target
}

// A user is a node that is given a server.
type user struct {
	name, domain string
	nameServers  []netip.Addr
}

// add adds a node to the target of a server. The first node decides how the server is asked.
func (c collector) add(s Server, u user) {
	if c.targets[s] == nil {
		c.targets[s] = c.newTarget(s, u)
	}
	if t := c.targets[s]; len(t.Nodes) == 0 || t.Nodes[len(t.Nodes)-1] != u.name {
		t.Nodes = append(t.Nodes, u.name)
	}
}

func (c collector) isController(a netip.Addr) bool { return c.owners[a] != "" }

// addUpstreams adds a node to the servers that answer its queries for names outside the cluster.
func (c collector) addUpstreams(on fleet.Network, machine []netip.Addr, u user) {
	configured := len(hostnames.Upstreams(c.state, on, nil, c.isController)) > 0
	for _, at := range hostnames.Upstreams(c.state, on, machine, c.isController) {
		s := Server{DNS, at.String()}
		if at.Port() == dnsPort {
			s.Host = at.Addr().String()
		}
		known := c.targets[s] != nil
		c.add(s, u)
		if !known {
			c.targets[s].OfMachine = !configured
		}
	}
}

func (c collector) newTarget(s Server, u user) *Target {
	t := &Target{Server: s, Address: c.addressOf(s.Host, u.domain)}
	t.Controller = c.owners[t.Address]
	if at, err := netip.ParseAddrPort(s.Host); err == nil && s.Protocol == DNS {
		t.Address, t.Port = at.Addr(), at.Port()
	}
	_, inNetwork := c.state.NetworkOf(t.Address)
	t.Near = inNetwork || t.Controller != ""
	switch {
	case s.Protocol == NTP && u.domain != "" && !strings.Contains(s.Host, "."):
		t.Questions, t.NameServers = []string{s.Host + "." + u.domain, s.Host}, u.nameServers
	case s.Protocol == NTP:
		t.Questions, t.NameServers = []string{s.Host}, u.nameServers
	case t.Controller != "" && c.state.ServesDNS():
		t.Questions = []string{t.Controller} // which it answers without an upstream
	default:
		// A server for the cluster's zone knows the first name. Resolvers know the second: RFC 6761, section 6.3.
		t.Questions = []string{strings.TrimSuffix(u.name+"."+u.domain, "."), "localhost"}
	}
	return t
}

// addressOf returns the address of a host that is an address, a controller or a node. Otherwise it is invalid.
func (c collector) addressOf(host, domain string) netip.Addr {
	if a, err := netip.ParseAddr(host); err == nil {
		return a.Unmap()
	}
	name := strings.TrimSuffix(strings.TrimSuffix(host, "."), "."+domain)
	cluster, _ := c.state.Cluster()
	if controller, ok := cluster.Controller(name); ok {
		return controller.Address
	}
	n, _ := c.state.Resolve(name)
	primary, _ := c.state.Primary(n.Settings)
	return c.state.AddressOf(primary)
}
