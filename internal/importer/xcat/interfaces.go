package xcat

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// bootInterface is the name of the interface that has the node's own address.
const bootInterface = "default"

// perNIC returns an attribute of the table nics, NIC!VALUE,..., by NIC. Each value may be an expression of its own.
func (v *view) perNIC(name string) map[string]value {
	all, list := map[string]value{}, v.get(name)
	for _, item := range splitOutside(list.text, ',') {
		nic, text, ok := strings.Cut(item, "!")
		if !ok {
			nic, text, ok = strings.Cut(item, ":") // as before xCAT 2.8
		}
		if nic = strings.TrimSpace(nic); ok && nic != "" {
			all[nic] = v.expanded(name, value{strings.TrimSpace(text), list.at})
		} else if nic != "" {
			v.note(migrate.NotTaken, list.at, name, "an item that is not NIC!VALUE")
		}
	}
	return all
}

// nth returns the part of a value that is for the nth address of a NIC.
func nth(list value, n int) string {
	if parts := strings.Split(list.text, "|"); n < len(parts) {
		return strings.TrimSpace(parts[n])
	}
	return ""
}

// A nodeInterfaces converts the interfaces of one node.
type nodeInterfaces struct {
	*view
	names   namer
	devices map[string]string     // names of interfaces, by device
	holders map[netip.Addr]string // and by address
}

func (n *nodeInterfaces) set(name, field string, to value) {
	n.view.set("interfaces."+name+"."+field, to)
}

func (n *nodeInterfaces) field(name, field string) string {
	return n.fields["interfaces."+name+"."+field].text
}

// add returns the name of a new interface.
func (n *nodeInterfaces) add(base string) string { return n.names.choose("", base) }

func (v *view) convertInterfaces() {
	n := &nodeInterfaces{
		view:    v,
		names:   newNamer(func(name string) error { return fleet.CheckName("interface", name) }),
		devices: map[string]string{},
		holders: map[netip.Addr]string{},
	}
	n.names.reserve(bootInterface)
	own, at := v.ownAddress()
	n.setAddress(bootInterface, "ip", own, at)
	device, bootMAC := n.bootDevice()
	n.convertNICs(device, own)
	n.convertOthers()
	n.convertMACs(bootMAC)
	if n.field(bootInterface, "ip")+n.field(bootInterface, "ip6") == "" {
		if mac := v.fields["interfaces.default.mac"]; !own.IsValid() && mac.text != "" {
			v.note(migrate.NotTaken, mac.at, "ip", "no file has the address of the node; "+addHostsFile)
		}
		return
	}
	if full, isFull := migrate.FullName(v.name, v.of.Name); isFull {
		v.set("full_hostname", value{"true", v.at})
		n.set(bootInterface, "aliases", value{full, v.at})
	}
	for a, name := range n.holders {
		_, inCluster := n.State.NetworkOf(a)
		if name != bootInterface && inCluster && n.field(name, "mac") != "" { // which could be taken for the primary one
			v.set("primary_network", value{bootInterface, at})
		}
	}
}

// ownAddress returns the address that the name of a node resolves to.
func (v *view) ownAddress() (netip.Addr, migrate.Position) {
	return v.resolve(v.name), cmp.Or(v.get("ip").at, v.at)
}

// bootDevice returns the device that the node boots from, or else its MAC address, as far as they are set.
func (n *nodeInterfaces) bootDevice() (device value, mac fleet.MAC) {
	for _, nic := range []value{n.get("installnic"), n.get("primarynic"), n.get("interface")} {
		if m, err := fleet.ParseMAC(nic.text); err == nil {
			mac = cmp.Or(mac, m)
		} else if device.text == "" && nic.text != "mac" && nic.text != "bootif" {
			device = nic
		}
	}
	return device, mac
}

