package overlay

import (
	"crypto/sha256"
	"encoding/json"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/lib/memo"
)

// A Site is everything that templates can read, at one revision.
type Site struct {
	State       fleet.State
	Addresses   map[string]fleet.Addresses // by controller: where nodes of other networks reach it
	Secrets     map[string][]byte          // by path
	HostKeySeed []byte                     // of the keys that nodes boot with
	// RotatingSeeds are the old and the new seed during a fleet.HostKeyRotation, and otherwise nil.
	RotatingSeeds [][]byte
	// KubernetesSeed is that of fleet.Cluster; nil means HostKeySeed.
	KubernetesSeed []byte
	// OwnPaths are the paths of the secrets that nodes have for themselves. OwnSecrets returns those of a node, and is
	// called only if there are such paths. It may leave out contents of fewer than from bytes. Its results may change
	// while the site stays the same.
	OwnPaths   []string
	OwnSecrets func(node string, from int) (OwnSecrets, error)
	// Content returns the content of a template.
	Content func(fleet.Digest) ([]byte, error)
	// Holds reports whether Content has a content. nil means that it has all.
	Holds func(fleet.Digest) bool
	// ImageFile returns a file of an image version. The error is fs.ErrNotExist if the image lacks it, and must not be
	// that if the image itself is missing.
	ImageFile func(image fleet.ImageRef, path string) ([]byte, error)
	// ImageExcerpt returns the rootfs.Excerpt of an image version. If it is nil or its error is fs.ErrNotExist, the
	// flaws of that image are not looked for.
	ImageExcerpt func(image fleet.ImageRef) ([]byte, error)

	partial  bool // State lacks some nodes
	cluster  fleet.Cluster
	resolve  func(string) (fleet.Node, bool)
	allNodes func() []*Node
	digests  [numInputs]fleet.Digest
	accounts *mergedAccounts

	publicKeys *publicKeyCache // of the Renderer

	hostLines      func() []string // hostNames of the first turn; the other turns have the same lines
	hostsTurns     func() int
	resourceDigest func(fleet.Resource) fleet.Digest
	commonDigest   func(any) fleet.Digest
	originOf       func(fleet.Resource) *origin
	read           func(Read) ([]byte, bool) // nil except in TraceReads
}

// init prepares what templates share. State must not change afterwards.
func (s *Site) init() {
	s.cluster, _ = s.State.Cluster()
	s.accounts = nil
	s.resolve, s.digests = s.State.Resolver(), [numInputs]fleet.Digest{}
	s.resourceDigest = memoize(func(r fleet.Resource) fleet.Digest { return sha256.Sum256([]byte(r)) })
	s.hostLines = sync.OnceValue(func() []string { return hostnames.Lines(s.State, s.State.ResolveAll(), 0) })
	s.hostsTurns = sync.OnceValue(func() int { return hostnames.Turns(s.State) })
	s.originOf, s.commonDigest = memoize(newOrigin), memoize(digestOf)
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
		return memo.Get(known, key, func() V { return f(key) })
	}
}

// digest returns the digest of an input that is the same for all nodes.
func (s *Site) digest(i input) fleet.Digest {
	if !s.digests[i].IsZero() {
		return s.digests[i]
	}
	var of any
	switch i {
	case inNodes:
		of = []any{s.digestOfNodes(), s.partial, s.knownSeeds()}
	case inHostLines:
		of = s.hostLines()
	case inImageFiles:
		of = slices.Collect(s.State.Images())
	case inStored:
		of = slices.Collect(s.State.Profiles())
	case inSecrets:
		of = []any{s.Secrets, s.OwnPaths, s.HostKeySeed, s.KubernetesSeed}
	case inCluster:
		networks := []fleet.Network{}
		for n := range s.State.Networks() {
			n.Revision = 0
			networks = append(networks, n)
		}
		of = []any{s.cluster.Name, s.cluster.Controllers, s.cluster.AuthorizedKeys, networks,
			s.cluster.Services, s.Addresses}
	}
	s.digests[i] = digestOf(of)
	return s.digests[i]
}

// digestOfNodes returns a digest of all that allNodes returns. It hashes a profile once, not with each of its nodes.
func (s *Site) digestOfNodes() fleet.Digest {
	h := sha256.New()
	enc := json.NewEncoder(h) // into a hash, and of what came from JSON: it cannot fail
	_ = enc.Encode([]fleet.Digest{s.digest(inCluster), s.digest(inImageFiles)})
	for p := range s.State.Profiles() {
		_ = enc.Encode(p)
	}
	for n := range s.State.Nodes() {
		_ = enc.Encode(n)
	}
	return fleet.Digest(h.Sum(nil))
}

