package dhcp

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/switchport"
)

// UDP ports of DHCPv6 (RFC 8415, 7.2).
const (
	ClientPort6 uint16 = 546
	ServerPort6 uint16 = 547
)

// Bounds of a DHCPv6 request.
const (
	maxRelays = 9   // a first relay agent, and HOP_COUNT_LIMIT more (RFC 8415, 7.6)
	maxDUID   = 130 // bytes, with the type (RFC 8415, 11.1)
)

// firstStageClass is the user class of Samara's first stage.
const firstStageClass = "samara"

// A message6 is what only a request of DHCPv6 has.
type message6 struct {
	kind               dhcpv6.MessageType
	id                 dhcpv6.TransactionID
	clientID, serverID []byte          // DUIDs, if present
	association        *dhcpv6.OptIANA // the first; nil if the client wants no address
	relays             []relay6        // from the one that sent the datagram to the one at the client
	peer               netip.Addr      // the client's own source address
	relayedMAC         fleet.MAC       // option 79; zero without it
}

// A relay6 is one Relay-forward message around a request (RFC 8415, 9.1).
type relay6 struct {
	hops       uint8
	link, peer netip.Addr
	options    options6
}

// options6 are the options of one message, undecoded. So a fault in one that no reply depends on, such as a host name,
// does not keep a machine from booting, and no option is decoded recursively.
type options6 struct{ dhcpv6.Options }

func parseOptions6(b []byte) (o options6, err error) {
	err = o.FromBytesWithParser(b, func(code dhcpv6.OptionCode, data []byte) (dhcpv6.Option, error) {
		return &dhcpv6.OptionGeneric{OptionCode: code, OptionData: data}, nil
	})
	return o, err
}

// get returns the value of the first option with a code, or nil.
func (o options6) get(code dhcpv6.OptionCode) []byte {
	if option := o.GetOne(code); option != nil {
		return option.ToBytes()
	}
	return nil
}

// types6 maps the types of DHCPv6 that are for servers to those of DHCP.
var types6 = map[dhcpv6.MessageType]dhcpv4.MessageType{
	dhcpv6.MessageTypeSolicit:            dhcpv4.MessageTypeDiscover,
	dhcpv6.MessageTypeRequest:            dhcpv4.MessageTypeRequest,
	dhcpv6.MessageTypeConfirm:            dhcpv4.MessageTypeRequest,
	dhcpv6.MessageTypeRenew:              dhcpv4.MessageTypeRequest,
	dhcpv6.MessageTypeRebind:             dhcpv4.MessageTypeRequest,
	dhcpv6.MessageTypeRelease:            dhcpv4.MessageTypeRelease,
	dhcpv6.MessageTypeDecline:            dhcpv4.MessageTypeDecline,
	dhcpv6.MessageTypeInformationRequest: dhcpv4.MessageTypeInform,
}

// Parse6 reads a datagram of DHCPv6 that came from an address. Its error wraps ErrMalformed. The result shares no
// memory with b. Its client has no MAC address before Identify.
func Parse6(b []byte, from netip.Addr) (Request, error) {
	m := &message6{peer: from.WithZone("")}
	options, err := m.parse(slices.Clone(b))
	if err != nil {
		return Request{}, fmt.Errorf("%w: DHCPv6: %w", ErrMalformed, err)
	}
	r := Request{
		Client:   parseClient6(options, m.clientID),
		Type:     types6[m.kind],
		ID:       binary.BigEndian.Uint32(append([]byte{0}, m.id[:]...)),
		message6: m,
	}
	if elapsed := options.get(dhcpv6.OptionElapsedTime); len(elapsed) == 2 {
		r.Elapsed = binary.BigEndian.Uint16(elapsed)
	}
	if m.association != nil {
		r.Wanted = firstAddress(options6{m.association.Options.Options})
	}
	if len(m.relays) > 0 {
		r.Via = from.WithZone("")
		r.readRelays()
	}
	return r, nil
}

