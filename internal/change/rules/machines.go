package rules

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// MachineWarnings returns where a change gives one switch port or one address to two machines.
func MachineWarnings(c Change, now time.Time) []string {
	return append(sharedPorts(c), leasedAddresses(c, now)...)
}

// sharedPorts warns of nodes that get the switch port of another node in their network. In different networks the same
// name can mean ports of different switches.
func sharedPorts(c Change) (warnings []string) {
	networkOf := func(n fleet.Node) string {
		primary, _ := c.After.Primary(n.Settings)
		network, _ := c.After.NetworkOfInterface(primary)
		return network.Name
	}
	type place struct{ port, network string }
	before, checked := c.Before.Resolver(), map[place]bool{}
	for n := range nodestate.Resolve(c.After, c.Nodes) {
		if n.SwitchPort == "" {
			continue
		}
		at := place{strings.ToLower(n.SwitchPort), networkOf(n)}
		if was, _ := before(n.Name); was.SwitchPort == n.SwitchPort || checked[at] {
			continue
		}
		checked[at] = true
		names := slices.DeleteFunc(c.After.NodesAtPort(at.port), func(name string) bool {
			other, _ := c.After.Resolve(name)
			return networkOf(other) != at.network
		})
		if len(names) > 1 {
			warnings = append(warnings, fmt.Sprintf("%s share the switch port %s, so it identifies none of them; "+
				"give each node its own --switch-port", fleet.NodeRange(names), n.SwitchPort))
		}
	}
	return warnings
}

// leasedAddresses warns of nodes that get an address which a BMC has leased from a pool that has moved since.
func leasedAddresses(c Change, now time.Time) (warnings []string) {
	for l := range c.After.BMCLeases() {
		n, taken := c.After.NodeByIP(l.Address)
		if !taken || l.MAC == (fleet.MAC{}) || now.After(l.Until) {
			continue
		}
		if _, had := c.Before.NodeByIP(l.Address); !had {
			warnings = append(warnings, fmt.Sprintf("node %s: the BMC %s has leased %s, and may still use it; "+
				"restart that BMC before the node boots, or choose another address", n.Name, l.MAC, l.Address))
		}
	}
	return warnings
}
