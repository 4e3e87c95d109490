package overlay

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// A Link is a network interface of a node with what the tags of a Warewulf site say about it, in the form that configuration files
// need. The overlays for the various network services render the same links.
type Link struct {
	Name      string   // of the interface in the configuration
	Device    string   // of the kernel's network device; "" if only its MAC address is known
	Kind      string   // ethernet, bond, vlan, bridge or infiniband
	MAC       string   // 20 octets for InfiniBand, or the last ones
	Addresses []string // with the lengths of their prefixes
	Gateways  []string
	DNS       []string
	Domains   []string // for the search list
	MTU       string
	Routes    []Route
	Master    *Link    // bond or bridge that the interface is part of
	Members   []*Link  `json:"-"` // of a bond or bridge
	Parent    *Link    // below a VLAN or an InfiniBand partition
	VLANs     []*Link  `json:"-"` // on top of the interface
	VLAN      string   // ID
	Options   []Option // of a bond, as the kernel names them
	Up        bool     // whether to configure it at boot
	Boot      bool     // whether the node may boot from it; then the agent has configured its address

	// From overlay version 2 on.
	PrimaryPort bool `json:",omitempty"` // whether its bond prefers it
	Connected   bool `json:",omitempty"` // whether it is InfiniBand in connected mode
	Rerouted    bool `json:",omitempty"` // whether the default route that it got at boot gives way to that of another link

	// From overlay version 3 on: the names of which the port with this MAC address gets one if the node boots from it.
	PortNames []string `json:",omitempty"`

	PKey       string  `json:",omitempty"` // of an InfiniBand partition, such as 0x8002
	Partitions []*Link `json:"-"`          // of an InfiniBand port

	// For a link with an address in an IPv6 network.
	Boot6    bool `json:",omitempty"` // whether the address that the agent has configured is that one
	AcceptRA Bool `json:",omitempty"` // whether its default route comes from router advertisements

	// From overlay version 4 on: whether the kernel must read those advertisements even while it forwards packets. That
	// is the value 2 of accept_ra. systemd-networkd reads them itself.
	KernelRA bool `json:",omitempty"`
}

// A Route is a static route.
type Route struct {
	Destination, Gateway string
	Metric               string `json:",omitempty"` // "" for the default of the network service
}

// An Option is one option of a bond.
type Option struct{ Name, Value string }

// An IPConfig is the part of a Link for one version of IP.
type IPConfig struct {
	Addresses []string
	Gateway   string
	DNS       []string
	Routes    []Route
}

// IPv4 returns what l has for IPv4.
func (l *Link) IPv4() IPConfig { return l.ip(false) }

// IPv6 returns what l has for IPv6.
func (l *Link) IPv6() IPConfig { return l.ip(true) }

func (l *Link) ip(v6 bool) IPConfig {
	other := func(s string) bool { return strings.Contains(s, ":") != v6 }
	c := IPConfig{
		Addresses: slices.DeleteFunc(slices.Clone(l.Addresses), other), DNS: slices.DeleteFunc(slices.Clone(l.DNS), other),
		Routes: slices.DeleteFunc(slices.Clone(l.Routes), func(r Route) bool { return other(r.Gateway) }),
	}
	for _, g := range l.Gateways {
		if !other(g) {
			c.Gateway = g
		}
	}
	return c
}

// ByMAC reports whether the MAC address identifies the network device. That of InfiniBand may differ after a reboot, but for its last 8
// octets, which only some services can match; and a bond, a bridge or a VLAN does not exist before it is configured.
func (l *Link) ByMAC() bool {
	return l.MAC != "" && (l.Kind == "ethernet" || l.Kind == "infiniband" && l.Device == "" && len(l.MAC) > len("00:00:00:00:00:00"))
}

// AddressedAtBoot reports whether the device may have its address when the network service starts. The first stage
// gives that to the port, unless the switch needs a VLAN or LACP.
func (l *Link) AddressedAtBoot() bool { return l.Boot && (l.Kind == "ethernet" || l.neededBySwitch()) }

func (l *Link) neededBySwitch() bool {
	return l.Kind == "vlan" || slices.Contains(l.Options, Option{"mode", "802.3ad"}) ||
		slices.ContainsFunc(l.Members, (*Link).neededBySwitch)
}

