package xcat

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// A network is one of the site.
type network struct {
	*object
	subnet netip.Prefix
	master netip.Addr // what masterKeyword stands for in the settings of the network; set by addNetworks
}

func (e *editor) readNetworks() {
	for _, o := range e.site.networks.sorted() {
		address, length, _ := strings.Cut(e.take(o, "net").text, "/")
		length = strings.TrimPrefix(cmp.Or(e.take(o, "mask").text, length), "/")
		bits, err := strconv.Atoi(length)
		if err != nil {
			mask, _ := fleet.ParseNetmask(length)
			bits = int(mask)
		}
		if subnet := netip.PrefixFrom(parseAddr(address), bits).Masked(); subnet.IsValid() && bits > 0 {
			e.networks = append(e.networks, network{object: o, subnet: subnet})
		} else {
			e.Note(migrate.NotTaken, o.at, fleet.Ref{}, "network "+o.name,
				"its net and mask are no subnet; for all attributes of networks: lsdef -t network -l -z")
		}
	}
}

// networkOf returns the network of the site that has an address; nil if there is none.
func (e *editor) networkOf(a netip.Addr) *network {
	if i := slices.IndexFunc(e.networks, func(n network) bool { return n.subnet.Contains(a) }); i >= 0 {
		return &e.networks[i]
	}
	return nil
}

// masterKeyword stands for the address that the management node has in a network.
const masterKeyword = "<xcatmaster>"

// servers returns a list of servers, with master in the place of masterKeyword.
func (e *editor) servers(list value, attribute string, master netip.Addr) (all []string) {
	for _, name := range splitList(list.text) {
		switch {
		case name != masterKeyword && name != "<myself>":
			all = append(all, name)
		case master.IsValid():
			all = append(all, master.String())
		default:
			e.Note(migrate.NotTaken, list.at, fleet.Ref{}, attribute,
				"no file has the address of "+masterKeyword+" in this network")
		}
	}
	return all
}

// noteIfMaster notes that nodes keep using xCAT's server, which has the address master in their network.
func (e *editor) noteIfMaster(at migrate.Position, attribute string, a, master netip.Addr) {
	if a.IsValid() && (a == master || a == e.master) {
		e.Note(migrate.Changed, at, fleet.Ref{}, attribute,
			fmt.Sprintf("%s is xCAT's server; nodes need another before it is switched off", a))
	}
}

// addNetworks adds the networks that the cluster does not have. Where nodes boot, xCAT keeps booting them.
func (e *editor) addNetworks(nodes []*view) {
	bootServers := map[netip.Prefix]netip.Addr{} // of networks that nodes boot in; as far as the nodes name one
	for _, n := range nodes {
		own := e.resolve(n.name)
		server := cmp.Or(n.serviceNode(), e.resolve(n.get("tftpserver").text))
		if network := e.networkOf(own); network != nil {
			if network.subnet.Contains(e.master) && (!server.IsValid() || server == e.master) {
				bootServers[network.subnet] = e.master // even if other nodes have a service node there
			}
			bootServers[network.subnet] = cmp.Or(bootServers[network.subnet], server)
		} else if present, ok := e.State.NetworkOf(own); ok {
			e.noteBootNetwork(present, cmp.Or(server, e.master))
		}
	}
	for at, from := range e.networks {
		server, boots := bootServers[from.subnet]
		master := e.masterIn(from, server)
		e.networks[at].master = master
		n := e.convertNetwork(from, master)
		server = cmp.Or(e.resolve(from.attrs["dhcpserver"].text), master, server, e.master)
		boots = boots || len(nodes) == 0 && from.subnet.Contains(e.master)
		if boots && hasFamily(n, server) {
			n.DHCP, n.MigrateFrom = fleet.DHCPFull, e.MigrateFrom(server)
			e.take(from.object, "dhcpserver")
			e.take(from.object, "tftpserver")
		}
		e.convertPool(from, &n)
		e.take(from.object, "mtu") // which interfaces get
		if e.site.settings.attrs["ntpservers"].text == "" {
			e.take(from.object, "ntpservers") // which nodes get
		}
		e.noteRestAsOne(from.object, "network "+from.name, "Samara has no such settings")
		if present, stays := e.overlapping(n.Subnet); stays {
			if e.noteDifferences(from, n, present); boots {
				e.noteBootNetwork(present, server)
			}
		} else if n.Name = e.AddNetwork(from.at, n); n.Name != "" && boots {
			e.noteBootNetwork(n, server)
		}
	}
}

