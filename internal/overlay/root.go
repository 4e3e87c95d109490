package overlay

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/slurm"
)

// An input is something that a template can read and that can change without the template. The result of a template is kept for as
// long as the inputs that it read have the same values, so that a template that does not read other nodes is not rendered again when
// one of them changes.
type input int

const (
	inName       input = iota // of the node
	inNetDevs                 // its interfaces
	inTags                    //
	inResources               //
	inDisks                   // and filesystems
	inKernel                  //
	inIpmi                    //
	inOverlays                // its lists of overlays
	inSettings                // all other settings of the node
	inServer                  // the controller that the node uses
	inCluster                 // networks, controllers and cluster settings
	inNodes                   // all nodes
	inSecrets                 // shared secret files, the paths of those of nodes, and the seed of host keys
	inImageFiles              // the image that the node runs, and the current versions of others
	inChanged                 // when the overlay was changed last
	inSlurm                   // the resource slurm alone, so that nodes with resources of their own share one slurm.conf
	inSlurmNode               // the node's tags for Slurm, and its hardware
	inChecking                // whether the result is for Renderer.Check, and reaches no node
	inOrigin                  // the resource warewulf, and the kernel version as it is set
	inStored                  // the node as it is stored, and all profiles
	inHostsFile               // whether its hosts file lists only the node, and then its names
	inHostsTurn               // the order in which its hosts file has the addresses of a name
	inHostLines               // the lines of all nodes in a hosts file
	inNetwork                 // the network of its own address
	inLayout                  // in a check, its interfaces without their own addresses; see layout
	inOwnSecrets              // the secrets that the node has for itself
	numInputs
)

// An inputSet has one bit for each input.
type inputSet uint32

// values returns what the digest of an input is computed of.
func (d *root) values(i input) any {
	switch n := d.node; i {
	case inName:
		return []string{n.id, n.hostname}
	case inNetDevs:
		return []any{n.PrimaryNetDev, n.NetDevs}
	case inResources:
		digests := map[string]fleet.Digest{}
		for name, r := range n.resolved.Resources {
			digests[name] = d.site.resourceDigest(r)
		}
		return digests
	case inSlurm:
		return n.resolved.Resources["slurm"]
	case inSlurmNode:
		return slurm.InputOf(n.resolved.Settings, d.site.slurmVersion()).Key()
	case inDisks:
		return []any{n.Disks, n.FileSystems, n.declared, n.resolved.Disks}
	case inOrigin:
		return []any{d.site.resourceDigest(d.originResource()), n.resolved.KernelVersion}
	case inStored:
		stored, _ := d.site.State.Node(n.id)
		return []any{stored, d.site.digest(inStored)}
	case inKernel:
		return n.Kernel
	case inIpmi:
		return n.Ipmi
	case inOverlays:
		return [...][]string{n.SystemOverlay, n.RuntimeOverlay}
	case inSettings:
		return []any{n.Discoverable, n.AssetKey, n.Comment, n.ClusterName, n.ImageName, n.Ipxe, n.Profiles,
			n.Init, n.Root, n.Rack}
	case inHostsFile:
		return d.ownHosts()
	case inHostsTurn:
		return d.hostsTurn()
	case inNetwork:
		return d.ownNetwork().Name
	case inServer:
		return d.server
	case inChecking:
		return d.checking
	case inChanged:
		return d.changed
	case inImageFiles:
		return [...]any{d.image, d.site.digest(inImageFiles)}
	}
	return nil
}

// digest returns the digest of an input's value for the node.
func (d *root) digest(i input) fleet.Digest {
	if d.digests[i].IsZero() {
		switch i {
		case inCluster, inNodes, inSecrets, inHostLines:
			d.digests[i] = d.site.digest(i)
		case inChecking, inHostsTurn, inImageFiles, inNetwork, inServer: // these have few values, which can be compared
			d.digests[i] = d.site.commonDigest(d.values(i))
		case inLayout:
			d.digests[i] = d.layout()
		case inTags:
			d.digests[i] = digestOfTags(d.node.Tags)
		case inOwnSecrets:
			d.digests[i] = d.own.digest()
		default:
			d.digests[i] = digestOf(d.values(i))
		}
	}
	return d.digests[i]
}

