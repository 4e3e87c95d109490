// Package hostnames computes the names of a cluster and the name servers of its nodes. It is pure, and the one
// source for /etc/hosts and for DNS.
package hostnames

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// A Host is an address and its names.
type Host struct {
	Address netip.Addr
	Name    string   // without the domain
	Aliases []string // they may have dots and capitals
	Domain  string   // of the address's network; may be ""

	// Hostname is the full name that a node gives itself, if it does. It comes first in the line of /etc/hosts, from
	// where hostname -f takes it.
	Hostname string

	// DNSOnly keeps the host out of /etc/hosts. Earlier releases did not list it there, and an upgrade changes no file.
	DNSOnly bool
}

// FullName returns the name with its domain. A name with a dot is complete as it is.
func (h Host) FullName() string { return qualify(h.Name, h.Domain) }

func qualify(name, domain string) string {
	if domain == "" || strings.Contains(name, ".") {
		return name
	}
	return name + "." + domain
}

// Line returns the line of /etc/hosts, without its end.
func (h Host) Line() string {
	var names []string
	if h.Hostname != "" {
		names = append(names, h.Hostname)
	}
	for _, name := range append([]string{h.Name}, h.Aliases...) {
		names = orderedset.Add(names, qualify(name, h.Domain), name)
	}
	return h.Address.String() + "\t" + strings.Join(names, " ")
}

// localNames are the names that the hosts files of distributions give to loopback and multicast addresses.
var localNames = [...]string{
	"localhost", "localhost4", "localhost6", "ipv6-localhost", "ipv6-loopback", "ip6-localhost", "ip6-loopback",
	"ip6-localnet", "ip6-mcastprefix", "ip6-allnodes", "ip6-allrouters", "ip6-allhosts",
}

// IsLocal reports whether a name, with any domain, stands for a loopback or multicast address on every machine.
func IsLocal(name string) bool {
	label, _, _ := strings.Cut(name, ".")
	return slices.Contains(localNames[:], strings.ToLower(label))
}

// IsMachine reports whether an address in a hosts file can be that of another machine. Distributions also list
// fe00::0, which is reserved.
func IsMachine(a netip.Addr) bool {
	return a.IsGlobalUnicast() && !netip.MustParsePrefix("fe00::/9").Contains(a)
}

// domainOf returns the domain of an address's network, or fallback if it is in none.
func domainOf(s fleet.State, a netip.Addr, fallback string) string {
	if n, ok := s.NetworkOf(a); ok {
		return n.Domain
	}
	return fallback
}

// OfNode returns the addresses of a resolved node, by the name of the interface. The primary interface has the node's
// name, and the others NODE-INTERFACE.
func OfNode(s fleet.State, n fleet.Node) (hosts []Host) {
	primary, _ := s.Primary(n.Settings)
	domain := domainOf(s, s.AddressOf(primary), "")
	interfaces := slices.Clone(n.Interfaces)
	slices.SortFunc(interfaces, func(a, b fleet.Interface) int { return cmp.Compare(a.Name, b.Name) })
	for _, i := range interfaces {
		h := Host{Name: n.Name, Aliases: i.Aliases, Domain: domainOf(s, s.AddressOf(i), domain)}
		if i.Name != primary.Name {
			h.Name += "-" + i.Name
		} else if full := Hostname(s, n); full != n.Name {
			h.Hostname = full
		}
		if i.IP.IsValid() {
			hosts = append(hosts, h.at(s, i.IP))
		}
		if i.IP6.IsValid() {
			_, inNetwork := s.NetworkOf(i.IP6)
			h.DNSOnly = !inNetwork && (i.IP.IsValid() || len(i.Aliases) == 0)
			hosts = append(hosts, h.at(s, i.IP6))
		}
	}
	return hosts
}

// at returns h with an address, and with the domain of that address's network if it has one.
func (h Host) at(s fleet.State, a netip.Addr) Host {
	h.Address, h.Domain = a, cmp.Or(domainOf(s, a, ""), h.Domain)
	return h
}

// MaxHostname is the length of the longest host name that Linux takes: HOST_NAME_MAX.
const MaxHostname = 64

// Hostname returns the name that a resolved node gives itself. With full_hostname that is the first alias of its
// primary interface that is its name with a domain, or else its name with the domain of its network.
func Hostname(s fleet.State, n fleet.Node) string {
	if n.FullHostname == nil || !*n.FullHostname {
		return n.Name
	}
	primary, _ := s.Primary(n.Settings)
	for _, alias := range primary.Aliases {
		if strings.HasPrefix(alias, n.Name+".") {
			return alias
		}
	}
	return qualify(n.Name, domainOf(s, s.AddressOf(primary), ""))
}

// OfBMC returns the BMC of a resolved node, which is called NODE-bmc; false if it has no address.
func OfBMC(s fleet.State, n fleet.Node) (Host, bool) {
	if !n.BMC.Address.IsValid() {
		return Host{}, false
	}
	primary, _ := s.Primary(n.Settings)
	domain := domainOf(s, n.BMC.Address, domainOf(s, s.AddressOf(primary), ""))
	return Host{Address: n.BMC.Address, Name: n.Name + "-bmc", Domain: domain, DNSOnly: true}, true
}

