package overlay

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/config/mounts"
	"github.com/samara-hpc/samara/internal/config/netif"
)

// The names in this file are those of Warewulf's templates, so that templates of its users work unchanged.

// A Node is a node as templates see it, with the settings of its profiles.
type Node struct {
	Discoverable   Bool
	AssetKey       string
	Comment        string
	ClusterName    string
	ImageName      string
	ContainerName  string // the same in older templates
	Ipxe           string
	Profiles       []string
	SystemOverlay  []string
	RuntimeOverlay []string
	Kernel         *Kernel
	Ipmi           *Ipmi
	Init           string
	Root           string
	NetDevs        map[string]*NetDev
	PrimaryNetDev  string
	Tags           map[string]string
	Resources      map[string]any // nil until decodeResources
	Disks          map[string]*Disk
	FileSystems    map[string]*FileSystem
	Rack           string

	interfaces fleet.Settings // what netif.Parse reads
	parsed     *netif.Config  // nil until a template needs it

	id       string
	hostname string
	resolved fleet.Node // that it was made of, with the filesystems of mounts.FilesystemsOf

	declared []fleet.Filesystem // without those of the settings scratch and swap
}

// Id returns the node's name.
func (n *Node) Id() string { return n.id }

// Hostname returns the node's name, with its domain if it has the setting full_hostname.
func (n *Node) Hostname() string { return n.hostname }

// DiskList returns the disks by device.
func (n *Node) DiskList() []*Disk {
	return sortedBy(n.Disks, func(d *Disk) string { return d.id })
}

// FileSystemList returns the filesystems by device.
func (n *Node) FileSystemList() []*FileSystem {
	return sortedBy(n.FileSystems, func(f *FileSystem) string { return f.id })
}

func sortedBy[T any](m map[string]*T, key func(*T) string) []*T {
	all := slices.AppendSeq(make([]*T, 0, len(m)), maps.Values(m))
	slices.SortFunc(all, func(a, b *T) int { return cmp.Compare(key(a), key(b)) })
	return all
}

// A Kernel is the kernel that a node boots.
type Kernel struct {
	Version string
	Args    []string
}

// An Ipmi is a node's BMC.
type Ipmi struct {
	UserName   string
	Password   string
	Ipaddr     net.IP
	Gateway    net.IP
	Netmask    net.IP
	Port       string
	Interface  string
	EscapeChar string
	Write      Bool
	Template   string
	Tags       map[string]string
}

// A NetDev is a network interface.
type NetDev struct {
	Type       string
	OnBoot     Bool
	Device     string
	Hwaddr     string
	Ipaddr     net.IP // <nil> if the interface has none, as in Warewulf
	Netmask    net.IP
	Gateway    net.IP
	Ipaddr6    net.IP
	PrefixLen6 string
	Gateway6   net.IP
	MTU        string
	Tags       map[string]string

	primary bool
	boot    bool // whether the node may boot from it
}

// Primary reports whether the interface has the node's own address.
func (n *NetDev) Primary() bool { return n.primary }

// IpCIDR returns the IPv4 address with the length of its prefix, or "".
func (n *NetDev) IpCIDR() string {
	if n.Ipaddr == nil || n.Netmask == nil {
		return ""
	}
	bits, _ := net.IPMask(n.Netmask.To4()).Size()
	return n.Ipaddr.String() + "/" + strconv.Itoa(bits)
}

// IpCIDR6 returns the IPv6 address with the length of its prefix, or "".
func (n *NetDev) IpCIDR6() string {
	if n.Ipaddr6 == nil {
		return ""
	}
	return n.Ipaddr6.String() + "/" + n.PrefixLen6
}

// A Disk is a disk and its partitions.
type Disk struct {
	WipeTable  bool
	Partitions map[string]*Partition

	id string
}

// Id returns the disk's device.
func (d *Disk) Id() string { return d.id }

// PartitionList returns the partitions by number, then by label.
func (d *Disk) PartitionList() []*Partition {
	all := sortedBy(d.Partitions, func(p *Partition) string { return p.id })
	slices.SortStableFunc(all, func(a, b *Partition) int {
		return cmp.Compare(integer(a.Number), integer(b.Number)) // a missing number counts as 0
	})
	return all
}

// A Partition is one partition of a Disk.
type Partition struct {
	Number             string
	SizeMiB            string
	StartMiB           string
	TypeGuid           string
	Guid               string
	WipePartitionEntry bool
	ShouldExist        bool
	Resize             bool

	id string
}

// Id returns the partition's label.
func (p *Partition) Id() string { return p.id }

// A FileSystem is the filesystem of a block device.
type FileSystem struct {
	Format         string
	Path           string
	WipeFileSystem bool
	Label          string
	Uuid           string
	Options        []string
	MountOptions   string

	id string
}

// Id returns the block device.
func (f *FileSystem) Id() string { return f.id }

// A Bool is a setting that may be missing. It prints as "true", "false" or "".
type Bool string

// Bool reports whether b is set and true.
func (b Bool) Bool() bool { return b == "true" }

// BoolDefaultTrue reports whether b is missing or true.
func (b Bool) BoolDefaultTrue() bool { return b != "false" }

func newBool(b *bool) Bool {
	if b == nil {
		return ""
	}
	return Bool(strconv.FormatBool(*b))
}

