package nodestate

import (
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// When a machine that belongs to no node is taken for a node with a wrong MAC address.
const (
	askedWithin = 10 * time.Minute // since the machine last tried to boot
	maxGuessed  = 64               // unknown machines; with more, a mistyped address is unlikely
	typingError = 2                // digits of the MAC address
)

// findNewMachines returns the machines that ask to boot from the switch ports of nodes, by the node's name. Of several
// it keeps the one that began to ask last.
func findNewMachines(machines []fleet.UnknownMachine, now time.Time) map[string]fleet.UnknownMachine {
	found := map[string]fleet.UnknownMachine{}
	for _, m := range machines {
		if m.Node != "" && m.Boots() && now.Sub(m.Last) <= askedWithin && !m.First.Before(found[m.Node].First) {
			found[m.Node] = m
		}
	}
	return found
}

// A wrongMAC is a node that was probably given a wrong MAC address.
type wrongMAC struct {
	machine fleet.UnknownMachine
	iface   fleet.Interface
	digits  int // in which the addresses differ
}

// findWrongMACs returns the nodes that were never seen and that an unknown machine probably is, by name: one whose
// address differs in a digit or two, and in more from that of every other node, or that is the only such machine on a network
// that lacks only one node. Of the machines that fit no node better than others it returns how many there are.
func findWrongMACs(state fleet.State, seen func(node string) bool, machines []fleet.UnknownMachine, now time.Time) (found map[string]wrongMAC, unclear int) {
	type guess struct {
		network     fleet.Network
		node        string
		mistake     wrongMAC
		ties        int
		missing     int // nodes of its network that were never seen
		nearestSeen int // in how many digits its address differs from the nearest of a node that was seen
	}
	var asking []fleet.UnknownMachine
	others := map[string]int{} // unknown machines, by network
	for _, m := range machines {
		if m.MACUnknown { // its address is made up
			continue
		}
		if now.Sub(m.Last) <= askedWithin && len(m.Networks) > 0 && m.Node == "" && !countsAsBMC(state, m) {
			asking = append(asking, m)
			others[m.Networks[0]]++
		}
	}
	if len(asking) == 0 || len(asking) > maxGuessed {
		return nil, 0
	}
	guesses := make([]guess, len(asking))
	for i, m := range asking {
		network, _ := state.Network(m.Networks[0])
		guesses[i] = guess{network: network, nearestSeen: typingError + 1}
	}
	atPorts := findNewMachines(machines, now) // a port says more than a similar address
	for n := range state.Nodes() {
		seen := seen(n.Name) || atPorts[n.Name].Node != ""
		for _, iface := range n.Interfaces {
			for i, m := range asking {
				if iface.MAC == (fleet.MAC{}) || !guesses[i].network.Has(iface) {
					continue
				}
				g, digits := &guesses[i], digitsApart(iface.MAC, m.MAC)
				if seen {
					g.nearestSeen = min(g.nearestSeen, digits)
					continue
				}
				g.missing++
				switch {
				case g.node == "" || digits < g.mistake.digits:
					g.node, g.mistake, g.ties = n.Name, wrongMAC{m, iface, digits}, 0
				case digits == g.mistake.digits:
					g.ties++
				}
			}
		}
	}
	found = map[string]wrongMAC{}
	for i, g := range guesses {
		alone := g.missing == 1 && others[asking[i].Networks[0]] == 1
		have, taken := found[g.node]
		switch {
		case g.node == "":
		case g.ties == 0 && (g.mistake.digits < g.nearestSeen || alone) && (!taken || g.mistake.digits < have.digits):
			found[g.node] = g.mistake
		default:
			unclear++
		}
	}
	return found, unclear
}

// countsAsBMC reports whether a machine has an address of its network's BMC pool, or waits for one.
func countsAsBMC(state fleet.State, m fleet.UnknownMachine) bool {
	network, _ := state.Network(m.Networks[0])
	return !m.Boots() && !network.BMCPool.IsZero()
}

// reason returns what is wrong with the node of that name, and how to correct it.
func (m wrongMAC) reason(name string) string {
	return fmt.Sprintf("never asked to boot with its MAC address %s, but %s, which belongs to no node, asks on network %s; if that is %s: %s",
		m.iface.MAC, m.machine.MAC, m.machine.Networks[0], name, fleet.Node{Name: name}.SetCommand(m.iface, "--mac "+m.machine.MAC.String()))
}

// digitsApart returns in how many hexadecimal digits two addresses differ.
func digitsApart(a, b fleet.MAC) (digits int) {
	for i := range a {
		x := a[i] ^ b[i]
		if x>>4 != 0 {
			digits++
		}
		if x&15 != 0 {
			digits++
		}
	}
	return digits
}
