package swarmlab

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/test/lab"
)

const shmDir = "/dev/shm"

// A Layout describes the machines and links of a site. Rates are in bytes per second in each direction; 0 is no limit.
type Layout struct {
	Heads  int   // controllers or other origins, 1 to 9
	Nodes  int   // at most lab.MaxNodes
	Racks  int   // at least 1; nodes are distributed evenly
	Link   int64 // of every head and node
	Uplink int64 // of every rack

	Family lab.Family
	// DualHeads is how many heads of an IPv4 site also have an IPv6 address. If any do, every second node has only IPv6.
	DualHeads int
}

// A Site is a network with heads and nodes.
type Site struct {
	Layout
	Network *lab.Network
	Heads   []*lab.Host
	Racks   []*lab.Rack
	Nodes   []*lab.Host
	Dir     string // for all files of the site
}

// OpenSite creates a site whose network's name begins with prefix, and removes those of dead processes. The links are
// not limited yet.
func OpenSite(prefix string, l Layout) (*Site, error) {
	if err := errors.Join(lab.Sweep(prefix), removeStale(prefix)); err != nil {
		return nil, err
	}
	network, err := l.Family.NewNetwork(lab.TestNetworkName(prefix), false)
	if err != nil {
		return nil, err
	}
	s := &Site{Layout: l, Network: network, Dir: filepath.Join(shmDir, network.Name)} // short, because it contains Unix sockets
	if err = os.Mkdir(s.Dir, 0o755); err == nil {
		err = s.setUp()
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// removeStale removes the files of dead processes.
func removeStale(prefix string) error {
	dirs, err := filepath.Glob(filepath.Join(shmDir, prefix+"-*"))
	if err != nil {
		return err
	}
	var errs []error
	for _, dir := range dirs {
		owner, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(dir), prefix+"-"))
		if err != nil {
			continue
		}
		if _, err := lab.FindPID(owner); errors.Is(err, os.ErrProcessDone) {
			errs = append(errs, os.RemoveAll(dir))
		}
	}
	return errors.Join(errs...)
}

func (s *Site) setUp() error {
	for i := range s.Layout.Heads {
		h, err := s.Network.AddHost(i + 1)
		if err != nil {
			return err
		}
		s.Heads = append(s.Heads, h)
		if i < s.DualHeads {
			if err := h.AddAddress(lab.Port, netip.PrefixFrom(lab.IPv6.Address(i+1), lab.IPv6.Subnet().Bits())); err != nil {
				return err
			}
		}
	}
	for i := range s.Layout.Racks {
		r, err := s.Network.AddRack(i + 1)
		if err != nil {
			return err
		}
		s.Racks = append(s.Racks, r)
	}
	for i := range s.Layout.Nodes {
		h, err := s.Racks[s.RackOf(i)].AddNodeOf(s.familyOf(i), i+1)
		if err != nil {
			return err
		}
		s.Nodes = append(s.Nodes, h)
	}
	for _, h := range s.hosts() {
		if err := errors.Join(h.UseReno(), addTemporaryAddress(h)); err != nil {
			return fmt.Errorf("%s: %w", h.ID, err)
		}
	}
	return lab.AddStaticARP(s.hosts())
}

// addTemporaryAddress gives an IPv6 host an address that the cluster does not know, as SLAAC does. Linux prefers it as
// the source of connections, since it is the newest.
func addTemporaryAddress(h *lab.Host) error {
	if !h.Address.Is6() {
		return nil
	}
	a := h.Address.As16()
	a[8] = 0xaa
	temporary := netip.PrefixFrom(netip.AddrFrom16(a), lab.IPv6.Subnet().Bits())
	_, err := h.Output(context.Background(), "ip", "addr", "add", temporary.String(), "dev", lab.Port, "nodad",
		"valid_lft", "86400", "preferred_lft", "86400")
	return err
}

// hosts returns the heads and the nodes.
func (s *Site) hosts() []*lab.Host { return slices.Concat(s.Heads, s.Nodes) }

// RackOf returns the index of a node's rack.
func (l Layout) RackOf(node int) int { return node * l.Racks / l.Nodes }

// familyOf returns the address family of a node.
func (l Layout) familyOf(node int) lab.Family {
	if l.DualHeads > 0 && node%2 == 1 {
		return lab.IPv6
	}
	return l.Family
}

// headOf returns the address of the head from which a node fetches its boot script. They take turns.
func (s *Site) headOf(node int, heads []*lab.Controller) netip.Addr {
	if s.familyOf(node) != s.Family {
		return lab.IPv6.Address(1 + node/2%s.DualHeads)
	}
	return heads[node%len(heads)].Host.Address
}

// every returns the indices of all nodes.
func (l Layout) every() []int {
	all := make([]int, l.Nodes)
	for i := range all {
		all[i] = i
	}
	return all
}

// Limit applies the limits of the layout.
func (s *Site) Limit() error {
	for _, h := range s.hosts() {
		if err := h.Link.Limit(s.Layout.Link); err != nil {
			return fmt.Errorf("%s: %w", h.ID, err)
		}
	}
	for _, r := range s.Racks {
		if err := r.Uplink.Limit(s.Layout.Uplink); err != nil {
			return fmt.Errorf("%s: %w", r.ID, err)
		}
	}
	return nil
}

// subdir creates a directory of the site.
func (s *Site) subdir(name string) (string, error) {
	dir := filepath.Join(s.Dir, name)
	return dir, os.MkdirAll(dir, 0o755)
}

// Close kills all processes on the site, and removes it with its files.
func (s *Site) Close() error {
	return errors.Join(s.Network.Close(), os.RemoveAll(s.Dir))
}
