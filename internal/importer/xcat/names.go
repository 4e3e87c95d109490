package xcat

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

func lowerName(name string) string { return strings.TrimSuffix(strings.ToLower(name), ".") }

// shortName returns a host name in lower case, and without a domain of the site.
func (e *editor) shortName(name string) string {
	name = lowerName(name)
	short, domain, ok := strings.Cut(name, ".")
	isDomainOf := func(o *object) bool { return strings.EqualFold(o.attrs["domain"].text, domain) }
	if ok && (isDomainOf(e.site.settings) || slices.ContainsFunc(e.networks, func(n network) bool {
		return isDomainOf(n.object)
	})) {
		return short
	}
	return name
}

// resolve returns the address of a host name of the site, or the address that a text is. IPv4 comes first.
func (e *editor) resolve(name string) netip.Addr {
	full, short, domain := lowerName(name), e.shortName(name), e.domainOf(netip.Addr{})
	if a := cmp.Or(parseAddr(name), e.addresses[full], e.addresses[full+"."+domain]); a.IsValid() {
		return a
	}
	if a := e.addresses[short]; e.shortened[full] || full == short+"."+domain || full == short+"."+e.domainOf(a) {
		return a
	}
	return netip.Addr{} // n1.ipmi.example is not n1
}

// domainOf returns the domain of an address: that of its network, or else that of the site.
func (e *editor) domainOf(a netip.Addr) string {
	domain := e.site.settings.attrs["domain"].text
	if n := e.networkOf(a); n != nil {
		domain = cmp.Or(n.attrs["domain"].text, domain)
	}
	return lowerName(domain)
}

// addHost adds a name without its domain, unless the short name has another address: n1.ib.example is not n1.
func (e *editor) addHost(h host) {
	full, short := lowerName(h.name), e.shortName(h.name)
	if short == "" || !h.address.IsValid() {
		return
	}
	other := e.addresses[short]
	if _, isNode := e.further[full]; isNode && other.BitLen() == h.address.BitLen() && other != h.address {
		// makehosts also writes the alias with the domain of its network. The short name stays the node's own.
		domain := e.domainOf(h.address)
		if full += "." + domain; domain == "" || domain == e.domainOf(other) || domain == e.domainOf(netip.Addr{}) {
			e.Note(migrate.NotTaken, h.at, fleet.Ref{Kind: fleet.ObjectNode, Name: short}, "", "the node's name for a "+
				"further address, whose network has no domain of its own; the name stands only for the node's own address")
			return
		}
	}
	h.name = full
	if e.shortened[full] || e.hasHost[host{name: short, address: h.address}] ||
		other.BitLen() != h.address.BitLen() && !e.addresses[full].IsValid() {
		h.name, e.shortened[full] = short, true
	}
	e.hasHost[host{name: h.name, address: h.address}] = true
	e.hosts = append(e.hosts, h)
	if before := e.addresses[h.name]; !before.IsValid() || before.Is6() && h.address.Is4() {
		e.addresses[h.name] = h.address
	}
}

// addListedHosts adds the names of the hosts file: first those without a domain, then those in the site's domain, then
// the others. It returns those that are a node's name in another network, which must be added after the nodes.
func (e *editor) addListedHosts(nodes []*view) (later []host) {
	inTable := map[string]netip.Addr{}
	for _, n := range nodes {
		inTable[e.shortName(n.name)] = parseAddr(n.get("ip").text)
	}
	var short, inSite, inNetwork []host
	for _, h := range e.site.hosts {
		full, name := lowerName(h.name), e.shortName(h.name)
		switch own := inTable[name]; {
		case full == name && slices.ContainsFunc(e.further[name], func(o host) bool {
			return o.address == h.address && o.address != own && lowerName(o.name) == name
		}):
			later = append(later, h) // an alias of a further NIC, whichever line comes first
		case full == name:
			short = append(short, h)
		case full == name+"."+lowerName(e.site.settings.attrs["domain"].text):
			inSite = append(inSite, h)
		case own.IsValid() && e.networkOf(own) != e.networkOf(h.address):
			later = append(later, h)
		default:
			inNetwork = append(inNetwork, h)
		}
	}
	for _, h := range slices.Concat(short, inSite, inNetwork) {
		e.addHost(h)
	}
	return later
}

