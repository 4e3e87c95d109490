package netif

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// A Route is a static route.
type Route struct {
	To     netip.Prefix
	Via    netip.Addr // unspecified if the destination is on the link itself
	Metric *uint32    // nil for the default of the network service
}

// A role is what a tag with a number in its name means.
type role int

const (
	freeText role = iota
	serverTag
	searchTag
	routeTag
)

// roleOf returns the role of a tag. DNS1 and route1 always have theirs. Tags such as dns_a and route_nfs have it only
// if the value has its form, so that dns_zone and router remain free text.
func roleOf(name, value string) role {
	numbered := func(rest string) bool { return strings.Trim(rest, "0123456789") == "" }
	if rest, ok := strings.CutPrefix(name, "route"); ok {
		if numbered(rest) || strings.Contains(value, ",") {
			return routeTag
		}
		return freeText
	}
	rest, ok := strings.CutPrefix(strings.ToUpper(name), "DNS")
	if !ok {
		return freeText
	}
	if strings.HasPrefix(rest, "SEARCH") {
		return searchTag
	}
	if _, err := netip.ParseAddr(value); err == nil || numbered(rest) {
		return serverTag
	}
	return freeText
}

// parseIP sets addresses, gateways, routes and name servers.
func (p *parser) parseIP(of fleet.Settings) {
	routed4, routed6 := IPv4.GatewayOwner(p.state, of), IPv6.GatewayOwner(p.state, of)
	for _, l := range p.Links {
		p.checkPortAddress(l)
		p.parseIPv4(l, l.Name == routed4)
		p.parseIPv6(l, l.Name == routed6)
		if len(l.from.Tags) == 0 {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(l.from.Tags)) {
			if value := l.tag(name); value != "" {
				p.parseTag(l, name, value)
			}
		}
	}
	p.chooseDefaultRoutes()
	p.collectDNS()
}

// checkPortAddress refuses an address on a port of a bond or bridge, unless the node needs it only to boot.
func (p *parser) checkPortAddress(l *Link) {
	const reason = "%q would not be configured, since the interface is a port of %s; give the address to that"
	onlyToBoot := l.Boot && l != p.primary
	switch i := l.from; {
	case l.Master == nil:
	case i.IP6.IsValid() && (!onlyToBoot || !l.Boot6):
		p.doubt(l, "ip6", reason, i.IP6, l.Master.Name)
	case i.IP.IsValid() && (!onlyToBoot || l.Boot6):
		p.doubt(l, "ip", reason, i.IP, l.Master.Name)
	}
}

func (p *parser) parseIPv4(l *Link, routed bool) {
	if network, ok := p.state.NetworkOf(l.from.IP); ok {
		l.Addresses = append(l.Addresses, netip.PrefixFrom(l.from.IP, network.Subnet.Bits()))
		l.addGateway(IPv4.Gateway(p.state, l.from, routed))
	}
}

func (p *parser) parseIPv6(l *Link, routed bool) {
	i := l.from
	if !i.IP6.IsValid() {
		if i.Gateway6.IsValid() && i.IP.IsValid() {
			p.warn(l, "gateway6", "%q has no effect until the interface has an IPv6 address", i.Gateway6)
		}
		return
	}
	l.Addresses = append(l.Addresses, p.state.Prefix6Of(i))
	l.addGateway(IPv6.Gateway(p.state, i, routed))
	if l.MTU != 0 && l.MTU < 1280 { // RFC 8200, 5
		p.doubt(l, "mtu", "%d is too small for the IPv6 address; want at least 1280", l.MTU)
	}
	if network, ok := p.state.NetworkOf(i.IP6); ok {
		p.needsVersion3(l, "ip6", fmt.Sprintf("%q is in the IPv6 network %s", i.IP6, network.Name))
	}
}

func (l *Link) addGateway(a netip.Addr) {
	if a.IsValid() {
		l.Gateways = append(l.Gateways, a)
	}
}

