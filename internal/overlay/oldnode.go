package overlay

import (
	"cmp"
	"net"
	"strconv"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// An oldNode is a node of Warewulf 4.3 to 4.5, which has each value in two forms: as a text in the root of a template
// (its NodeConf), and as an entry in AllNodes and ThisNode (its NodeInfo). V is a value, and L a list.
type oldNode[V any, L ~[]string] struct {
	Id, Comment, ClusterName, ContainerName, Ipxe, Grub V
	Root, Discoverable, Init, AssetKey, PrimaryNetDev   V
	Profiles, SystemOverlay, RuntimeOverlay             L

	Kernel      *oldKernel[V]
	Ipmi        *oldIpmi[V]
	NetDevs     map[string]*oldNetDev[V]
	Tags        map[string]V
	Disks       map[string]*oldDisk[V]
	FileSystems map[string]*oldFileSystem[V, L]
}

type (
	textNode  = oldNode[string, []string]
	entryNode = oldNode[*entry, entryList]

	oldKernel[V any] struct{ Version, Override, Args V }
	oldIpmi[V any]   struct {
		UserName, Password, Ipaddr, Netmask, Port, Gateway, Interface, EscapeChar, Write V

		Tags    map[string]V
		TagsDel []string
	}
	oldNetDev[V any] struct {
		Type, OnBoot, Device, Hwaddr, Ipaddr, IpCIDR, Ipaddr6, Prefix, Netmask, Gateway, MTU, Primary, Default V

		Tags    map[string]V
		TagsDel []string
	}
	oldDisk[V any] struct {
		WipeTable  V
		Partitions map[string]*oldPartition[V]
	}
	oldPartition[V any] struct {
		Number, SizeMiB, StartMiB, TypeGuid, Guid, WipePartitionEntry, ShouldExist, Resize V
	}
	oldFileSystem[V any, L ~[]string] struct {
		Format, Path, WipeFileSystem, Label, Uuid V
		Options, MountOptions                     L
	}
)

// An oldBuilder makes an oldNode.
type oldBuilder[V any, L ~[]string] struct {
	release release
	origin  *origin
	form    func(entry) V

	provenance func() map[string]fleet.Provenance // of the node's fields, by path; set by node
}

// value returns the value of a field of fleet. names stand for each "*" in its path.
func (b oldBuilder[V, L]) value(value, path string, names ...string) V {
	return b.form(entry{value: value, provenance: b.provenance, path: path, names: names})
}

// valueOr is value with a default.
func (b oldBuilder[V, L]) valueOr(value, unset, path string, names ...string) V {
	if value == "" {
		return b.derived(unset)
	}
	return b.value(value, path, names...)
}

// derived returns a value that no setting has.
func (b oldBuilder[V, L]) derived(value string) V { return b.form(entry{value: value}) }

// since returns a default that Warewulf has from a release on, or "".
func (b oldBuilder[V, L]) since(r release, value string) string {
	if b.release < r {
		return ""
	}
	return value
}

// node converts a node that origin.node has returned.
func (b oldBuilder[V, L]) node(s fleet.State, n *Node) *oldNode[V, L] {
	b.provenance = sync.OnceValue(func() map[string]fleet.Provenance {
		all, _ := s.Provenance(n.resolved.Name) // the node exists
		byPath := map[string]fleet.Provenance{"name": {Source: fleet.SourceNode}}
		for _, p := range all {
			if strings.HasPrefix(p.Source, defaultsProfile) { // or a part of it
				continue
			}
			p.Source = b.origin.profiles.old(p.Source)
			byPath[p.Field] = p
		}
		return byPath
	})
	out := &oldNode[V, L]{
		Id:             b.value(n.id, "name"),
		Comment:        b.value(n.Comment, "comment"),
		ClusterName:    b.value(n.ClusterName, "cluster"),
		ContainerName:  b.value(n.ImageName, "image"),
		Ipxe:           b.derived("default"),
		Grub:           b.derived(""),
		Root:           b.valueOr(n.Root, "initramfs", "root"),
		Discoverable:   b.value(string(n.Discoverable), "discover"),
		Init:           b.valueOr(n.Init, "/sbin/init", "init"),
		AssetKey:       b.value(n.AssetKey, "asset_key"),
		PrimaryNetDev:  b.value(n.PrimaryNetDev, "primary_network"),
		Profiles:       n.Profiles,
		SystemOverlay:  n.SystemOverlay,
		RuntimeOverlay: n.RuntimeOverlay,
		Kernel: &oldKernel[V]{
			Version:  b.derived(""),
			Override: b.value(n.resolved.KernelVersion, "kernel_version"),
			Args:     b.value(strings.Join(n.Kernel.Args, " "), "kernel_args"),
		},
		Ipmi:        b.ipmi(n.Ipmi),
		NetDevs:     map[string]*oldNetDev[V]{},
		Tags:        b.tags(n.Tags, "tags.*"),
		Disks:       map[string]*oldDisk[V]{},
		FileSystems: map[string]*oldFileSystem[V, L]{},
	}
	if b.release == warewulf43 {
		out.Kernel.Version = out.Kernel.Override
	}
	for _, i := range n.resolved.Interfaces {
		name := b.origin.interfaces.old(i.Name)
		out.NetDevs[name] = b.netDev(i, n.NetDevs[name])
	}
	for _, d := range n.resolved.Disks {
		out.Disks[d.Device] = b.disk(d)
	}
	for _, f := range n.resolved.Filesystems {
		out.FileSystems[f.Device] = b.fileSystem(f)
	}
	return out
}

// tags leaves out empty ones, as these releases do.
func (b oldBuilder[V, L]) tags(tags map[string]string, path string, names ...string) map[string]V {
	all := make(map[string]V, len(tags))
	for key, value := range tags {
		if value != "" {
			all[key] = b.value(value, path, append(names[:len(names):len(names)], key)...)
		}
	}
	return all
}

func (b oldBuilder[V, L]) ipmi(i *Ipmi) *oldIpmi[V] {
	return &oldIpmi[V]{
		UserName:   b.value(i.UserName, "bmc.user"),
		Password:   b.value(i.Password, "bmc.password"),
		Ipaddr:     b.value(text(i.Ipaddr), "bmc.address"),
		Netmask:    b.value(text(i.Netmask), "bmc.netmask"),
		Port:       b.value(i.Port, "bmc.port"),
		Gateway:    b.value(text(i.Gateway), "bmc.gateway"),
		Interface:  b.value(i.Interface, "bmc.driver"),
		EscapeChar: b.value(i.EscapeChar, "bmc.escape_char"),
		Write:      b.value(string(i.Write), "bmc.write"),
		Tags:       b.tags(i.Tags, "bmc.tags.*"),
	}
}

func (b oldBuilder[V, L]) netDev(i fleet.Interface, d *NetDev) *oldNetDev[V] {
	field := func(value, unset, key string) V { return b.valueOr(value, unset, "interfaces.*."+key, i.Name) }
	masked := *d
	if masked.Netmask == nil {
		masked.Netmask = maskIP(24)
	}
	prefix, primary, ip6 := "", "", text(d.Ipaddr6)
	if b.release == warewulf43 { // later releases have the field, and never set it
		bits, _ := net.IPMask(masked.Netmask).Size()
		prefix = strconv.Itoa(bits)
	}
	if d.primary {
		primary = "true"
	}
	if ip6 != "" && i.Prefix6 != 0 { // there is no other place for it
		ip6 = d.IpCIDR6()
	}
	return &oldNetDev[V]{
		Type:    field(d.Type, b.since(warewulf44, "ethernet"), "type"),
		OnBoot:  field(string(d.OnBoot), b.since(warewulf45, "true"), "onboot"),
		Device:  field(d.Device, "", "device"),
		Hwaddr:  field(d.Hwaddr, "", "mac"),
		Ipaddr:  field(text(d.Ipaddr), "", "ip"),
		IpCIDR:  b.derived(masked.IpCIDR()),
		Ipaddr6: field(ip6, "", "ip6"),
		Prefix:  b.derived(prefix),
		Netmask: field(text(masked.Netmask), "", "netmask"),
		Gateway: field(text(d.Gateway), "", "gateway"),
		MTU:     field(d.MTU, "", "mtu"),
		Primary: b.derived(primary),
		Default: b.derived(""),
		Tags:    b.tags(d.Tags, "interfaces.*.tags.*", i.Name),
	}
}

func (b oldBuilder[V, L]) disk(d fleet.Disk) *oldDisk[V] {
	out := &oldDisk[V]{
		WipeTable:  b.value(string(newBool(d.WipeTable)), "disks.*.wipe_table", d.Device),
		Partitions: map[string]*oldPartition[V]{},
	}
	for _, p := range d.Partitions {
		field := func(value, key string) V { return b.value(value, "disks.*.partitions.*."+key, d.Device, p.Label) }
		out.Partitions[p.Label] = &oldPartition[V]{
			Number:             field(number(p.Number), "number"),
			SizeMiB:            field(number(p.SizeMiB), "size_mib"),
			StartMiB:           field(number(p.StartMiB), "start_mib"),
			TypeGuid:           field(p.TypeGUID, "type_guid"),
			Guid:               field(p.GUID, "guid"),
			WipePartitionEntry: field(string(newBool(p.WipePartitionEntry)), "wipe_partition_entry"),
			ShouldExist:        field(string(newBool(p.ShouldExist)), "should_exist"),
			Resize:             field(string(newBool(p.Resize)), "resize"),
		}
	}
	return out
}

func (b oldBuilder[V, L]) fileSystem(f fleet.Filesystem) *oldFileSystem[V, L] {
	field := func(value, key string) V { return b.value(value, "filesystems.*."+key, f.Device) }
	return &oldFileSystem[V, L]{
		Format:         field(f.Format, "format"),
		Path:           field(f.Path, "path"),
		WipeFileSystem: field(string(newBool(f.Wipe)), "wipe"),
		Label:          field(f.Label, "label"),
		Uuid:           field(f.UUID, "uuid"),
		Options:        f.Options,
		MountOptions:   strings.FieldsFunc(f.MountOptions, isSeparator),
	}
}

// An entry is one value with the getters of Warewulf's node.Entry. A nil entry is a tag that is not set.
type entry struct {
	value string

	provenance func() map[string]fleet.Provenance // nil for a default
	path       string
	names      []string
}

// unsetText is what Print returns for a value that is not set.
const unsetText = "--"

// source returns where the value comes from. That of a default has no Source.
func (e *entry) source() fleet.Provenance {
	if !e.Defined() || e.provenance == nil {
		return fleet.Provenance{}
	}
	return e.provenance()[fleet.FieldPath(fleet.Field{Path: e.path}, e.names...)]
}

func (e *entry) Get() string {
	if e == nil {
		return ""
	}
	return e.value
}

func (e *entry) String() string     { return e.Get() }
func (e *entry) Defined() bool      { return e.Get() != "" }
func (e *entry) GetInt() int        { return integer(e.Get()) }
func (e *entry) GetSlice() []string { return listOfOne(e.Get()) }

func (e *entry) GetB() bool {
	value := strings.ToLower(e.Get())
	return value != "" && value != "false" && value != "no" && value != "0"
}

// GotReal reports whether the node has the value itself, and not from a profile.
func (e *entry) GotReal() bool          { return e.source().Source == fleet.SourceNode }
func (e *entry) GetRealSlice() []string { return listOfOne(e.GetReal()) }

func (e *entry) GetReal() string {
	if !e.GotReal() {
		return ""
	}
	return e.value
}

// Print returns the value as "wwctl node list" shows it.
func (e *entry) Print() string {
	if !e.Defined() {
		return unsetText
	}
	return e.markDefault(e.value)
}

func (e *entry) PrintB() string { return e.markDefault(strconv.FormatBool(e.GetB())) }

func (e *entry) markDefault(value string) string {
	if e.source().Source == "" {
		return "(" + value + ")"
	}
	return value
}

// Source returns the profile that sets the value.
func (e *entry) Source() string {
	switch p := e.source(); {
	case p.Source != fleet.SourceNode:
		return cmp.Or(p.Source, unsetText)
	case len(p.Superseded) > 0 && !strings.HasPrefix(p.Superseded[0].Source, defaultsProfile):
		return "SUPERSEDED"
	}
	return unsetText
}

func listOfOne(value string) []string {
	if value == "" {
		return nil
	}
	return []string{value}
}

// An entryList is an entry with several values. It is a slice, since a node's profiles are one in 4.3.
type entryList []string

func (l entryList) Get() string        { return cmp.Or(l...) }
func (l entryList) GetSlice() []string { return l }
func (l entryList) Defined() bool      { return len(l) > 0 }
func (l entryList) Print() string      { return cmp.Or(strings.Join(l, ","), unsetText) }
