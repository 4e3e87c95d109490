package netif

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// connect puts VLANs and partitions on their parents, and ports into their bonds and bridges.
func (p *parser) connect() {
	for _, l := range slices.Clone(p.Links) {
		if l.Kind == VLAN {
			p.parseVLAN(l)
		} else if id := l.tag("vlan_id"); id != "" {
			p.doubt(l, "tags.vlan_id", "%.80q has no effect on the type %s; set the type vlan", id, l.Kind)
		} else if l.Kind == Ethernet && vlanName.MatchString(l.from.Device) {
			p.warn(l, "type", "%q is named like a VLAN, but is a port without a tag; for a VLAN, set the type vlan", l.Device)
		}
		if l.isPartition() {
			p.parsePartition(l)
		}
	}
	for _, l := range p.Links {
		p.parseMaster(l)
	}
	for _, l := range p.Links {
		if l.Kind == Bond {
			p.parseBond(l)
		} else if _, ok := choose(l.tag("mode"), bondModes); ok && l.from.Type == "" && len(l.tag("mode")) > 1 {
			p.doubt(l, "tags.mode", "%q is a mode of a bond, but the type is %s; set the type bond", l.tag("mode"), l.Kind)
		}
	}
}

// find returns the link that a tag names by its device or its name; nil if there is none.
func (p *parser) find(name string) *Link {
	for _, is := range []func(*Link) bool{
		func(l *Link) bool { return l.Device == name && l.used() },
		func(l *Link) bool { return l.Device == name },
		func(l *Link) bool { return l.Name == name },
	} {
		if at := slices.IndexFunc(p.Links, is); at >= 0 {
			return p.Links[at]
		}
	}
	return nil
}

// namesOf returns the names and devices of some links.
func namesOf(all []*Link, keep func(*Link) bool) (names []string) {
	for _, l := range all {
		if keep(l) {
			if names = append(names, l.Name); l.Device != "" {
				names = append(names, l.Device)
			}
		}
	}
	return names
}

// carries reports whether the packets of top pass through l, or l is top.
func (l *Link) carries(top *Link) bool {
	if l == top || l.Master != nil && l.Master.carries(top) {
		return true
	}
	return slices.ContainsFunc(l.VLANs, func(v *Link) bool { return v.carries(top) })
}

// level is higher than that of all links that must be up before l. A bond comes first, since its ports join it.
func (l *Link) level() int {
	if l.Kind == Bond {
		return 0
	}
	level := 1
	if l.Parent != nil {
		level = max(2, l.Parent.level()+1)
	}
	for _, port := range l.Members {
		level = max(level, 2, port.level()+1)
	}
	return level
}

// parseVLAN reads an ID. IEEE 802.1Q reserves 0 and 4095.
func parseVLAN(text string) (int, bool) {
	id, err := strconv.ParseUint(text, 10, 16)
	return int(id), err == nil && id >= 1 && id <= 4094
}

// parseVLAN sets the ID and the parent of a VLAN: those of its tags, or else those in the name of its device.
func (p *parser) parseVLAN(l *Link) {
	var parent, id string
	if match := vlanName.FindStringSubmatch(l.Device); match != nil {
		parent, id = match[1], match[2]
	}
	if text := l.tag("vlan_id"); text != "" {
		if named, ok := parseVLAN(id); ok && strings.TrimLeft(text, "0") != strconv.Itoa(named) {
			p.warn(l, "device", "%q is named after VLAN %d, but the tag vlan_id makes it VLAN %.80s; "+
				"if that is not meant, change one of them", l.Device, named, text)
		}
		id = text
	}
	switch number, ok := parseVLAN(id); {
	case id == "":
		p.fail(l, "tags.vlan_id", "VLAN %q has no ID; set this tag, or a device such as eno1.100%s",
			l.Name, misspeltAs(l, "vlan_id"))
	case !ok:
		p.fail(l, "tags.vlan_id", "%.80q is no VLAN ID; want 1 to 4094%s", id, inDevice(l, "vlan_id"))
	default:
		if l.VLAN = number; l.tag("vlan_id") != strconv.Itoa(number) {
			p.derived(l, "tags.vlan_id", strconv.Itoa(number))
		}
	}
	if text := l.tag("parent_device"); text != "" {
		parent = text
	} else if parent != "" {
		p.derived(l, "tags.parent_device", parent)
	}
	if parent == "" {
		p.fail(l, "tags.parent_device", "VLAN %q has no parent; set this tag, or a device such as eno1.100%s",
			l.Name, misspeltAs(l, "parent_device"))
		return
	}
	p.setParent(l, parent)
}

// inDevice returns a hint if a link lacks a tag, so that its value is the end of the device's name.
func inDevice(l *Link, tag string) string {
	if l.tag(tag) != "" {
		return ""
	}
	return ", at the end of the device " + l.Device
}