// digestOfTags is several times as fast as digestOf.
func digestOfTags(tags map[string]string) fleet.Digest {
	b := make([]byte, 0, 512)
	for _, key := range sortedKeys(tags) {
		for _, text := range [...]string{key, tags[key]} {
			b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
		}
	}
	return sha256.Sum256(b)
}

func digestOf(v any) fleet.Digest {
	b, err := json.Marshal(v)
	if err != nil {
		panic("overlay: a value for templates cannot be encoded: " + err.Error()) // they come from JSON
	}
	return sha256.Sum256(b)
}

// A root is what "." is in a template: the node and the controller that it uses at once, as in Warewulf. Its exported methods are
// the names that templates use. Each records which input it reads.
type root struct {
	site    *Site
	node    *Node
	own     OwnSecrets
	image   fleet.ImageRef // that the node runs
	server  server
	overlay string
	source  string // path of the template
	shipped bool   // the template comes with Samara
	changed time.Time
	started time.Duration // cpuTime at the start of the template

	namesOldServer bool  // of the template; see the function
	importedNode   *Node // nil until importedRoot needs it

	checking bool
	layouts  map[string]knownLayout // see Renderer

	notes   []note // of the template that is being rendered
	guessed bool   // it has read a secret whose content was left out
	read    inputSet
	digests [numInputs]fleet.Digest
}

// A server is the controller that a node uses, and the addresses at which the node reaches it.
type server struct {
	Name       string
	IPv4, IPv6 serverAddress
	Ports      fleet.Ports
}

// A serverAddress is an address and the subnet of its network. Both may be unset.
type serverAddress struct {
	Address netip.Addr
	Subnet  netip.Prefix
}