// Token returns the last 64 bits of the link's IPv6 address, such as ::11. With it, a service that cannot refuse
// autoconfiguration arrives at the link's own address. Token is "" in a subnet larger than a /64, where those bits
// may be the same for two nodes.
func (l *Link) Token() string {
	for _, text := range l.IPv6().Addresses {
		address, _ := netip.ParsePrefix(text)
		bytes := address.Addr().As16()
		clear(bytes[:8])
		if token := netip.AddrFrom16(bytes); address.Bits() >= 64 && !token.IsUnspecified() {
			return token.String()
		}
	}
	return ""
}

// UUID returns an identifier of the interface for NetworkManager, which is the same on all nodes.
func (l *Link) UUID() string {
	sum := sha256.Sum256([]byte("samara interface " + l.Name))
	sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80 // version 8 of RFC 9562
	return fmt.Sprintf("%x-%x-%x-%x-%x", sum[:4], sum[4:6], sum[6:8], sum[8:10], sum[10:16])
}

// idle reports whether there is nothing to configure, or nothing known by which the device is found.
func (l *Link) idle() bool {
	if l.PKey != "" || len(l.Partitions) > 0 {
		return false
	}
	return l.Device == "" && l.MAC == "" || l.Kind != "vlan" && len(l.Addresses)+len(l.Routes)+len(l.Members)+len(l.VLANs) == 0 && l.Master == nil && l.MTU == ""
}

// Links returns the interfaces in the form that configuration files need. Warewulf has nothing of the kind. From
// overlay version 2 on, it fails if a value that the overlay reads is wrong.
func (d *root) Links() ([]*Link, error) {
	c, err := d.checkedLinks()
	if err != nil {
		return nil, err
	}
	if d.site.State.OverlayVersion() == 1 {
		return d.site.linksV1(d.node), nil
	}
	return newLinks(c), nil
}

// ManagedLinks returns the interfaces that an overlay for a network service configures. There are none if the agent has
// configured all that the node has, which is one IPv4 address, unless the node's settings name the overlay. An IPv6
// address always needs files: the configuration of an image would ask for IPv4 by DHCP, and remove that address.
func (d *root) ManagedLinks() ([]*Link, error) {
	all, err := d.Links()
	all = slices.DeleteFunc(all, (*Link).idle)
	n := d.reads(inOverlays)
	named := slices.Contains(n.SystemOverlay, d.overlay) || slices.Contains(n.RuntimeOverlay, d.overlay)
	if len(all) == 1 && !named {
		if l := all[0]; l.Boot && !l.Boot6 && l.Kind == "ethernet" && len(l.Addresses) < 2 && len(l.Routes) == 0 {
			return nil, err
		}
	}
	return all, err
}

// dispatcherScript takes the UUIDs of profiles, as a pattern of the shell.
const dispatcherScript = `#!/bin/sh
# The kernel reads the router advertisements for these profiles. If NetworkManager read them, it would also wait for
# an address from DHCPv6, and the node would send from that address.
case $2 in pre-up | reapply) ;; *) exit 0 ;; esac
case $CONNECTION_UUID in %s) ;; *) exit 0 ;; esac
echo 0 >"/proc/sys/net/ipv6/conf/$1/autoconf"
echo 2 >"/proc/sys/net/ipv6/conf/$1/accept_ra"
# The kernel sends a router solicitation when it gets a token, which is not needed otherwise.
solicit() { ip token set ::1 dev "$1" && ip token set :: dev "$1"; }
# Services that need the network wait until this script ends.
for second in $(seq 0 19); do
	[ -z "$(ip -6 route show default dev "$1")" ] || break
	[ $((second %% 4)) != 0 ] || solicit "$1" || exit
	sleep 1
done`

// DispatcherScript returns the script that NetworkManager must run for the links with KernelRA; "" if there are none.
// NetworkManager reads the files of two overlays, and both need the script.
func (d *root) DispatcherScript() (string, error) {
	links, err := d.ManagedLinks()
	var profiles []string
	for _, l := range links {
		if l.KernelRA && l.Master == nil {
			profiles = append(profiles, l.UUID())
		}
	}
	if profiles == nil {
		return "", err
	}
	return fmt.Sprintf(dispatcherScript, strings.Join(profiles, " | ")), err
}

