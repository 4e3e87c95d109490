package overlay

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// This file reads interfaces as overlay version 1 does: it takes every value as it is. Its results must not change.

// bondOptions are the tags that are options of a bond, by their names in the kernel.
var bondOptions = []string{"mode", "miimon", "updelay", "downdelay", "lacp_rate", "xmit_hash_policy", "primary"}

// bondModes are the modes of bonds by their numbers in the kernel.
var bondModes = []string{
	"balance-rr", "active-backup", "balance-xor", "broadcast", "802.3ad", "balance-tlb", "balance-alb",
}

// linkKinds are the kinds of links, those that others need first.
var linkKinds = []string{"bond", "bridge", "ethernet", "infiniband", "vlan"}

// linksV1 returns the interfaces of a node, those that others need first: bonds and bridges before their members
// and VLANs.
func (s *Site) linksV1(n *Node) []*Link {
	var all []*Link
	for _, name := range sortedKeys(n.NetDevs) {
		all = append(all, s.link(n, name))
	}
	for _, l := range slices.Clone(all) {
		tags := n.NetDevs[l.Name].Tags
		if master := findLink(&all, tags["master"], "bond"); master != nil && master != l {
			l.Master, master.Members = master, append(master.Members, l)
		}
		if parent := findLink(&all, tags["parent_device"], "ethernet"); parent != nil && parent != l && l.Kind == "vlan" {
			l.Parent, parent.VLANs = parent, append(parent.VLANs, l)
		}
	}
	slices.SortStableFunc(all, func(a, b *Link) int {
		return cmp.Or(slices.Index(linkKinds, a.Kind)-slices.Index(linkKinds, b.Kind), strings.Compare(a.Name, b.Name))
	})
	return all
}

// findLink returns the link that a tag names by its device or its name. A network device that no interface has is that
// of the interface that the node boots from, if its device is not known; else it is added. findLink returns nil if the
// tag is not set.
func findLink(all *[]*Link, name, kind string) *Link {
	if name == "" {
		return nil
	}
	for _, is := range []func(*Link) bool{
		func(l *Link) bool { return l.Device == name },
		func(l *Link) bool { return l.Name == name },
	} {
		if i := slices.IndexFunc(*all, is); i >= 0 {
			return (*all)[i]
		}
	}
	if i := slices.IndexFunc(*all, func(l *Link) bool { return l.Boot && l.Device == "" && l.Kind == kind }); i >= 0 {
		(*all)[i].Device = name
		return (*all)[i]
	}
	l := &Link{Name: name, Device: name, Kind: kind, Up: true}
	*all = append(*all, l)
	return l
}

func (s *Site) link(n *Node, name string) *Link {
	d := n.NetDevs[name]
	network := s.networkOf(d.Ipaddr)
	l := &Link{
		Name:   name,
		Device: d.Device,
		Kind:   kindOf(d),
		MAC:    strings.ToLower(d.Hwaddr),
		MTU:    d.MTU,
		Up:     d.OnBoot.BoolDefaultTrue(),
		Boot:   d.boot,
		VLAN:   d.Tags["vlan_id"],
	}
	if address := d.Tags["hwaddr"]; address != "" {
		l.MAC = strings.ToLower(address)
	}
	physical := l.Kind == "ethernet" || l.Kind == "infiniband"
	if l.Device == "" && (!physical || l.MAC == "" && !l.Boot) {
		l.Device = name
	}
	for _, a := range []string{d.IpCIDR(), d.IpCIDR6()} {
		if a != "" {
			l.Addresses = append(l.Addresses, a)
		}
	}
	for _, g := range []string{text(d.Gateway), text(d.Gateway6)} {
		if g != "" {
			l.Gateways = append(l.Gateways, g)
		}
	}
	for _, key := range sortedKeys(d.Tags) {
		switch value := d.Tags[key]; {
		case value == "":
		case strings.HasPrefix(strings.ToUpper(key), "DNSSEARCH"):
			l.Domains = append(l.Domains, strings.FieldsFunc(value, isSeparator)...)
		case strings.HasPrefix(strings.ToUpper(key), "DNS"):
			l.DNS = append(l.DNS, value)
		case strings.HasPrefix(key, "route"):
			if to, by, ok := strings.Cut(value, ","); ok {
				by, _, _ = strings.Cut(by, ",") // a metric
				l.Routes = append(l.Routes, Route{Destination: strings.TrimSpace(to), Gateway: strings.TrimSpace(by)})
			}
		}
	}
	if len(l.DNS) == 0 && d.primary {
		l.DNS = texts(s.nameServers(n, network))
	}
	if len(l.Domains) == 0 && d.primary && network.Domain != "" {
		l.Domains = []string{network.Domain}
	}
	if l.Kind == "bond" {
		for _, o := range bondOptions {
			v := d.Tags[o]
			if number, err := strconv.Atoi(v); o == "mode" && err == nil && number >= 0 && number < len(bondModes) {
				v = bondModes[number]
			}
			if o == "miimon" && v == "" {
				v = "100" // without it a bond does not notice that a link is down
			}
			if v != "" {
				l.Options = append(l.Options, Option{o, v})
			}
		}
	}
	return l
}

func isSeparator(r rune) bool { return strings.ContainsRune(", ;\t", r) }

// kindOf returns the kind of a link: its type, or what its tags say.
func kindOf(d *NetDev) string {
	switch t := strings.ToLower(cmp.Or(d.Type, d.Tags["type"])); {
	case slices.Contains(linkKinds, t):
		return t
	case d.Tags["vlan_id"] != "":
		return "vlan"
	}
	return "ethernet"
}
