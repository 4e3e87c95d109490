package shipped

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A cluster has the controller head at 10.1.0.1 in the network boot, 10.1.0.0/16, and the Debian root as its image.
type cluster struct {
	nodes    []fleet.Node    // those without an image get Debian
	networks []fleet.Network // besides boot
	secrets  map[string]string
	dns      fleet.DNS
	further  fleet.Addresses // of the controller

	seed     string   // of host keys; "" is a default one
	rotating [][]byte // see overlay.Site
}

// node returns the node n1 at 10.1.0.11, with these overlays besides those that every node has.
func node(overlays ...string) fleet.Node {
	boot := fleet.Interface{Name: "default", MAC: fleet.MAC{0x52, 0x54, 0, 0, 0, 1}, IP: netip.MustParseAddr("10.1.0.11")}
	return fleet.Node{Name: "n1", Settings: fleet.Settings{Interfaces: []fleet.Interface{boot}, SystemOverlays: overlays}}
}

// render returns the files of a node. image reads a file of its image.
func (c cluster) render(r *overlay.Renderer, s fleet.State, name string, image imageReader) ([]fleet.NodeFile, error) {
	site := &overlay.Site{
		State:       s,
		Addresses:   map[string]fleet.Addresses{"head": c.further},
		Secrets:     map[string][]byte{},
		HostKeySeed: []byte(cmp.Or(c.seed, "seed of host keys")),
		ImageFile:   func(_ fleet.ImageRef, path string) ([]byte, error) { return image(path) },
	}
	site.RotatingSeeds = c.rotating
	for path, content := range c.secrets {
		site.Secrets[path] = []byte(content)
	}
	r.SetSite(site)
	rendered, err := r.Render(name, fleet.ImageRef{})
	return rendered.Files, err
}

type imageReader func(path string) ([]byte, error)

// state returns the cluster at an overlay version, or why the log refuses it.
func (c cluster) state(version int) (fleet.State, error) {
	head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
	state, err := fleet.Draft([]fleet.Controller{head}, fleet.Edit{})
	if err != nil {
		return state, err
	}
	boot := fleet.Network{
		Name:    "boot",
		Subnet:  netip.MustParsePrefix("10.1.0.0/16"),
		Gateway: netip.MustParseAddr("10.1.0.254"),
		DHCP:    fleet.DHCPFull,
		Domain:  "cluster.example",
		DNS:     []netip.Addr{netip.MustParseAddr("10.1.0.2")},
	}
	nodes := slices.Clone(c.nodes)
	for i := range nodes {
		if nodes[i].Image.IsZero() {
			nodes[i].Image = fleet.ImageRef{Name: "debian"}
		}
	}
	blob := func(b byte) fleet.Blob { return fleet.Blob{Digest: fleet.Digest{b}, Size: 1} }
	image := fleet.ImageVersion{
		Root: blob(1), Torrent: blob(2), Kernel: blob(3), Initramfs: blob(4), KernelRelease: "6.12.0", Arch: "amd64",
	}
	for _, command := range []fleet.Command{
		fleet.SetOverlayVersion{Version: version},
		fleet.AddImageVersion{Image: "debian", Version: image, Holders: []string{"head"}},
		fleet.Put(append([]fleet.Network{boot}, c.networks...)...),
		fleet.Put(nodes...),
		fleet.Put(fleet.ClusterSettings{Services: fleet.Services{DNS: c.dns}}),
	} {
		if state, err = state.Apply(fleet.Entry{Command: command}, state.Revision()+1); err != nil {
			return state, err
		}
	}
	return state, nil
}
