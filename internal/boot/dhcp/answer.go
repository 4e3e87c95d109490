// Package dhcp decides how to answer machines that ask for an address or for something to boot. It is pure: a request and the
// state of the fleet go in, a reply comes out.
//
// DHCP and DHCPv6 differ only in how a Request is read and a Reply is written; one set of rules decides for both.
// Addresses are reservations in the replicated state, also those of BMC pools: every controller gives the same reply,
// and a lease only bounds how long a client waits before it asks again.
//
// The package follows RFC 2131 and 2132 for DHCP, RFC 8415 for DHCPv6, RFC 3046, 3527, 5107, 6939 and 8357 for relay
// agents, RFC 4578, RFC 5970 and the PXE 2.1 specification for network booting, UEFI 2.10, 24.7, for HTTP boot, and the
// sources of iPXE and EDK II where nothing is specified.
package dhcp

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv6"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/switchport"
)

// LeaseTime is how long a client may use its address before it must ask again (option 51). It outlasts any outage of
// the controllers that an operator would sleep through.
const LeaseTime = 24 * time.Hour

// UDP ports of the protocol (RFC 2131, 4.1; PXE 2.1, 2.2.3).
const (
	ServerPort uint16 = 67
	ClientPort uint16 = 68
	ProxyPort  uint16 = 4011
)

// A Context is what a reply depends on besides the request.
type Context struct {
	State            fleet.State
	Server           netip.Addr     // this controller's address where the client is: server identifier, boot server
	OtherControllers []netip.Addr   // further addresses of controllers, such as those on other networks
	BootPort         uint16         // of this controller's HTTP boot service
	Loaders          Loaders        // that this controller serves
	Proxy            bool           // the request came to port 4011 instead of 67 or 547
	Source           netip.AddrPort // where the datagram came from
	LinkAddresses    []netip.Prefix // of the interface that received the datagram
	Now              time.Time

	// Reach returns a controller with its address on a network, and false if nodes there do not reach it. nil means that
	// controllers have no further addresses.
	Reach func(fleet.Controller, fleet.Network) (fleet.Controller, bool)

	// Shim returns the path of the first loader for a node with secure_boot, or why it cannot boot.
	Shim func(mac fleet.MAC, arch string) (string, error)

	// Interfaces returns the addresses of each interface of this machine. It is called for nodes that ask from another
	// network than their own; nil stands for no interface.
	Interfaces func() [][]netip.Prefix
}

// Loaders names the network boot program for each platform. An empty name means that there is none.
type Loaders struct {
	BIOS  string
	X64   string
	ARM64 string
}

// A Verdict is the kind of a Decision.
type Verdict int

// The verdicts.
const (
	Ignore    Verdict = iota // the request is not for controllers
	Malformed                // it is no request of an Ethernet machine
	Unknown                  // no node has this MAC
	Refused                  // the node cannot be served, or another server serves it; an operator can change that
	Answered                 // there is a reply
)

// A Decision is the outcome of a request and its reason.
type Decision struct {
	Verdict      Verdict
	Reason       string // why there is no reply, or why the reply is a refusal; one line
	Client       Client // the zero value if Malformed
	Relay        netip.Addr
	Node         string // "" if no node has the MAC
	BootFile     string // the file or URL that the client is to boot, "" if none
	AddressFault bool   // Reason is about the client's address, so that it matters while the node runs, too
	ConfigFault  bool   // Reason is a setting of the node or its network: it is outdated once that is changed
	// SelectedServer is the controller whose offer the client takes (RFC 2131, SELECTING), if it names one. If that is another
	// controller, the reply is in its name, and must only be sent if the other sends none.
	SelectedServer netip.Addr
	// MigrateFrom is the server that boots the node in place of controllers, if it is known.
	MigrateFrom netip.Addr
	// Networks are the names of the networks that an Unknown client may be on.
	Networks []string
	// OtherNetwork is a network on the node's link if its own network is not known to be there; "" otherwise. The two may
	// share that link.
	OtherNetwork string

	Leased        netip.Addr      // the address that the reply confirms, if any
	SwitchPort    string          // that the request came from; "" if it does not say
	UnassignedBMC bool            // the client is served from a BMC pool, and no node has its address
	Lease         *fleet.LeaseBMC // what to propose for a BMC that needs an address, or whose lease is due; or nil
}

// Detail describes the client for its node's timeline: its firmware, and where it is if that may be wrong.
func (d Decision) Detail() string {
	detail := d.Client.Firmware()
	if d.SwitchPort != "" {
		detail += switchport.BeforePort + d.SwitchPort
	}
	if d.OtherNetwork != "" {
		detail += switchport.AfterPort + d.OtherNetwork + ": check its cabling, unless its own network shares that link"
	}
	return detail
}