// A Resolver is what resolv.conf says.
type Resolver struct{ Servers, Domains []string }

// Resolver returns the name servers and search domains of all interfaces: those of tags before those of the network.
func (d *root) Resolver() (Resolver, error) {
	c, err := d.checkedLinks()
	if err != nil {
		return Resolver{}, err
	}
	return Resolver{texts(c.Servers), slices.Clone(c.Domains)}, nil
}

// parsedLinks returns the node's interfaces, which are parsed once for all templates.
func (d *root) parsedLinks() *netif.Config {
	n := d.node
	if n.parsed == nil {
		servers := func(on fleet.Network) []netip.Addr { return d.site.nameServers(n, on) }
		n.parsed = netif.ParseWithServers(d.site.State, n.interfaces, servers)
	}
	return n.parsed
}

// linkInputs are what parsedLinks reads besides the interfaces.
const linkInputs inputSet = 1<<inCluster | 1<<inHostsFile

// A knownLayout is the result of root.layout for a node, and what it was computed of.
type knownLayout struct {
	interfaces []fleet.Interface
	others     string
	digest     fleet.Digest
}

// layout returns the digest of inLayout. The templates that come with Samara only copy a node's MAC and IP addresses
// into files, and it is the parser that finds what is wrong with them. So a check parses the interfaces of each node,
// and runs these templates once for all nodes that have the same faults and differ only in those addresses.
func (d *root) layout() fleet.Digest {
	if !d.checking {
		return digestOf(nil) // no result has this key, so that no node gets the files of another
	}
	of, known := &d.node.interfaces, d.layouts[d.node.id]
	others := strconv.Itoa(d.site.State.OverlayVersion()) + string(d.appendKey(nil, linkInputs)) + of.PrimaryNetwork
	if known.others == others && reflect.DeepEqual(known.interfaces, of.Interfaces) {
		return known.digest
	}
	c := d.parsedLinks()
	links := newLinks(c)
	for _, l := range links {
		l.MAC = strconv.Itoa(len(l.MAC))
		hasToken := l.Token() != ""
		for i, address := range l.Addresses {
			l.Addresses[i] = strconv.FormatBool(strings.Contains(address, ":")) + strconv.FormatBool(hasToken)
		}
	}
	known = knownLayout{of.Interfaces, others, digestOf([]any{links, c.Servers, c.Domains, c.AllFaults(), c.Outdated})}
	d.layouts[d.node.id] = known
	return known.digest
}

// checkedLinks is parsedLinks for a template. The error is the first fault that keeps the overlay from writing its
// files.
func (d *root) checkedLinks() (*netif.Config, error) {
	if d.checking && d.shipped && d.site.State.OverlayVersion() > 1 {
		d.read |= 1<<inCluster | 1<<inLayout
	} else {
		d.read |= linkInputs | 1<<inNetDevs
	}
	c := d.parsedLinks()
	for _, f := range c.Faults(d.overlay) {
		switch {
		case f.Severity == netif.Fatal && d.site.State.OverlayVersion() > 1:
			return nil, tagvalue.Fault{Field: f.Field, Reason: f.Reason}
		case f.Severity == netif.Warning && d.warnsOfLinks():
			d.warn(f.String())
		}
	}
	for _, o := range c.Outdated {
		if d.warnsOfLinks() && d.hasOverlays(o.Overlays...) {
			d.warn(o.Warning)
		}
	}
	return c, d.checkPartitions(c.Links)
}

// hasOverlays reports whether each of some overlays is the one being rendered, or is named in the node's settings.
func (d *root) hasOverlays(names ...string) bool {
	n := d.reads(inOverlays)
	has := slices.Concat(n.SystemOverlay, n.RuntimeOverlay, []string{d.overlay})
	return !slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(has, name) })
}

// warnsOfLinks reports whether this overlay gives the warnings about interfaces. Several overlays read the same values,
// so NetworkManager speaks for all unless it is switched off.
func (d *root) warnsOfLinks() bool {
	const first = "NetworkManager"
	n := d.reads(inOverlays)
	return d.overlay == first || slices.Contains(slices.Concat(n.SystemOverlay, n.RuntimeOverlay), "~"+first)
}