func (p *parser) parseTag(l *Link, name, value string) {
	field := tagField(name)
	words := func() []string {
		return strings.FieldsFunc(value, func(r rune) bool { return r == ' ' || r == ',' || r == ';' })
	}
	switch roleOf(name, value) {
	case routeTag:
		p.addRoute(l, field, value)
	case serverTag:
		for _, word := range words() {
			a, err := netip.ParseAddr(word)
			if err != nil || a.Zone() != "" || a.IsUnspecified() || a.IsMulticast() || a.Is4In6() {
				p.fail(l, field, "%.80q is no address of a name server; want one such as %s", word,
					example(word, "10.1.0.2", "fd00::2"))
				return
			}
			l.DNS = append(l.DNS, a)
		}
		if w := words(); len(w) == 0 {
			p.fail(l, field, "%.80q is no address of a name server; want one such as 10.1.0.2", value)
		} else if w[0] != value && p.state.OverlayVersion() == 1 {
			p.doubt(l, field, "%.80q is not one address, which overlay version 1 needs; use the tags DNS1 and DNS2", value)
		}
	case searchTag:
		for _, word := range words() {
			if !isDomain(word) {
				p.fail(l, field, "%.80q is no domain; want names such as example.org, separated by blanks", word)
				return
			}
			l.Domains = append(l.Domains, word)
		}
	case freeText:
		if p.state.OverlayVersion() == 1 && strings.HasPrefix(strings.ToUpper(name), "DNS") {
			p.doubt(l, field, "overlay version 1 takes %.80q for a name server; give the tag a name without DNS", value)
		}
	}
}

// example returns the example for the version of IP that a wrong text seems to have.
func example(text, v4, v6 string) string {
	if strings.Count(text, ":") > 1 {
		return v6
	}
	return v4
}

// isDomain reports whether s is a domain name (RFC 1035, 2.3.4). It may have underscores, and end with a dot.
func isDomain(s string) bool {
	for label := range strings.SplitSeq(strings.TrimSuffix(s, "."), ".") {
		if label == "" || len(label) > 63 || label[0] == '-' || !isWord(label, "-_") {
			return false
		}
	}
	return len(s) <= 253
}

// parseRoute reads "DESTINATION,GATEWAY" or "DESTINATION,GATEWAY,METRIC".
func parseRoute(text string) (r Route, err error) {
	parts := strings.Split(text, ",")
	for i := range parts {
		parts[i] = strings.Trim(parts[i], " ")
	}
	if len(parts) < 2 || len(parts) > 3 {
		return r, fmt.Errorf("want DESTINATION,GATEWAY or DESTINATION,GATEWAY,METRIC, such as %s",
			example(text, "10.9.0.0/16,10.1.0.253", "fd00:9::/64,fd00::253"))
	}
	if r.Via, err = netip.ParseAddr(parts[1]); err != nil || r.Via.Zone() != "" || r.Via.Is4In6() ||
		r.Via.IsMulticast() || r.Via.IsLoopback() {
		return r, errors.New("want the address of a router after the comma")
	}
	if host, err := netip.ParseAddr(parts[0]); err == nil && host.Zone() == "" {
		r.To = netip.PrefixFrom(host, host.BitLen())
	} else if parts[0] == "default" {
		r.To = netip.PrefixFrom(r.Via, 0).Masked()
	} else if r.To, err = netip.ParsePrefix(parts[0]); err != nil {
		return r, fmt.Errorf("want a destination such as %s before the comma",
			example(text, "10.9.0.0/16", "fd00:9::/64"))
	}
	if r.To.Addr().Is4() != r.Via.Is4() || r.To.Addr().Is4In6() {
		return r, errors.New("want a destination and a gateway of the same version of IP")
	}
	if r.To != r.To.Masked() {
		return r, fmt.Errorf("the destination has host bits; did you mean %s?", r.To.Masked())
	}
	if len(parts) == 3 {
		metric, err := strconv.ParseUint(parts[2], 10, 31)
		if err != nil {
			return r, errors.New("want a number as its metric")
		}
		r.Metric = new(uint32(metric))
	}
	return r, nil
}

// address returns the address of a link that has the version of IP of another one.
func (l *Link) address(like netip.Addr) (netip.Prefix, bool) {
	for _, a := range l.Addresses {
		if a.Addr().Is4() == like.Is4() {
			return a, true
		}
	}
	return netip.Prefix{}, false
}

