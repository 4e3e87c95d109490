package overlay

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// A Site is everything that templates can read, at one revision.
type Site struct {
	State       fleet.State
	Addresses   map[string]fleet.Addresses // by controller: where nodes of other networks reach it
	Secrets     map[string][]byte          // by path
	HostKeySeed []byte
	// Content returns the content of a template.
	Content func(fleet.Digest) ([]byte, error)
	// ImageFile returns a file of an image version. The error is fs.ErrNotExist if the image lacks it.
	ImageFile func(image fleet.ImageRef, path string) ([]byte, error)

	cluster  fleet.Cluster
	resolve  func(string) (fleet.Node, bool)
	allNodes func() []*Node
	digests  [numInputs]fleet.Digest
	accounts *mergedAccounts
}

// init prepares what templates share. State must not change afterwards.
func (s *Site) init() {
	s.cluster, _ = s.State.Cluster()
	s.resolve = s.State.Resolver()
	s.accounts = nil
	s.allNodes = sync.OnceValue(func() []*Node {
		all := make([]*Node, 0, s.State.CountNodes())
		decode := memoize(fleet.Resource.Value) // nodes share the resources of their profiles
		for n := range s.State.ResolveAll() {
			all = append(all, newNode(s.State, n).decodeResources(decode))
		}
		return all
	})
}

// memoize returns a function that calls f once for each argument. It is for one goroutine.
func memoize[K comparable, V any](f func(K) V) func(K) V {
	known := map[K]V{}
	return func(key K) V {
		value, ok := known[key]
		if !ok {
			value = f(key)
			known[key] = value
		}
		return value
	}
}

func (s *Site) nodes() []*Node { return s.allNodes() }

// digest returns the digest of an input that is the same for all nodes.
func (s *Site) digest(i input) fleet.Digest {
	if !s.digests[i].IsZero() {
		return s.digests[i]
	}
	var of any
	switch i {
	case inNodes:
		of = s.nodes()
	case inSecrets:
		of = []any{s.Secrets, s.HostKeySeed}
	case inCluster:
		networks := []fleet.Network{}
		for n := range s.State.Networks() {
			n.Revision = 0
			networks = append(networks, n)
		}
		of = []any{s.cluster.Name, s.cluster.Controllers, s.cluster.AuthorizedKeys, networks, s.State.OverlayVersion()}
	}
	s.digests[i] = digestOf(of)
	return s.digests[i]
}

// hostNames returns a line of /etc/hosts for each address of a node. The node's name stands for its own address; the names of others
// end with that of the interface.
func (s *Site) hostNames() []string {
	var lines []string
	for _, n := range s.nodes() {
		for _, name := range sortedKeys(n.NetDevs) {
			d := n.NetDevs[name]
			if d.Ipaddr == nil {
				continue
			}
			host := n.id
			if !d.primary {
				host += "-" + name
			}
			if domain := s.networkOf(d.Ipaddr).Domain; domain != "" {
				host = host + "." + domain + " " + host
			}
			lines = append(lines, d.Ipaddr.String()+"\t"+host)
		}
	}
	return lines
}

// images returns the current version of each image.
func (s *Site) images() map[string]int {
	all := map[string]int{}
	for i := range s.State.Images() {
		all[i.Name] = i.Current
	}
	return all
}

// networkOf returns the network of an address, or the zero Network.
func (s *Site) networkOf(ip net.IP) fleet.Network {
	a, ok := netip.AddrFromSlice(ip)
	if !ok {
		return fleet.Network{}
	}
	n, _ := s.State.NetworkOf(a.Unmap())
	return n
}

// serverOf returns the controller that templates call "the server" of a node. All controllers choose the same one: the first that
// the node reaches, in an order that spreads nodes evenly.
func (s *Site) serverOf(n fleet.Node) server {
	var i fleet.Interface
	if at := slices.IndexFunc(n.Interfaces, func(i fleet.Interface) bool { return i.Name == primaryInterface(n) }); at >= 0 {
		i = n.Interfaces[at]
	}
	network, _ := s.State.NetworkOf(i.IP)
	controllers := fleet.RendezvousOrder(i.MAC, s.cluster.Controllers)
	if len(controllers) == 0 {
		return server{}
	}
	c := controllers[0]
	for _, other := range controllers {
		if reached, ok := s.Addresses[other.ID].Reach(other, network); ok {
			c = reached
			break
		}
	}
	out := server{Name: c.ID, Address: toIP(c.Address), Ports: c.Ports}
	if on, ok := s.State.NetworkOf(c.Address); ok {
		out.Netmask, out.Network = maskIP(fleet.Netmask(on.Subnet.Bits())), toIP(on.Subnet.Addr())
	}
	return out
}

// joined returns words as one text.
func joined(words []string) string { return strings.Join(words, " ") }

// imageOf returns the image version that a node boots next. It is zero if there is none: such a node has files, too.
func (s *Site) imageOf(n fleet.Node) fleet.ImageRef {
	img, v, _ := s.State.ImageVersion(n.Image)
	return fleet.ImageRef{Name: img.Name, Version: v.Number}
}

// overlaysOf returns the names of a resolved node's system or runtime overlays, each once, at its last place: the default ones that no
// "~NAME" removes, and those of its settings.
func overlaysOf(n fleet.Node, runtime bool) []string {
	defaults, list := fleet.DefaultSystemOverlays[:], n.SystemOverlays
	if runtime {
		defaults, list = fleet.DefaultRuntimeOverlays[:], n.RuntimeOverlays
	}
	var names []string
	for _, name := range defaults {
		if !slices.Contains(n.SystemOverlays, "~"+name) && !slices.Contains(n.RuntimeOverlays, "~"+name) {
			names = append(names, name)
		}
	}
	for _, name := range list {
		if !strings.HasPrefix(name, "~") {
			names = append(slices.DeleteFunc(names, func(n string) bool { return n == name }), name)
		}
	}
	return names
}
