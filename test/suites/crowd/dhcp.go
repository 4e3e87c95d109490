package crowd

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// A dhcpClient is one of the programs that ask for an address during a boot.
type dhcpClient int

const (
	pxeClient dhcpClient = iota
	ipxeClient
	firstStage
)

// requestLease gets the node's address, and returns the URL of the file that the client is to boot.
func (n *Node) requestLease(ctx context.Context, client dhcpClient) (string, error) {
	if n.crowd.family == lab.IPv6 {
		return n.requestLease6(ctx, client)
	}
	return n.requestLease4(ctx, client)
}

// pxeIdentity returns the architecture and the vendor class that a node's firmware and iPXE send.
func (c *Crowd) pxeIdentity() (iana.Arch, string) {
	if c.config.UEFI || c.family == lab.IPv6 {
		return iana.EFI_X86_64, "PXEClient:Arch:00007:UNDI:003001"
	}
	return iana.INTEL_X86PC, "PXEClient:Arch:00000:UNDI:002001"
}

func (n *Node) requestLease4(ctx context.Context, client dhcpClient) (string, error) {
	var options []dhcpv4.Modifier
	if arch, class := n.crowd.pxeIdentity(); client != firstStage {
		options = append(options, dhcpv4.WithOption(dhcpv4.OptClassIdentifier(class)),
			dhcpv4.WithOption(dhcpv4.OptClientArch(arch)))
	}
	if client == ipxeClient {
		options = append(options, dhcpv4.WithUserClass("iPXE", false))
	}
	discover, err := dhcpv4.NewDiscovery(n.mac[:], options...)
	if err != nil {
		return "", err
	}
	offer, err := n.exchange4(ctx, discover, dhcpv4.MessageTypeOffer)
	if err != nil {
		return "", err
	}
	request, err := dhcpv4.NewRequestFromOffer(offer, options...)
	if err != nil {
		return "", err
	}
	ack, err := n.exchange4(ctx, request, dhcpv4.MessageTypeAck)
	if err != nil {
		return "", err
	}
	if client == pxeClient {
		return fmt.Sprintf("tftp://%s/%s", ack.ServerIPAddr, ack.BootFileName), nil
	}
	return ack.BootFileName, nil
}

func (n *Node) exchange4(ctx context.Context, request *dhcpv4.DHCPv4, want dhcpv4.MessageType) (*dhcpv4.DHCPv4, error) {
	request.GatewayIPAddr, request.HopCount = n.crowd.gateway.AsSlice(), 1
	encode := func(elapsed time.Duration) []byte {
		request.NumSeconds = uint16(elapsed.Seconds())
		return request.ToBytes()
	}
	return exchange(ctx, n, want, encode, func(reply *dhcpv4.DHCPv4) bool {
		return reply.TransactionID == request.TransactionID && reply.MessageType() == want
	})
}

// options6 returns what a client sends in each DHCPv6 message. As on real machines, the three have different DUIDs:
// UEFI and iPXE disagree on the byte order of the machine's UUID.
func (n *Node) options6(client dhcpClient) []dhcpv6.Modifier {
	if client == firstStage {
		duid := &dhcpv6.DUIDLL{HWType: iana.HWTypeEthernet, LinkLayerAddr: n.mac[:]}
		return []dhcpv6.Modifier{dhcpv6.WithClientID(duid), dhcpv6.WithUserClass([]byte("samara"))}
	}
	const intel = 343 // its enterprise number
	arch, class := n.crowd.pxeIdentity()
	duid := &dhcpv6.DUIDUUID{UUID: [16]byte{1, 2, 3, 4}}
	copy(duid.UUID[10:], n.mac[:])
	options := []dhcpv6.Modifier{
		dhcpv6.WithClientID(duid),
		dhcpv6.WithNetboot,
		dhcpv6.WithArchType(arch),
		dhcpv6.WithOption(&dhcpv6.OptVendorClass{EnterpriseNumber: intel, Data: [][]byte{[]byte(class)}}),
	}
	if client == ipxeClient {
		return append(options, dhcpv6.WithUserClass([]byte("iPXE")))
	}
	slices.Reverse(duid.UUID[:4])
	return options
}