// networkOf returns the network of an address, or the zero Network.
func (s *Site) networkOf(ip net.IP) fleet.Network {
	a, _ := netip.AddrFromSlice(ip) // no network has the zero address
	n, _ := s.State.NetworkOf(a.Unmap())
	return n
}

// serverOf returns the controller that templates call "the server" of a node. All controllers choose the same one: the first that
// the node reaches, in an order that spreads nodes evenly.
func (s *Site) serverOf(n fleet.Node) server {
	i, _ := s.State.Primary(n.Settings)
	network, _ := s.State.NetworkOfInterface(i)
	controllers := fleet.RendezvousOrder(i.MAC, s.cluster.Controllers)
	if len(controllers) == 0 {
		return server{}
	}
	c := controllers[0]
	for _, other := range controllers {
		if _, ok := s.reach(other, network); ok {
			c = other
			break
		}
	}
	out := server{Name: c.ID, Ports: c.Ports}
	out.setAddress(s.State, c.Address)
	for _, on := range netif.NetworksOf(s.State, i) {
		if reached, ok := s.reach(c, on); ok {
			out.setAddress(s.State, reached.Address)
		}
	}
	return out
}

// imageOf returns the image version that a node boots next. It is zero if there is none: such a node has files, too.
func (s *Site) imageOf(n fleet.Node) fleet.ImageRef {
	img, v, _ := s.State.VersionFor(n.Image, n.Arch)
	return fleet.ImageRef{Name: img.Name, Version: v.Number}
}

// An overlayUse is an overlay of a node.
type overlayUse struct {
	name    string
	runtime bool // its files change while the node runs
	named   bool // in the node's list; otherwise it is a default one
}

// overlaysOf returns the overlays of a resolved node in the order in which they are applied: the later file wins. The
// default overlays come before all that a list names. At overlay version 1, each list begins with its default ones.
func overlaysOf(n fleet.Node, version int) []overlayUse {
	all := make([]overlayUse, 0, 24)
	for _, runtime := range [...]bool{false, true} {
		own := n.SystemOverlays
		if runtime {
			own = n.RuntimeOverlays
		}
		for _, name := range listOf(n, runtime) {
			all = append(all, overlayUse{name, runtime, slices.Contains(own, name)})
		}
	}
	if version == 1 {
		return all
	}
	defaults, named := all[:0], []overlayUse(nil)
	for _, use := range all {
		if !use.named {
			defaults = append(defaults, use)
			continue
		}
		use.runtime = use.runtime || slices.Contains(fleet.DefaultRuntimeOverlays[:], use.name) &&
			!slices.Contains(n.RuntimeOverlays, "~"+use.name)
		named = append(named, use)
	}
	return append(defaults, named...)
}

// listOf returns the names of a resolved node's system or runtime overlays, each once, at its last place: the default
// ones that no "~NAME" removes, and those of its settings.
func listOf(n fleet.Node, runtime bool) []string {
	defaults, list := fleet.DefaultSystemOverlays[:], n.SystemOverlays
	if runtime {
		defaults, list = fleet.DefaultRuntimeOverlays[:], n.RuntimeOverlays
	}
	names := make([]string, 0, len(defaults)+len(list))
	for _, name := range defaults {
		negates := func(item string) bool { return strings.HasPrefix(item, "~") && item[1:] == name }
		if !slices.ContainsFunc(n.SystemOverlays, negates) && !slices.ContainsFunc(n.RuntimeOverlays, negates) {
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

// reach returns a controller with the address at which nodes on a network reach it; false if they cannot.
func (s *Site) reach(c fleet.Controller, on fleet.Network) (fleet.Controller, bool) {
	return s.Addresses[c.ID].Reach(c, on)
}

// A Hold is the same for all nodes for which fleet.State.For returns the same state.
type Hold struct {
	Revision fleet.Revision // 0 if they are not held
	renamed  string         // a node that was renamed since has a state of its own
}

// HoldOf returns the Hold of a node.
func HoldOf(state fleet.State, node string) Hold {
	h := Hold{Revision: state.HeldAt(node)}
	if h.Revision != 0 && state.HeldAs(node) != node {
		h.renamed = node
	}
	return h
}