// setAddress gives an interface an address, with what follows from its network.
func (n *nodeInterfaces) setAddress(name, attribute string, a netip.Addr, at migrate.Position) {
	field := "ip"
	if a.Is6() {
		field = "ip6"
	}
	_, inCluster := n.State.NetworkOf(a)
	switch {
	case !a.IsValid() || n.holders[a] == name:
		return
	case n.field(name, field) != "":
		n.note(migrate.NotTaken, at, attribute, "further addresses of a NIC; it has one for IPv4 and one for IPv6 here")
		return
	case a.Is4() && !inCluster:
		n.note(migrate.NotTaken, at, attribute, "the address is in no network; "+
			"add the output of lsdef -t network -l -z to the import, or: samara network add NAME --subnet SUBNET --dhcp off")
		n.leftOut[a] = true
		return
	}
	n.holders[a] = name
	n.set(name, field, value{a.String(), at})
	network := n.networkOf(a)
	if network == nil {
		return
	}
	if a.Is6() {
		n.set(name, "prefix6", value{strconv.Itoa(network.subnet.Bits()), at})
	}
	if mtu := network.attrs["mtu"]; mtu.text != "1500" {
		n.set(name, "mtu", mtu)
	}
}

// bmcNames are what sites call the NIC of a BMC.
var bmcNames = []string{"bmc", "ipmi", "imm", "xcc", "idrac", "ilo"}

// bmcNIC returns the NIC in the table nics that is the node's BMC, or "". confignetwork skips the type bmc.
func (v *view) bmcNIC(ips, types map[string]value) string {
	bmc := parseAddr(v.fields["bmc.address"].text)
	for _, nic := range slices.Sorted(maps.Keys(ips)) {
		a, kind := parseAddr(nth(ips[nic], 0)), strings.ToLower(cmp.Or(types[nic].text, nic))
		if a.IsValid() && a != v.resolve(v.name) && (a == bmc || slices.Contains(bmcNames, kind)) {
			return nic
		}
	}
	return ""
}

// removeBMCs removes the NICs that are BMCs from the attributes of the table nics. The first one is the node's BMC,
// unless the attribute bmc names another. Their names become records.
func (n *nodeInterfaces) removeBMCs(ips, types, params map[string]value) {
	for nic := n.bmcNIC(ips, types); nic != ""; nic = n.bmcNIC(ips, types) {
		address := value{parseAddr(nth(ips[nic], 0)).String(), ips[nic].at}
		if bmc := n.fields["bmc.address"].text; bmc == "" {
			n.view.set("bmc.address", address)
		} else if bmc != address.text {
			n.note(migrate.NotTaken, address.at, "nicips."+nic, "the node's BMC has another address; only the names are kept")
		}
		for _, list := range []map[string]value{ips, types, params} {
			delete(list, nic)
		}
	}
}

// convertNICs converts the table nics. The NIC with the node's own address is its boot interface.
func (n *nodeInterfaces) convertNICs(boot value, own netip.Addr) {
	ips, types, below, params := n.perNIC("nicips"), n.perNIC("nictypes"), n.perNIC("nicdevices"),
		n.perNIC("nicextraparams")
	n.get("nicnetworks") // which the addresses tell
	n.removeBMCs(ips, types, params)
	used := map[string]value{}
	for nic, list := range below {
		used[nic] = list
		for port := range strings.SplitSeq(list.text, "|") {
			used[strings.TrimSpace(port)] = list
		}
	}
	maps.Copy(used, ips)
	maps.DeleteFunc(used, func(nic string, v value) bool { return nic == "" || v.text == "" })
	nics := slices.Sorted(maps.Keys(used))
	for _, nic := range nics {
		if own.IsValid() && slices.ContainsFunc(strings.Split(ips[nic].text, "|"), func(text string) bool {
			return parseAddr(text) == own
		}) {
			boot = value{nic, ips[nic].at}
		}
	}
	if boot.text != "" {
		n.devices[boot.text] = bootInterface
		n.set(bootInterface, "device", boot)
	}
	for _, nic := range nics {
		if n.devices[nic] == "" {
			n.devices[nic] = n.add(nic)
			n.set(n.devices[nic], "device", value{nic, used[nic].at})
		}
		for text := range strings.SplitSeq(ips[nic].text, "|") {
			if a := parseAddr(text); a.IsValid() {
				n.setAddress(n.devices[nic], "nicips."+nic, a, ips[nic].at)
			} else if text != "" {
				n.note(migrate.NotTaken, ips[nic].at, "nicips."+nic, whyNoAddress(text))
			}
		}
	}
	for nic, name := range n.devices {
		n.convertType(nic, types[nic], below[nic])
		n.convertParams(name, "nicextraparams."+nic, params[nic])
	}
	for _, list := range []map[string]value{types, params} {
		for nic, v := range list {
			if n.devices[nic] == "" {
				n.note(migrate.NotTaken, v.at, "NIC "+nic, "it has no address, and is no part of another NIC")
			}
		}
	}
}