// overlapping returns the network of the cluster that overlaps a subnet, if there is one. It stays as it is.
func (e *editor) overlapping(subnet netip.Prefix) (fleet.Network, bool) {
	for n := range e.State.Networks() {
		if n.Subnet.Overlaps(subnet) {
			return n, true
		}
	}
	return fleet.Network{}, false
}

// hasFamily reports whether a is an address of the family of n.
func hasFamily(n fleet.Network, a netip.Addr) bool { return a.BitLen() == n.Subnet.Addr().BitLen() }

// serviceNode returns the address at which a node reaches the server that its attributes name, if they name one.
func (v *view) serviceNode() netip.Addr {
	names := splitList(v.get("servicenode").text)
	if a := v.resolve(v.get("xcatmaster").text); a.IsValid() || len(names) == 0 {
		return a
	}
	if own := v.networkOf(v.resolve(v.name)); own != nil {
		for _, h := range v.further[v.shortName(names[0])] {
			if own.subnet.Contains(h.address) && !own.subnet.Contains(v.resolve(names[0])) {
				return h.address
			}
		}
	}
	return v.resolve(names[0])
}

// convertServers gives a node the servers that differ from those of its network and the site, because masterKeyword
// stands for the server that manages the node.
func (v *view) convertServers() {
	on := cmp.Or(v.networkOf(v.resolve(v.name)), &network{object: &object{}})
	master := cmp.Or(v.serviceNode(), v.masterIn(*on, netip.Addr{}), v.master)
	if named := firstSet(v.get("xcatmaster"), v.get("servicenode")); named.text != "" && !v.serviceNode().IsValid() {
		v.note(migrate.NotTaken, named.at, masterKeyword, "no file has the address of "+named.text+"; "+addHostsFile)
	}
	if list := v.timeServers(on); list.text != "" {
		names := v.servers(list, "ntpservers", master)
		v.set("tags.ntp_servers", value{strings.Join(names, ","), list.at})
		for _, name := range names {
			v.noteIfMaster(list.at, "ntpservers", v.resolve(name), master)
		}
	}
	if master == on.master || !on.subnet.Contains(master) || v.fields["interfaces.default.ip"].text == "" {
		return
	}
	if gateway := on.attrs["gateway"]; gateway.text == masterKeyword && v.fields["interfaces.default.gateway"].text == "" {
		v.set("interfaces.default.gateway", value{master.String(), gateway.at})
		v.noteIfMaster(gateway.at, "gateway", master, master)
	}
	list := firstSet(on.attrs["nameservers"], v.site.settings.attrs["nameservers"])
	if strings.Contains(list.text, masterKeyword) && v.fields["interfaces.default.tags.DNS1"].text == "" {
		for i, name := range v.servers(list, "nameservers", master) {
			if a := v.resolve(name); a.IsValid() && i < fleet.MaxDNS {
				v.set(fmt.Sprint("interfaces.default.tags.DNS", i+1), value{a.String(), list.at})
			}
		}
		v.noteIfMaster(list.at, "nameservers", master, master)
	}
}

// timeServers returns those of a node in a network. Without any, the postscript setupntp takes the node's server.
func (v *view) timeServers(on *network) value {
	list := firstSet(v.site.settings.attrs["ntpservers"], on.attrs["ntpservers"])
	for _, o := range append(slices.Clone(v.layers), cmp.Or(v.site.defaultScripts, &object{})) {
		for _, scripts := range []value{o.attrs["postscripts"], o.attrs["postbootscripts"]} {
			if slices.Contains(splitList(scripts.text), "setupntp") {
				return firstSet(list, value{masterKeyword, scripts.at})
			}
		}
	}
	return list
}

// firstSet returns a, or b if a is empty.
func firstSet(a, b value) value {
	if a.text != "" {
		return a
	}
	return b
}

// masterIn returns the address that the management node, or the service node of its nodes, has in a network.
func (e *editor) masterIn(n network, ofNodes netip.Addr) netip.Addr {
	tftp, dhcp := e.resolve(n.attrs["tftpserver"].text), e.resolve(n.attrs["dhcpserver"].text)
	for _, a := range []netip.Addr{ofNodes, e.master, tftp, dhcp} {
		if n.subnet.Contains(a) {
			return a
		}
	}
	return netip.Addr{}
}