// misspeltAs returns a hint if a link has a tag that resembles a missing one.
func misspeltAs(l *Link, missing string) string {
	var names []string
	for name := range l.from.Tags {
		if name != missing && (strings.HasPrefix(missing, name+"_") || phrase.Nearest(name, []string{missing}) != "") {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "; did you mean " + missing + " for the tag " + slices.Min(names) + "?"
}

func (p *parser) setParent(l *Link, name string) {
	const field = "tags.parent_device"
	parent := p.find(name)
	if parent == nil && !isDevice(name) {
		hint := phrase.Hint(name, namesOf(p.Links, func(o *Link) bool { return o != l }))
		p.fail(l, field, "%.80q is no interface of the node, and no name of a network device%s", name, hint)
		return
	}
	if parent == nil {
		parent = p.kernelDevice(l, name)
	}
	switch twin := slices.IndexFunc(parent.VLANs, func(v *Link) bool { return v.VLAN == l.VLAN }); {
	case l.carries(parent):
		p.fail(l, field, "%q is this VLAN or lies on top of it; want the interface below", name)
	case parent.Kind == InfiniBand:
		p.fail(l, field, "%q is InfiniBand, which has no VLANs; for a partition, set the type infiniband "+
			"and the tag pkey", name)
	case twin >= 0 && l.VLAN != 0:
		p.fail(l, "tags.vlan_id", "interface %s is VLAN %d of %q too; give each its own ID",
			parent.VLANs[twin].Name, l.VLAN, name)
	default:
		l.Parent, parent.VLANs = parent, append(parent.VLANs, l)
		if parent.MTU != 0 && l.MTU > parent.MTU {
			p.doubt(l, "mtu", "%d is more than the MTU of %q, %d; a VLAN cannot exceed its parent", l.MTU, name, parent.MTU)
		}
	}
}

// portName matches what the kernel, systemd.net-naming-scheme(7) and biosdevname call Ethernet ports.
var portName = regexp.MustCompile(`^(eth\d|em\d|p\d+p\d|en[abcdiopsvPX]\d|enx[0-9a-f]{12})`)

// kernelDevice returns the link for a parent that is no interface of the node. That is the interface that the node
// boots from, if its device is not known: two files for one device would hide each other.
func (p *parser) kernelDevice(vlan *Link, name string) *Link {
	const field = "tags.parent_device"
	hint := phrase.Hint(name, namesOf(p.Links, func(o *Link) bool { return o != vlan }))
	if hint != "" && !portName.MatchString(name) {
		p.doubt(vlan, field, "%q is no interface of the node; if the device exists, add an interface for it%s", name, hint)
	}
	kind := Ethernet
	if infiniBandName.MatchString(name) {
		kind = InfiniBand
	}
	for _, l := range p.Links {
		if !l.Boot || l.from.Device != "" || l.Kind != kind {
			continue
		}
		if l.Device == "" {
			l.Device = name
			return l
		}
		p.doubt(vlan, field, "either %q or %q may be the device of interface %s; set its device", name, l.Device, l.Name)
	}
	l := &Link{Name: name, Device: name, Kind: kind, Up: true}
	p.Links = append(p.Links, l)
	return l
}

func (p *parser) parseMaster(l *Link) {
	const field = "tags.master"
	name := l.tag("master")
	if name == "" {
		if name = p.impliedMaster(l); name == "" {
			return
		}
	}
	joins := func(o *Link) bool { return o != l && (o.Kind == Bond || o.Kind == Bridge) }
	master := p.find(name)
	if master != nil && master.from.Name == "" && master.Kind == Ethernet && strings.HasPrefix(name, "bond") {
		master.Kind = Bond // it has no settings of its own, and only carries VLANs
		p.warn(l, field, "%q is no interface of the node, so that bond has the kernel's default mode, balance-rr; "+
			"to choose another, add it with the type bond", name)
	}
	switch {
	case master == nil:
		const reason = "%.80q is no interface of the node; add the bond or bridge before its ports%s"
		if hint := phrase.Hint(name, namesOf(p.Links, joins)); hint != "" || !isDevice(name) {
			p.fail(l, field, reason, name, hint)
		} else { // the image or an overlay of the site may make that bond
			p.doubt(l, field, reason, name, "")
		}
	case master.carries(l):
		p.fail(l, field, "%q is this interface or lies below it; want the bond or bridge above", name)
	case !joins(master):
		p.fail(l, field, "%q has the type %s; give it the type bond or bridge", name, master.Kind)
	case master.Kind == Bridge && (l.Kind == Bridge || l.Kind == InfiniBand):
		p.fail(l, field, "the bridge %q cannot have a port of the type %s; want ethernet, bond or vlan", name, l.Kind)
	default:
		l.Master, master.Members = master, append(master.Members, l)
	}
}

// impliedMaster returns the master of a link whose type says that it has one. Warewulf 4.5 begins the name of such a
// port with that of its bond.
func (p *parser) impliedMaster(l *Link) (name string) {
	portType, _ := typeOf(l)
	kind, isPort := portTypes[portType]
	if !isPort {
		return ""
	}
	for _, o := range p.Links { // by name, so the longest one comes last
		if o.Kind == kind && strings.HasPrefix(l.Name, o.Name+"-") {
			name = o.Name
		}
	}
	if name == "" {
		p.doubt(l, "tags.master", "interface %q has the type %s and no master; set this tag to its %s%s",
			l.Name, portType, kind, misspeltAs(l, "master"))
	} else {
		p.derived(l, "tags.master", name)
	}
	return name
}