// newNode returns a resolved node of a state for templates.
func newNode(s fleet.State, n fleet.Node) *Node {
	out := &Node{
		id: n.Name, Discoverable: Bool(map[bool]string{true: "true"}[!n.Discover.IsZero()]), AssetKey: n.AssetKey, Comment: n.Comment, ClusterName: n.Cluster,
		ImageName: n.Image.String(), ContainerName: n.Image.String(), Profiles: n.Profiles, SystemOverlay: n.SystemOverlays, RuntimeOverlay: n.RuntimeOverlays,
		Kernel: &Kernel{Version: n.KernelVersion, Args: n.KernelArgs}, Init: n.Init, Root: string(n.Root), Rack: n.Rack,
		Tags: orEmpty(n.Tags), NetDevs: map[string]*NetDev{},
		Disks: map[string]*Disk{}, FileSystems: map[string]*FileSystem{},
		Ipmi: &Ipmi{
			UserName: n.BMC.User, Password: string(n.BMC.Password), Ipaddr: toIP(n.BMC.Address), Gateway: toIP(n.BMC.Gateway), Netmask: maskIP(n.BMC.Netmask),
			Port: number(n.BMC.Port), Interface: n.BMC.Driver, EscapeChar: n.BMC.EscapeChar, Write: newBool(n.BMC.Write), Template: n.BMC.Template, Tags: orEmpty(n.BMC.Tags),
		},
	}
	out.hostname = hostnames.Hostname(s, n)
	if _, v, err := s.VersionFor(n.Image, n.Arch); err == nil {
		if v, err = v.WithKernel(n.KernelVersion); err == nil {
			out.Kernel.Version = v.KernelRelease
		}
	}
	if n.BMC.VLAN != 0 {
		out.Ipmi.Tags = cloneWith(out.Ipmi.Tags, "vlan", number(n.BMC.VLAN))
	}
	primary, _ := s.Primary(n.Settings)
	routed4, routed6 := netif.IPv4.GatewayOwner(s, n.Settings), netif.IPv6.GatewayOwner(s, n.Settings)
	for _, i := range n.Interfaces {
		i.Gateway = netif.IPv4.Gateway(s, i, i.Name == routed4)
		i.Gateway6 = netif.IPv6.Gateway(s, i, i.Name == routed6)
		out.NetDevs[i.Name] = newNetDev(s, i, i.Name == primary.Name)
	}
	for _, i := range s.BootInterfaces(n.Settings) {
		out.NetDevs[i.Name].boot = s.AddressOf(i).IsValid()
	}
	out.PrimaryNetDev = primary.Name
	out.interfaces = fleet.Settings{Interfaces: n.Interfaces, PrimaryNetwork: n.PrimaryNetwork}
	out.declared = n.Filesystems
	n.Filesystems = mounts.FilesystemsOf(s, n)
	out.resolved = n
	for _, d := range n.Disks {
		disk := &Disk{id: d.Device, WipeTable: isSet(d.WipeTable), Partitions: map[string]*Partition{}}
		for _, p := range d.Partitions {
			disk.Partitions[p.Label] = &Partition{id: p.Label, Number: number(p.Number), SizeMiB: number(p.SizeMiB), StartMiB: number(p.StartMiB), TypeGuid: p.TypeGUID, Guid: p.GUID,
				WipePartitionEntry: isSet(p.WipePartitionEntry), ShouldExist: isSet(p.ShouldExist), Resize: isSet(p.Resize)}
		}
		out.Disks[d.Device] = disk
	}
	for _, f := range n.Filesystems {
		out.FileSystems[f.Device] = &FileSystem{id: f.Device, Format: f.Format, Path: f.Path, WipeFileSystem: isSet(f.Wipe), Label: f.Label, Uuid: f.UUID, Options: f.Options, MountOptions: f.MountOptions}
	}
	return out
}

// decodeResources fills Resources. That is left until a template asks, since they can be large.
func (n *Node) decodeResources(decode func(fleet.Resource) any) *Node {
	if n.Resources == nil {
		n.Resources = make(map[string]any, len(n.resolved.Resources))
		for name, r := range n.resolved.Resources {
			n.Resources[name] = decode(r)
		}
	}
	return n
}

// newNetDev returns an interface with the prefix lengths of its networks, where it has none of its own.
func newNetDev(s fleet.State, i fleet.Interface, primary bool) *NetDev {
	d := &NetDev{Type: i.Type, OnBoot: newBool(i.OnBoot), Device: i.Device, Ipaddr: toIP(i.IP), Netmask: maskIP(i.Netmask), Gateway: toIP(i.Gateway),
		Ipaddr6: toIP(i.IP6), Gateway6: toIP(i.Gateway6), MTU: number(i.MTU), Tags: orEmpty(i.Tags), primary: primary}
	if i.MAC != (fleet.MAC{}) {
		d.Hwaddr = i.MAC.String()
	} else {
		d.Hwaddr = i.Tags["hwaddr"] // the 20 bytes of an InfiniBand port are no MAC
	}
	if i.IP6.IsValid() {
		d.PrefixLen6 = strconv.Itoa(s.Prefix6Of(i).Bits())
	}
	if network, known := s.NetworkOf(i.IP); known && i.Netmask == 0 {
		d.Netmask = maskIP(fleet.Netmask(network.Subnet.Bits()))
	}
	return d
}

func toIP(a netip.Addr) net.IP { return a.AsSlice() }

func maskIP(m fleet.Netmask) net.IP {
	if m == 0 {
		return nil
	}
	return net.IP(net.CIDRMask(int(m), 32))
}

func number[T int | int64](n T) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatInt(int64(n), 10)
}

func isSet(b *bool) bool { return b != nil && *b }

func orEmpty(m map[string]string) map[string]string {
	if m == nil {
		return map[string]string{}
	}
	return m
}

func cloneWith(m map[string]string, key, value string) map[string]string {
	out := map[string]string{key: value}
	maps.Copy(out, m)
	return out
}

// secretPath returns the path of a file that a template includes: relative ones are in /etc/warewulf, as in Warewulf.
func secretPath(name string) string {
	if strings.HasPrefix(name, "/") {
		return path.Clean(name)
	}
	return path.Join("/etc/warewulf", name)
}