// convertNetwork returns a network with DHCP off.
func (e *editor) convertNetwork(from network, master netip.Addr) fleet.Network {
	n := fleet.Network{Name: migrate.PlainName(from.name), Subnet: from.subnet, DHCP: fleet.DHCPOff}
	n.Domain = strings.ToLower(cmp.Or(e.take(from.object, "domain").text, e.take(e.site.settings, "domain").text))
	present, stays := e.overlapping(n.Subnet)
	inUse := map[string][]netip.Addr{"gateway": {present.Gateway}, "nameservers": present.DNS}
	addresses := func(attribute string, list value) (all []netip.Addr) {
		for _, name := range e.servers(list, "network "+from.name+": "+attribute, master) {
			switch a := e.resolve(name); {
			case !a.IsValid():
				e.Note(migrate.NotTaken, list.at, fleet.Ref{}, attribute, "no file has the address of "+name+"; "+addHostsFile)
			case hasFamily(n, a):
				all = append(all, a)
				if !stays || slices.Contains(inUse[attribute], a) {
					e.noteIfMaster(list.at, attribute, a, master)
				}
			default:
				e.Note(migrate.NotTaken, list.at, fleet.Ref{}, attribute,
					fmt.Sprintf("%s is of another address family than network %s", a, from.name))
			}
		}
		return all
	}
	if gateways := addresses("gateway", e.take(from.object, "gateway")); len(gateways) > 0 {
		n.Gateway = gateways[0]
	}
	servers := e.take(from.object, "nameservers")
	if servers.text == "" && (master.IsValid() || !strings.Contains(e.site.settings.attrs["nameservers"].text, "<")) {
		servers = e.take(e.site.settings, "nameservers")
	}
	if n.DNS = addresses("nameservers", servers); len(n.DNS) > fleet.MaxDNS {
		n.DNS = n.DNS[:fleet.MaxDNS]
		e.Note(migrate.NotTaken, servers.at, fleet.Ref{}, "nameservers", "those after the third, which nodes do not ask")
	}
	return n
}

// convertPool makes the dynamic range the pool for discovery, if controllers can use it.
func (e *editor) convertPool(from network, n *fleet.Network) {
	list := e.take(from.object, "dynamicrange")
	ranges := strings.FieldsFunc(strings.ReplaceAll(list.text, " ", ""), func(r rune) bool { return r == ';' || r == ',' })
	if len(ranges) == 0 {
		return
	}
	whole, err := fleet.ParseRange(ranges[0])
	pool, field, why := e.UsablePool(whole, *n), "network "+from.name+": dynamicrange", ""
	switch {
	case err != nil:
		why = err.Error()
	case n.DHCP == fleet.DHCPOff:
		why = "controllers answer no DHCP in this network"
	case pool.IsZero():
		why = "it has no address that a machine of this network can have"
	case slices.ContainsFunc(e.hosts, func(h host) bool { return pool.Contains(h.address) }):
		why = "machines have some of its addresses"
	default:
		n.Discovery, why = pool, "further ranges; a network has one here"
		if e.NoteShortened(list.at, field, whole, pool); len(ranges) == 1 {
			return
		}
	}
	e.Note(migrate.NotTaken, list.at, fleet.Ref{}, field, why)
}

// noteDifferences notes how a network of the site differs from the one that the cluster has, which stays as it is.
func (e *editor) noteDifferences(from network, n, present fleet.Network) {
	field := "network " + from.name
	if n.Subnet != present.Subnet {
		e.Note(migrate.NotTaken, from.at, fleet.Ref{}, field,
			fmt.Sprintf("it is %s; network %s stays %s", n.Subnet, present.Name, present.Subnet))
		return
	}
	want := maps.Collect(fleet.Object{Network: &n}.Values())
	has := maps.Collect(fleet.Object{Network: &present}.Values())
	change := migrate.NetworkChange{
		At:      from.at,
		Field:   field,
		Reason:  "networks that the cluster has stay as they are; for xCAT's values",
		Network: present.Name,
	}
	for _, name := range []string{"gateway", "dns", "domain", "discovery"} {
		if want[name] != "" && want[name] != has[name] {
			change.Values = append(change.Values, [2]string{name, want[name]})
		}
	}
	e.Suggest(change)
}

// noteBootNetwork warns, at the first import, if a network that nodes boot in is not set up for their move.
func (e *editor) noteBootNetwork(n fleet.Network, server netip.Addr) {
	if !e.IsFirst || n.DHCP != fleet.DHCPOff && n.MigrateFrom.IsValid() {
		return
	}
	address := "ADDRESS"
	if hasFamily(n, server) {
		address = server.String()
	}
	flag := " --migrate-from " + address
	if e.MigrateFrom(server) != server {
		flag = ""
	}
	text := "two servers would answer the nodes; if xCAT still boots them: samara network set " + n.Name
	if n.DHCP == fleet.DHCPOff {
		text = "controllers answer no DHCP where nodes boot; before they move: " +
			"samara network set " + n.Name + " --dhcp full"
	} else if flag == "" {
		return
	}
	e.Note(migrate.NotTaken, migrate.Position{}, fleet.Ref{}, "", text+flag)
}