var infiniBandName = regexp.MustCompile(`^ib[ps]?\d`)

// convertType sets the type of a NIC, and connects it to those below it.
func (n *nodeInterfaces) convertType(nic string, kind, below value) {
	name := n.devices[nic]
	ports := strings.Fields(strings.ReplaceAll(below.text, "|", " "))
	if kind.text == "" && infiniBandName.MatchString(nic) {
		kind = value{"infiniband", n.at}
	}
	switch kind.text = strings.ToLower(kind.text); kind.text {
	case "bond", "bridge":
		for _, port := range ports {
			n.set(n.devices[port], "tags.master", value{nic, below.at})
		}
		if kind.text == "bond" { // the default of confignetwork
			n.set(name, "tags.mode", value{"802.3ad", kind.at})
		}
		ports = nil
	case "vlan":
		if len(ports) > 0 {
			n.set(name, "tags.parent_device", value{ports[0], below.at})
			ports = ports[1:]
		}
		if numbers := digits.FindAllString(nic, -1); len(numbers) > 0 {
			n.set(name, "tags.vlan_id", value{numbers[len(numbers)-1], kind.at})
		}
	case "omnipath":
		kind.text = "infiniband"
	case "", "ethernet", "infiniband":
	case "unused":
		n.set(name, "onboot", value{"false", kind.at})
		kind.text = ""
	default:
		n.note(migrate.NotTaken, kind.at, "nictypes."+nic, "Samara has no interfaces of the type "+kind.text)
		if name != bootInterface {
			n.set(name, "onboot", value{"false", kind.at})
		}
		kind.text = ""
	}
	if n.set(name, "type", kind); len(ports) > 0 {
		n.note(migrate.NotTaken, below.at, "nicdevices."+nic, "only bonds, bridges and VLANs have devices below them")
	}
}

// bondOptions are those that are tags of a bond here.
var bondOptions = []string{"mode", "miimon", "updelay", "downdelay", "lacp_rate", "xmit_hash_policy", "primary"}

// convertParams converts the lines that xCAT adds to the ifcfg file of a NIC.
func (n *nodeInterfaces) convertParams(name, attribute string, params value) {
	separators := strings.NewReplacer("|", " ", ";", " ", `"`, " ", "'", " ", "BONDING_OPTS=", " ")
	for param := range strings.FieldsSeq(separators.Replace(params.text)) {
		key, text, _ := strings.Cut(param, "=")
		to := value{text, params.at}
		switch key = strings.ToLower(key); {
		case key == "mtu" || key == "gateway" || key == "onboot":
			n.set(name, key, to)
		case key == "dns1" || key == "dns2":
			n.set(name, "tags."+strings.ToUpper(key), to)
		case slices.Contains(bondOptions, key) && n.field(name, "type") == "bond":
			n.set(name, "tags."+key, to)
		case key == "connected_mode":
			n.note(migrate.Changed, params.at, attribute, "InfiniBand is in connected mode if its MTU is above 4092")
		default:
			n.note(migrate.NotTaken, params.at, attribute, "Samara has no setting for "+strings.ToUpper(key))
		}
	}
}

