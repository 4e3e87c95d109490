package switchport

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A Match is the node at the switch port of an unknown machine, or the node with its UUID.
type Match struct {
	Node      fleet.Node      // with the settings of its profiles; the zero value if there is none, or several
	Interface fleet.Interface // that the machine would boot from
	Shared    []string        // the nodes at the port, if there are several
	ByUUID    bool

	// Doubt is why a person must confirm that the machine is the node; "" if nothing speaks against it.
	Doubt string
}

// Identifies reports whether a machine has named its port, and the cluster uses ports.
func Identifies(state fleet.State, m fleet.UnknownMachine) bool {
	return m.SwitchPort != "" && state.SwitchPorts() != fleet.SwitchPortsOff
}

// NextInOrder returns the resolved node that a discovery on a network assigns next, or the zero value.
func NextInOrder(state fleet.State, network string, at time.Time) fleet.Node {
	name, _ := state.FirstDiscoverable(network, at)
	n, _ := state.Resolve(name)
	return n
}

// Find returns the node with a machine's UUID or else at its port, and what the configuration has against that. It
// ignores ports while the cluster's switch_ports is off. It looks only at nodes that have the UUID or the port.
func Find(state fleet.State, m fleet.UnknownMachine) Match {
	if n, ok := state.NodeByUUID(m.UUID); ok {
		n, _ = state.Resolve(n.Name)
		match := Match{Node: n, Interface: bootInterface(state, n, m), ByUUID: true}
		match.Doubt = match.configurationDoubt(state, m)
		return match
	}
	if !Identifies(state, m) {
		return Match{}
	}
	names, exact := nodesAt(state, spellings(m.SwitchPort)), true
	if len(names) == 0 {
		names, exact = nodesAt(state, abbreviations(m.SwitchPort)), false
	}
	// A port without a switch may be on several switches, which their networks tell apart.
	elsewhere := func(name string) bool {
		n, _ := state.Node(name)
		return !slices.ContainsFunc(n.Interfaces, func(i fleet.Interface) bool { return isNear(state, i, m) })
	}
	if near := slices.DeleteFunc(slices.Clone(names), elsewhere); len(near) > 0 {
		names = near
	}
	if len(names) != 1 {
		return Match{Shared: names}
	}
	n, _ := state.Resolve(names[0]) // the index has only nodes that exist
	match := Match{Node: n, Interface: bootInterface(state, n, m)}
	if match.Doubt = match.configurationDoubt(state, m); !exact {
		match.Doubt = fmt.Sprintf("its switch_port, %s, is only similar", n.SwitchPort)
	}
	return match
}

// nodesAt returns the nodes with the first of some ports that any node has.
func nodesAt(state fleet.State, ports []string) []string {
	for _, port := range ports {
		if names := state.NodesAtPort(port); len(names) > 0 {
			return names
		}
	}
	return nil
}

// isNear reports whether an interface has an address in a network that a machine may be on.
func isNear(state fleet.State, i fleet.Interface, m fleet.UnknownMachine) bool {
	return slices.ContainsFunc(m.Networks, func(name string) bool {
		network, _ := state.Network(name)
		return network.Has(i)
	})
}

// bootInterface returns the interface of a resolved node on a machine's network. The primary one comes first, and is
// also the result if there is none.
func bootInterface(state fleet.State, n fleet.Node, m fleet.UnknownMachine) fleet.Interface {
	primary, ok := state.Primary(n.Settings)
	if !ok {
		return fleet.Interface{Name: "default"}
	}
	for _, i := range slices.Concat([]fleet.Interface{primary}, n.Interfaces) {
		if isNear(state, i, m) {
			return i
		}
	}
	return primary
}

func (f Match) configurationDoubt(state fleet.State, m fleet.UnknownMachine) string {
	network, _ := state.NetworkOfInterface(f.Interface)
	switch {
	case !isNear(state, f.Interface, m):
		return "the node has no address on the machine's network"
	case !f.Node.Netboots(network):
		return "another server boots the node, so it may be running"
	case f.Interface.MAC == fleet.MAC{}: // no machine loses the node
		return ""
	case f.Node.AssetKey != "":
		return "the node has an asset key, which a new board may lack (--asset-key)"
	case state.HeldAt(f.Node.Name) != 0:
		return "the node is held, which a new MAC address ends"
	}
	return ""
}

// Observed is what controllers know of machines beside the configuration.
type Observed struct {
	Runs     func(node string) bool // whether its present machine may be running or booting
	Machines map[string]int         // the result of CountMachines
}

// CountMachines returns how many of some machines asked to boot from each switch port lately.
func CountMachines(machines []fleet.UnknownMachine, now time.Time) map[string]int {
	count := map[string]int{}
	for _, m := range machines {
		if m.Boots() && now.Sub(m.Last) <= fleet.SilentAfter {
			count[m.SwitchPort]++
		}
	}
	return count
}

// Check is Find for a machine that boots, with the doubts that follow from observations.
func Check(state fleet.State, m fleet.UnknownMachine, seen Observed) Match {
	match := Find(state, m)
	switch others := seen.Machines[m.SwitchPort] - 1; {
	case match.Node.Name == "":
	case seen.Runs(match.Node.Name):
		match.Doubt = "the node's present machine may still be running"
	case others > 0 && !match.ByUUID:
		match.Doubt = "other machines ask to boot from that port, too"
	}
	return match
}

