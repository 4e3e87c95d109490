package dhcp

import (
	"cmp"
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv6"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Reply is a packet and how to deliver it.
type Reply struct {
	Packet   *dhcpv4.DHCPv4 // for DHCP
	Packet6  dhcpv6.DHCPv6  // for DHCPv6
	Delivery Delivery
	To       netip.AddrPort // for Link, the address that the client is given
	MAC      fleet.MAC      // for Link
	From     netip.Addr     // the address of this machine to send it from; invalid for any
}

// IsEmpty reports whether there is no reply.
func (r Reply) IsEmpty() bool { return r.Packet == nil && r.Packet6 == nil }

// Bytes returns the datagram of a reply that is not empty.
func (r Reply) Bytes() []byte {
	if r.Packet6 != nil {
		return r.Packet6.ToBytes()
	}
	return r.Packet.ToBytes()
}

// A Delivery is how a reply is delivered (RFC 2131, 4.1).
type Delivery int

// The ways.
const (
	Unicast   Delivery = iota // an ordinary datagram: to a relay agent, or to a client that has its address
	Broadcast                 // on the interface that received the request
	Frame                     // to the client's MAC, since it has no address yet and cannot answer ARP; Broadcast works as well
)

// A replyKind is what a reply means, in either protocol.
type replyKind int

const (
	offer       replyKind = iota // of the client's address
	ack                          // assigns it
	nak                          // refuses another address, after which the client starts over
	information                  // configuration for a client that has its address already
	proxyOffer                   // boot options without an address
	proxyAck                     // the same, for a client that has taken the offer
	receipt                      // DHCPv6 only: for an address that the client has given back
)

// reply returns the reply for a decision.
func (x exchange) reply(kind replyKind, d Decision) Reply {
	if x.Client.IPv6 {
		return x.reply6(kind, d)
	}
	p := x.header(kind, d.SelectedServer)
	if kind == nak {
		return x.refuse(p, d.Reason)
	}
	p.ClientIPAddr = x.packet.ClientIPAddr
	if kind == offer || kind == ack {
		p.YourIPAddr = ipOf(x.address)
		p.UpdateOption(dhcpv4.OptIPAddressLeaseTime(LeaseTime))
	}
	x.addBoot(p, d.BootFile)
	if kind == proxyOffer || kind == proxyAck {
		x.markProxy(p)
	} else {
		x.configure(p)
	}
	return x.deliver(p)
}

// nameServers returns those of the client that it can reach in its family.
func (x exchange) nameServers() []netip.Addr {
	reach := x.Reach
	if reach == nil {
		reach = fleet.Addresses{}.Reach
	}
	servers := slices.Clone(hostnames.Servers(x.State, x.node, x.network, reach))
	return slices.DeleteFunc(servers, func(a netip.Addr) bool { return a.Is6() != x.Client.IPv6 })
}

// configure adds options 1, 3, 6, 12, 15, 26 and 28 (RFC 2132, 3 and 5). The MTU is for the agent and for operating systems,
// which request it; firmware that does not would get larger packets than it has buffers for.
func (x exchange) configure(p *dhcpv4.DHCPv4) {
	p.Options[dhcpv4.OptionSubnetMask.Code()] = net.CIDRMask(x.network.Subnet.Bits(), 32)
	p.Options[dhcpv4.OptionBroadcastAddress.Code()] = ipOf(x.network.Broadcast())
	if x.node.Name != "" { // a BMC keeps its own
		p.Options[dhcpv4.OptionHostName.Code()] = []byte(x.node.Name)
	}
	if gateway := x.network.GatewayOf(x.iface); gateway.IsValid() {
		p.Options[dhcpv4.OptionRouter.Code()] = ipOf(gateway)
	}
	if x.iface.MTU > 0 && !x.Client.Boots() && x.packet.IsOptionRequested(dhcpv4.OptionInterfaceMTU) {
		p.Options[dhcpv4.OptionInterfaceMTU.Code()] = binary.BigEndian.AppendUint16(nil, uint16(x.iface.MTU))
	}
	var servers []byte
	for _, a := range x.nameServers() {
		servers = append(servers, ipOf(a)...)
	}
	if len(servers) > 0 {
		p.Options[dhcpv4.OptionDomainNameServer.Code()] = servers
	}
	if x.network.Domain != "" {
		p.Options[dhcpv4.OptionDomainName.Code()] = []byte(x.network.Domain)
	}
}

// addBoot names the file or URL to boot. Clients differ in where they look: in the fields siaddr, sname and file of RFC 951, or
// in options 66 and 67 (RFC 2132, 9.4 and 9.5); so both are set. file holds 127 bytes, which our URLs fit in. Option 67
// ends with a NUL, since old ROMs read on until they find one.
func (x exchange) addBoot(p *dhcpv4.DHCPv4, boot string) {
	if boot == "" {
		return
	}
	p.ServerIPAddr = ipOf(x.Server)
	p.ServerHostName = x.Server.String()
	p.BootFileName = boot
	p.Options[dhcpv4.OptionTFTPServerName.Code()] = []byte(x.Server.String())
	p.Options[dhcpv4.OptionBootfileName.Code()] = append([]byte(boot), 0)
	switch {
	case x.Client.Kind == HTTPBoot:
		// Firmware drops an offer that does not repeat its class (UEFI 2.10, 24.7.3.1).
		p.Options[dhcpv4.OptionClassIdentifier.Code()] = []byte(classHTTP)
	case x.Client.Kind == IPXE && !x.Proxy && x.network.DHCP == fleet.DHCPFull:
		// "no-pxedhcp": there is no ProxyDHCP offer for iPXE to wait seconds for (iPXE, ipxe/dhcp.h).
		p.Options[dhcpv4.OptionEtherboot.Code()] = []byte{0xb0, 1, 1}
	case x.Client.Kind == PXE && p.MessageType() == dhcpv4.MessageTypeAck &&
		(strings.HasPrefix(boot, "undionly") || strings.HasPrefix(boot, "snponly")):
		p.Options[dhcpv4.OptionEtherboot.Code()] = append([]byte{0x51, byte(len(scriptlet))}, scriptlet...)
	}
}

// scriptlet is the command that iPXE finds in the firmware's lease, and runs in place of its one attempt to boot (iPXE,
// usr/autoboot.c). iPXE may reset the link when it starts, and gives up on DHCP after 15 s unless it sees RSTP or LACP.
// Six attempts outlast spanning tree, and unlike the command dhcp they leave the link up. They would try every port in
// turn, so they are only for the loaders that know no port but the one that loaded them. Builds for UEFI read the
// firmware's lease since February 2021.
const scriptlet = "autoboot || autoboot || autoboot || autoboot || autoboot || autoboot"

// markProxy sets option 60, which marks the reply as one of a ProxyDHCP server (PXE 2.1, 2.2.3).
func (x exchange) markProxy(p *dhcpv4.DHCPv4) {
	if x.Client.Kind != HTTPBoot {
		p.Options[dhcpv4.OptionClassIdentifier.Code()] = []byte(classPXE)
	}
	if x.Client.Kind != HTTPBoot && platformOf(x.Client.Arch) == bios {
		p.Options[dhcpv4.OptionVendorSpecificInformation.Code()] = x.bootControl()
	}
}

// bootControl is option 43 for a BIOS: PXE_DISCOVERY_CONTROL (6) with bit 3, "boot the file named in this reply,
// without a menu or a search for boot servers" (PXE 2.1, table 2-1). UEFI needs none, and some of it trips over it.
// A client that asks for a boot item (71) wants to see it again.
func (x exchange) bootControl() []byte {
	control := []byte{6, 1, 8}
	asked := x.packet.Options.Get(dhcpv4.OptionVendorSpecificInformation)
	for i := 0; i+1 < len(asked) && asked[i] != 255; {
		if asked[i] == 0 {
			i++
			continue
		}
		end := i + 2 + int(asked[i+1])
		if end > len(asked) {
			break
		}
		if asked[i] == 71 && asked[i+1] == 4 {
			control = append(control, asked[i:end]...)
			break
		}
		i = end
	}
	return append(control, 255)
}

// refuse completes a DHCPNAK (RFC 2131, 4.3.2).
func (x exchange) refuse(p *dhcpv4.DHCPv4, reason string) Reply {
	p.Options[dhcpv4.OptionMessage.Code()] = []byte(phrase.Cut(reason, 200))
	r := x.deliver(p)
	if x.relay.agent.IsValid() {
		p.SetBroadcast() // the relay agent must not send it to an address that the client may not have
		return r
	}
	r.Delivery, r.To = Broadcast, broadcastAddress()
	return r
}

// broadcastAddress is the limited broadcast address with the clients' port.
func broadcastAddress() netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{255, 255, 255, 255}), ClientPort)
}

