package switchport

// This file checks the ports of machines that are nodes already.

import (
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// The words around the port in the detail of fleet.PhaseDHCP. Controllers of all releases exchange and save the port of
// a boot in this form, so the words must not change.
const (
	BeforePort = ", switch port "
	AfterPort  = ", on the link of network "
)

// OfBoot returns the switch port from which a boot has asked for its address; "" if its request named none.
func OfBoot(b fleet.Boot) string {
	for _, e := range b.Phases {
		if e.Phase == fleet.PhaseDHCP {
			_, rest, _ := strings.Cut(e.Detail, BeforePort)
			port, _, _ := strings.Cut(rest, AfterPort)
			return port
		}
	}
	return ""
}

// Owners returns the other nodes that have the port at which a node has booted. It returns none if the node has that
// port too, or if the cluster's switch_ports is off.
func Owners(state fleet.State, n fleet.Node, port string) []string {
	isOwn := func(name string) bool { return strings.EqualFold(name, n.SwitchPort) }
	if port == "" || state.SwitchPorts() == fleet.SwitchPortsOff || slices.ContainsFunc(spellings(port), isOwn) {
		return nil
	}
	owners := nodesAt(state, spellings(port))
	if slices.Contains(owners, n.Name) {
		return nil
	}
	var machine fleet.UnknownMachine
	for _, i := range n.Interfaces {
		network, _ := state.NetworkOfInterface(i)
		machine.Networks = append(machine.Networks, network.Name)
	}
	// A port without a switch may be on several switches, which their networks tell apart.
	return slices.DeleteFunc(owners, func(name string) bool {
		other, _ := state.Resolve(name)
		near := slices.ContainsFunc(other.Interfaces, func(i fleet.Interface) bool { return isNear(state, i, machine) })
		return !near && !strings.Contains(other.SwitchPort, ":")
	})
}
