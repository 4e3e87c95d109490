// Package netif parses the network interfaces of a node, and their tags, into typed values. The rules for changes and
// the overlays for network services both use it.
//
// No value of a Config needs escaping in any file: names of devices and domains have only letters, digits and a few
// harmless marks, and all else is a number, an address or a word of a fixed list.
package netif

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Kind is the kind of a network device.
type Kind string

// The kinds.
const (
	Bond       Kind = "bond"
	Bridge     Kind = "bridge"
	Ethernet   Kind = "ethernet"
	InfiniBand Kind = "infiniband"
	VLAN       Kind = "vlan"
)

// A Link is an interface of a node, or a device of the kernel that a tag names.
type Link struct {
	Name   string
	Device string // "" if it is not known
	Kind   Kind
	MAC    net.HardwareAddr // of InfiniBand all 20 octets, or the last ones
	MTU    int
	Up     bool // whether to configure it at boot
	Boot   bool // whether the node may boot from it; then the agent has configured its address
	Boot6  bool // whether that address is its IPv6 address

	// PortNames has the device of the port with the link's MAC address, which the first stage gives it if the node boots
	// from it. It has several if the settings of a bond or bridge do not say which of its ports that is.
	PortNames []string

	Addresses []netip.Prefix
	Gateways  []netip.Addr
	Routes    []Route
	Rerouted  bool // whether the default route that the agent has set gives way to that of another link
	DNS       []netip.Addr
	Domains   []string

	// AcceptRA says whether the link takes its default route from router advertisements. It is nil unless the link has an
	// address in an IPv6 network.
	AcceptRA *bool
	KernelRA bool // whether the kernel must read them even while it forwards packets; from overlay version 4 on

	Master  *Link // the bond or bridge that it is part of
	Members []*Link
	Bond    BondOptions
	Parent  *Link   // below a VLAN or an InfiniBand partition
	VLANs   []*Link // for InfiniBand, the partitions
	VLAN    int
	PKey    uint16 // of an InfiniBand partition; 0 for all other links

	from fleet.Interface // empty for a device that only a tag names
}

// maxDatagramMTU is the largest MTU of IP over InfiniBand in datagram mode: a packet of 4,096 bytes less the header.
const maxDatagramMTU = 4092

// Connected reports whether l is InfiniBand with an MTU that needs connected mode.
func (l *Link) Connected() bool { return l.Kind == InfiniBand && l.MTU > maxDatagramMTU }

func (l *Link) physical() bool { return l.Kind == Ethernet || l.Kind == InfiniBand }

// used reports whether there is something to configure. Profiles often have an interface that some nodes do not use.
func (l *Link) used() bool {
	return l.Kind == VLAN || l.PKey != 0 || l.from.IP.IsValid() || l.from.IP6.IsValid() || l.MTU != 0 ||
		l.Master != nil || len(l.Members)+len(l.VLANs) > 0
}

func (l *Link) tag(name string) string { return l.from.Tags[name] }

// A Config is the interfaces of one node. What has a Fatal fault is left out or incomplete.
type Config struct {
	Links   []*Link      // in an order in which they can be brought up
	Servers []netip.Addr // name servers of all links, in the order in which they are asked
	Domains []string     // search domains of all links, in order

	Outdated []Outdated // what the cluster's overlay version gets wrong for these links

	faults []Fault
}

// A parser makes a Config.
type parser struct {
	*Config
	state   fleet.State
	primary *Link
	servers func(fleet.Network) []netip.Addr
}

// Parse parses the interfaces of a resolved node. It reads only Interfaces and PrimaryNetwork of the settings.
func Parse(s fleet.State, of fleet.Settings) *Config {
	return ParseWithServers(s, of, func(n fleet.Network) []netip.Addr { return n.DNS })
}