// OfController returns the addresses of a controller. The further ones are called CONTROLLER-NETWORK.
func OfController(s fleet.State, c fleet.Controller, further fleet.Addresses) []Host {
	hosts := []Host{{Address: c.Address, Name: c.ID, Domain: domainOf(s, c.Address, "")}}
	for _, network := range slices.Sorted(maps.Keys(further)) {
		a := further[network]
		hosts = append(hosts, Host{Address: a, Name: c.ID + "-" + network, Domain: domainOf(s, a, ""), DNSOnly: true})
	}
	return hosts
}

// Alternatives returns the further addresses of a controller that also have its own name, for the nodes that cannot
// reach Controller.Address. With IPv4 alone there are none: sites rely on that name having one address.
func Alternatives(c fleet.Controller, further fleet.Addresses) (hosts []Host) {
	for _, network := range slices.Sorted(maps.Keys(further)) {
		if a := further[network]; a.Is6() || c.Address.Is6() {
			hosts = append(hosts, Host{Address: a, Name: c.ID})
		}
	}
	return hosts
}

// Lines returns the lines of /etc/hosts for resolved nodes, and then those for the site's address records. The
// addresses of a name that has several are rotated by turn, since programs use the first: see Turns.
func Lines(s fleet.State, nodes iter.Seq[fleet.Node], turn int) (lines []string) {
	for n := range nodes {
		for _, h := range OfNode(s, n) {
			if !h.DNSOnly {
				lines = append(lines, h.Line())
			}
		}
	}
	hosts, pools := recordHosts(s)
	rotated := make([]string, len(hosts))
	for _, places := range pools {
		for i, at := range places {
			rotated[at] = hosts[places[(i+turn)%len(places)]].Line()
		}
	}
	return append(lines, rotated...)
}

// A pool is the addresses of one name and one IP version.
type pool struct {
	name   string
	isIPv6 bool
}

// recordHosts returns the site's address records, and the indexes of those in each pool.
func recordHosts(s fleet.State) (hosts []Host, pools map[pool][]int) {
	pools = map[pool][]int{}
	for _, r := range Records(s) {
		if h, ok := r.Host(s); ok {
			key := pool{qualify(h.Name, h.Domain), h.Address.Is6()}
			pools[key], hosts = append(pools[key], len(hosts)), append(hosts, h)
		}
	}
	return hosts, pools
}

// maxTurns bounds the versions of a hosts file that controllers render and keep. Every number up to 6 divides it.
const maxTurns = 60

// Turns returns how many turns of Lines put each address of a name first equally often. It is 1 if no name has several.
func Turns(s fleet.State) int {
	_, pools := recordHosts(s)
	for turns := 1; turns < maxTurns; turns++ {
		isEven := true
		for _, places := range pools {
			isEven = isEven && turns%len(places) == 0
		}
		if isEven {
			return turns
		}
	}
	return maxTurns
}

// Domains returns the domains of the cluster's networks, each once, the longest first.
func Domains(s fleet.State) (domains []string) {
	for n := range s.Networks() {
		if n.Domain != "" && !slices.Contains(domains, n.Domain) {
			domains = append(domains, n.Domain)
		}
	}
	slices.SortStableFunc(domains, func(a, b string) int { return len(b) - len(a) })
	return domains
}

// Short returns a name in lower case, without the first of the domains that it ends with; false if there is none.
func Short(name string, domains []string) (string, bool) {
	name = strings.ToLower(name)
	for _, domain := range domains {
		if rest, ok := strings.CutSuffix(name, domain); ok && strings.HasSuffix(rest, ".") {
			return rest[:len(rest)-1], true
		}
	}
	return name, false
}

// Servers returns the name servers that a network gives a resolved node, in the order in which it asks them. reach
// returns a controller with its address on a network: see fleet.Addresses.Reach.
//
// If controllers serve DNS, they come first, in an order that spreads nodes evenly. The network's own servers fill the
// places that are left, unless the node depends on DNS for the names of other nodes: these servers may deny them, and
// systemd-resolved stays with a server for as long as it answers.
func Servers(
	s fleet.State, n fleet.Node, on fleet.Network, reach func(fleet.Controller, fleet.Network) (fleet.Controller, bool),
) (servers []netip.Addr) {
	if !s.ServesDNS() || on.Name == "" {
		return on.DNS
	}
	cluster, _ := s.Cluster()
	primary, _ := s.Primary(n.Settings)
	for _, c := range fleet.RendezvousOrder(primary.MAC, cluster.Controllers) {
		if c, ok := reach(c, on); ok {
			servers = append(servers, c.Address)
		}
	}
	if n.HostsFile != fleet.HostsOwn || len(servers) == 0 {
		servers = orderedset.Add(servers, on.DNS...)
	}
	return servers[:min(len(servers), fleet.MaxDNS)]
}

// Port is the port of DNS, for UDP and TCP.
const Port = 53

// Upstreams returns the servers to which the queries of a network's clients are forwarded: those of the setting
// dns.forward, or else the network's own, or else those of this machine. It leaves out the name servers of controllers.
func Upstreams(
	s fleet.State, n fleet.Network, machine []netip.Addr, isController func(netip.Addr) bool,
) (servers []netip.AddrPort) {
	add := func(server netip.AddrPort) {
		if server.Port() != Port || !isController(server.Addr().Unmap()) {
			servers = append(servers, server)
		}
	}
	for _, text := range s.Services().DNS.Forward {
		server, _ := fleet.ParseDNSServer(text) // the state has checked it
		add(server)
	}
	for _, list := range [...][]netip.Addr{n.DNS, machine} {
		if len(servers) > 0 {
			break
		}
		for _, a := range list {
			add(netip.AddrPortFrom(a, Port))
		}
	}
	return servers
}
