package netboot

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/hostaddr"
)

// addressInterval is the time between two checks for changes of this machine's addresses and of the networks.
const addressInterval = time.Second

// An AddressTable holds the addresses at which the nodes of each network reach each controller, and serves nodes at
// those of this machine. Its methods are safe for concurrent use.
type AddressTable struct {
	self   fleet.Controller
	state  func() fleet.State
	others func(id string) fleet.Addresses                       // as reported by another controller
	listen func(netip.Addr) (func(context.Context) error, error) // opens the ports at another address and returns the function that serves them
	source func(netip.Addr) netip.Addr                           // sourceOn, except in tests
	logger *slog.Logger

	ready chan struct{}

	mu     sync.Mutex
	own    fleet.Addresses
	served map[netip.Addr]context.CancelFunc
	failed map[netip.Addr]error // addresses whose ports cannot be opened
}

// NewAddressTable returns the table of the controller self, which answers DHCP on interfaces; none means all.
func NewAddressTable(
	self fleet.Controller, state func() fleet.State, others func(string) fleet.Addresses, interfaces []string,
	listen func(netip.Addr) (func(context.Context) error, error), logger *slog.Logger,
) *AddressTable {
	return &AddressTable{self: self, state: state, others: others, listen: listen, source: sourceOn(interfaces),
		logger: logger, ready: make(chan struct{}),
		served: map[netip.Addr]context.CancelFunc{}, failed: map[netip.Addr]error{}}
}

// To returns c with the address at which nodes on n reach it, or false if there is none.
func (r *AddressTable) To(c fleet.Controller, n fleet.Network) (fleet.Controller, bool) {
	return r.Addresses(c.ID).Reach(c, n)
}

// Reachable returns the controllers that nodes on n can reach, with the addresses to use. If there is none it
// returns all unchanged: a node that asks reaches at least one.
func (r *AddressTable) Reachable(controllers []fleet.Controller, n fleet.Network) []fleet.Controller {
	var some []fleet.Controller
	for _, c := range controllers {
		if c, ok := r.To(c, n); ok {
			some = append(some, c)
		}
	}
	if some == nil {
		return controllers
	}
	return some
}

