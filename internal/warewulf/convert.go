package warewulf

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/config"
)

// A setting is the path of a field of fleet, with "*" for names, and its value in the Warewulf files.
type setting struct {
	field string
	value value
}

// convert sets in o, whose settings are to, what a node or profile has at the site.
func (e *editor) convert(o fleet.Object, to *fleet.Settings, n *node) {
	e.lines[fieldRef{o.Ref(), ""}] = n.Line
	list := func(values []value, separators string) value {
		all := words(values, separators)
		if len(all) == 0 {
			return value{}
		}
		return value{joinValues(all, " "), all[0].line}
	}
	vlan, hasVLAN := n.Ipmi.Tags["vlan"]
	if hasVLAN && (vlan.text == "" || vlan.text == "off") {
		vlan.text = ""
		e.unset = append(e.unset, fieldRef{o.Ref(), "bmc.vlan"})
	}
	for _, s := range []setting{
		{"comment", value{strings.Join(strings.Fields(n.Comment.text), " "), n.Comment.line}},
		{"profiles", e.profileNames(list(n.Profiles, ", "))},
		{"cluster", n.ClusterName},
		{"image", value{e.newNames["image"][n.ImageName.text], n.ImageName.line}},
		{"kernel_version", kernelVersion(n.Kernel)},
		{"kernel_args", list(e.kernelArgs(o.Ref(), n.Kernel.Args), "")},
		{"init", n.Init},
		{"root", e.rootMode(o.Ref(), n.Root)},
		{"system_overlays", e.overlayNames(list(n.SystemOverlay, ", "), false)},
		{"runtime_overlays", e.overlayNames(list(n.RuntimeOverlay, ", "), true)},
		{"asset_key", n.AssetKey},
		{"primary_network", e.primaryNetwork(n)},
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
		if len(d.Hwaddr.text) == infinibandAddressLen { // it is no MAC: nodes do not boot by it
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
			e.add(NotTaken, e.fileOf(o.Ref()), n.Resources[name].Line, o.Ref(), "resources."+name,
				"templates can read it, but no disk is set up or mounted by it; "+
					"declare the same in disks and filesystems, or set scratch and swap")
		}
		e.lines[fieldRef{o.Ref(), fleet.FieldPath(fleet.Field{Path: "resources.*"}, name)}] = n.Resources[name].Line
	}
	if t := n.Ipxe; !isUnset(t.text) && t.text != "default" && t.text != "dracut" {
		e.reject(o.Ref(), t.line, "ipxe template", fmt.Errorf("template %q: Samara writes boot scripts itself; set the kernel arguments that the template adds", t.text))
	}
	if t := n.Discoverable; slices.Contains([]string{"true", "yes", "1"}, strings.ToLower(t.text)) {
		e.reject(o.Ref(), t.line, "discoverable", fmt.Errorf("nodes wait for unknown machines for a limited time; samara node discover NODES"))
	}
}

// infinibandAddressLen is the length of a hardware address of 20 bytes (RFC 4391, 9.1.1) as text.
const infinibandAddressLen = 20*3 - 1