// header returns what all replies share (RFC 2131, table 3). Echoed are the relay's information (RFC 3046, 2.2),
// the client identifier (RFC 6842) and the machine's UUID, without which PXE drops the reply (RFC 4578, 2.3).
func (x exchange) header(kind replyKind, selected netip.Addr) *dhcpv4.DHCPv4 {
	// iPXE, EDK II and nclient4 drop an acknowledgement by another server than the one whose offer they took.
	server := cmp.Or(x.relay.server, selected, x.Server)
	messageType := dhcpv4.MessageTypeAck
	switch kind {
	case offer, proxyOffer:
		messageType = dhcpv4.MessageTypeOffer
	case nak:
		messageType = dhcpv4.MessageTypeNak
	}
	p := &dhcpv4.DHCPv4{
		OpCode:        dhcpv4.OpcodeBootReply,
		HWType:        x.packet.HWType,
		TransactionID: x.packet.TransactionID,
		Flags:         x.packet.Flags,
		ClientIPAddr:  ipOf(netip.Addr{}),
		YourIPAddr:    ipOf(netip.Addr{}),
		ServerIPAddr:  ipOf(netip.Addr{}),
		GatewayIPAddr: x.packet.GatewayIPAddr,
		ClientHWAddr:  slices.Clone(x.packet.ClientHWAddr),
		Options:       dhcpv4.Options{},
	}
	p.UpdateOption(dhcpv4.OptMessageType(messageType))
	p.Options[dhcpv4.OptionServerIdentifier.Code()] = ipOf(server)
	for _, code := range []dhcpv4.OptionCode{dhcpv4.OptionRelayAgentInformation, dhcpv4.OptionClientIdentifier, dhcpv4.OptionClientMachineIdentifier} {
		if v, ok := x.packet.Options[code.Code()]; ok {
			p.Options[code.Code()] = slices.Clone(v)
		}
	}
	return p
}