// ParseWithServers is Parse with a function that returns the name servers that a network gives the node.
func ParseWithServers(s fleet.State, of fleet.Settings, servers func(fleet.Network) []netip.Addr) *Config {
	p := &parser{Config: new(Config), state: s, servers: servers}
	primary, _ := s.Primary(of)
	boot := s.BootInterfaces(of)
	for _, i := range of.Interfaces {
		l := &Link{Name: i.Name, MTU: i.MTU, Up: isUp(i), from: i}
		p.parseMAC(l)
		p.parseKind(l)
		p.checkEthernetAddress(l)
		l.Boot = s.AddressOf(i).IsValid() && l.Kind != InfiniBand &&
			slices.ContainsFunc(boot, func(b fleet.Interface) bool { return b.Name == i.Name })
		l.Boot6 = l.Boot && s.AddressOf(i).Is6()
		p.parseDevice(l)
		if p.Links = append(p.Links, l); i.Name == primary.Name {
			p.primary = l
		}
	}
	slices.SortFunc(p.Links, func(a, b *Link) int { return cmp.Compare(a.Name, b.Name) })
	p.connect()
	p.parseIP(of)
	p.nameBootPorts()
	for _, l := range p.Links {
		p.checkDevice(l)
		p.checkLower(l)
		p.checkTagNames(l)
		p.checkVersion(l)
	}
	slices.SortFunc(p.Links, func(a, b *Link) int {
		return cmp.Or(cmp.Compare(a.level(), b.level()), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	return p.Config
}

func isUp(i fleet.Interface) bool { return i.OnBoot == nil || *i.OnBoot }

// Lengths of hardware addresses.
const (
	ethernetOctets   = 6
	guidOctets       = 8 // the end of an InfiniBand address, which is the same at each boot
	infiniBandOctets = 20
)

// IsInfiniBandAddress reports whether a text is a hardware address that no Ethernet port can have. An interface takes
// such an address in its tag hwaddr.
func IsInfiniBandAddress(text string) bool {
	mac, err := net.ParseMAC(text)
	return err == nil && (len(mac) > ethernetOctets || mac[0]&1 != 0)
}

func (p *parser) parseMAC(l *Link) {
	if l.from.MAC != (fleet.MAC{}) {
		l.MAC = l.from.MAC[:]
	}
	text := l.tag("hwaddr")
	if text == "" {
		return
	}
	mac, err := net.ParseMAC(text)
	if err != nil || slices.Max(mac) == 0 && len(mac) == ethernetOctets {
		const reason = "%.80q is no address of a port; want the 20 octets of InfiniBand or the last 8 or 6, with colons"
		p.fail(l, "tags.hwaddr", reason, text)
		return
	}
	if l.MAC = mac; mac.String() != strings.ToLower(text) {
		p.derived(l, "tags.hwaddr", mac.String())
	}
}

// checkEthernetAddress refuses a group address, which no Ethernet port has. The last six octets of an InfiniBand
// address may look like one, since they begin in the middle of the vendor's prefix.
func (p *parser) checkEthernetAddress(l *Link) {
	if l.Kind != InfiniBand && len(l.MAC) == ethernetOctets && l.MAC[0]&1 != 0 {
		const reason = "%q is a group address in Ethernet; if the port is InfiniBand, set the type infiniband"
		p.fail(l, "tags.hwaddr", reason, l.MAC)
		l.MAC = nil
	}
}

// types are the values of an interface's type that Samara documents, in lower case.
var types = map[string]Kind{
	"bond": Bond, "bridge": Bridge, "ethernet": Ethernet, "infiniband": InfiniBand, "vlan": VLAN,
}

// portTypes are the types of Warewulf 4.5 for parts of a bond or bridge.
var portTypes = map[string]Kind{"bond-slave": Bond, "bridge-slave": Bridge}

// typeAliases are other names of kinds that sites use.
var typeAliases = map[string]Kind{"802-3-ethernet": Ethernet, "eth": Ethernet, "ib": InfiniBand, "ipoib": InfiniBand}

// typeOf returns the type of a link in lower case, and the field that has it.
func typeOf(l *Link) (name, field string) {
	if l.from.Type == "" && l.tag("type") != "" {
		return strings.ToLower(l.tag("type")), "tags.type"
	}
	return strings.ToLower(l.from.Type), "type"
}

func (p *parser) parseKind(l *Link) {
	name, field := typeOf(l)
	if l.Kind = types[name]; l.Kind == "" {
		l.Kind = cmp.Or(typeAliases[name], impliedKind(l))
		byName := l.Kind == InfiniBand && name == "" && l.from.Device == "" && l.MAC == nil
		if byName && p.state.OverlayVersion() == 1 {
			p.warn(l, "type", "overlay version 1 takes %q for Ethernet; if it is InfiniBand, set the type", l.Name)
		} else if l.Kind != Ethernet && (l.Kind != VLAN || l.tag("vlan_id") == "") {
			p.derived(l, "type", string(l.Kind))
		}
	}
	if name != "" && types[name]+portTypes[name]+typeAliases[name] == "" {
		const reason = "%.80q is no type; want ethernet, infiniband, bond, bridge or vlan%s"
		known := slices.Concat(slices.Sorted(maps.Keys(types)), slices.Sorted(maps.Keys(portTypes)))
		if hint := phrase.Hint(name, known); hint != "" {
			p.fail(l, field, reason, name, hint)
		} else if field == "type" { // a site may have a tag of that name for another purpose
			p.doubt(l, field, reason, name, "")
		}
	}
	if len(l.MAC) > ethernetOctets && l.Kind != InfiniBand {
		p.doubt(l, "tags.hwaddr", "%q is an InfiniBand address, but the type is %s; set the type infiniband", l.MAC, l.Kind)
		if l.Kind == Ethernet { // Warewulf gives this type to every interface that has none
			l.Kind = InfiniBand
		} else {
			l.MAC = nil
		}
	}
}

var (
	// infiniBandName matches the names of the kernel and of systemd.net-naming-scheme(7), also with a partition key.
	infiniBandName = regexp.MustCompile(`^ib(\d|[opsP]\d)`)
	// vlanName matches eth0.902 and vlan902.
	vlanName = regexp.MustCompile(`^(?:(.+)\.|vlan)(\d+)$`)
)

// impliedKind returns the kind of a link without a type.
func impliedKind(l *Link) Kind {
	device := l.from.Device
	if device == "" && l.MAC == nil {
		device = l.Name
	}
	switch {
	case l.tag("vlan_id") != "":
		return VLAN
	case len(l.MAC) > ethernetOctets, strings.HasPrefix(device, "ib") && infiniBandName.MatchString(device):
		return InfiniBand
	case l.MAC == nil && l.tag("pkey") != "" && (l.tag("parent_device") != "" || partitionName.MatchString(device)):
		return InfiniBand
	case l.tag("parent_device") != "", l.MAC == nil && vlanName.MatchString(l.from.Device):
		return VLAN
	}
	return Ethernet
}

const wantDevice = "want 1 to 15 letters, digits, dots, hyphens and underscores, such as eno1"

// isDevice reports whether a name is one that the kernel and all network services take. The kernel reserves "all" and
// "default", systemd takes no number, and other marks are patterns or syntax in some file.
func isDevice(name string) bool {
	if name == "" || len(name) > 15 || name == "all" || name == "default" || strings.Trim(name, "0123456789") == "" {
		return false
	}
	return name[0] != '-' && name[0] != '.' && isWord(name, "._-")
}

// isWord reports whether s has only ASCII letters, digits and the given marks.
func isWord(s, marks string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune(marks, r)
	})
}

// parseDevice sets the device. It is the name of the interface if nothing else identifies it.
func (p *parser) parseDevice(l *Link) {
	identified := l.Boot || len(l.MAC) == infiniBandOctets || l.Kind == Ethernet && l.MAC != nil
	switch device := l.from.Device; {
	case isDevice(device):
		l.Device = device
	case device != "":
		p.fail(l, "device", "%q is no name of a network device; %s", device, wantDevice)
	case l.physical() && identified:
	case isDevice(l.Name):
		l.Device = l.Name
		if l.physical() && l.MAC != nil && p.state.AddressOf(l.from).IsValid() {
			p.derived(l, "device", l.Name)
		}
	case !l.physical():
		p.fail(l, "device", "a %s needs a device, and %q cannot be its name; %s", l.Kind, l.Name, wantDevice)
	}
}

// checkDevice checks that network services can find the device of a link, and that no other link has it.
func (p *parser) checkDevice(l *Link) {
	// The primary interface and "default" may be waiting for discovery.
	if l.used() && l.Device == "" && l.MAC == nil && l != p.primary && l.Name != "default" && l.from.Device == "" {
		p.doubt(l, "device", "interface %q has no device and no MAC address; set one of them", l.Name)
	}
	for _, other := range p.Links {
		if other == l || l.from.Device == "" || other.Device != "" && other.from.Device != "" && other.Name > l.Name {
			continue // a pair is named once, and at an interface that sets the device
		}
		if l.Device != "" && l.Device == cmp.Or(other.Device, other.Name) {
			const reason = "interface %[2]s has the device %[1]q too; give each interface its own"
			if l.used() && other.used() || l.MAC != nil && other.MAC != nil && other.Device != "" {
				p.fail(l, "device", reason, l.Device, other.Name)
			}
		}
	}
	p.checkServices(l)
}