func (d *netDev) settings() []setting {
	if address, bits, ok := strings.Cut(d.IpCIDR.text, "/"); ok && d.Ipaddr.text == "" {
		d.Ipaddr, d.Netmask = value{address, d.IpCIDR.line}, value{bits, d.IpCIDR.line}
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
	e.lines[fieldRef{of, path}] = s.value.line
	if f, _ := fleet.FieldByPath(path); f.NodeOnly && o.Profile != nil {
		e.nodeOnly[of.Name] = append(e.nodeOnly[of.Name], setting{path, s.value})
	} else if err := o.Set(path, s.value.text); err != nil {
		e.reject(of, s.value.line, path, err)
	}
}

// rootMode returns root unless it is a block device, onto which Warewulf unpacks the image.
func (e *editor) rootMode(of fleet.Ref, root value) value {
	if !strings.HasPrefix(root.text, "/") && !strings.Contains(root.text, "=") { // as in LABEL=rootfs
		return root
	}
	e.add(NotTaken, e.fileOf(of), root.line, of, "root", root.text+" is a block device, and nodes run from RAM; "+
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
		e.lines[fieldRef{o.Ref(), fleet.FieldPath(fleet.Field{Path: field}, append(names, key)...)}] = v.line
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
func (e *editor) primaryNetwork(n *node) value {
	if name := n.PrimaryNetDev; name.text != "" {
		if newName, ok := e.newNames["interface"][name.text]; ok {
			name.text = newName
		}
		return name
	}
	for _, name := range slices.Sorted(maps.Keys(n.NetDevs)) {
		if p := n.NetDevs[name].Primary; p.text == "true" || p.text == "yes" {
			return value{e.newNames["interface"][name], p.line}
		}
	}
	return value{}
}

// quotedArg matches a kernel argument with quotes.
var quotedArg = regexp.MustCompile(`\S*("[^"]*"|'[^']*')\S*`)

// kernelArgs returns the arguments without those in single quotes, which may contain blanks and which the kernel does
// not know.
func (e *editor) kernelArgs(of fleet.Ref, args []value) []value {
	args = slices.Clone(args)
	for i := range args {
		args[i].text = quotedArg.ReplaceAllStringFunc(args[i].text, func(arg string) string {
			if strings.Contains(arg, `"`) {
				return arg
			}
			err := fmt.Errorf("%w kernel argument %s: want double quotes", fleet.ErrInvalid, arg)
			e.reject(of, args[i].line, "kernel_args", err)
			return ""
		})
	}
	return args
}

// kernelVersion returns the version of a kernel, which the site may give as a path such as /boot/vmlinuz-6.8.0.
func kernelVersion(k kernel) value {
	v := k.Version
	if v.text == "" {
		v = k.Override
	}
	if base := path.Base(v.text); base == "vmlinuz" || base == "Image" { // /lib/modules/6.8.0/vmlinuz
		v.text = path.Dir(v.text)
	}
	if strings.Contains(v.text, "/") {
		v.text = path.Base(v.text)
		for _, prefix := range []string{"vmlinuz-", "vmlinux-", "Image-", "kernel-"} {
			v.text = strings.TrimPrefix(v.text, prefix)
		}
	}
	return v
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
	label := func(name string) error {
		if name == fleet.SourceNode {
			return fleet.ErrInvalid
		}
		return fleet.CheckLabel("profile", name)
	}
	name := func(name string) error { return fleet.CheckName("", name) }
	return map[string]map[string]string{
		fleet.ObjectNode:    s.chooseNamesOf(fleet.ObjectNode, maps.Keys(s.conf.Nodes), name),
		fleet.ObjectProfile: s.chooseNamesOf(fleet.ObjectProfile, maps.Keys(s.conf.Profiles), label),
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
		name := plainName(oldName)
		if kind == fleet.ObjectNode && domain != "" {
			name = label
		}
		for i := 2; taken[name] || check(name) != nil; i++ {
			name = fmt.Sprintf("%s-%d", plainName(oldName), i)
		}
		newNames[oldName], taken[name] = name, true
		of, line, text := fleet.Ref{}, 0, fmt.Sprintf("%s %q is renamed to %s", kind, oldName, name)
		switch kind {
		case fleet.ObjectNode:
			of, line = fleet.Ref{Kind: kind, Name: name}, s.conf.Nodes[oldName].Line
			if name == label {
				text = "the name has no domain here; samara network set boot --domain " + domain
			}
		case fleet.ObjectProfile:
			line = s.conf.Profiles[oldName].Line
		}
		s.report.add(Changed, s.nodesFile, line, of, "", text)
	}
	return newNames
}

// plainName returns letters, digits and hyphens for a name.
func plainName(name string) string {
	name = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			return r
		}
		return '-'
	}, strings.ToLower(name))
	name = strings.Trim(name[:min(len(name), 50)], "-")
	return cmp.Or(name, "unnamed")
}
