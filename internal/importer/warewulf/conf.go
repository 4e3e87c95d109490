package warewulf

import (
	"go.yaml.in/yaml/v4"
)

// The structs of nodes.conf and warewulf.conf have the names that they have in Warewulf. The tag "yaml" is the key in the present
// release, "former" lists the keys of earlier ones.

type nodesConf struct {
	Release  value            `yaml:"WW_INTERNAL"` // 43 and 45; 4.2 and releases since 4.6 do not write it
	Profiles map[string]*node `yaml:"nodeprofiles"`
	Nodes    map[string]*node `yaml:"nodes"`
}

// A node is a node or a profile.
type node struct {
	Line           int
	Profiles       []value                `yaml:"profiles"`
	Comment        value                  `yaml:"comment"`
	ClusterName    value                  `yaml:"cluster name"`
	ImageName      value                  `yaml:"image name" former:"container name"`
	Ipxe           value                  `yaml:"ipxe template"`
	RuntimeOverlay []value                `yaml:"runtime overlay"`
	SystemOverlay  []value                `yaml:"system overlay"`
	Kernel         kernel                 `yaml:"kernel"`
	Ipmi           ipmi                   `yaml:"ipmi"`
	Init           value                  `yaml:"init"`
	Root           value                  `yaml:"root"`
	AssetKey       value                  `yaml:"asset key"`
	Discoverable   value                  `yaml:"discoverable"`
	NetDevs        map[string]*netDev     `yaml:"network devices"`
	PrimaryNetDev  value                  `yaml:"primary network"`
	Tags           map[string]value       `yaml:"tags" former:"keys"`
	TagsDel        []value                `former:"tagsdel"`
	Disks          map[string]*disk       `yaml:"disks"`
	FileSystems    map[string]*fileSystem `yaml:"filesystems"`
	Resources      map[string]*yaml.Node  `yaml:"resources"`
}

func (node) dropped() map[string]string { return map[string]string{"disabled": unread} }

type kernel struct {
	Version  value   `yaml:"version"`
	Override value   `former:"override"`
	Args     []value `yaml:"args"`
}

type ipmi struct {
	UserName   value            `yaml:"username"`
	Password   value            `yaml:"password"`
	Ipaddr     value            `yaml:"ipaddr"`
	Netmask    value            `yaml:"netmask"`
	Gateway    value            `yaml:"gateway"`
	Port       value            `yaml:"port"`
	Interface  value            `yaml:"interface"`
	EscapeChar value            `yaml:"escapechar"`
	Write      value            `yaml:"write"`
	Template   value            `yaml:"template"`
	Tags       map[string]value `yaml:"tags"`
	TagsDel    []value          `former:"tagsdel"`
}

type netDev struct {
	Line       int
	Type       value            `yaml:"type"`
	OnBoot     value            `yaml:"onboot"`
	Device     value            `yaml:"device"`
	Hwaddr     value            `yaml:"hwaddr"`
	Ipaddr     value            `yaml:"ipaddr"`
	IpCIDR     value            `former:"ipcidr"`
	Netmask    value            `yaml:"netmask"`
	Gateway    value            `yaml:"gateway"`
	Ipaddr6    value            `yaml:"ipaddr6" former:"ip6addr"`
	PrefixLen6 value            `yaml:"prefixlen6"`
	Gateway6   value            `yaml:"gateway6"`
	MTU        value            `yaml:"mtu"`
	Primary    value            `former:"primary,default"`
	Tags       map[string]value `yaml:"tags"`
	TagsDel    []value          `former:"tagsdel"`
}

func (netDev) dropped() map[string]string { return map[string]string{"prefix": unread} }

type disk struct {
	WipeTable  value                 `yaml:"wipe_table"`
	Partitions map[string]*partition `yaml:"partitions"`
}