func (n *Node) requestLease6(ctx context.Context, client dhcpClient) (string, error) {
	options := n.options6(client)
	solicit, err := dhcpv6.NewSolicit(n.mac[:], options...)
	if err != nil {
		return "", err
	}
	advertise, err := n.exchange6(ctx, solicit, dhcpv6.MessageTypeAdvertise)
	if err != nil {
		return "", err
	}
	request, err := dhcpv6.NewRequestFromAdvertise(advertise, options...)
	if err != nil {
		return "", err
	}
	reply, err := n.exchange6(ctx, request, dhcpv6.MessageTypeReply)
	if err != nil {
		return "", err
	}
	association := reply.Options.OneIANA()
	if association == nil || association.Options.OneAddress() == nil ||
		!association.Options.OneAddress().IPv6Addr.Equal(n.address.AsSlice()) {
		return "", fmt.Errorf("DHCPv6 reply without the address %s: %s", n.address, reply.Summary())
	}
	return reply.Options.BootFileURL(), nil
}

// exchange6 relays a message from the node's link-local address, which has its MAC address in it (RFC 4291, appendix
// A). For every second node the relay also adds option 79, which not all switches do.
func (n *Node) exchange6(ctx context.Context, m *dhcpv6.Message, want dhcpv6.MessageType) (*dhcpv6.Message, error) {
	linkLocal := net.IP{0xfe, 0x80, 8: n.mac[0] ^ 2, n.mac[1], n.mac[2], 0xff, 0xfe, n.mac[3], n.mac[4], n.mac[5]}
	forward, err := dhcpv6.EncapsulateRelay(m, dhcpv6.MessageTypeRelayForward, n.crowd.gateway.AsSlice(), linkLocal)
	if err != nil {
		return nil, err
	}
	if n.index%2 == 1 {
		forward.AddOption(dhcpv6.OptClientLinkLayerAddress(iana.HWTypeEthernet, n.mac[:]))
	}
	encode := func(elapsed time.Duration) []byte {
		m.UpdateOption(dhcpv6.OptElapsedTime(elapsed))
		return forward.ToBytes()
	}
	return exchange(ctx, n, want, encode, func(reply *dhcpv6.Message) bool {
		return reply.TransactionID == m.TransactionID && reply.MessageType == want
	})
}

// exchange relays a request to all controllers until one sends a reply that matches, with the timeouts of PXE 2.1,
// 2.2.4: 4, 8, 16 and 32 s.
func exchange[Reply any](
	ctx context.Context, n *Node, want fmt.Stringer, encode func(elapsed time.Duration) []byte, matches func(*Reply) bool,
) (*Reply, error) {
	const firstWait, lastWait = 4 * time.Second, 32 * time.Second
	timeout := time.After(0)
	for wait := firstWait; ; {
		select {
		case received := <-n.replies:
			if reply, ok := received.(*Reply); ok && matches(reply) {
				n.crowd.Answers.Add(1)
				return reply, nil
			}
		case <-timeout:
			if wait > lastWait {
				return nil, fmt.Errorf("no DHCP %s", want)
			}
			request := encode(wait - firstWait)
			for _, controller := range n.crowd.controllers {
				to := netip.AddrPortFrom(controller, n.crowd.dhcpPort())
				_, _ = n.crowd.relay.WriteToUDPAddrPort(request, to) // as if it were lost
			}
			timeout, wait = time.After(wait), 2*wait
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// dhcpPort returns the port of servers and relays.
func (c *Crowd) dhcpPort() uint16 {
	if c.family == lab.IPv6 {
		return dhcpv6.DefaultServerPort
	}
	return dhcpv4.ServerPort
}

// relayReplies passes the controllers' replies to the nodes until the relay's socket is closed.
func (c *Crowd) relayReplies() {
	parse := parseReply4
	if c.family == lab.IPv6 {
		parse = parseReply6
	}
	for buffer := make([]byte, 1500); ; {
		size, err := c.relay.Read(buffer)
		if err != nil {
			return
		}
		if to, reply, err := parse(slices.Clone(buffer[:size])); err == nil {
			offer(c.byMAC[fleet.MAC(to)].replies, reply)
		}
	}
}

func parseReply4(packet []byte) (to net.HardwareAddr, reply any, err error) {
	m, err := dhcpv4.FromBytes(packet)
	if err != nil {
		return nil, nil, err
	}
	return m.ClientHWAddr, m, nil
}

func parseReply6(packet []byte) (to net.HardwareAddr, reply any, err error) {
	relayed, err := dhcpv6.RelayMessageFromBytes(packet)
	if err != nil {
		return nil, nil, err
	}
	if reply, err = relayed.GetInnerMessage(); err != nil {
		return nil, nil, err
	}
	to, err = dhcpv6.GetMacAddressFromEUI64(relayed.PeerAddr)
	return to, reply, err
}
