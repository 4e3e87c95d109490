package netif

import (
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// CheckBootPort returns an error if a resolved node would have to boot over InfiniBand: it has an address there, and no
// other interface has one in a network that is as fit for booting.
func CheckBootPort(s fleet.State, of fleet.Settings) error {
	fitness := func(l *Link) int {
		switch network, known := s.NetworkOfInterface(l.from); {
		case !s.AddressOf(l.from).IsValid():
			return 0
		case !known || network.DHCP == fleet.DHCPOff:
			return 1
		}
		return 2
	}
	links := Parse(s, of).Links
	for _, l := range links {
		isAsFit := func(other *Link) bool { return !other.isOnInfiniBand() && fitness(other) >= fitness(l) }
		if l.isOnInfiniBand() && fitness(l) > 0 && !slices.ContainsFunc(links, isAsFit) {
			return fmt.Errorf("interface %s is InfiniBand, over which nodes cannot boot; "+
				"add an Ethernet interface with a MAC and an address in a network with DHCP", l.Name)
		}
	}
	return nil
}

// isOnInfiniBand reports whether l is InfiniBand, or a bond of such ports.
func (l *Link) isOnInfiniBand() bool {
	return l.Kind == InfiniBand || slices.ContainsFunc(l.Members, func(m *Link) bool { return m.Kind == InfiniBand })
}