// Addresses returns the addresses of a controller in addition to that in the state. The caller must not modify them.
func (r *AddressTable) Addresses(id string) fleet.Addresses {
	if id != r.self.ID {
		return r.others(id)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.own
}

// Every returns the additional addresses of all controllers, without duplicates, in order.
func (r *AddressTable) Every() []netip.Addr {
	cluster, _ := r.state().Cluster()
	var all []netip.Addr
	for _, c := range cluster.Controllers {
		all = slices.AppendSeq(all, maps.Values(r.Addresses(c.ID)))
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

// Run follows changes of this machine's addresses and of the networks, and serves nodes there, until ctx ends.
func (r *AddressTable) Run(ctx context.Context) error {
	var serving sync.WaitGroup
	defer serving.Wait()
	tick := time.NewTicker(addressInterval)
	defer tick.Stop()
	r.update(ctx, &serving)
	close(r.ready)
	for {
		select {
		case <-tick.C:
			r.update(ctx, &serving)
		case <-ctx.Done():
			return nil
		}
	}
}

// Ready is closed once nodes are served at all addresses.
func (r *AddressTable) Ready() <-chan struct{} { return r.ready }

// update starts to serve nodes at new addresses, and stops at removed ones.
func (r *AddressTable) update(ctx context.Context, serving *sync.WaitGroup) {
	own := r.find()
	r.mu.Lock()
	defer r.mu.Unlock()
	wanted := slices.Collect(maps.Values(own))
	for a, end := range r.served {
		if !slices.Contains(wanted, a) {
			r.logger.Info("address or network removed, no longer serving nodes there", "address", a)
			end()
			delete(r.served, a)
		}
	}
	for _, a := range wanted {
		if r.served[a] == nil {
			r.open(ctx, a, serving)
		}
	}
	maps.DeleteFunc(r.failed, func(a netip.Addr, _ error) bool { return !slices.Contains(wanted, a) })
	maps.DeleteFunc(own, func(_ string, a netip.Addr) bool { return r.served[a] == nil })
	r.own = own
}

// open serves nodes at an address until ctx ends or the address is removed. The caller holds r.mu.
func (r *AddressTable) open(ctx context.Context, a netip.Addr, serving *sync.WaitGroup) {
	serve, err := r.listen(a)
	if err != nil {
		if r.failed[a] == nil {
			r.logger.Warn("nodes cannot be served at an address, trying again", "address", a, "err", err)
		}
		r.failed[a] = err
		return
	}
	r.logger.Info("serving nodes at another address", "address", a)
	delete(r.failed, a)
	ctx, end := context.WithCancel(ctx)
	r.served[a] = end
	serving.Go(func() {
		defer end()
		err := serve(ctx)
		r.mu.Lock()
		defer r.mu.Unlock()
		if ctx.Err() == nil {
			r.logger.Error("nodes are not served at an address, trying again", "address", a, "err", err)
			delete(r.served, a)
		}
	})
}

// find returns the additional address of this machine for each network: the source address of packets to that network. An interface that
// only routes there counts if it is in one of the cluster's networks too, so that no services appear on an uplink with the default route.
func (r *AddressTable) find() fleet.Addresses {
	found := fleet.Addresses{}
	if r.self.Address.IsLoopback() { // for tests on one machine
		return found
	}
	state := r.state()
	cluster, _ := state.Cluster()
	for n := range state.Networks() {
		if n.DHCP == fleet.DHCPOff || n.Subnet.Contains(r.self.Address) {
			continue
		}
		a := r.source(n.Broadcast().Prev()) // the last address of the network: controllers often have the first
		via, ours := state.NetworkOf(a)
		taken := slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool { return c.Address == a }) // by another controller on this machine
		if ours && !taken && (via.Name == n.Name || n.Routed() && !via.Subnet.Contains(r.self.Address)) {
			found[n.Name] = a
		}
	}
	return found
}

// Own returns the additional addresses of this controller, in order, and those whose ports cannot be opened.
func (r *AddressTable) Own() (served []netip.Addr, failed map[netip.Addr]error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Compact(slices.SortedFunc(maps.Values(r.own), netip.Addr.Compare)), maps.Clone(r.failed)
}

// Unreachable returns the nodes that reach none of the given controllers from any of their networks, by network.
func (r *AddressTable) Unreachable(controllers []fleet.Controller) map[string][]string {
	state := r.state()
	reaches := func(n fleet.Network) bool {
		return slices.ContainsFunc(controllers, func(c fleet.Controller) bool { _, ok := r.To(c, n); return ok })
	}
	without := map[string]fleet.Network{}
	for n := range state.Networks() {
		if n.DHCP != fleet.DHCPOff && !reaches(n) {
			without[n.Name] = n
		}
	}
	if len(without) == 0 {
		return nil
	}
	found := map[string][]string{}
	for node := range state.Nodes() {
		var on []fleet.Network
		for _, i := range node.Interfaces {
			if n, ok := state.NetworkOfInterface(i); ok && i.MAC != (fleet.MAC{}) && n.DHCP != fleet.DHCPOff {
				on = append(on, n)
			}
		}
		if !slices.ContainsFunc(on, func(n fleet.Network) bool { _, is := without[n.Name]; return !is }) {
			for _, n := range on {
				found[n.Name] = append(found[n.Name], node.Name)
			}
		}
	}
	return found
}

// sourceOn returns sourceTo restricted to interfaces on which this machine answers DHCP. Without interfaces there is no restriction.
func sourceOn(interfaces []string) func(netip.Addr) netip.Addr {
	return func(to netip.Addr) netip.Addr {
		a := sourceTo(to)
		has := func(name string) bool {
			i, err := net.InterfaceByName(name)
			if err != nil {
				return false
			}
			addresses, _ := i.Addrs() // without them the interface has none
			return slices.ContainsFunc(addresses, func(b net.Addr) bool {
				p, err := netip.ParsePrefix(b.String())
				return err == nil && p.Addr() == a
			})
		}
		if len(interfaces) > 0 && !slices.ContainsFunc(interfaces, has) {
			return netip.Addr{}
		}
		return a
	}
}

// sourceTo returns the source address of packets to a, or the zero Addr if there is no route. It sends nothing.
// Of several IPv6 addresses it returns one that stays, although the kernel prefers temporary ones.
func sourceTo(a netip.Addr) netip.Addr {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, 9)))
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	source := c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	if source.Is4() {
		return source
	}
	all, _ := hostaddr.All() // without them, the kernel's choice counts
	var stable []netip.Addr
	for _, own := range hostaddr.Stable(all) {
		if own.Contains(source) {
			stable = append(stable, own.Addr())
		}
	}
	if len(stable) == 0 || slices.Contains(stable, source) {
		return source
	}
	return slices.MinFunc(stable, netip.Addr.Compare)
}