// IsAutomatic reports whether the machine becomes the node without a confirmation. A UUID never replaces a MAC address:
// the machine may only have asked from another port.
func (f Match) IsAutomatic(state fleet.State, now time.Time) bool {
	if f.ByUUID {
		return f.Doubt == "" && f.Interface.MAC == fleet.MAC{}
	}
	return f.Node.Name != "" && f.Doubt == "" && (f.isAwaited(now) || state.SwitchPorts() == fleet.SwitchPortsAuto)
}

// isAwaited reports whether the node is discoverable, which is a confirmation in advance.
func (f Match) isAwaited(at time.Time) bool {
	return at.Before(f.Node.Discover) && f.Interface.MAC == fleet.MAC{}
}

// Edit returns the change that makes the machine with a MAC address the node. f is a Match in state without a doubt.
func (f Match) Edit(state fleet.State, mac fleet.MAC) fleet.Edit {
	n, _ := state.Node(f.Node.Name)
	n.Interfaces = slices.Clone(n.Interfaces)
	for at, i := range n.Interfaces { // only the node itself can have the interface's address
		if i.Name == f.Interface.Name {
			n.Interfaces[at].MAC = mac
		}
	}
	return state.Manage(fleet.Put(n.WithoutSecrets()), fleet.Manager{By: fleet.ByDiscovery})
}

// Describe returns m with the node at its port, a note about that, and the command that confirms it. m is unchanged
// if its port decides nothing, and if m neither boots nor has an address of a BMC pool.
func Describe(state fleet.State, m fleet.UnknownMachine, seen Observed) fleet.UnknownMachine {
	if m.Note = whyItCannotBoot(state, m); m.Note != "" {
		return m
	}
	if !m.Boots() && !m.Address.IsValid() { // such as an operating system, or a virtual machine on the node
		return m
	}
	match := Check(state, m, seen)
	n := match.Node
	switch {
	case len(match.Shared) > 0:
		m.Note = fmt.Sprintf("%s is at switch port %s, which %s share; give each node its own --switch-port",
			m.MAC, m.SwitchPort, fleet.NodeRange(match.Shared))
	case n.Name == "":
		m.Note = whyNotDiscovered(state, m)
	case !m.Boots():
		m.Node, m.Command = n.Name, fmt.Sprintf("samara node set %s --bmc-address %s", n.Name, m.Address)
		m.Note = fmt.Sprintf("%s is at the switch port of node %s; if it is its BMC: %s", m.MAC, n.Name, m.Command)
	default:
		m.Node, m.Command = n.Name, n.SetCommand(match.Interface, "--mac "+m.MAC.String())
		if match.Doubt != "" {
			match.Doubt = ", but " + match.Doubt
		}
		m.Note = fmt.Sprintf("%s asks to boot %s of node %s%s; if it is %[3]s: %[5]s",
			m.MAC, match.evidence(m), n.Name, match.Doubt, m.Command)
	}
	return m
}

// evidence returns what a machine has of the node.
func (f Match) evidence(m fleet.UnknownMachine) string {
	if f.ByUUID {
		return "with the UUID"
	}
	return "from " + m.SwitchPort + ", the switch port"
}

// whyItCannotBoot returns the note for a machine whose MAC is made up, or "".
func whyItCannotBoot(state fleet.State, m fleet.UnknownMachine) string {
	switch n, isNode := state.NodeByUUID(m.UUID); {
	case m.InfiniBand != "":
		return fmt.Sprintf("the InfiniBand port %s asks to boot, but nodes boot only over Ethernet; "+
			"set the machine's firmware to boot from an Ethernet port", m.InfiniBand)
	case m.MACUnknown && isNode:
		return fmt.Sprintf("the machine with the UUID of node %s does not show its MAC address; make its relay agent "+
			"send DHCPv6 option 79, or: samara node set %[1]s --mac MAC", n.Name)
	case m.MACUnknown && m.UUID != "" && m.Boots():
		return fmt.Sprintf("the machine with the UUID %s does not show its MAC address; make its relay agent send "+
			"DHCPv6 option 79, or: samara node set NODE --mac MAC --uuid %[1]s", m.UUID)
	case m.MACUnknown:
		return "a machine does not show its MAC address; make its relay agent send DHCPv6 option 79"
	}
	return ""
}

// whyNotDiscovered returns the note for a machine at no node's port, if a discovery waits for one at another port.
func whyNotDiscovered(state fleet.State, m fleet.UnknownMachine) string {
	if !m.Boots() || !Identifies(state, m) {
		return ""
	}
	for _, network := range m.Networks {
		if n := NextInOrder(state, network, m.Last); n.SwitchPort != "" {
			return fmt.Sprintf("%s asks to boot from %s, but the discovery waits for node %s at %s; if it is %[3]s: %[5]s",
				m.MAC, m.SwitchPort, n.Name, n.SwitchPort, n.SetCommand(bootInterface(state, n, m), "--mac "+m.MAC.String()))
		}
	}
	return ""
}