// deliver shrinks p to what the client accepts and chooses its way (RFC 2131, 4.1; for port 4011, PXE 2.1, 2.4.4).
func (x exchange) deliver(p *dhcpv4.DHCPv4) Reply {
	shrink(p, maxPayload(x.packet))
	r := Reply{Packet: p, MAC: x.Client.MAC, From: x.Server}
	ciaddr := addrOf(x.packet.ClientIPAddr)
	switch {
	case x.Proxy && ciaddr.IsValid():
		r.To = netip.AddrPortFrom(ciaddr, x.Source.Port())
	case x.Proxy && !x.Source.Addr().IsUnspecified():
		r.To = x.Source
	case x.relay.agent.IsValid() && x.relay.toSourcePort:
		r.To = netip.AddrPortFrom(x.relay.agent, x.Source.Port())
	case x.relay.agent.IsValid():
		r.To = netip.AddrPortFrom(x.relay.agent, ServerPort)
	case ciaddr.IsValid() && x.Type != dhcpv4.MessageTypeDiscover: // a client that discovers has no address
		r.To = netip.AddrPortFrom(ciaddr, ClientPort)
	case x.packet.IsBroadcast() || !addrOf(p.YourIPAddr).IsValid():
		r.Delivery, r.To = Broadcast, broadcastAddress()
	default:
		r.Delivery, r.To = Frame, netip.AddrPortFrom(x.address, ClientPort)
	}
	return r
}

// maxPayload returns how many bytes of DHCP the client accepts: option 57 (RFC 2132, 9.10) counts the IP and UDP headers, 28
// bytes, and is at least 576; more than Ethernet carries would be fragmented, which boot ROMs cannot put together.
func maxPayload(req *dhcpv4.DHCPv4) int {
	size := 576
	if v := req.Options.Get(dhcpv4.OptionMaximumDHCPMessageSize); len(v) == 2 {
		size = int(binary.BigEndian.Uint16(v))
	}
	return min(max(size, 576), 1500) - 28
}

// shrink removes options that a client can boot without, the least needed first, until p is at most limit bytes.
func shrink(p *dhcpv4.DHCPv4, limit int) {
	for _, code := range []dhcpv4.OptionCode{dhcpv4.OptionDomainName, dhcpv4.OptionBroadcastAddress, dhcpv4.OptionTFTPServerName,
		dhcpv4.OptionHostName, dhcpv4.OptionDomainNameServer, dhcpv4.OptionEtherboot} {
		if len(p.ToBytes()) <= limit {
			return
		}
		p.Options.Del(code)
	}
}