func (a serverAddress) prefix() netip.Prefix {
	if !a.Subnet.IsValid() {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(a.Address, a.Subnet.Bits())
}

// setAddress replaces the address of one family.
func (s *server) setAddress(state fleet.State, a netip.Addr) {
	network, _ := state.NetworkOf(a)
	if a.Is6() {
		s.IPv6 = serverAddress{a, network.Subnet}
	} else {
		s.IPv4 = serverAddress{a, network.Subnet}
	}
}

func (d *root) reads(i input) *Node {
	d.read |= 1 << i
	return d.node
}

// The node.

func (d *root) Id() string                          { return d.reads(inName).id }
func (d *root) Hostname() string                    { return d.reads(inName).hostname }
func (d *root) NetDevs() map[string]*NetDev         { return d.reads(inNetDevs).NetDevs }
func (d *root) PrimaryNetDev() string               { return d.reads(inNetDevs).PrimaryNetDev }
func (d *root) Tags() map[string]string             { return d.reads(inTags).Tags }
func (d *root) Keys() map[string]string             { return d.reads(inTags).Tags } // in older templates
func (d *root) Disks() map[string]*Disk             { return d.reads(inDisks).Disks }
func (d *root) FileSystems() map[string]*FileSystem { return d.reads(inDisks).FileSystems }
func (d *root) DiskList() []*Disk                   { return d.reads(inDisks).DiskList() }
func (d *root) FileSystemList() []*FileSystem       { return d.reads(inDisks).FileSystemList() }
func (d *root) Kernel() *Kernel                     { return d.reads(inKernel).Kernel }
func (d *root) KernelVersion() string               { return d.reads(inKernel).Kernel.Version }
func (d *root) KernelOverride() string              { return d.reads(inKernel).Kernel.Version }
func (d *root) KernelArgs() string                  { return strings.Join(d.reads(inKernel).Kernel.Args, " ") }
func (d *root) Ipmi() *Ipmi                         { return d.reads(inIpmi).Ipmi }
func (d *root) Discoverable() Bool                  { return d.reads(inSettings).Discoverable }
func (d *root) AssetKey() string                    { return d.reads(inSettings).AssetKey }
func (d *root) Comment() string                     { return d.reads(inSettings).Comment }
func (d *root) ClusterName() string                 { return d.reads(inSettings).ClusterName }
func (d *root) ImageName() string                   { return d.reads(inSettings).ImageName }
func (d *root) ContainerName() string               { return d.reads(inSettings).ImageName }
func (d *root) Container() string                   { return d.reads(inSettings).ImageName }
func (d *root) Ipxe() string                        { return d.reads(inSettings).Ipxe }
func (d *root) Profiles() []string                  { return d.reads(inSettings).Profiles }
func (d *root) SystemOverlay() []string             { return d.reads(inOverlays).SystemOverlay }
func (d *root) RuntimeOverlay() []string            { return d.reads(inOverlays).RuntimeOverlay }
func (d *root) Init() string                        { return d.reads(inSettings).Init }
func (d *root) Root() string                        { return d.reads(inSettings).Root }
func (d *root) Rack() string                        { return d.reads(inSettings).Rack }

// Resources returns the node's resources as maps, lists, texts and numbers.
func (d *root) Resources() map[string]any {
	return d.reads(inResources).decodeResources(fleet.Resource.Value).Resources
}

// resource returns one resource of the node, without decoding the others.
func (d *root) resource(name string) fleet.Resource {
	return d.reads(inResources).resolved.Resources[name]
}

// ThisNode returns the node alone. A template that uses it depends on all of the node's settings.
func (d *root) ThisNode() *Node {
	d.readsNode()
	return d.node.decodeResources(fleet.Resource.Value)
}

// Node is ThisNode.
func (d *root) Node() *Node { return d.ThisNode() }

// readsNode records that the template reads all settings of the node.
func (d *root) readsNode() {
	for i := inName; i <= inSettings; i++ {
		d.reads(i)
	}
}

// AllNodes returns all nodes by name.
func (d *root) AllNodes() []*Node {
	d.reads(inNodes)
	return d.site.allNodes()
}

// Controllers returns all controllers.
func (d *root) Controllers() []fleet.Controller {
	d.reads(inCluster)
	return d.site.cluster.Controllers
}

// AuthorizedKeys returns the SSH keys that may log in as root on every node.
func (d *root) AuthorizedKeys() []string {
	d.reads(inCluster)
	return d.site.cluster.AuthorizedKeys
}

// Domain returns the DNS domain of the node's network, or "".
func (d *root) Domain() string { return d.network().Domain }

// network returns the network of the node's own address.
func (d *root) network() fleet.Network {
	d.reads(inCluster)
	d.reads(inNetwork)
	return d.ownNetwork()
}

func (d *root) ownNetwork() fleet.Network {
	primary, _ := d.site.State.Primary(d.node.interfaces)
	network, _ := d.site.State.NetworkOfInterface(primary)
	return network
}

// The controller that the node uses. In Warewulf there is only one server.

func (d *root) serverOf() server {
	d.reads(inServer)
	return d.server
}

func (d *root) BuildHost() string { return d.serverOf().Name }
func (d *root) Ipaddr() string    { return textOf(d.serverOf().IPv4.Address) }
func (d *root) Netmask() string {
	return text(maskIP(fleet.Netmask(max(0, d.serverOf().IPv4.Subnet.Bits()))))
}
func (d *root) Network() string     { return textOf(d.serverOf().IPv4.Subnet.Addr()) }
func (d *root) IpCIDR() string      { return textOf(d.serverOf().IPv4.prefix()) }
func (d *root) NetworkCIDR() string { return textOf(d.serverOf().IPv4.Subnet) }

func (d *root) Ipaddr6() string      { return textOf(d.serverOf().IPv6.Address) }
func (d *root) PrefixLen6() string   { return number(max(0, d.serverOf().IPv6.Subnet.Bits())) }
func (d *root) Network6() string     { return textOf(d.serverOf().IPv6.Subnet.Addr()) }
func (d *root) IpCIDR6() string      { return textOf(d.serverOf().IPv6.prefix()) }
func (d *root) NetworkCIDR6() string { return textOf(d.serverOf().IPv6.Subnet) }
func (d *root) Ipv6() bool           { return d.serverOf().IPv6.Address.IsValid() }

// textOf returns "" for an unset address or prefix.
func textOf[T netip.Addr | netip.Prefix](v T) string {
	var unset T
	if v == unset {
		return ""
	}
	return fmt.Sprint(v)
}

func text(ip net.IP) string {
	if ip == nil {
		return ""
	}
	return ip.String()
}

// Of the template.

func (d *root) Overlay() string       { return d.overlay }
func (d *root) BuildSource() string   { return d.source }
func (d *root) BuildTime() string     { return d.now().Format("01-02-2006 15:04:05 MST") }
func (d *root) BuildTimeUnix() string { return strconv.FormatInt(d.now().Unix(), 10) }

// now returns when the overlay was changed last, so that the same revision gives the same files at any time.
func (d *root) now() time.Time {
	d.reads(inChanged)
	return d.changed
}

// The configuration of a Warewulf server. What Samara has no counterpart of is empty or off.

type (
	warewulfConf struct {
		Port, TLSPort, UpdateInterval                              int
		Secure                                                     Bool
		AutobuildOverlays, EnableHostOverlay, GrubBoot, TLSEnabled bool
		SystemdName                                                string
	}
	dhcpConf struct {
		Enabled                                                             bool
		Template, RangeStart, RangeEnd, Range6Start, Range6End, SystemdName string
	}
	nfsExport struct{ Path, ExportOptions string }
	nfsConf   struct {
		Enabled         bool
		ExportsExtended []nfsExport
		SystemdName     string
	}
	sshConf  struct{ KeyTypes []string }
	tftpConf struct {
		Enabled               bool
		TftpRoot, SystemdName string
		IpxeBinaries          map[string]string
	}
)

func (d *root) Warewulf() warewulfConf {
	ports := d.serverOf().Ports
	return warewulfConf{Port: int(ports.Boot), TLSPort: int(ports.Control), TLSEnabled: true, Secure: "true", UpdateInterval: 60}
}
func (d *root) Dhcp() dhcpConf   { return dhcpConf{Enabled: true, Template: "default"} }
func (d *root) Nfs() nfsConf     { return nfsConf{} }
func (d *root) Ssh() sshConf     { return sshConf{KeyTypes: hostKeyTypes} }
func (d *root) Tftp() tftpConf   { return tftpConf{Enabled: true, IpxeBinaries: map[string]string{}} }
func (d *root) Paths() pathsConf { return newPaths(nil) }

// A note is something wrong that a template has met, and that does not keep the node from getting its files.
type note struct {
	text  string
	level Level
}

// warn adds a warning to the result of the template. The text must not have the node's name or a secret.
func (d *root) warn(text string) { d.addNote(note{text, Warning}) }

// refuse is like warn, but a change that causes it is refused, and the status lists it.
func (d *root) refuse(text string) { d.addNote(note{text, Wrong}) }

// maxNotes bounds the notes of one template for one node.
const maxNotes = 20

func (d *root) addNote(n note) {
	if len(d.notes) < maxNotes && !slices.Contains(d.notes, n) {
		d.notes = append(d.notes, n)
	}
}

// imageFile returns a file of the node's image: nil if the image lacks it, or the node has no image. Callers must
// return the error as it is, or wrapped.
func (d *root) imageFile(path string) ([]byte, error) {
	d.reads(inImageFiles)
	if d.image.IsZero() {
		return nil, nil
	}
	content, err := d.site.ImageFile(d.image, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}
