package rules

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A BMCOmission is a setting that a node with bmc.write does not write, and what to do about it.
type BMCOmission struct {
	What string // follows the names of the nodes
	fix  string // NODES stands for their names
}

// Fix returns what to do. nodes is the argument for commands.
func (o BMCOmission) Fix(nodes string) string {
	return strings.ReplaceAll(o.fix+"; or configure the BMC in another way: samara node set NODES --bmc-write=false",
		"NODES", nodes)
}

var (
	sharedPassword = BMCOmission{
		"the password is not written to the BMC: another node has the same one, which root on this node must not learn",
		"give each node a password of its own: samara node set NAME --bmc-password -"}
	longPassword = BMCOmission{
		fmt.Sprintf("the password is not written to the BMC: IPMI takes at most %d bytes", fleet.MaxBMCPassword),
		"choose a shorter one: samara node set NAME --bmc-password -"}
	noUser = BMCOmission{
		"the password is not written to the BMC: bmc.user is not set",
		"name the user: samara node set NODES --bmc-user USER"}
	longUser = BMCOmission{
		fmt.Sprintf("user and password are not written to the BMC: IPMI takes names of at most %d bytes", fleet.MaxBMCUser),
		"choose a shorter name: samara node set NODES --bmc-user USER"}
	noNetwork6 = BMCOmission{
		"the address is not written to the BMC: it is in no IPv6 network, so its prefix is not known",
		"add the network: samara network add NAME --subnet SUBNET --dhcp off"}
	foreignGateway = BMCOmission{
		"the gateway is not written to the BMC: it is not of the same family, IPv4 or IPv6, as the BMC's address",
		"correct the gateway: samara node set NODES --bmc-gateway ADDRESS"}
	farGateway6 = BMCOmission{
		"the gateway is not written to the BMC: it is neither link-local nor in the BMC's subnet",
		"correct the gateway: samara node set NODES --bmc-gateway ADDRESS"}
	farGateway = BMCOmission{
		"the gateway is not written to the BMC: it is outside the BMC's subnet",
		"correct the netmask, or the gateway: samara node set NODES --bmc-gateway ADDRESS"}
	longLANPassword = BMCOmission{
		fmt.Sprintf("the password is not written to the BMC: the driver lan sends at most %d bytes", maxLANPassword),
		"choose a shorter one: samara node set NAME --bmc-password -"}
)

// maxLANPassword is the length of a password in IPMI 1.5.
const maxLANPassword = 16

// BMCOrder returns what a resolved node writes into its BMC, or nil if it does not write, and what is left out of that.
// It does no work for other nodes.
func BMCOrder(s fleet.State, n fleet.Node) (*fleet.BMCOrder, []BMCOmission) {
	if !s.WritesBMC(n.Settings) {
		return nil, nil
	}
	b := n.BMC
	order := &fleet.BMCOrder{VLAN: b.VLAN, Channel: b.Channel}
	order.IPMIOverLAN = b.Template == "" && b.Driver != fleet.BMCRedfish && b.Driver != fleet.BMCWakeOnLAN
	address, gateway, omitted := bmcAddresses(s, b)
	if b.Address.Is6() {
		order.Address6, order.Gateway6 = address, gateway
	} else if b.Address.Is4() {
		order.Address, order.Netmask, order.Gateway = b.Address, fleet.Netmask(address.Bits()), gateway
	}
	if len(b.User) > fleet.MaxBMCUser {
		return order, append(omitted, longUser)
	}
	switch order.User = b.User; {
	case len(b.Password) == 0:
	case b.User == "":
		omitted = append(omitted, noUser)
	case sharesPassword(s, n):
		omitted = append(omitted, sharedPassword)
	case len(b.Password) > maxLANPassword && b.Driver == fleet.BMCLAN:
		omitted = append(omitted, longLANPassword)
	case len(b.Password) > fleet.MaxBMCPassword:
		omitted = append(omitted, longPassword)
	default:
		order.Password = b.Password
	}
	return order, omitted
}