// otherInterfaces returns the further names that the table hosts has for a node.
func (v *view) otherInterfaces() (all []host) {
	list := v.get("otherinterfaces")
	for _, item := range splitList(list.text) {
		name, address, ok := strings.Cut(item, "!")
		if !ok {
			name, address, _ = strings.Cut(item, ":")
		}
		if strings.HasPrefix(name, "-") {
			name = v.name + name
		}
		if a := parseAddr(address); a.IsValid() && name != "" {
			all = append(all, host{name, a, list.at})
		} else {
			v.note(migrate.NotTaken, list.at, "otherinterfaces", "an item that is not NAME:ADDRESS")
		}
	}
	return all
}

// convertOthers finds the BMC among otherInterfaces. xCAT only names these addresses, so they become records. If there
// are too many for that, those in a network become interfaces that the node does not bring up.
func (n *nodeInterfaces) convertOthers() {
	for _, h := range n.otherInterfaces() {
		suffix := strings.TrimPrefix(n.shortName(h.name), n.shortName(n.name)+"-")
		_, inCluster := n.State.NetworkOf(h.address)
		switch bmc := n.fields["bmc.address"].text; {
		case n.holders[h.address] != "" || bmc == h.address.String():
		case bmc == "" && slices.Contains(bmcNames, suffix):
			n.view.set("bmc.address", value{h.address.String(), h.at})
		case inCluster && n.others > fleet.MaxDNSRecords/2:
			name := n.add(suffix)
			n.setAddress(name, "otherinterfaces", h.address, h.at)
			n.set(name, "onboot", value{"false", h.at})
		}
	}
}

// convertMACs converts MAC!NAME|..., in which NAME resolves to the address that DHCP gives to that MAC. The node boots
// from the one that installnic names, or else as parseMacTabEntry in Utils.pm says: from the first one with its name,
// or the last one without a name.
func (n *nodeInterfaces) convertMACs(boot fleet.MAC) {
	type entry struct {
		mac  fleet.MAC
		name string
	}
	var entries []entry
	var named, unnamed fleet.MAC
	list := n.get("mac")
	for item := range strings.FieldsSeq(strings.ReplaceAll(list.text, "|", " ")) {
		text, name, _ := strings.Cut(item, "!")
		if a, _ := net.ParseMAC(list.text); len(a) > len(fleet.MAC{}) { // the node's only address is too long for Ethernet
			n.set(bootInterface, "type", value{"infiniband", list.at})
			n.set(bootInterface, "tags.hwaddr", value{text, list.at})
			continue
		}
		mac, err := fleet.ParseMAC(text)
		if err != nil {
			n.Reject(list.at, n.of, "mac", err)
			continue
		}
		if entries = append(entries, entry{mac, name}); name == "" {
			unnamed = mac
		} else if a := n.resolve(name); name == n.name || n.holders[a] == bootInterface && unnamed == (fleet.MAC{}) {
			named = cmp.Or(named, mac)
		}
	}
	if boot = cmp.Or(boot, named, unnamed); boot != (fleet.MAC{}) {
		n.set(bootInterface, "mac", value{boot.String(), cmp.Or(list.at, n.at)})
	}
	for i, e := range entries {
		if e.mac == boot {
			continue
		}
		a := n.resolve(cmp.Or(e.name, n.name))
		name := n.holders[a]
		switch {
		case a.IsValid() && a.String() == n.fields["bmc.address"].text:
			n.note(migrate.NotTaken, list.at, "mac", "that of the BMC; give the BMC its address before xCAT's DHCP stops")
			continue
		case name == "" && a.IsValid() && e.name != "":
			name = n.add(strings.TrimPrefix(n.shortName(e.name), n.shortName(n.name)+"-"))
			n.setAddress(name, "mac", a, list.at)
		case name == "" || n.field(name, "mac") != "":
			name = n.add(fmt.Sprintf("mac%d", i+1))
			if n.set(name, "onboot", value{"false", list.at}); e.name != "*NOIP*" {
				n.note(migrate.Changed, list.at, "mac", "interface "+name+" has a further MAC address and no IP address, "+
					"so the node does not boot from it")
			}
		}
		n.set(name, "mac", value{e.mac.String(), list.at})
	}
}
