package netboot

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"

	"github.com/mdlayher/ndp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
)

// A neighbour is the sender of a router solicitation or of a neighbour advertisement (RFC 4861, 4.1 and 4.4).
type neighbour struct {
	address  netip.Addr
	mac      fleet.MAC // zero if the message has none
	solicits bool      // it looks for routers
}

// parseNeighbour reads an ICMPv6 message of one of those two types.
func parseNeighbour(source netip.Addr, hopLimit int, b []byte) (neighbour, error) {
	switch {
	case hopLimit != ndp.HopLimit: // RFC 4861, 6.1.1
		return neighbour{}, fmt.Errorf("hop limit %d: not from this link", hopLimit)
	case len(b) > 1 && b[1] != 0:
		return neighbour{}, fmt.Errorf("code %d, want 0", b[1])
	}
	message, err := ndp.ParseMessage(b)
	if err != nil {
		return neighbour{}, err
	}
	var n neighbour
	var options []ndp.Option
	switch m := message.(type) {
	case *ndp.RouterSolicitation:
		n, options = neighbour{address: source.WithZone(""), solicits: true}, m.Options
	case *ndp.NeighborAdvertisement:
		n, options = neighbour{address: m.TargetAddress}, m.Options
	default:
		return neighbour{}, errors.New("neither a router solicitation nor a neighbour advertisement")
	}
	for _, option := range options {
		if link, ok := option.(*ndp.LinkLayerAddress); ok && len(link.Addr) == len(n.mac) && link.Addr[0]&1 == 0 {
			n.mac = fleet.MAC(link.Addr)
		}
	}
	return n, nil
}

// A neighbourTable has the MAC addresses of machines whose link-local address is not made of theirs. Its zero value is
// empty, and it is safe for concurrent use.
type neighbourTable struct {
	mu   sync.Mutex
	macs map[linkLocal]fleet.MAC
}

// A linkLocal is a link-local address on the link of an interface.
type linkLocal struct {
	ifIndex int
	address netip.Addr
}

// learn records a neighbour. A full table is emptied: a machine that it lacks costs one retry.
func (t *neighbourTable) learn(ifIndex int, n neighbour) {
	if !n.address.IsLinkLocalUnicast() || n.mac == (fleet.MAC{}) || dhcp.MACOf(n.address) == n.mac {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.macs == nil || len(t.macs) >= maxMachines {
		t.macs = map[linkLocal]fleet.MAC{}
	}
	t.macs[linkLocal{ifIndex, n.address}] = n.mac
}

func (t *neighbourTable) get(ifIndex int, a netip.Addr) fleet.MAC {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.macs[linkLocal{ifIndex, a}]
}

// identify returns a request with the MAC address of its client: see dhcp.Request.Identify. ok is false if the client
// is on this link and has not shown its MAC address yet. It is then asked for that, and its next request is answered.
func (s *Server) identify(req dhcp.Request, state fleet.State, ifIndex int) (_ dhcp.Request, ok bool) {
	var unresolved netip.Addr
	req = req.Identify(state, func(source netip.Addr) fleet.MAC {
		if !source.IsLinkLocalUnicast() { // such as at port 4011
			return s.machines.firmwareWith(req.Client.DUID, source)
		}
		mac := s.neighbours.get(ifIndex, source)
		if mac == (fleet.MAC{}) {
			unresolved = source
		}
		return mac
	})
	if _, isNode := state.NodeByMAC(req.Client.MAC); isNode || !unresolved.IsValid() || req.Client.InfiniBand != "" {
		return req, true
	}
	group, err := ndp.SolicitedNodeMulticast(unresolved)
	if err != nil || s.advertiser == nil {
		return req, true
	}
	if s.unknownLimit.Allow() {
		ask := &ndp.NeighborSolicitation{TargetAddress: unresolved, Options: s.interfaces.get(ifIndex).sourceOption()}
		err = s.advertiser.send(ask, ifIndex, group)
	}
	return req, err != nil
}