// bmcAddresses returns the address of a BMC with the length of its prefix, which is 0 if that is unknown, and its
// gateway if it can reach that. The setting bmc.netmask is only for IPv4.
func bmcAddresses(s fleet.State, b fleet.BMC) (address netip.Prefix, gateway netip.Addr, omitted []BMCOmission) {
	if !b.Address.IsValid() {
		return address, gateway, nil
	}
	network, known := s.NetworkOf(b.Address)
	if b.Address.Is6() && !known { // earlier releases wrote no such address, and an upgrade must not begin to
		return address, gateway, []BMCOmission{noNetwork6}
	}
	address, far := netip.PrefixFrom(b.Address, network.Subnet.Bits()), farGateway6
	if b.Address.Is4() {
		address, far = netip.PrefixFrom(b.Address, cmp.Or(int(b.Netmask), max(network.Subnet.Bits(), 0))), farGateway
	}
	switch gateway = cmp.Or(b.Gateway, network.Gateway); {
	case gateway.IsValid() && gateway.Is4() != b.Address.Is4():
		return address, netip.Addr{}, []BMCOmission{foreignGateway}
	case gateway.IsGlobalUnicast() && !address.Contains(gateway):
		return address, netip.Addr{}, []BMCOmission{far}
	}
	return address, gateway, nil
}

func sharesPassword(s fleet.State, n fleet.Node) bool {
	for other := range s.NodesWithBMCPassword(n.BMC.Password) {
		if other != n.Name {
			return true
		}
	}
	return false
}

// BMCOmissions yields each omission of some resolved nodes with the names of those that have it, in a constant order.
func BMCOmissions(s fleet.State, nodes iter.Seq[fleet.Node]) iter.Seq2[BMCOmission, []string] {
	found := map[BMCOmission][]string{}
	if s.WritesBMCs() {
		for n := range nodes {
			_, omitted := BMCOrder(s, n)
			for _, o := range omitted {
				found[o] = append(found[o], n.Name)
			}
		}
	}
	order := slices.SortedFunc(maps.Keys(found), func(a, b BMCOmission) int { return cmp.Compare(a.What, b.What) })
	return func(yield func(BMCOmission, []string) bool) {
		for _, o := range order {
			if !yield(o, found[o]) {
				return
			}
		}
	}
}

// NodesWithBMCWrite returns those of some resolved nodes that have bmc.write, whatever the cluster's switch says.
func NodesWithBMCWrite(nodes iter.Seq[fleet.Node]) (names []string) {
	for n := range nodes {
		if n.BMC.Write != nil && *n.BMC.Write {
			names = append(names, n.Name)
		}
	}
	return names
}

// BMCWarnings returns which nodes begin to write their BMCs by the cluster's switch, and what a change keeps nodes from
// writing. Without secrets it leaves out the latter, which would tell whether two passwords are the same.
func BMCWarnings(c Change, secrets bool) (warnings []string) {
	if !c.After.WritesBMCs() {
		return nil
	}
	var nodes []string
	if c.Before.WritesBMCs() {
		nodes = withOtherBMCOrder(c)
	} else if nodes = NodesWithBMCWrite(c.After.ResolveAll()); nodes != nil {
		warnings = append(warnings, fmt.Sprintf("%s will write address, VLAN and user into the BMC at each boot from "+
			"now on; to see the values: samara node list %s --bmc", fleet.NodeRange(nodes), NodesArgument(nodes)))
	}
	if !secrets {
		return warnings
	}
	for o, names := range BMCOmissions(c.After, nodestate.Resolve(c.After, nodes)) {
		warnings = append(warnings, fleet.NodeRange(names)+": "+o.What+"; "+o.Fix(NodesArgument(names)))
	}
	return warnings
}

// withOtherBMCOrder returns the nodes whose password a change sets or gives to another node, or that it keeps from
// writing something else than before.
func withOtherBMCOrder(c Change) (names []string) {
	before := c.Before.Resolver()
	consider := func(is fleet.Node) {
		was, _ := before(is.Name)
		_, old := BMCOrder(c.Before, was)
		_, omitted := BMCOrder(c.After, is)
		if !slices.Equal(old, omitted) || !bytes.Equal(was.BMC.Password, is.BMC.Password) {
			names = append(names, is.Name)
		}
	}
	holders := map[string]string{} // a node that had a password before, by password
	for is := range nodestate.Resolve(c.After, c.Nodes) {
		consider(is)
		password := is.BMC.Password
		if _, known := holders[string(password)]; !known {
			for holder := range c.Before.NodesWithBMCPassword(password) {
				holders[string(password)] = holder
				break // if there are more, none of them wrote it
			}
		}
	}
	for is := range nodestate.Resolve(c.After, slices.Collect(maps.Values(holders))) {
		consider(is)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