// Unknown returns the record of a machine that no node claims, seen by the interface or relay named from.
func (d Decision) Unknown(from string, at time.Time) fleet.UnknownMachine {
	return fleet.UnknownMachine{
		MAC: d.Client.MAC, First: at, Last: at, Requests: 1, From: from, Relay: d.Relay,
		VendorClass: d.Client.VendorClass, Firmware: d.Client.Firmware(), UUID: d.Client.UUID, Networks: d.Networks,
		SwitchPort: d.SwitchPort, HostName: d.Client.HostName,
		InfiniBand: d.Client.InfiniBand, MACUnknown: d.Client.MACUnknown,
	}
}

// An exchange is a request and what is known of its sender.
type exchange struct {
	Context
	Request
	node    fleet.Node
	iface   fleet.Interface // that has the client's MAC
	address netip.Addr      // of iface, in the family of the request
	network fleet.Network   // of address
}

// Answer returns the reply to a request, which is empty if there is none. The request must have passed Identify.
//
// Nodes get the addresses reserved for them, with or without an image: the boot script says what is missing. A machine that no
// node has gets nothing, except an address of a BMC pool. All controllers give the same reply, except that each names
// itself as the boot server.
func Answer(req Request, ctx Context) (Reply, Decision) {
	x, client := exchange{Context: ctx, Request: req}, req.Client
	d := Decision{Client: client, Relay: x.relay.agent}
	if !ctx.Proxy { // any user can send to that port, and no switch looks at it
		d.SwitchPort = req.switchPort
	}
	switch x.Type {
	case dhcpv4.MessageTypeDiscover, dhcpv4.MessageTypeRequest, dhcpv4.MessageTypeInform, dhcpv4.MessageTypeDecline:
	case dhcpv4.MessageTypeRelease: // reservations are not released
		d.Reason = "releases its address"
		return x.acknowledge(d)
	case dhcpv4.MessageTypeNone:
		if _, isNode := ctx.State.NodeByMAC(client.MAC); !isNode {
			return Reply{}, Decision{Verdict: Malformed, Reason: "BOOTP request without a DHCP message type"}
		}
	default:
		d.Reason = fmt.Sprintf("message type %d is not for a server", x.Type)
		return Reply{}, d
	}
	node, iface, network, err := ctx.State.Reservation(client.MAC)
	if onLink := x.networksOf(x.link()); err != nil && len(onLink) > 0 {
		network = onLink[0]
	}
	// The firmware of an interface with addresses of both families may use either.
	if other, ok := ctx.State.NetworkOf(client.AddressOf(iface)); ok {
		network = other
	}
	x.node, x.iface, x.address, x.network = node, iface, client.AddressOf(iface), network
	switch {
	case errors.Is(err, fleet.ErrUnknownMachine):
		if on, ok := BMCNetwork(req, ctx); ok {
			return x.decideBMC(d, on)
		}
		d.Verdict, d.Networks = x.unknown()
		d.Reason = err.Error()
		return Reply{}, d
	case !node.Netboots(network):
		d.Node, d.MigrateFrom, d.Reason = node.Name, network.MigrateFrom, fmt.Sprintf("node %s is %s", node.Name, fleet.ErrExternal)
		return Reply{}, d
	case err != nil:
		d.Verdict, d.Reason, d.ConfigFault = Refused, err.Error(), true
		return Reply{}, d
	}
	d.Node = node.Name
	if network.IsIPv6() != client.IPv6 {
		return Reply{}, x.refuseFamily(d)
	}
	return x.decide(d)
}

// refuseFamily decides on a node that asks in a family in which it has no address. That is no fault of an operating
// system, nor of an iPXE for UEFI, which ask in both families at once.
func (x exchange) refuseFamily(d Decision) Decision {
	own, firmware := x.network.AddressOf(x.iface), "network boot over IPv4"
	if own.Is6() {
		firmware = "UEFI network boot over IPv6"
	}
	d.Reason = fmt.Sprintf("node %s asks by %s, but its address %s is of %s; set its firmware to %s",
		x.node.Name, x.protocol(), own, fleet.FamilyName(own), firmware)
	asksInBoth := x.Client.Kind == Plain || x.Client.Kind == IPXE && platformOf(x.Client.Arch) != bios
	if !asksInBoth && x.network.DHCP != fleet.DHCPOff {
		d.Verdict, d.ConfigFault = Refused, true
	}
	return d
}

