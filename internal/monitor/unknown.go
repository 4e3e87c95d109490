package monitor

import (
	"fmt"
	"net/netip"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/switchport"
)

// describeUnknown returns the machines that asked and that no node has, with what a state knows of them: their address
// of a BMC pool, and the node at their switch port.
func (v *View) describeUnknown(state fleet.State) []fleet.UnknownMachine {
	machines := v.UnknownMachines()
	seen := switchport.Observed{Runs: v.Runs, Machines: switchport.CountMachines(machines, v.from.Now())}
	described := make([]fleet.UnknownMachine, 0, len(machines))
	for _, m := range machines {
		if m.MACUnknown && state.BootMACOfUUID(m.UUID, netip.Addr{}) != (fleet.MAC{}) {
			continue
		}
		lease, _ := state.BMCLease(m.MAC, poolNetwork(state, m))
		if m.Address = lease.Address; !m.Address.IsValid() || state.NodeOfLease(lease) == "" {
			described = append(described, switchport.Describe(state, m, seen))
		}
	}
	return described
}

// poolNetwork returns the network on which a machine that does not boot asked for an address; or the zero value.
func poolNetwork(state fleet.State, m fleet.UnknownMachine) fleet.Network {
	if m.Boots() || len(m.Networks) == 0 {
		return fleet.Network{}
	}
	network, _ := state.Network(m.Networks[0])
	return network
}

// Unknown lists the unknown machines, and after them the BMCs with a lease that the journal has forgotten.
func (v *View) Unknown(state fleet.State) []fleet.UnknownMachine {
	machines, now := v.describeUnknown(state), v.from.Now()
	isFull := map[string]func() bool{} // by the name of each network with a pool
	for n := range state.Networks() {
		if !n.BMCPool.IsZero() {
			isFull[n.Name] = sync.OnceValue(func() bool { _, free := state.FreeBMCAddress(n, now, nil); return !free })
		}
	}
	listed := map[fleet.MAC]bool{}
	for i, m := range machines {
		listed[m.MAC] = true
		n := poolNetwork(state, m)
		if full, ok := isFull[n.Name]; ok && !m.Address.IsValid() && full() {
			machines[i].Note = fmt.Sprintf("the BMC pool of network %s is full; to enlarge it: "+
				"samara network set %[1]s --bmc-pool FIRST-LAST", n.Name)
		}
	}
	for l := range state.BMCLeases() {
		n, _ := state.NetworkOf(l.Address)
		inUse := l.MAC != fleet.MAC{} && n.BMCPool.Contains(l.Address) && now.Before(l.Until)
		if inUse && !listed[l.MAC] && state.NodeOfLease(l) == "" {
			leased := l.Until.Add(-fleet.BMCLeaseTime)
			machines = append(machines, fleet.UnknownMachine{
				MAC: l.MAC, First: leased, Last: leased, Networks: []string{n.Name}, Address: l.Address,
			})
		}
	}
	return machines
}