// newLinks returns parsed interfaces as text. Each template gets its own copy, since some functions of Sprig change
// their arguments.
func newLinks(c *netif.Config) []*Link {
	all := make([]*Link, len(c.Links))
	for i, l := range c.Links {
		all[i] = newLink(l)
	}
	for i, l := range c.Links {
		if at := slices.Index(c.Links, l.Master); at >= 0 {
			all[i].Master, all[at].Members = all[at], append(all[at].Members, all[i])
		}
		if at := slices.Index(c.Links, l.Parent); at >= 0 && l.PKey != 0 {
			all[i].Parent, all[at].Partitions = all[at], append(all[at].Partitions, all[i])
		} else if at >= 0 {
			all[i].Parent, all[at].VLANs = all[at], append(all[at].VLANs, all[i])
		}
	}
	return all
}

func newLink(l *netif.Link) *Link {
	out := &Link{
		Name:        l.Name,
		Device:      l.Device,
		Kind:        string(l.Kind),
		MAC:         l.MAC.String(),
		Addresses:   texts(l.Addresses),
		Gateways:    texts(l.Gateways),
		DNS:         texts(l.DNS),
		Domains:     slices.Clone(l.Domains),
		MTU:         number(l.MTU),
		VLAN:        number(l.VLAN),
		Up:          l.Up,
		Boot:        l.Boot,
		Boot6:       l.Boot6,
		AcceptRA:    newBool(l.AcceptRA),
		KernelRA:    l.KernelRA,
		PrimaryPort: l.Master != nil && l.Master.Bond.Primary == l,
		Connected:   l.Connected(),
		Rerouted:    l.Rerouted,
		PortNames:   slices.Clone(l.PortNames),
	}
	for _, r := range l.Routes {
		route := Route{Destination: r.To.String(), Gateway: r.Via.String()}
		if r.Metric != nil {
			route.Metric = strconv.FormatUint(uint64(*r.Metric), 10)
		}
		out.Routes = append(out.Routes, route)
	}
	if l.PKey != 0 {
		out.PKey = fmt.Sprintf("%#04x", l.PKey)
	}
	if l.Kind == netif.Bond {
		for name, value := range l.Bond.All() {
			out.Options = append(out.Options, Option{name, value})
		}
	}
	return out
}

func texts[T fmt.Stringer](values []T) (all []string) {
	for _, v := range values {
		all = append(all, v.String())
	}
	return all
}

// firstSystemdWithIPoIB is the first release of systemd-networkd that creates InfiniBand partitions.
const firstSystemdWithIPoIB = 250

const enabledUnits = "/etc/systemd/system/multi-user.target.wants/"

// networkdSigns has the overlays whose files systemd-networkd applies, each with a file of the images where it does.
var networkdSigns = map[string]string{
	"systemd.networkd": enabledUnits + "systemd-networkd.service",
	"netplan":          "/usr/sbin/netplan",
}

// systemdVersion matches the version in systemd.pc. Distributions with an old systemd have that file in every image.
var systemdVersion = regexp.MustCompile(`(?m)^Version: *(\d+)`)

// checkPartitions refuses InfiniBand partitions if the node's image is known to leave them to a systemd-networkd that
// is too old. The error is that of imageFile.
func (d *root) checkPartitions(links []*netif.Link) error {
	sign := networkdSigns[d.overlay]
	at := slices.IndexFunc(links, func(l *netif.Link) bool { return l.PKey != 0 })
	if sign == "" || at < 0 {
		return nil
	}
	description, err := d.imageFile("/usr/share/pkgconfig/systemd.pc")
	match := systemdVersion.FindSubmatch(description)
	if err != nil || match == nil {
		return err
	}
	if version, _ := strconv.Atoi(string(match[1])); version >= firstSystemdWithIPoIB {
		return nil
	}
	if used, err := d.imageFile(sign); err != nil || len(used) == 0 {
		return err
	}
	if other, err := d.imageFile(enabledUnits + "NetworkManager.service"); err != nil || len(other) > 0 {
		return err
	}
	d.refuse(fmt.Sprintf("interfaces.%s: systemd-networkd %s of the image %s cannot create the InfiniBand partition %s; "+
		"use an image with systemd %d or later, or install and enable NetworkManager in it",
		links[at].Name, match[1], d.image.Name, links[at].Device, firstSystemdWithIPoIB))
	return nil
}