// unknown decides whether to list a machine without a reservation, and returns the networks that it may be on. Where Samara
// assigns addresses, every machine is listed, since it gets none. Where another server does, only machines that boot from the
// network are. Where DHCP is off, none is, except an InfiniBand port that tries to boot.
func (x exchange) unknown() (Verdict, []string) {
	networks := x.networksOf(x.link())
	var on []string
	for _, network := range networks {
		if network.DHCP == fleet.DHCPFull || (network.DHCP == fleet.DHCPProxy && x.Client.Boots()) {
			on = append(on, network.Name)
		}
	}
	if x.Client.Boots() && (len(networks) == 0 || x.Client.InfiniBand != "") || len(on) > 0 && x.Client.InfiniBand == "" {
		return Unknown, on
	}
	return Ignore, nil
}

// link returns known addresses on the client's link.
func (x exchange) link() []netip.Prefix {
	switch {
	case x.relay.link.IsValid():
		return []netip.Prefix{netip.PrefixFrom(x.relay.link, x.relay.link.BitLen())}
	case x.Via.IsValid() && !x.Via.IsLinkLocalUnicast(): // a relay agent of DHCPv6 may have no address there
		return nil
	}
	return x.LinkAddresses
}

// networksOf returns the networks that some addresses are in, of the family of the request.
func (x exchange) networksOf(addresses []netip.Prefix) []fleet.Network {
	var networks []fleet.Network
	for _, a := range addresses {
		if n, ok := x.State.NetworkOf(a.Addr()); ok && n.IsIPv6() == x.Client.IPv6 {
			networks = append(networks, n)
		}
	}
	return networks
}

// otherNetwork returns a network on the client's link if the node's own network is not known to be there; "" otherwise. That
// alone is no fault, since several networks may share a link: a relay agent then names one of them, whichever the client's
// is. wrong reports whether the node is known to be on another link than its network: the relay agent selected the client's
// subnet (RFC 3527), or the node's network is on an interface of this machine, and none of those on the client's link is
// there too.
func (x exchange) otherNetwork() (network string, wrong bool) {
	if !x.relay.agent.IsValid() && (x.Proxy || x.Own.IsValid()) {
		return "", false // a client that has an address may ask through a router
	}
	onLink := x.networksOf(x.link())
	isOnLink := func(n fleet.Network) bool {
		return slices.ContainsFunc(onLink, func(h fleet.Network) bool { return h.Name == n.Name })
	}
	if len(onLink) == 0 || isOnLink(x.network) {
		return "", false
	}
	var interfaces [][]netip.Prefix
	if x.Interfaces != nil {
		interfaces = x.Interfaces()
	}
	for _, addresses := range interfaces {
		if onInterface := x.networksOf(addresses); slices.ContainsFunc(onInterface, func(n fleet.Network) bool { return n.Name == x.network.Name }) {
			if slices.ContainsFunc(onInterface, isOnLink) {
				return onLink[0].Name, false
			}
			wrong = true
		}
	}
	return onLink[0].Name, wrong || x.relay.linkSelected
}

// decide answers a node.
func (x exchange) decide(d Decision) (Reply, Decision) {
	setAddress := x.node.SetCommand(x.iface, fleet.AddressFlag(x.network.Subnet.Addr())+" ADDRESS")
	if at, wrong := x.otherNetwork(); at != "" {
		d.OtherNetwork = at
		if wrong {
			d.Verdict, d.ConfigFault = Refused, true
			d.Reason = fmt.Sprintf("node %s asks from network %s%s, but its address %s is of network %s; check its cabling, or %s",
				x.node.Name, at, x.relay, x.address, x.network.Name, setAddress)
			return Reply{}, d
		}
	}
	switch {
	case x.network.DHCP == fleet.DHCPOff:
		d.Reason = fmt.Sprintf("DHCP is off on network %s", x.network.Name)
		return Reply{}, d
	case x.Server.Is6() != x.Client.IPv6:
		d.Reason = fmt.Sprintf("this controller has no address for network %s", x.network.Name)
		return Reply{}, d
	case x.Type == dhcpv4.MessageTypeNone:
		d.Verdict = Refused
		d.Reason = fmt.Sprintf("node %s asks by BOOTP, which controllers do not answer; set its firmware to PXE boot, which uses DHCP", x.node.Name)
		return Reply{}, d
	case x.Type == dhcpv4.MessageTypeDecline:
		if x.Wanted.IsValid() && x.Wanted != x.address {
			d.Reason = fmt.Sprintf("declines %s, which another server offered", x.Wanted)
			return Reply{}, d
		}
		d.Verdict, d.AddressFault, d.ConfigFault = Refused, true, true
		d.Reason = fmt.Sprintf("node %s found another machine at its address %s; find that machine, or %s",
			x.node.Name, x.address, setAddress)
		return x.acknowledge(d)
	}
	boot, err := x.bootFile()
	if err != nil {
		d.Verdict, d.Reason = Refused, err.Error()
		return Reply{}, d
	}
	d.BootFile = boot
	if x.Proxy || x.network.DHCP == fleet.DHCPProxy && !x.Client.needsOwnAddress() {
		return x.decideProxy(d)
	}
	return x.decideFull(d)
}