// collectHosts finds the names that resolve at the site: those of a hosts file, and those that makehosts writes.
func (e *editor) collectHosts(nodes []*view) {
	for _, n := range nodes {
		name, others := e.shortName(n.name), n.otherInterfaces()
		e.further[name] = slices.Concat(e.further[name], others, n.namesOfNICs())
		e.others += len(others)
	}
	later := e.addListedHosts(nodes)
	for _, n := range nodes {
		ip := n.get("ip")
		own := cmp.Or(e.addresses[lowerName(n.name)], e.addresses[e.shortName(n.name)], parseAddr(ip.text))
		if a := parseAddr(ip.text); ip.text != "" && !a.IsValid() {
			n.note(migrate.NotTaken, ip.at, "ip", whyNoAddress(ip.text))
		} else if a.IsValid() && a != own {
			n.note(migrate.NotTaken, ip.at, "ip", "the name resolves to another address, which xCAT uses")
		}
		e.addHost(host{n.name, own, cmp.Or(ip.at, n.at)})
		aliases := n.get("hostnames")
		for _, name := range splitList(aliases.text) {
			e.addHost(host{name, own, aliases.at})
		}
	}
	for _, n := range nodes {
		for _, h := range e.further[e.shortName(n.name)] {
			e.addHost(h)
		}
	}
	for _, h := range later {
		e.addHost(h)
	}
	master := e.take(e.site.settings, "master")
	e.master = e.resolve(master.text)
	if master.text != "" && !e.master.IsValid() {
		e.Note(migrate.NotTaken, master.at, fleet.Ref{}, "master", "no file has the address of its name; "+addHostsFile)
	}
	if name := e.site.server; !e.resolve(name.text).IsValid() {
		e.addHost(host{name.text, e.master, name.at})
	}
	if e.master.IsValid() && !slices.ContainsFunc(e.hosts, func(h host) bool { return h.address == e.master }) {
		e.Note(migrate.NotTaken, master.at, fleet.Ref{}, "master", fmt.Sprintf(
			"no file has the name of the management node; %s, or add the record 'NAME A %s': "+
				"samara cluster set --dns-record RECORD", addHostsFile, e.master))
	}
}

// namesOfNICs returns the names of the addresses in the table nics.
func (v *view) namesOfNICs() (all []host) {
	ips, aliases := v.perNIC("nicips"), v.perNIC("nicaliases")
	prefixes, suffixes := v.perNIC("nichostnameprefixes"), v.perNIC("nichostnamesuffixes")
	node, _, _ := strings.Cut(v.name, ".")
	for _, nic := range slices.Sorted(maps.Keys(ips)) {
		for i, text := range strings.Split(ips[nic].text, "|") {
			name := nth(prefixes[nic], i) + node + nth(suffixes[nic], i)
			if name == node {
				name += "-" + nic
			}
			if !strings.Contains(name, ".") { // which makehosts refuses
				all = append(all, host{name, parseAddr(text), ips[nic].at})
			}
			for alias := range strings.FieldsSeq(nth(aliases[nic], i)) {
				all = append(all, host{alias, parseAddr(text), aliases[nic].at})
			}
		}
	}
	return all
}

// addNames keeps all names resolving. One for the address of an interface is an alias, and any other one a record,
// unless the cluster gives that name itself.
func (e *editor) addNames(nodes []*view) {
	type holder struct {
		node    *view
		name    string // that the cluster gives the address
		aliases string // the path of the field; "" for a BMC
	}
	holders := map[netip.Addr]holder{}
	seen, added := map[host]bool{}, nameList{}
	for _, n := range slices.Backward(nodes) { // of two with one address, the cluster accepts the first
		seen[host{name: n.of.Name, address: e.resolve(n.name)}] = true
		for path, to := range n.fields {
			switch parts := strings.Split(path, "."); {
			case path == "bmc.address":
				if a := parseAddr(to.text); holders[a].node != n {
					holders[a] = holder{n, n.of.Name + "-bmc", ""}
				}
			case len(parts) == 3 && (parts[2] == "ip" || parts[2] == "ip6"):
				name := strings.TrimSuffix(n.of.Name+"-"+parts[1], "-"+bootInterface)
				holders[parseAddr(to.text)] = holder{n, name, "interfaces." + parts[1] + ".aliases"}
			}
		}
	}
	for _, h := range e.hosts {
		of, key := holders[h.address], host{name: h.name, address: h.address}
		if seen[key] || e.leftOut[h.address] || h.name == of.name || parseAddr(h.name).IsValid() {
			continue
		}
		if of.aliases != "" && h.name == of.node.of.Name { // of an IPv6 address; an alias would also name the IPv4 one
			continue
		}
		seen[key] = true
		if of.aliases != "" {
			list := of.node.fields[of.aliases]
			of.node.set(of.aliases, value{strings.Join(unique(splitList(list.text+" "+h.name)), " "), cmp.Or(list.at, h.at)})
		} else if e.addRecord(h) {
			added.add(h.name, h.at)
		}
	}
	e.noteNames(added, "dns.records", "names that keep resolving as records")
}

// noteNames notes the host names of a list as changed.
func (e *editor) noteNames(l nameList, field, what string) {
	for file, lines := range l {
		at := migrate.Position{File: file, Line: slices.Min(slices.Collect(maps.Values(lines)))}
		names := fleet.FoldNames(slices.Collect(maps.Keys(lines)))
		e.Note(migrate.Changed, at, fleet.Ref{}, field, what+": "+names)
	}
}

// addRecord reports whether it has added a record for a host.
func (e *editor) addRecord(h host) bool {
	cluster, _ := e.State.Cluster()
	if c, ok := cluster.Controller(h.name); ok {
		if c.Address != h.address {
			e.Note(migrate.NotTaken, h.at, fleet.Ref{}, "", fmt.Sprintf("the name %s is that of a controller here", h.name))
		}
		return false
	}
	if n, ok := e.State.Node(h.name); ok && slices.ContainsFunc(n.Interfaces, func(i fleet.Interface) bool {
		return i.IP == h.address
	}) {
		return false // of an earlier import, of other nodes
	}
	return e.AddRecord(h.at, fmt.Sprintf("%s %s %s", h.name, migrate.RecordType(h.address), h.address))
}