// parse fills in m, and returns the options of the client's own message.
func (m *message6) parse(b []byte) (options options6, err error) {
	for len(b) >= dhcpv6.RelayHeaderSize && dhcpv6.MessageType(b[0]) == dhcpv6.MessageTypeRelayForward {
		if len(m.relays) == maxRelays {
			return options, fmt.Errorf("more than %d relay agents", maxRelays)
		}
		r := relay6{hops: b[1], link: netip.AddrFrom16([16]byte(b[2:])), peer: netip.AddrFrom16([16]byte(b[18:]))}
		if r.options, err = parseOptions6(b[dhcpv6.RelayHeaderSize:]); err != nil {
			return options, err
		}
		m.relays, m.peer, b = append(m.relays, r), r.peer, r.options.get(dhcpv6.OptionRelayMsg)
	}
	const header = 4 // the type and the transaction ID
	if len(b) < header || types6[dhcpv6.MessageType(b[0])] == dhcpv4.MessageTypeNone {
		return options, fmt.Errorf("%d bytes that are no message for a server", len(b))
	}
	m.kind, m.id = dhcpv6.MessageType(b[0]), dhcpv6.TransactionID(b[1:header])
	if options, err = parseOptions6(b[header:]); err != nil {
		return options, err
	}
	m.clientID, m.serverID = options.get(dhcpv6.OptionClientID), options.get(dhcpv6.OptionServerID)
	const associationHeader = 12 // IAID, T1 and T2
	if ia := options.get(dhcpv6.OptionIANA); len(ia) >= associationHeader {
		inner, err := parseOptions6(ia[associationHeader:])
		if err != nil {
			return options, err
		}
		m.association = &dhcpv6.OptIANA{IaId: [4]byte(ia), Options: dhcpv6.IdentityOptions{Options: inner.Options}}
	}
	return options, m.check()
}

// check applies RFC 8415, 16: which types need which identifiers, and which must not have them.
func (m *message6) check() error {
	forAny := slices.Contains([]dhcpv6.MessageType{
		dhcpv6.MessageTypeSolicit, dhcpv6.MessageTypeConfirm, dhcpv6.MessageTypeRebind,
	}, m.kind)
	switch {
	case max(len(m.clientID), len(m.serverID)) > maxDUID:
		return fmt.Errorf("%s with a DUID of more than %d bytes", m.kind, maxDUID)
	case m.kind == dhcpv6.MessageTypeInformationRequest:
	case len(m.clientID) == 0:
		return fmt.Errorf("%s without a client identifier", m.kind)
	case forAny != (len(m.serverID) == 0):
		return fmt.Errorf("%s with a server identifier of %d bytes", m.kind, len(m.serverID))
	}
	return nil
}

// firstAddress returns the first address in the options of an association, if any.
func firstAddress(o options6) netip.Addr {
	if value := o.get(dhcpv6.OptionIAAddr); len(value) >= net.IPv6len {
		if a := netip.AddrFrom16([16]byte(value)); !a.IsUnspecified() && !a.Is4In6() {
			return a
		}
	}
	return netip.Addr{}
}

// parseClient6 reads the options that UEFI 2.10, 24.3.18 and 24.7.3.2, take over from PXE.
func parseClient6(o options6, duid []byte) Client {
	c := Client{IPv6: true, DUID: string(duid)}
	var class string
	if vendor := new(dhcpv6.OptVendorClass); vendor.FromBytes(o.get(dhcpv6.OptionVendorClass)) == nil {
		class = string(slices.Concat(vendor.Data...))
	}
	var user dhcpv6.OptUserClass
	_ = user.FromBytes(o.get(dhcpv6.OptionUserClass)) // most clients send none
	hasUserClass := func(name string) bool {
		return slices.ContainsFunc(user.UserClasses, func(b []byte) bool { return string(b) == name })
	}
	c.VendorClass, c.Kind = printable(class), kindOf(class)
	c.Arch = archOf(o.get(dhcpv6.OptionClientArchType), class)
	if hasUserClass(classIPXE) {
		c.Kind, c.HTTP = IPXE, true // DHCPv6 has no list of its features
	}
	c.firstStage = hasUserClass(firstStageClass)
	if parsed, err := dhcpv6.DUIDFromBytes(duid); err == nil {
		if uuid, ok := parsed.(*dhcpv6.DUIDUUID); ok {
			c.UUID = uuidInDUID(uuid.UUID, c)
		}
	}
	return c
}

// uuidInDUID returns a client's UUID as BMCs and dmidecode show it. UEFI sends the bytes as SMBIOS stores them, with
// the first three fields reversed.
func uuidInDUID(uuid [16]byte, c Client) string {
	if c.Boots() && c.Kind != IPXE {
		return fleet.SwapUUID(uuidText(uuid))
	}
	return uuidText(uuid)
}

