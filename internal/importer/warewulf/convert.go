package warewulf

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// A setting is the path of a field of fleet, with "*" for names, and its value in the Warewulf files.
type setting struct {
	field string
	value value
}

// convert sets in o, whose settings are to, what a node or profile has at the site.
func (e *editor) convert(o fleet.Object, to *fleet.Settings, n *node) {
	e.locate(o.Ref(), n.Line, "")
	list := func(values []value, separators string) value {
		all := words(values, separators)
		if len(all) == 0 {
			return value{}
		}
		return value{joinValues(all, " "), all[0].line}
	}
	vlan, hasVLAN := n.Ipmi.Tags["vlan"]
	if hasVLAN && (vlan.text == "" || vlan.text == "off") {
		if vlan.text == "off" {
			e.Add(migrate.Changed, e.fileOf(o.Ref()), vlan.line, o.Ref(), "bmc.vlan",
				"off is stored as no value, with which bmc.write leaves the VLAN of a BMC as it is")
		}
		vlan.text = ""
		e.unset = append(e.unset, migrate.FieldRef{Ref: o.Ref(), Path: "bmc.vlan"})
	}
	for _, s := range []setting{
		{"comment", value{strings.Join(strings.Fields(n.Comment.text), " "), n.Comment.line}},
		{"profiles", e.profileNames(list(n.Profiles, ", "))},
		{"cluster", n.ClusterName},
		{"image", value{e.newNames["image"][n.ImageName.text], n.ImageName.line}},
		{"kernel_version", e.kernelVersion(o.Ref(), n.Kernel)},
		{"kernel_args", list(e.kernelArgs(o.Ref(), n.Kernel.Args), "")},
		{"init", n.Init},
		{"root", e.rootMode(o.Ref(), n.Root)},
		{"system_overlays", e.overlayNames(list(n.SystemOverlay, ", "), false)},
		{"runtime_overlays", e.overlayNames(list(n.RuntimeOverlay, ", "), true)},
		{"asset_key", n.AssetKey},
		{"primary_network", e.primaryNetwork(o.Ref(), n)},
		{"bmc.address", n.Ipmi.Ipaddr},
		{"bmc.netmask", n.Ipmi.Netmask},
		{"bmc.gateway", n.Ipmi.Gateway},
		{"bmc.user", n.Ipmi.UserName},
		{"bmc.password", n.Ipmi.Password},
		{"bmc.port", n.Ipmi.Port},
		{"bmc.driver", n.Ipmi.Interface},
		{"bmc.vlan", vlan},
		{"bmc.escape_char", n.Ipmi.EscapeChar},
		{"bmc.write", n.Ipmi.Write},
		{"bmc.template", n.Ipmi.Template},
	} {
		e.set(o, s)
	}
	to.Tags = e.tags(o, n.Tags, n.TagsDel, "tags.*")
	to.BMC.Tags = e.tags(o, n.Ipmi.Tags, append([]value{{text: "vlan"}}, n.Ipmi.TagsDel...), "bmc.tags.*")
	for _, name := range slices.Sorted(maps.Keys(n.NetDevs)) {
		d, newName := *n.NetDevs[name], e.newNames["interface"][name]
		if e.release == 42 { // which has no other name for a device
			d.Device = value{name, d.Line}
		}
		if c := d.IpCIDR; c.text != "" && d.Ipaddr.text != "" && !strings.HasPrefix(c.text, d.Ipaddr.text+"/") {
			e.Add(migrate.NotTaken, e.fileOf(o.Ref()), c.line, o.Ref(), "network devices."+name+".ipcidr", shadowed)
		}
		if netif.IsInfiniBandAddress(d.Hwaddr.text) { // it is no MAC: nodes do not boot by it
			tags := map[string]value{"hwaddr": d.Hwaddr}
			maps.Copy(tags, d.Tags)
			d.Tags, d.Hwaddr = tags, value{}
		}
		to.Interfaces = append(to.Interfaces, fleet.Interface{Name: newName, Tags: e.tags(o, d.Tags, d.TagsDel, "interfaces.*.tags.*", newName)})
		for _, s := range d.settings() {
			e.set(o, s, newName)
		}
	}
	for _, device := range slices.Sorted(maps.Keys(n.Disks)) {
		to.Disks = append(to.Disks, fleet.Disk{Device: device})
		e.set(o, setting{"disks.*.wipe_table", n.Disks[device].WipeTable}, device)
		for _, label := range slices.Sorted(maps.Keys(n.Disks[device].Partitions)) {
			p := n.Disks[device].Partitions[label]
			for _, s := range []setting{{"number", p.Number}, {"size_mib", p.SizeMiB}, {"start_mib", p.StartMiB}, {"type_guid", p.TypeGUID}, {"guid", p.GUID},
				{"wipe_partition_entry", p.WipePartitionEntry}, {"should_exist", p.ShouldExist}, {"resize", p.Resize}} {
				e.set(o, setting{"disks.*.partitions.*." + s.field, s.value}, device, label)
			}
		}
	}
	for _, device := range slices.Sorted(maps.Keys(n.FileSystems)) {
		f := n.FileSystems[device]
		to.Filesystems = append(to.Filesystems, fleet.Filesystem{Device: device})
		for _, s := range []setting{{"format", f.Format}, {"path", f.Path}, {"wipe", f.WipeFileSystem}, {"label", f.Label}, {"uuid", f.UUID},
			{"options", list(f.Options, " ")}, {"mount_options", value{joinValues(words([]value{f.MountOptions}, ", "), ","), f.MountOptions.line}}} {
			e.set(o, setting{"filesystems.*." + s.field, s.value}, device)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(n.Resources)) {
		resource, err := config.ParseResource(n.Resources[name])
		if err != nil {
			e.reject(o.Ref(), n.Resources[name].Line, "resources."+name, err)
			continue
		}
		if to.Resources == nil {
			to.Resources = map[string]fleet.Resource{}
		}
		to.Resources[name] = resource
		if slices.Contains([]string{"ignition", "sfdisk", "mkfs", "mkswap"}, name) {
			e.Add(migrate.NotTaken, e.fileOf(o.Ref()), n.Resources[name].Line, o.Ref(), "resources."+name,
				"templates can read it, but no disk is set up or mounted by it; "+
					"declare the same in disks and filesystems, or set scratch and swap")
		}
		e.locate(o.Ref(), n.Resources[name].Line, fleet.FieldPath(fleet.Field{Path: "resources.*"}, name))
	}
	e.convertTemplate(o, n.Ipxe)
	if t := n.Discoverable; t.isTrue() {
		text := "nodes wait for unknown machines for a limited time; " +
			"for those with an IP address and no MAC address: samara node discover NODES"
		awaitsMAC := func(i fleet.Interface) bool { return cmp.Or(i.IP, i.IP6).IsValid() && i.MAC == fleet.MAC{} }
		if o.Node != nil && !slices.ContainsFunc(to.Interfaces, awaitsMAC) {
			text = "no machine can become this node, since it has no interface with an IP address and no MAC address"
		}
		e.Add(migrate.NotTaken, e.fileOf(o.Ref()), t.line, o.Ref(), "discoverable", text)
	}
}

func (d *netDev) settings() []setting {
	if address, bits, ok := strings.Cut(d.IpCIDR.text, "/"); ok && d.Ipaddr.text == "" {
		d.Ipaddr, d.Netmask = value{address, d.IpCIDR.line}, value{bits, d.IpCIDR.line}
	}
	if address, bits, ok := strings.Cut(d.Ipaddr6.text, "/"); ok {
		d.Ipaddr6.text = address
		if d.PrefixLen6.text == "" {
			d.PrefixLen6 = value{bits, d.Ipaddr6.line}
		}
	}
	return []setting{{"interfaces.*.type", d.Type}, {"interfaces.*.device", d.Device}, {"interfaces.*.mac", d.Hwaddr}, {"interfaces.*.ip", d.Ipaddr},
		{"interfaces.*.netmask", d.Netmask}, {"interfaces.*.gateway", d.Gateway}, {"interfaces.*.ip6", d.Ipaddr6}, {"interfaces.*.prefix6", d.PrefixLen6},
		{"interfaces.*.gateway6", d.Gateway6}, {"interfaces.*.mtu", d.MTU}, {"interfaces.*.onboot", d.OnBoot}}
}

// set sets one field. names stand for each "*" in its path. A profile cannot have a field of which each node has its own: the
// nodes that use the profile get it.
func (e *editor) set(o fleet.Object, s setting, names ...string) {
	if isUnset(s.value.text) {
		return
	}
	path, of := fleet.FieldPath(fleet.Field{Path: s.field}, names...), o.Ref()
	e.locate(of, s.value.line, path)
	if f, _ := fleet.FieldByPath(path); f.NodeOnly && o.Profile != nil {
		e.nodeOnly[of.Name] = append(e.nodeOnly[of.Name], setting{path, s.value})
		e.Add(migrate.Changed, e.fileOf(of), s.value.line, of, path,
			"only nodes can have it; those that use the profile get it, unless they have their own")
	} else if err := o.Set(path, s.value.text); err != nil {
		e.reject(of, s.value.line, path, err)
	}
}

// rootMode returns root unless it is a block device, onto which Warewulf unpacks the image.
func (e *editor) rootMode(of fleet.Ref, root value) value {
	if !strings.HasPrefix(root.text, "/") && !strings.Contains(root.text, "=") { // as in LABEL=rootfs
		return root
	}
	e.Add(migrate.NotTaken, e.fileOf(of), root.line, of, "root", root.text+" is a block device, and nodes run from RAM; "+
		"to keep the image on a disk, set root to disk and cache to a disk selector, "+
		"and remove the partition and the filesystem of /")
	return value{}
}

// tags returns tags without those in deleted. Since 4.6 an empty tag of a node hides that of a profile.
func (e *editor) tags(o fleet.Object, tags map[string]value, deleted []value, field string, names ...string) map[string]string {
	all := map[string]string{}
	for key, v := range tags {
		if v.text == "" && e.release < 46 || slices.ContainsFunc(deleted, func(d value) bool { return d.text == key }) {
			continue
		}
		all[key] = v.text
		e.locate(o.Ref(), v.line, fleet.FieldPath(fleet.Field{Path: field}, append(names, key)...))
	}
	return all
}

// profileNames returns a list of profiles with their new names. Unknown ones stay: the state rejects each.
func (e *editor) profileNames(list value) value {
	names := strings.Fields(list.text)
	for i, name := range names {
		if newName, ok := e.newNames[fleet.ObjectProfile][strings.TrimPrefix(name, "~")]; ok {
			names[i] = name[:len(name)-len(strings.TrimPrefix(name, "~"))] + newName
		}
	}
	list.text = strings.Join(names, " ")
	return list
}

// primaryNetwork returns the interface with the node's own address, which older releases mark in the device.
func (e *editor) primaryNetwork(of fleet.Ref, n *node) value {
	primary := n.PrimaryNetDev
	for _, name := range slices.Sorted(maps.Keys(n.NetDevs)) {
		switch p := n.NetDevs[name].Primary; {
		case !p.isTrue() || name == primary.text:
		case primary.text == "":
			primary = value{name, p.line}
		default:
			e.Add(migrate.NotTaken, e.fileOf(of), p.line, of, "network devices."+name+".primary",
				"only one interface is the primary one, and that is "+primary.text)
		}
	}
	primary.text = cmp.Or(e.newNames["interface"][primary.text], primary.text)
	return primary
}

// chooseNames returns valid names, by kind of object and by name in the Warewulf files, and notes those that differ.
func (s *Site) chooseNames() map[string]map[string]string {
	devices, images, overlays := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, o := range s.Overlays {
		overlays[o.source] = true
	}
	for _, n := range s.objects() {
		for name := range n.NetDevs {
			devices[name] = true
		}
		if !isUnset(n.ImageName.text) {
			images[n.ImageName.text] = true
		}
		for _, name := range words(slices.Concat(n.SystemOverlay, n.RuntimeOverlay), ", ") {
			overlays[strings.TrimPrefix(name.text, "~")] = true
		}
	}
	name := func(name string) error { return fleet.CheckName("", name) }
	return map[string]map[string]string{
		fleet.ObjectNode:    s.chooseNamesOf(fleet.ObjectNode, maps.Keys(s.conf.Nodes), name),
		fleet.ObjectProfile: s.chooseNamesOf(fleet.ObjectProfile, maps.Keys(s.conf.Profiles), migrate.CheckProfileName),
		"interface":         s.chooseNamesOf("interface", maps.Keys(devices), name),
		"image":             s.chooseNamesOf("image", maps.Keys(images), name),
		fleet.ObjectOverlay: s.chooseNamesOf(fleet.ObjectOverlay, maps.Keys(overlays), func(name string) error { return fleet.CheckLabel(fleet.ObjectOverlay, name) }),
	}
}

// chooseNamesOf returns the names of one kind. A valid name stays; of a node with a domain it is what stands before the first dot.
func (s *Site) chooseNamesOf(kind string, names iter.Seq[string], check func(string) error) map[string]string {
	newNames, taken := map[string]string{}, map[string]bool{}
	all := slices.SortedFunc(names, hostlist.Compare)
	for _, oldName := range all {
		if check(oldName) == nil {
			newNames[oldName], taken[oldName] = oldName, true
		}
	}
	for _, oldName := range all {
		if taken[oldName] {
			continue
		}
		label, domain, _ := strings.Cut(strings.ToLower(oldName), ".")
		name := migrate.PlainName(oldName)
		if kind == fleet.ObjectNode && domain != "" {
			name = label
		}
		for i := 2; taken[name] || check(name) != nil; i++ {
			name = fmt.Sprintf("%s-%d", migrate.PlainName(oldName), i)
		}
		newNames[oldName], taken[name] = name, true
		of, line, text := fleet.Ref{}, 0, fmt.Sprintf("%s %q is renamed to %s", kind, oldName, name)
		switch kind {
		case fleet.ObjectNode:
			of, line = fleet.Ref{Kind: kind, Name: name}, s.conf.Nodes[oldName].Line
			if _, isFull := migrate.FullName(oldName, name); isFull {
				text = "the name has no domain here; the setting full_hostname keeps the domain in /etc/hostname"
			} else if domain != "" {
				text += ", also in its /etc/hostname"
			}
		case fleet.ObjectProfile:
			line = s.conf.Profiles[oldName].Line
		}
		s.report.Add(migrate.Changed, s.nodesFile, line, of, "", text)
	}
	return newNames
}