// acknowledge answers a client that gives an address back to a controller. Only DHCPv6 has such an answer, and firmware
// waits for it.
func (x exchange) acknowledge(d Decision) (Reply, Decision) {
	if d.SelectedServer, _ = x.selected(); !x.Client.IPv6 || !d.SelectedServer.IsValid() || !x.Server.Is6() {
		return Reply{}, d
	}
	return x.reply(receipt, d), d
}

// decideFull answers as the network's DHCP server (RFC 2131, 4.3; RFC 8415, 18.3).
func (x exchange) decideFull(d Decision) (Reply, Decision) {
	// With a server identifier the client is SELECTING (RFC 2131, 4.3.2); with a requested address it is in INIT-REBOOT,
	// with its own address it renews or rebinds. An identifier of another server is a refusal of our offer.
	controller, other := x.selected()
	kind := ack
	switch {
	case x.Type == dhcpv4.MessageTypeInform: // configuration without an address or a lease (RFC 2131, 4.3.5)
		if !x.Client.IPv6 && x.Own != x.address {
			d.Reason = fmt.Sprintf("asks about %s, which is not the address of %s", x.Own, x.holder())
			return Reply{}, d
		}
		if x.Client.IPv6 && other != "" {
			d.Reason = "asks another server for information"
			return Reply{}, d
		}
		kind, d.SelectedServer = information, controller
	case x.Client.IPv6 && x.message6.association == nil:
		d.Reason = "requests no address"
		return Reply{}, d
	case x.Type == dhcpv4.MessageTypeDiscover:
		kind = offer
	case other != "":
		d.Verdict, d.AddressFault, d.ConfigFault, d.Reason = Refused, true, true, x.describeOtherServer(other)
		return Reply{}, d
	case x.Client.IPv6 && x.message6.kind != dhcpv6.MessageTypeConfirm: // what it asks for is only a hint
		d.SelectedServer, d.Leased = controller, x.address
	case !x.Wanted.IsValid():
		d.Reason = "requests no address"
		return Reply{}, d
	case x.Wanted != x.address:
		// No other server may confirm an address on this network, and a client that keeps a wrong one collides with the node
		// that has it now.
		kind, d.SelectedServer, d.BootFile = nak, controller, ""
		d.Reason = fmt.Sprintf("requests %s, but the address of %s is %s", x.Wanted, x.holder(), x.address)
	default:
		d.SelectedServer, d.Leased = controller, x.address
	}
	d.Verdict = Answered
	return x.reply(kind, d), d
}

// describeOtherServer returns what to do about a node that takes its address from the server with an identifier.
func (x exchange) describeOtherServer(id string) string {
	switch old := x.network.MigrateFrom; {
	case id == old.String() || old.Is6(): // a DUID does not show the address of its server
		return fmt.Sprintf("node %s takes its address from %s, which is to ignore it: samara network exclusions",
			x.node.Name, old)
	case x.network.DHCP == fleet.DHCPProxy:
		return fmt.Sprintf("the iPXE or the first stage of node %s takes its address from another DHCPv6 server, %s; "+
			"make that server ignore the user classes %s and %s", x.node.Name, id, classIPXE, firstStageClass)
	}
	return fmt.Sprintf("node %s takes its address from another %s server, %s; switch that server off on network %s, "+
		"or, if it is to give the addresses there: samara network set %[4]s --dhcp proxy",
		x.node.Name, x.protocol(), id, x.network.Name)
}

// holder names who has x.address.
func (x exchange) holder() string {
	if x.node.Name == "" {
		return "this BMC"
	}
	return "node " + x.node.Name
}