// readRelays takes the client's link, port and hardware address from the relay agents nearest to it that know them. A
// switch that only snoops has no address on the link (RFC 6221).
func (r *Request) readRelays() {
	m := r.message6
	var named []options6
	for _, agent := range m.relays {
		if agent.link.IsGlobalUnicast() && !agent.link.Is4In6() {
			r.relay.link = agent.link
		}
		if agent.options.get(dhcpv6.OptionInterfaceID) != nil {
			named = append(named, agent.options)
		}
		if value := agent.options.get(dhcpv6.OptionClientLinkLayerAddr); len(value) > 2 { // RFC 6939, 4
			m.relayedMAC, r.Client.InfiniBand = hardwareAddress(iana.HWType(binary.BigEndian.Uint16(value)), value[2:])
		}
	}
	r.relay.agent = cmp.Or(r.relay.link, r.Via)
	if len(named) == 1 { // otherwise the client may have made up the inner one
		const enterpriseNumber = 4 // bytes before a remote ID (RFC 4649, 3)
		remote := named[0].get(dhcpv6.OptionRemoteID)
		remote = remote[min(len(remote), enterpriseNumber):]
		r.switchPort = switchport.Name(named[0].get(dhcpv6.OptionInterfaceID), remote, r.relay.link)
	}
}

// Identify returns r with the MAC address of its client. DHCPv6 has no field for that, and a machine's firmware, iPXE
// and Linux each have their own DUID. So the first of these counts:
//
//  1. the address that a relay agent has seen, or that the client's source address is made of
//  2. what lookup knows of the source address, if the request was not relayed
//  3. the address in the DUID; it may be that of another port, except for the first stage, where it comes first
//  4. the boot interface of the node that has the UUID in the DUID
//
// Otherwise the client is MACUnknown. A request of DHCP is returned as it is.
func (r Request) Identify(state fleet.State, lookup func(source netip.Addr) fleet.MAC) Request {
	m, c := r.message6, &r.Client
	if m == nil {
		return r
	}
	inDUID, guid := hardwareAddressIn(m.clientID)
	if c.firstStage {
		c.MAC = inDUID
	}
	c.MAC = cmp.Or(c.MAC, m.relayedMAC, MACOf(m.peer))
	if c.MAC == (fleet.MAC{}) && !r.Via.IsValid() {
		c.MAC = lookup(m.peer)
	}
	if c.MAC = cmp.Or(c.MAC, inDUID); c.MAC == (fleet.MAC{}) {
		c.InfiniBand = cmp.Or(c.InfiniBand, guid)
		c.MAC = state.BootMACOfUUID(c.UUID, r.relay.link)
	}
	if c.InfiniBand != "" || c.MAC == (fleet.MAC{}) {
		c.MACUnknown, c.MAC = c.InfiniBand == "", madeUpMAC(cmp.Or(c.InfiniBand, c.DUID))
	}
	return r
}

// hardwareAddressIn is hardwareAddress for a DUID.
func hardwareAddressIn(duid []byte) (mac fleet.MAC, guid string) {
	parsed, _ := dhcpv6.DUIDFromBytes(duid) // a torn one has no address
	switch d := parsed.(type) {
	case *dhcpv6.DUIDLL:
		return hardwareAddress(d.HWType, d.LinkLayerAddr)
	case *dhcpv6.DUIDLLT:
		return hardwareAddress(d.HWType, d.LinkLayerAddr)
	}
	return mac, ""
}

// MACOf returns the MAC address that the second half of an IPv6 address is made of (RFC 4291, appendix A), or zero.
func MACOf(a netip.Addr) fleet.MAC {
	b := a.As16()
	if !a.Is6() || b[11] != 0xff || b[12] != 0xfe {
		return fleet.MAC{}
	}
	mac, _ := hardwareAddress(iana.HWTypeEthernet, []byte{b[8] ^ 2, b[9], b[10], b[13], b[14], b[15]})
	return mac
}

// serverDUID returns the DUID of the controller at an address: a UUID of version 8 (RFC 6355, RFC 9562). Every
// controller can compute that of every other, and so answer in its name.
func serverDUID(controller netip.Addr) []byte {
	sum := sha256.Sum256(append([]byte("samara DHCPv6\x00"), controller.AsSlice()...))
	sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80
	return dhcpv6.DUIDUUID{UUID: [16]byte(sum[:])}.ToBytes()
}

// duidText writes a DUID as dnsmasq and Kea do; "" for none.
func duidText(duid []byte) string { return net.HardwareAddr(duid).String() }
