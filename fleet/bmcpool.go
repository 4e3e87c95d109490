package fleet

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"time"
)

// BMCLeaseTime is how long a LeaseBMC reserves an address. It is much longer than a DHCP lease, so that controllers
// renew those for days without a quorum.
const BMCLeaseTime = 7 * 24 * time.Hour

// A BMCLease reserves an address of a network's BMC pool for one BMC. While a node has that address as its BMC's, the
// lease lasts beyond Until, and outlasts the pool.
type BMCLease struct {
	Address netip.Addr `json:"address"`
	MAC     MAC        `json:"mac,omitzero"` // none if a BMC found another machine at the address
	Until   time.Time  `json:"until"`        // from then on another BMC may get the address
}

// LeaseBMC gives a BMC a free address of a network's pool, or extends its lease there. The error is ErrNotFound if no
// address is free.
type LeaseBMC struct {
	MAC     MAC    `json:"mac"`
	Network string `json:"network"`

	// Declined is an address at which the BMC found another machine. The BMC gets another one, unless a node has it.
	Declined netip.Addr `json:"declined,omitzero"`
	// Avoid are addresses that are in use: those of controllers on further networks, and of the site's DNS records.
	Avoid []netip.Addr `json:"avoid,omitempty"`
}

// Kind implements Command.
func (LeaseBMC) Kind() string { return "bmc.lease" }

func (c LeaseBMC) apply(s State, a entryContext) (State, error) {
	if c.MAC == (MAC{}) || c.MAC[0]&1 != 0 {
		return s, fmt.Errorf("%w MAC address %q: no machine can have it", ErrInvalid, c.MAC)
	}
	network, ok := s.Network(c.Network)
	if !ok {
		return s, fmt.Errorf("network %q: %w", c.Network, ErrNotFound)
	}
	until := a.at.UTC().Round(0).Add(BMCLeaseTime)
	lease, has := s.BMCLease(c.MAC, network)
	if has && lease.Address == c.Declined && s.NodeOfLease(lease) == "" {
		s, has = s.putLease(BMCLease{Address: lease.Address, Until: until}), false
	}
	if !has {
		if lease.Address, ok = s.FreeBMCAddress(network, a.at, c.Avoid); !ok {
			return s, fmt.Errorf("free address in the BMC pool of network %s: %w", c.Network, ErrNotFound)
		}
	}
	if has && lease.Until.After(until) { // the clocks of controllers differ
		return s, nil
	}
	return s.putLease(BMCLease{lease.Address, c.MAC, until}), nil
}

// BMCLease returns the lease of a BMC on a network, whether or not it has expired. One that a node has comes first.
func (s State) BMCLease(m MAC, on Network) (lease BMCLease, ok bool) {
	for l := range s.bmcLeasesByMAC.under(m[:]) {
		switch {
		case on.Subnet.Contains(l.Address) && s.NodeOfLease(l) != "":
			return l, true
		case on.BMCPool.Contains(l.Address) && l.Until.After(lease.Until):
			lease, ok = l, true
		}
	}
	return lease, ok
}

// BMCLeases yields all leases, sorted by address. Some may have expired, or be in no pool any more.
func (s State) BMCLeases() iter.Seq[BMCLease] { return s.bmcLeases.all() }

// NodeOfLease returns the name of the node whose BMC has the address of a lease, or "".
func (s State) NodeOfLease(l BMCLease) string {
	name, _ := s.bmcs.get(bmcKey(l.Address))
	return name
}

// FreeBMCAddress returns the address that the next BMC on a network gets: the first that was never leased, or else the
// one whose lease expired first. It leaves out those in avoid, and those of the BMCs of nodes.
func (s State) FreeBMCAddress(on Network, at time.Time, avoid []netip.Addr) (netip.Addr, bool) {
	oldest := BMCLease{Until: at}
	for a := on.BMCPool.First; on.BMCPool.Contains(a); a = a.Next() {
		if s.checkFree(a) != nil || slices.Contains(avoid, a) {
			continue
		}
		l, leased := s.bmcLeases.get(a.AsSlice())
		if !leased {
			return a, true
		}
		if l.Until.Before(oldest.Until) {
			oldest = l
		}
	}
	return oldest.Address, oldest.Address.IsValid()
}

// putLease stores l in the place of the lease with its address.
func (s State) putLease(l BMCLease) State {
	key := l.Address.AsSlice()
	if old, ok := s.bmcLeases.get(key); ok {
		s.bmcLeasesByMAC = s.bmcLeasesByMAC.drop(append(old.MAC[:], key...))
	}
	s.bmcLeases = s.bmcLeases.put(key, l)
	if l.MAC != (MAC{}) {
		s.bmcLeasesByMAC = s.bmcLeasesByMAC.put(append(l.MAC[:], key...), l)
	}
	return s
}

// checkBMCPool validates the BMC pool of n against the rest of n.
func (n Network) checkBMCPool() error {
	pool := n.BMCPool
	if pool.IsZero() {
		return nil
	}
	for _, a := range []netip.Addr{pool.First, pool.Last} {
		if err := n.CheckHost(a); err != nil {
			return err
		}
	}
	var reason string
	switch at := slices.IndexFunc(n.DNS, pool.Contains); {
	case n.DHCP != DHCPFull:
		reason = fmt.Sprintf("controllers give no addresses with DHCP mode %s; "+
			"remove the pool (--bmc-pool ''), or use --dhcp full", n.DHCP)
	case pool.Contains(n.Gateway):
		reason = "contains the gateway " + n.Gateway.String()
	case at >= 0:
		reason = "contains the name server " + n.DNS[at].String()
	case pool.Contains(n.MigrateFrom):
		reason = "contains the other boot server " + n.MigrateFrom.String()
	case pool.Contains(n.Discovery.First) || n.Discovery.Contains(pool.First):
		reason = "overlaps the discovery pool " + n.Discovery.String()
	default:
		return nil
	}
	return fmt.Errorf("%w BMC pool %s: %s", ErrInvalid, pool, reason)
}

// checkOutsideBMCPool returns an error if the BMC pool of n has an address that is not for a BMC.
func (n Network) checkOutsideBMCPool(a netip.Addr) error {
	if n.BMCPool.Contains(a) {
		return fmt.Errorf("%w address %s: inside the BMC pool %s of network %s", ErrInvalid, a, n.BMCPool, n.Name)
	}
	return nil
}
