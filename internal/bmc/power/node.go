package power

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
)

// MachineOf returns a node with what is needed to reach its BMC. A node that was deleted has none.
func MachineOf(state fleet.State, node string) Machine {
	n, _ := state.Resolve(node)
	machine := Machine{Node: node, BMC: n.BMC}
	for _, i := range slices.Concat(netif.BootOrder(state, n), n.Interfaces) { // the one that it boots from first
		if i.MAC != (fleet.MAC{}) && !slices.Contains(machine.MACs, i.MAC) {
			machine.MACs = append(machine.MACs, i.MAC)
		}
	}
	return machine
}

// MachineToBoot is MachineOf with what is needed to switch the machine on: its boot mode, the broadcast address for
// Wake-on-LAN, and the URL of a loader if no controller answers its DHCP requests.
func MachineToBoot(
	state fleet.State, node string, mode fleet.BootMode, ran fleet.LastImages, loaderURL func(fleet.BootPlan) string,
) Machine {
	machine := MachineOf(state, node)
	machine.BootMode = mode
	n, err := state.Resolve(node)
	if err != nil {
		return machine
	}
	boot := netif.BootOrder(state, n)
	primary, _ := state.Primary(n.Settings)
	for _, i := range append(boot, primary) {
		if network, ok := state.NetworkOf(i.IP); ok {
			machine.Broadcast = network.Broadcast()
			break
		}
	}
	if len(boot) > 0 { // all of them or none are on networks where controllers do not answer DHCP
		network, ok := state.NetworkOf(boot[0].IP)
		n = state.WithArchOf(n, ran.Of(node))
		_, version, err := state.BootVersion(n)
		if ok && err == nil && network.DHCP == fleet.DHCPOff && n.Netboots(network) {
			machine.BootURL = loaderURL(fleet.BootPlan{Node: n, Interface: boot[0], Network: network, Version: version})
		}
	}
	return machine
}