func (p *parser) addRoute(l *Link, field, text string) {
	r, err := parseRoute(text)
	if err != nil {
		p.fail(l, field, "%.80q is no route: %v", text, err)
		return
	}
	if strings.HasPrefix(strings.TrimSpace(text), "default") {
		p.derived(l, field, strings.Replace(text, "default", r.To.String(), 1))
	}
	if r.Metric != nil && p.state.OverlayVersion() == 1 {
		p.warn(l, field, "overlay version 1 ignores the metric of %q", text)
	}
	switch own, ok := l.address(r.Via); {
	case l.Master != nil:
		p.doubt(l, field, "%q has no effect on a port; give the route to %s", text, l.Master.Name)
	case !ok && len(l.Addresses) > 0:
		p.doubt(l, field, "%q needs an address of the same version of IP on the interface", text)
	case !ok: // a profile has the route, and the node has no address yet
	default:
		if r.Via == own.Addr() || !own.Contains(r.Via) && !r.Via.IsUnspecified() && !r.Via.IsLinkLocalUnicast() {
			p.doubt(l, field, "the gateway of %q is not reachable; want another machine in %s", text, own.Masked())
		}
		l.Routes = append(l.Routes, r)
	}
}

// NetworksOf returns the networks that an interface has an address in, that of fleet.State.AddressOf first.
func NetworksOf(s fleet.State, i fleet.Interface) (networks []fleet.Network) {
	addresses := [...]netip.Addr{i.IP, i.IP6}
	if i.IP6.IsValid() && s.AddressOf(i) == i.IP6 {
		slices.Reverse(addresses[:])
	}
	for _, a := range addresses {
		if network, ok := s.NetworkOf(a); ok {
			networks = append(networks, network)
		}
	}
	return networks
}

// collectDNS orders name servers and search domains: those of the primary interface's tags, those of other tags, and
// then those of the node's network, unless the tags of its interface there replace them.
func (p *parser) collectDNS() {
	if p.primary == nil {
		return
	}
	ordered := p.Links
	if len(ordered) > 1 {
		others := slices.DeleteFunc(slices.Clone(ordered), func(l *Link) bool { return l == p.primary })
		ordered = append([]*Link{p.primary}, others...)
	}
	for _, l := range ordered {
		p.Servers, p.Domains = orderedset.Add(p.Servers, l.DNS...), orderedset.Add(p.Domains, l.Domains...)
	}
	servers, domain := len(p.primary.DNS) > 0, len(p.primary.Domains) > 0
	for _, l := range ordered {
		if l != p.primary && !l.Boot {
			continue
		}
		for _, network := range NetworksOf(p.state, l.from) {
			if given := p.servers(network); !servers && len(l.DNS) == 0 && len(given) > 0 {
				l.DNS, p.Servers, servers = slices.Clone(given), orderedset.Add(p.Servers, given...), true
			}
			if !domain && len(l.Domains) == 0 && network.Domain != "" {
				l.Domains, p.Domains, domain = []string{network.Domain}, orderedset.Add(p.Domains, network.Domain), true
			}
		}
	}
	for _, l := range ordered {
		moveDNS(l, ordered)
	}
}

// moveDNS gives the name servers and domains that a link cannot have to the first link that can. Network services take
// none for a port, and NetworkManager takes none without an address of the same version of IP.
func moveDNS(l *Link, all []*Link) {
	taker := func(can func(*Link) bool) *Link {
		takes := func(o *Link) bool { return o.Master == nil && can(o) }
		if at := slices.IndexFunc(all, takes); at >= 0 && !takes(l) {
			return all[at]
		}
		return l
	}
	servers, domains := l.DNS, l.Domains
	l.DNS, l.Domains = nil, nil
	for _, a := range servers {
		to := taker(func(o *Link) bool { _, ok := o.address(a); return ok })
		to.DNS = orderedset.Add(to.DNS, a)
	}
	to := taker(func(o *Link) bool { return len(o.Addresses) > 0 })
	to.Domains = orderedset.Add(to.Domains, domains...)
}