// selected returns the controller that the request is for, or else the identifier of another server. It returns neither
// if the request is for any server.
func (x exchange) selected() (controller netip.Addr, other string) {
	id := x.server()
	if id == "" {
		return netip.Addr{}, ""
	}
	addresses := append([]netip.Addr{x.Server}, x.OtherControllers...)
	cluster, _ := x.State.Cluster()
	for _, c := range cluster.Controllers {
		addresses = append(addresses, c.Address)
	}
	if at := slices.IndexFunc(addresses, func(a netip.Addr) bool { return x.identifier(a) == id }); at >= 0 {
		return addresses[at], ""
	}
	return netip.Addr{}, id
}

// decideProxy adds boot options to what another server answers (PXE 2.1, 2.2.3): an offer without an address on port
// 67 or 547, and the acknowledgement of the request that some firmware then sends to port 4011.
func (x exchange) decideProxy(d Decision) (Reply, Decision) {
	if d.BootFile == "" {
		d.Reason = "does not boot from the network, and another server assigns the addresses"
		return Reply{}, d
	}
	kind := proxyAck
	switch {
	case x.Type == dhcpv4.MessageTypeDiscover && !x.Proxy:
		kind = proxyOffer
	case x.Type == dhcpv4.MessageTypeDiscover:
		d.Reason = "discovers on the port for requests"
		return Reply{}, d
	case x.Type == dhcpv4.MessageTypeRequest && !x.Proxy && !x.namesThisServer():
		d.Reason = "takes its address from another server"
		return Reply{}, d
	}
	d.Verdict = Answered
	return x.reply(kind, d), d
}

// namesThisServer reports whether a request of DHCP has the identifier of this controller's replies. Firmware that
// uses DHCPv6 names a proxy only at port 4011.
func (x exchange) namesThisServer() bool {
	if x.Client.IPv6 {
		return false
	}
	server := addrOf(x.packet.ServerIdentifier())
	return server.IsValid() && (server == x.Server || server == x.relay.server)
}

// bootFile returns the file or URL that the client is to boot, "" if it boots none. The error says why the node cannot boot.
func (x exchange) bootFile() (string, error) {
	if !x.Client.Boots() || x.node.BootsLocally() { // without a file, firmware goes on to its next boot device
		return "", nil
	}
	if x.State.UsesSecureBoot(x.node) {
		return x.shim()
	}
	if x.Client.Kind == IPXE && x.Client.HTTP && !x.Client.NoBzImage && platformOf(x.Client.Arch) != ia32 {
		// A loader of either EFI kind, or in a BIOS, can read a script; the script checks the processor.
		return x.httpURL("boot/" + x.Client.MAC.String()), nil
	}
	loader := ""
	switch p := platformOf(x.Client.Arch); p {
	case bios:
		loader = x.Loaders.BIOS
	case x64:
		loader = x.Loaders.X64
	case arm64:
		loader = x.Loaders.ARM64
	case ia32:
		return "", fmt.Errorf("node %s boots with 32-bit UEFI (option 93: %d), which cannot start a 64-bit "+
			"kernel; set its firmware to legacy BIOS boot", x.node.Name, x.Client.Arch)
	default:
		return "", fmt.Errorf("node %s boots with firmware of type %d (%s), for which there is no loader",
			x.node.Name, x.Client.Arch, x.Client.Arch)
	}
	if loader == "" {
		return "", fmt.Errorf("node %s boots with %s, for which this controller has no loader; "+
			"put one into the directory of --loader-dir, and restart the controller", x.node.Name, x.Client.Firmware())
	}
	if x.Client.Kind == HTTPBoot {
		return x.httpURL("loader/" + loader), nil
	}
	return x.tftpFile(loader), nil
}

func (x exchange) httpURL(path string) string {
	return fmt.Sprintf("http://%s/%s", netip.AddrPortFrom(x.Server, x.BootPort), path)
}

// tftpFile returns how a reply names a file on this controller's TFTP server. DHCPv6 has only URLs.
func (x exchange) tftpFile(path string) string {
	if x.Client.IPv6 {
		return fmt.Sprintf("tftp://[%s]/%s", x.Server, path)
	}
	return path
}

// shim is bootFile for a node with secure_boot. An iPXE in a network card loads it as firmware does.
func (x exchange) shim() (string, error) {
	if p := platformOf(x.Client.Arch); p != x64 && p != arm64 {
		return "", fmt.Errorf("node %s has secure_boot, and boots with %s; set its firmware to UEFI boot, "+
			"or: samara node set %[1]s --secure-boot=false", x.node.Name, p)
	}
	file, err := x.Shim(x.Client.MAC, x.Client.ImageArch())
	if x.Client.Kind == HTTPBoot {
		return x.httpURL(file), err
	}
	return x.tftpFile(file), err
}