type partition struct {
	Number             value `yaml:"number"`
	SizeMiB            value `yaml:"size_mib"`
	StartMiB           value `yaml:"start_mib"`
	TypeGUID           value `yaml:"type_guid"`
	GUID               value `yaml:"guid"`
	WipePartitionEntry value `yaml:"wipe_partition_entry"`
	ShouldExist        value `yaml:"should_exist"`
	Resize             value `yaml:"resize"`
}

type fileSystem struct {
	Format         value   `yaml:"format"`
	Path           value   `yaml:"path"`
	WipeFileSystem value   `yaml:"wipe_filesystem"`
	Label          value   `yaml:"label"`
	UUID           value   `yaml:"uuid"`
	Options        []value `yaml:"options"`
	MountOptions   value   `yaml:"mount_options"`
}

// Reasons that several dropped keys share.
const (
	unread     = "Warewulf does not apply it either"
	ofServices = "settings of Warewulf's own services, which the controllers replace"
	ofMounts   = "a command in an image gets only the mounts that its flag --bind names"
)

type warewulfConf struct {
	Release    value            `yaml:"WW_INTERNAL"`
	Ipaddr     value            `yaml:"ipaddr"`
	Netmask    value            `yaml:"netmask"`
	Network    value            `yaml:"network"`
	Ipaddr6    value            `yaml:"ipaddr6"`
	PrefixLen6 value            `yaml:"prefixlen6"`
	IPv6Net    value            `yaml:"ipv6net"` // until 4.6.4
	Fqdn       value            `yaml:"fqdn"`
	Warewulf   serviceConf      `yaml:"warewulf"`
	DHCP       dhcpConf         `yaml:"dhcp"`
	NFS        nfsConf          `yaml:"nfs"`
	Paths      map[string]value `yaml:"paths"`
}

func (warewulfConf) dropped() map[string]string {
	return map[string]string{
		"comment":          ofServices,
		"paths":            ofServices,
		"tftp":             ofServices,
		"wwclient":         ofServices,
		"image mounts":     ofMounts,
		"container mounts": ofMounts,
		"api":              "Samara has an API of its own, with other routes; samara user add USER",
		"ssh":              "each node has host keys of its own, of the types ed25519 and ecdsa",
	}
}

type serviceConf struct {
	DataStore value `former:"datastore"`
	GrubBoot  value `yaml:"grubboot"`
}

func (serviceConf) dropped() map[string]string {
	return map[string]string{
		"autobuild overlays": ofServices,
		"datastore":          ofServices,
		"host overlay":       ofServices,
		"port":               ofServices,
		"secure":             ofServices,
		"secure files":       ofServices,
		"syslog":             ofServices,
		"systemd name":       ofServices,
		"tls":                ofServices,
		"tls port":           ofServices,
		"grubboot":           "nodes boot with iPXE unless they have the setting secure_boot",
		"update interval":    "nodes get the files of runtime overlays when these change",
	}
}

type dhcpConf struct {
	Enabled     value `yaml:"enabled"`
	RangeStart  value `yaml:"range start"`
	RangeEnd    value `yaml:"range end"`
	Range6Start value `yaml:"range6 start"`
	Range6End   value `yaml:"range6 end"`
	SystemdName value `yaml:"systemd name"`
}

func (dhcpConf) dropped() map[string]string {
	return map[string]string{
		"systemd name": ofServices,
		"template":     ofServices,
	}
}

type nfsConf struct {
	Enabled     value       `yaml:"enabled"`
	Exports     []value     `former:"exports"`
	ExportPaths []nfsExport `yaml:"export paths"`
}

func (nfsConf) dropped() map[string]string {
	return map[string]string{"enabled": ofServices, "systemd name": ofServices}
}

// An nfsExport is reported as a whole, by noteExports.
type nfsExport struct {
	Path          value `yaml:"path"`
	ExportOptions value `yaml:"export options"`
	Mount         value `former:"mount"`
	MountOptions  value `former:"mount options"`
}
