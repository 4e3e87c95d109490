package warewulf

import (
	"cmp"
	"net/netip"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// A serverNetwork is what warewulf.conf says about the server's network of one address family.
type serverNetwork struct {
	name    string       // for the network, if the cluster does not have it
	address netip.Addr   // of the server; it may be unset
	subnet  netip.Prefix // unset if the file does not have all of it
	line    int          // of the address, or else of another key; 0 if the file has none of them

	addressKey, maskKey, rangeKeys string // for findings
	first, last                    value  // the ends of the DHCP range

	// noDHCP is the key that keeps Warewulf from giving out addresses of this family, if one does.
	noDHCP fileKey
}

// A fileKey is the path of a key in a file, and its line.
type fileKey struct {
	path string
	line int
}

func (n serverNetwork) servesDHCP() bool { return n.noDHCP.path == "" }

// addressRange returns the server's range of addresses, or none if its ends are no range.
func (n serverNetwork) addressRange() fleet.Range {
	pool, _ := fleet.ParseRange(n.first.text + "-" + n.last.text)
	return pool
}

// readServerNetworks sets s.ipv4, s.ipv6 and s.Server.
func (s *Site) readServerNetworks() {
	c := s.server
	s.ipv4 = serverNetwork{
		name:       "boot",
		address:    addressIn(c.Ipaddr),
		subnet:     c.subnet(),
		line:       cmp.Or(c.Ipaddr.line, c.Netmask.line, c.Network.line),
		addressKey: "ipaddr",
		maskKey:    "netmask",
		rangeKeys:  "dhcp.range start, dhcp.range end",
		first:      c.DHCP.RangeStart,
		last:       c.DHCP.RangeEnd,
	}
	s.ipv6 = serverNetwork{
		name:       "boot",
		subnet:     c.subnet6(),
		line:       cmp.Or(c.Ipaddr6.line, c.PrefixLen6.line, c.IPv6Net.line),
		addressKey: "ipaddr6",
		maskKey:    "prefixlen6",
		rangeKeys:  "dhcp.range6 start, dhcp.range6 end",
		first:      c.DHCP.Range6Start,
		last:       c.DHCP.Range6End,
	}
	if a := addressIn(c.Ipaddr6); a.Is6() {
		s.ipv6.address = a
	}
	s.Server = cmp.Or(s.ipv4.address, s.ipv6.address)
	if s.ipv4.subnet.IsValid() {
		s.ipv6.name = "boot6"
	}
	if c.DHCP.Enabled.isFalse() {
		s.ipv4.noDHCP = fileKey{"dhcp.enabled", c.DHCP.Enabled.line}
		s.ipv6.noDHCP = s.ipv4.noDHCP
	} else if !s.hasDnsmasqForIPv6() {
		s.ipv6.noDHCP = fileKey{s.ipv6.addressKey, s.ipv6.line}
	}
	if old := c.IPv6Net; old.text != "" && s.ipv6.subnet.IsValid() && !namesSubnet(old, s.ipv6.subnet) {
		s.report.Add(migrate.NotTaken, s.serverFile, old.line, fleet.Ref{}, "ipv6net",
			"the server's address is in "+s.ipv6.subnet.String()+", which counts")
	}
}

// hasDnsmasqForIPv6 reports whether Warewulf sends router advertisements and answers DHCPv6. Its template for dnsmasq
// does both since 4.6.5, and that for ISC dhcpd neither. Only the written file tells 4.6.4 from 4.6.5.
func (s *Site) hasDnsmasqForIPv6() bool {
	if !strings.Contains(s.server.DHCP.SystemdName.text, "dnsmasq") {
		return false
	}
	if written := s.root.readText("/etc/dnsmasq.d/ww4-hosts.conf"); written != "" && s.hasDisk() {
		return strings.Contains(written, "\nenable-ra")
	}
	return s.release >= 46
}

// addressIn returns an address without the length of a prefix, or the zero value.
func addressIn(v value) netip.Addr {
	text, _, _ := strings.Cut(v.text, "/")
	a, _ := netip.ParseAddr(text)
	return a
}

// namesSubnet reports whether v is a subnet, or only its first address.
func namesSubnet(v value, subnet netip.Prefix) bool {
	p, _ := netip.ParsePrefix(v.text)
	return p.Masked() == subnet || !p.IsValid() && addressIn(v) == subnet.Addr()
}

// subnet returns the IPv4 network of the server, or the zero value.
func (c warewulfConf) subnet() netip.Prefix {
	address, bits, _ := strings.Cut(c.Ipaddr.text, "/")
	mask, err := fleet.ParseNetmask(cmp.Or(c.Netmask.text, bits))
	a, _ := netip.ParseAddr(cmp.Or(c.Network.text, address))
	if err != nil || mask == 0 || !a.Is4() {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(a, int(mask)).Masked()
}

// subnet6 returns the IPv6 network of the server, or the zero value. The length of its prefix follows the address, or
// since 4.6.5 it may be prefixlen6. Warewulf's upgrade takes that from ipv6net.
func (c warewulfConf) subnet6() netip.Prefix {
	_, ofAddress, _ := strings.Cut(c.Ipaddr6.text, "/")
	_, ofNetwork, _ := strings.Cut(c.IPv6Net.text, "/")
	bits, err := strconv.Atoi(cmp.Or(ofAddress, c.PrefixLen6.text, ofNetwork))
	a := cmp.Or(addressIn(c.Ipaddr6), addressIn(c.IPv6Net))
	if err != nil || !a.Is6() {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(a, bits).Masked()
}
