package fleet

import "slices"

// Primary returns the interface with the node's own address, which its name stands for; false if there is none. The
// settings are those of a resolved node.
//
// It is the interface that PrimaryNetwork names. Otherwise it is one with an address: at overlay version 1 the first,
// and from version 2 on the one that the node boots from. Among equals that is "default", or the first by name.
func (s State) Primary(of Settings) (Interface, bool) {
	if of.PrimaryNetwork != "" || len(of.Interfaces) < 2 {
		return of.Primary()
	}
	if s.OverlayVersion() == 1 {
		first := slices.IndexFunc(of.Interfaces, func(i Interface) bool { return s.AddressOf(i).IsValid() })
		return of.Interfaces[max(0, first)], true
	}
	var best *Interface
	highest := -1
	for at := range of.Interfaces {
		i := &of.Interfaces[at]
		if rank := s.primaryRank(i); rank > highest || rank == highest && i.Name < best.Name {
			best, highest = i, rank
		}
	}
	return *best, true
}

// primaryRank returns how well an interface suits as the primary one. Each property outweighs all that follow it.
func (s *State) primaryRank(i *Interface) (rank int) {
	for _, has := range [...]bool{
		s.addressOf(i).IsValid(),
		!i.isInfiniBand(),
		s.hasDHCP(i),
		i.OnBoot == nil || *i.OnBoot,
		i.MAC != MAC{},
		i.Name == "default",
	} {
		if rank *= 2; has {
			rank++
		}
	}
	return rank
}

// hasDHCP reports whether an interface has an address in a network where controllers answer DHCP.
func (s *State) hasDHCP(i *Interface) bool {
	network := s.networkOf(s.addressOf(i))
	return network != nil && network.DHCP != DHCPOff
}
